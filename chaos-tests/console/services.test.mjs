// Services: one that fails its probe, one without a holder, an instance that nothing describes, and a failover's milestones.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer } from 'node:http';
import test from 'node:test';
import { audit } from './audit.mjs';
import { Cluster, HOST } from './cluster.mjs';

test('services in the console', async (t) => {
  const cluster = await Cluster.start(t, 'services', 1);
  const step = (name, body) => cluster.browser.step(t, name, body);
  await cluster.startRack({ machines: 3, spares: 1 });
  const page = await cluster.operator();

  await step('an instance that nothing describes is not called protected', async () => {
    await cluster.hactl('instance', 'set', 'web-1', 'boot-', '--force');
    await page.shows('1 of 2 instances is not described to the spares', 'h1');
    await page.shows('docs/services.md', '.todo');
    await audit(page, null);
  });

  await step('a service without a holder is unknown', async () => {
    await cluster.hactl('instance', 'set', 'web-1', 'volumes-', 'units=nginx.service', 'addresses=192.0.2.50/24,gateway=192.0.2.1', 'check=tcp:80', '--force');
    await page.shows('1 service is not reported', 'h1');
    await page.visit('instances/web-1');
    for (const text of ['Service unknown on node-1', '192.0.2.50/24 via 192.0.2.1', 'nginx.service', 'TCP port 80', 'Move…']) await page.shows(text);
    await audit(page, null);
  });

  await step('a service that answers with errors is down, although its node runs', async () => {
    const server = createServer((_, response) => response.writeHead(503).end()).listen(0, HOST);
    t.after(() => server.close());
    await once(server, 'listening');
    await cluster.hactl('node', 'set', 'node-2', `probe.http=http://${HOST}:${server.address().port}/`);
    await page.visit('');
    await page.shows('1 service is down', 'h1');
    await page.scene('service-down');
    await audit(page, null, 'instances');
    await page.shows('Service down', 'tbody');
  });

  await step('each milestone lasts from the one before it', async () => {
    const plan = { intents: [{ action: { do: 'start_service' }, at: 1000 }], milestones: [['mounted', 1500], ['addresses_added', 1600]] };
    const rows = await page.run(async (it) => (await import('/failovers.js')).milestoneRows(it).map(({ name, from, to }) => [name, to - from || null]), plan);
    assert.deepEqual(rows, [['Volumes mounted', 500], ['Addresses added', 100], ['Units started', null], ['Check passed', null]]);
  });
});
