// An owner's instances, with OpenIPMI's BMCs, whose serial ports end here.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import { createServer } from 'node:net';
import test from 'node:test';
import { audit } from './audit.mjs';
import { Cluster, HOST, apiOf, consoleOf } from './cluster.mjs';
import { until } from './support.mjs';

/** What only the other project has: its instance, node, volume, name and reason. */
const OTHERS = /web-2|node-2|vol-2|bank|bob|payroll/;

test('an owner’s console', async (t) => {
  const cluster = await Cluster.start(t, 'owner', 2);
  const step = (name, body) => cluster.browser.step(t, name, body);
  const serial = { typed: '' };
  const port = createServer((socket) => { serial.socket = socket.on('data', (text) => { serial.typed += text; }).unref(); }).listen(0, HOST).unref();
  await once(port, 'listening');
  const limits = ['takeover.step_deadline', 'takeover.kexec_max', 'fencing.power_effect_max', 'fencing.provider_effect_max', 'fencing.level_deadline'];
  await cluster.hactl('policy', 'set', 'cautious', ...limits.map((key) => `${key}=8s`), 'backups.kept=2', 'detection.gray_after=5s', '--reason', 'short waits');
  await cluster.startRack({ machines: 4, spares: 1, bmc: 'ipmi_sim', prepare() {
    cluster.describe('rack.toml', 'node-1', `serial = "${HOST}:${port.address().port}"`);
    cluster.edit('rack/inventory.toml', (all) => all.replace('driver = "ipmi"\n', '$&console = true\n'));
    for (const [name, tenant] of [['web-1', 'shop'], ['web-2', 'bank'], ['web-3', 'shop']]) cluster.describe('inventory.toml', name, `tenant = "${tenant}"`);
  } });
  const tokens = { ann: await cluster.token('ann', 'operator', 'shop'), bob: await cluster.token('bob', 'operator', 'bank'), tom: await cluster.token('tom', 'reader', 'shop') };
  const leader = await cluster.leader(), at = consoleOf(3 - leader);
  const ask = (who, path, body) => cluster.request(apiOf(leader) + path, { method: body ? 'POST' : 'GET', body, headers: { authorization: `Bearer ${tokens[who]}` } });
  const hactl = (who, ...args) => {
    writeFileSync(`${cluster.dir}/${who}.token`, tokens[who]);
    writeFileSync(`${cluster.dir}/${who}.toml`, `endpoints = ["${apiOf(leader)}"]\nca = "m1/ca.pem"\ntoken_file = "${who}.token"\n`);
    return cluster.run('hactl', args, { HACTL_CONFIG: `${cluster.dir}/${who}.toml` });
  };
  const life = async (node) => JSON.parse(await cluster.rack('status')).machines[node].life;

  const page = await cluster.browser.open(at), sent = [], urls = new Map();
  await page.signIn(tokens.ann);
  await page.call('Network.enable');
  page.on('Network.responseReceived', ({ requestId, response, type }) => type === 'Fetch' && urls.set(requestId, response.url));
  // A body that is still being fetched when Chromium ends would fail the test.
  let isRecording = true;
  page.on('Network.loadingFinished', ({ requestId }) => isRecording && urls.has(requestId) && sent.push(page.call('Network.getResponseBody', { requestId }).then(({ body }) => body)));
  page.on('Network.eventSourceMessageReceived', ({ data }) => sent.push(data));

  await step('an owner sees which instances are protected, but not by which spare', async () => {
    await page.shows('2 instances');
    await page.shows('Your instances are protected', 'h1');
    assert.match(await hactl('ann', 'instance', 'list'), /^NAME.*\nweb-1 .*\nweb-3 .*\n$/);
    await page.visit('instances/web-1');
    await page.shows('It is protected');
    assert.deepEqual(await page.run(() => [...document.querySelectorAll('[data-order]')].map((it) => it.innerText)),
      ['Start…', 'Reboot…', 'Shut down…', 'Back up…', 'Evacuate…', 'Send NMI…']);
    await audit(page, null, 'instances', 'instances/web-1');
    assert.doesNotMatch((await Promise.all(sent)).join(), /node-4/);
  });

  await step('the console log is text', async () => {
    await until('the BMC connects its serial port', () => serial.socket);
    await until('the leader listens', async () => (await ask('ann', '/v1/instances/web-1/console')).headers['x-console']?.startsWith('connected'));
    serial.socket.write('\x1b[1;32m[  OK  ]\x1b[0m Started <b>postgres</b>.\x07\r\nweb-1 login: ');
    await page.shows('[  OK  ] Started <b>postgres</b>.\nweb-1 login:', '.term');
    // eslint-disable-next-line no-control-regex -- the terminal's escape sequences are the subject
    assert.match(await hactl('ann', 'instance', 'console', 'web-1', '--once'), /\x1b\[1;32m\[ {2}OK/);
    assert.equal((await ask('tom', '/v1/instances/web-1/console')).status, 403);
  });

  await step('the terminal shows and types', async () => {
    const terminal = await cluster.browser.open(at);
    await terminal.signIn(tokens.ann);
    assert.equal(await terminal.run(() => performance.getEntriesByType('resource').some(({ name }) => name.includes('xterm'))), false);
    await terminal.load(`${at}/terminal/#web-1`);
    await terminal.shows('login:', '#screen');
    await terminal.type('root');
    await terminal.press('Enter');
    await until('the keys arrive', () => serial.typed === 'root\r');
    serial.socket.write('root\r\nPassword: ');
    await terminal.shows('Password:', '#screen');
    await terminal.scene('terminal');
    await terminal.close();
  });

  await step('an instance that is shut down stays off and does not fail over; a start protects it again', async () => {
    await page.order('shutdown', 'not needed', 'web-1');
    await page.shows('Stopped on node-1');
    assert.equal(await life('node-1'), 'off');
    await until('the cluster has judged the node', async () => (await cluster.api('/v1/nodes/node-1')).record.verdict.failed);
    assert.match(await hactl('ann', 'instance', 'list'), /web-1 +node-1 +stopped/);
    await page.order('start', 'needed again');
    await page.shows('It is protected:');
    assert.deepEqual([await life('node-1'), await cluster.api('/v1/failovers')], ['running', []]);
    await page.shows('web-1 is up again', '.hist');
  });

  await step('an owner sees a waiting order and cancels it, but not an operator’s', async () => {
    await cluster.hactl('node', 'cordon', 'node-4', '--force');
    await page.order('evacuate', 'feels slow', 'web-1');
    await page.ordered();
    for (const text of ['Evacuate: feels slow', 'no spare left', 'It expires at']) await page.shows(text);
    await page.scene('owner-waiting');
    await audit(page, null);
    assert.deepEqual([(await ask('ann', '/v1/orders')).json.length, (await ask('bob', '/v1/orders')).json], [1, []]);
    assert.equal((await ask('bob', '/v1/orders/evacuate/web-1/cancel', { reason: 'x' })).status, 404);
    await page.order('cancel-order', 'never mind');
    await page.ordered();
    assert.deepEqual(await cluster.api('/v1/orders'), []);
    await cluster.hactl('instance', 'evacuate', 'web-1', '--reason', 'fans', '--yes', 'web-1');
    await page.shows('Evacuate: fans');
    assert.equal(await page.run(() => document.querySelector('[data-order=cancel-order]')), null);
    assert.match((await ask('ann', '/v1/orders/evacuate/web-1/cancel', { reason: 'x' })).json.error, /only an operator/);
    await cluster.hactl('order', 'cancel', 'evacuate', 'web-1', '--reason', 'fans are fine');
    await cluster.hactl('node', 'uncordon', 'node-4');
  });

  await step('a cold start ends its pause in the same way', async () => {
    await cluster.hactl('disarm', '--reason', 'power cut');
    await cluster.hactl('node', 'maintenance', 'on', 'node-3', '--reason', 'power cut', '--force');
    await cluster.hactl('node', 'power', 'off', 'node-3', '--reason', 'power cut', '--yes', 'node-3', '--wait');
    await until('its power is read', async () => (await cluster.api('/v1/search/nodes?name=node-3')).rows[0].power === 'off');
    await cluster.hactl('node', 'maintenance', 'off', 'node-3');
    await page.visit('instances');
    await page.shows('1 of your 2 instances is down', 'h1');
    await page.scene('owner-down');
    await audit(page, null, 'instances/web-3', 'failovers', 'instances');
    assert.match(await cluster.hactl('instance', 'cold-start', '--all', '--reason', 'mains are back', '--pause', '10ms'), /web-3 is up on node-3/);
    await cluster.hactl('arm', '--reason', 'mains are back');
    await page.shows('Your instances are protected', 'h1');
    await page.visit('instances/web-1');
  });

  await step('reboots and backups are in the history', async () => {
    const reboot = hactl('bob', 'instance', 'reboot', 'web-2', '--reason', 'payroll', '--yes', 'web-2', '--wait');
    await page.order('reboot', 'new kernel', 'web-1');
    await page.ordered();
    await page.shows('Start: new kernel');
    await page.order('backup', 'before the upgrade');
    await page.holds('the backup is done', () => /before the upgrade.*done/s.test(document.querySelector('main tbody tr').innerText));
    await page.shows('Running on node-1');
    await reboot;
    assert.deepEqual((await ask('bob', '/v1/instances/web-2/power')).json.orders.map(({ what, done }) => [what, done]), [['start', true], ['shutdown', true]]);
    await hactl('bob', 'instance', 'nmi', 'web-2', '--reason', 'payroll', '--yes', 'web-2');
    assert.equal((await ask('bob', '/v1/instances/web-2/power')).json.orders[0].what, 'nmi');
    await page.scene('owner-instance');
    await audit(page, null);
  });

  await step('an owner learns why an instance failed over', async () => {
    await page.visit('instances/web-3');
    await cluster.rack('hang', 'node-3');
    await page.shows('because node-3 sent no heartbeat');
    await page.scene('owner-moved');
    await audit(page, null);
    await page.click('.answer a');
    await page.shows('web-3 failed over from node-3 to node-4', 'h1');
    await audit(page, null, 'failovers', 'events', 'instances');
    await page.scene('owner-instances');
  });

  await step('nothing of another’s is shown, sent or ordered', async () => {
    await page.visit('nodes/node-2');
    await page.shows('2 of your 2 instances are not protected', 'h1');
    isRecording = false;
    const all = (await Promise.all(sent)).join();
    assert.match(all, /web-3.*new kernel/s);
    assert.doesNotMatch(all + await page.text(), OTHERS);
    const routes = [[''], ['/power'], ['/console'], ['/console', { text: 'x' }], ...['shutdown', 'start', 'nmi', 'backup', 'evacuate'].map((verb) => [`/${verb}`, { reason: 'x' }])];
    for (const [route, body] of routes) {
      const [others, nobodys] = await Promise.all(['web-2', 'web-9'].map((name) => ask('ann', `/v1/instances/${name}${route}`, body)));
      assert.deepEqual([others.status, others.text.replace('web-2', 'web-9')], [404, nobodys.text], route);
    }
    const { index } = (await ask('bob', '/v1/instances/web-2/power')).json.orders[0];
    assert.deepEqual([(await ask('bob', `/v1/orders/${index}`)).status, (await ask('ann', `/v1/orders/${index}`)).status], [200, 404]);
    const status = (path) => page.run((it) => fetch(it).then((response) => response.status), path);
    for (const path of ['/v1/overview', '/v1/search/nodes', '/v1/search/racks', '/v1/refusals', '/v1/nodes/node-1/console']) assert.equal(await status(path), 403, path);
    assert.equal((await ask('tom', '/v1/instances/web-1/shutdown', { reason: 'x' })).status, 403);
  });

  await step('the next owner does not get what the console said before', async () => {
    cluster.edit('rack/inventory.toml', (all) => all.replace('tenant = "shop"', 'tenant = "bank"'));
    await cluster.hactl('apply', '-f', 'rack/inventory.toml');
    const { text } = await until('the console is the new owner’s', async () => {
      const answer = await ask('bob', '/v1/instances/web-1/console');
      return answer.status === 200 && answer;
    });
    assert.equal(text, '');
    assert.match(await cluster.hactl('node', 'console', 'node-1', '--once'), /postgres/);
  });
});
