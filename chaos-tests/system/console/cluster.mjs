// Real members and the emulated rack, on a loopback address of this process.

import { execFile, spawn } from 'node:child_process';
import { X509Certificate, createHash } from 'node:crypto';
import { once } from 'node:events';
import { openSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { request } from 'node:https';
import { createInterface } from 'node:readline';
import { text } from 'node:stream/consumers';
import { promisify } from 'node:util';
import { Browser } from './browser.mjs';
import { CLUSTER, KEPT, PROGRAMS, until } from './support.mjs';

export const HOST = `127.${128 + ((process.pid >> 8) & 63)}.${process.pid & 255}.1`;
const PORTS = { member: 7100, api: 7200, heartbeat: 7300, console: 7400 };
const address = (kind, id) => `${HOST}:${PORTS[kind] + id}`;

export const consoleOf = (id) => `https://${address('console', id)}`;
export const apiOf = (id) => `https://${address('api', id)}`;

/** Policy changes under which a failover is soon stuck. */
export const SHORT_WAITS = ['takeover.step_deadline', 'takeover.kexec_max', 'fencing.power_effect_max', 'fencing.provider_effect_max', 'fencing.level_deadline']
  .map((key) => `${key}=8s`);

/** Sends a signal; returns false if the process is gone. */
function send(pid, signal) {
  try {
    return process.kill(pid, signal);
  } catch (error) {
    if (error.code !== 'ESRCH') throw error;
    return false;
  }
}

export class Cluster {
  /** Of the running members and the rack, by name. */
  pids = new Map();

  /** The program `cluster`, with which the first process of each member ends. */
  #starter;

  /** Starts members and a browser that trusts them; `t.after` ends them. */
  static async start(t, name, size) {
    const cluster = Object.assign(new Cluster(), { dir: `${KEPT}/${name}`, ids: Array.from({ length: size }, (_, at) => at + 1) });
    rmSync(cluster.dir, { recursive: true, force: true });
    t.after(() => cluster.end());
    await cluster.#up();
    const key = (id) => new X509Certificate(cluster.read(`m${id}/member.pem`)).publicKey.export({ type: 'spki', format: 'der' });
    cluster.browser = new Browser(cluster.ids.map((id) => createHash('sha256').update(key(id)).digest('base64')));
    await Promise.all(cluster.ids.map((id) => cluster.#answers(id)));
    await until('the cluster level is raised', async () => (await cluster.api('/v1/status')).level > 1);
    return cluster;
  }

  async #up() {
    const member = (id) => ['--member', JSON.stringify({
      member: address('member', id), api: address('api', id), heartbeat: address('heartbeat', id),
      // An unoptimised member on a busy machine needs more than the usual 10 s to store ten thousand nodes.
      config: `[console]\nlisten = "${address('console', id)}"\nothers = ${JSON.stringify(this.ids.filter((other) => other !== id).map(consoleOf))}
[api]\nrequest_time_max = "60s"\n`,
    })];
    const args = ['--dir', this.dir, '--programs', PROGRAMS, '--name', 'frankfurt-1', ...this.ids.flatMap(member)];
    this.#starter = spawn(CLUSTER, args, { env: { PATH: process.env.PATH, HA_LOG: process.env.HA_LOG }, stdio: ['ignore', 'pipe', 'inherit'] });
    await once(this.#starter, 'spawn');
    const { value: line } = await createInterface(this.#starter.stdout)[Symbol.asyncIterator]().next();
    if (!line) throw new Error('the cluster did not start; the reason is on standard error');
    for (const { id, pid } of JSON.parse(line).members) this.pids.set(`m${id}`, pid);
  }

  read(file) { return readFileSync(`${this.dir}/${file}`, 'utf8'); }

  edit(file, change) { writeFileSync(`${this.dir}/${file}`, change(this.read(file))); }

  async run(program, args, env = {}) {
    const options = { cwd: this.dir, env: { PATH: process.env.PATH, HACTL_CONFIG: `${this.dir}/m1/hactl.toml`, ...env }, maxBuffer: 1 << 26 };
    return (await promisify(execFile)(`${PROGRAMS}/${program}`, args.map(String), options)).stdout;
  }

  hactl(...args) { return this.run('hactl', ['--timeout', '60s', ...args]); }

  #spawn(name, program, ...args) {
    const log = openSync(`${this.dir}/${name}.log`, 'a');
    this.pids.set(name, spawn(`${PROGRAMS}/${program}`, args, { cwd: this.dir, stdio: ['ignore', log, log] }).pid);
  }

  async startMember(id) {
    this.#spawn(`m${id}`, 'ha-supervisord', 'run', '--dir', `m${id}`);
    await this.#answers(id);
  }

  async #answers(id) {
    const isUp = () => this.request(`${consoleOf(id)}/v1/session`).catch((error) => { if (error.code !== 'ECONNREFUSED') throw error; });
    await until(`member ${id} answers`, isUp);
  }

  async stop(name, signal = 'SIGKILL') {
    const pid = this.pids.get(name);
    this.pids.delete(name);
    if (send(pid, signal)) await until(`${name} exits`, () => !send(pid, 0));
  }

  /** One request on a connection of its own. `admin`: with the first operator's certificate. */
  async request(url, { method = 'GET', headers = {}, body, admin } = {}) {
    const identity = admin && { cert: this.read('m1/admin.pem'), key: this.read('m1/admin.key') };
    const sent = request(url, { method, headers, ca: this.read('m1/ca.pem'), agent: false, ...identity });
    const [response] = await once(sent.end(body && JSON.stringify(body)), 'response');
    const answer = await text(response);
    const json = response.headers['content-type'] === 'application/json' && JSON.parse(answer);
    return { status: response.statusCode, headers: response.headers, text: answer, json };
  }

  /** The leader's answer, once there is a leader. */
  api(path) {
    return until(`the leader answers ${path}`, async () => {
      for (const id of this.ids.filter((it) => this.pids.has(`m${it}`))) {
        const { status, json } = await this.request(apiOf(id) + path, { admin: true });
        if (status === 200) return json;
      }
      return null;
    });
  }

  async leader() { return (await this.api('/v1/status')).answered_by; }

  /** Adds a user; returns its token. */
  async token(name, role, project) {
    await until('users can be added', async () => (await this.api('/v1/status')).level > 1);
    return (await this.user('add', name, '--role', role, '--token', ...(project ? ['--project', project] : []))).token;
  }

  /** Runs `hactl user`, and waits until every running member has the change. */
  async user(...args) {
    const answer = JSON.parse(await this.hactl('user', ...args, '-o', 'json'));
    for (const id of this.ids.filter((it) => this.pids.has(`m${it}`))) {
      await until(`member ${id} has the change`, async () => (await this.request(`${apiOf(id)}/healthz`, { admin: true })).json.applied >= answer.index);
    }
    return answer;
  }

  async apply(documents, ...more) {
    writeFileSync(`${this.dir}/apply.toml`, documents);
    await this.hactl('apply', '-f', 'apply.toml', ...more);
  }

  /** Instance `web-N` runs on `node-N`; the last nodes are spares. `prepare` may edit `rack/rack.toml` and `rack/inventory.toml`. */
  async startRack({ machines, spares, bmc = 'own', prepare }) {
    const members = this.ids.map((id) => address('heartbeat', id)).join(',');
    await this.run('rack', ['init', '--dir', 'rack', '--machines', machines, '--spares', spares, '--members', members, '--bmc', bmc,
      '--address', HOST, '--policy', 'cautious', '--heartbeat', '250ms', '--write-every', '500ms']);
    prepare?.();
    this.#spawn('rack', 'rack', 'run', '--dir', 'rack');
    await until('the rack answers', () => this.rack('status').catch(() => null));
    await this.hactl('apply', '-f', 'rack/inventory.toml');
    await this.hactl('arm', '--reason', 'go live');
    await until('every instance runs', async () => (await this.api('/v1/overview')).instances.running === machines - spares);
  }

  /** Adds keys to the table of this name in a file of the rack. */
  describe(file, name, keys) { this.edit(`rack/${file}`, (all) => all.replace(`\nname = "${name}"\n`, `$&${keys}\n`)); }

  rack(...args) { return this.run('rack', ['do', '--dir', 'rack', ...args]); }

  /** A page that is signed in as the first operator at this member. */
  async operator(id = 1) {
    const { json } = await this.request(`${apiOf(id)}/v1/console-link`, { method: 'POST', admin: true });
    const page = await this.browser.open(json.url);
    await page.shows('Live', '#live');
    return page;
  }

  async end() {
    await Promise.all([this.browser?.close(), ...[...this.pids.keys()].map((name) => this.stop(name, name === 'rack' ? 'SIGTERM' : 'SIGKILL'))]);
    if (this.#starter?.kill()) await once(this.#starter, 'exit');
  }
}

/** Nodes in racks of 24, the last of each a spare. They have no address, so nothing is sent to them. */
export function crowd(nodes) {
  return Array.from({ length: nodes }, (_, n) => `[[node]]\nname = "bm-${n}"\ndomains.rack = "r${Math.floor(n / 24)}"\nagent_key = "${n.toString(16).padStart(64, 'a')}"\n${
    n % 24 === 23 ? '' : `[[instance]]\nname = "app-${n}"\nnode = "bm-${n}"\n`}`).join('');
}
