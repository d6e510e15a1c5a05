// Real members and the emulated rack, on a loopback address of this process.

import { execFile, spawn } from 'node:child_process';
import { X509Certificate, createHash } from 'node:crypto';
import { once } from 'node:events';
import { appendFileSync, mkdirSync, openSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { request } from 'node:https';
import { text } from 'node:stream/consumers';
import { promisify } from 'node:util';
import { Browser } from './browser.mjs';
import { KEPT, PROGRAMS, until } from './support.mjs';

export const HOST = `127.${128 + ((process.pid >> 8) & 63)}.${process.pid & 255}.1`;
const PORTS = { member: 7100, api: 7200, heartbeat: 7300, console: 7400 };
const address = (kind, id) => `${HOST}:${PORTS[kind] + id}`;
const flags = (id, ...kinds) => kinds.flatMap((kind) => [`--${kind}-addr`, address(kind, id)]);

export const consoleOf = (id) => `https://${address('console', id)}`;
export const apiOf = (id) => `https://${address('api', id)}`;

export class Cluster {
  processes = new Map();

  /** Starts members and a browser that trusts them; `t.after` ends them. */
  static async start(t, name, size) {
    const cluster = Object.assign(new Cluster(), { dir: `${KEPT}/${name}`, ids: Array.from({ length: size }, (_, at) => at + 1) });
    rmSync(cluster.dir, { recursive: true, force: true });
    mkdirSync(cluster.dir);
    t.after(() => cluster.end());
    for (const id of cluster.ids) await cluster.#found(id);
    const key = (id) => new X509Certificate(cluster.read(`m${id}/member.pem`)).publicKey.export({ type: 'spki', format: 'der' });
    cluster.browser = new Browser(cluster.ids.map((id) => createHash('sha256').update(key(id)).digest('base64')));
    await Promise.all(cluster.ids.map((id) => cluster.startMember(id)));
    for (const id of cluster.ids.slice(1)) await cluster.hactl('member', 'add', id, ...flags(id, 'member', 'api'), '--wait');
    await until('the cluster level is raised', async () => (await cluster.api('/v1/status')).level > 1);
    return cluster;
  }

  async #found(id) {
    const addresses = flags(id, 'member', 'api', 'heartbeat');
    if (id === 1) {
      await this.run('ha-supervisord', ['init', '--dir', 'm1', '--cluster', 'frankfurt-1', ...addresses]);
    } else {
      await this.run('ha-supervisord', ['invite', '--dir', 'm1', '--id', id, '--out', `m${id}.bundle`, ...addresses]);
      await this.run('ha-supervisord', ['join', '--dir', `m${id}`, '--bundle', `m${id}.bundle`]);
    }
    const others = JSON.stringify(this.ids.filter((other) => other !== id).map(consoleOf));
    appendFileSync(`${this.dir}/m${id}/config.toml`, `\n[console]\nlisten = "${address('console', id)}"\nothers = ${others}\n`);
    // An unoptimised member on a busy machine needs more than the usual 10 s to store ten thousand nodes.
    appendFileSync(`${this.dir}/m${id}/config.toml`, '[api]\nrequest_time_max = "60s"\n');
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
    this.processes.set(name, spawn(`${PROGRAMS}/${program}`, args, { cwd: this.dir, stdio: ['ignore', log, log] }));
  }

  async startMember(id) {
    this.#spawn(`m${id}`, 'ha-supervisord', 'run', '--dir', `m${id}`);
    const isUp = () => this.request(`${consoleOf(id)}/v1/session`).catch((error) => { if (error.code !== 'ECONNREFUSED') throw error; });
    await until(`member ${id} answers`, isUp);
  }

  async stop(name, signal = 'SIGKILL') {
    const process = this.processes.get(name);
    this.processes.delete(name);
    if (process.kill(signal)) await once(process, 'exit');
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
      for (const id of this.ids.filter((it) => this.processes.has(`m${it}`))) {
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
    for (const id of this.ids.filter((it) => this.processes.has(`m${it}`))) {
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
    await Promise.all([this.browser?.close(), ...[...this.processes.keys()].map((name) => this.stop(name, name === 'rack' ? 'SIGTERM' : 'SIGKILL'))]);
  }
}

/** Nodes in racks of 24, the last of each a spare. They have no address, so nothing is sent to them. */
export function crowd(nodes) {
  return Array.from({ length: nodes }, (_, n) => `[[node]]\nname = "bm-${n}"\ndomains.rack = "r${Math.floor(n / 24)}"\nagent_key = "${n.toString(16).padStart(64, 'a')}"\n${
    n % 24 === 23 ? '' : `[[instance]]\nname = "app-${n}"\nnode = "bm-${n}"\n`}`).join('');
}
