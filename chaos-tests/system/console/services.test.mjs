// Services: the page of one, one that fails its probe, one without a holder, an instance that nothing describes, and a failover's milestones.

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
  const titles = () => page.run(() => [...document.querySelectorAll('main .panel > header h2')].filter((it) => it.checkVisibility()).map((it) => it.textContent));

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

  await step('the spares are not green while no instance has one', async () => {
    await cluster.hactl('instance', 'set', 'web-2', 'needs.gpu=yes', '--force');
    await page.visit('');
    await page.shows('Spares left\n1\nno instance would fail over', '.facts');
    assert.equal(await page.run(() => document.querySelector('.facts > div:nth-child(3) .ok')), null);
    await cluster.hactl('instance', 'set', 'web-2', 'needs.gpu-');
  });

  await step('the page of a service opens with its parts, on a phone too', async () => {
    await page.visit('instances/web-1');
    await page.look(390);
    await page.holds('each part is unknown', () => [...document.querySelectorAll('#service .part .state')].map((it) => it.textContent).join() === 'unknown,unknown,unknown');
    assert.equal((await titles())[0], 'Service');
    assert.equal((await titles()).includes('Console'), false);
    assert.ok(await page.run(() => document.querySelector('#service .part').getBoundingClientRect().bottom < innerHeight));
    await page.look();
  });

  await step('a restart is sent, and the refusal shown', async () => {
    await page.order('restart', 'new certificate');
    await page.shows('has not begun to set it up', 'dialog');
    await page.press('Escape');
  });

  await step('a service that fails in maintenance says so first, and which part', async () => {
    await cluster.hactl('node', 'maintenance', 'on', 'node-1', '--reason', 'upgrade');
    await page.shows('Maintenance on node-1', '.answer');

    // No holder runs in the rack, so its findings are put into the member's answers.
    await page.run(async (why) => {
      const real = fetch;
      globalThis.realFetch = real;
      globalThis.fetch = async (url, request) => {
        const response = await real(url, request);
        if (!/^\/v1\/(instances\/web-1$|search\/instances\?name=web-1)/.test(url)) return response;
        const body = await response.json();
        body.rows?.forEach((row) => { row.service = { condition: 'failed', trouble: why }; });
        body.parts?.forEach((it) => Object.assign(it, it.part.kind === 'unit' ? { condition: 'failed', why } : { condition: 'up' }));
        return Response.json(body);
      };
      (await import('/api.js')).forget({ history: false });
    }, '<b>exit status 1</b>');
    await audit(page, '', 'instances/web-1');
    await page.shows('Service down on node-1, in maintenance', '.answer');
    await page.shows('<b>exit status 1</b>', '#service dd:has(.part .bad)');
    assert.equal(await page.run(() => document.querySelectorAll('#service .part .ok').length), 2);

    await page.run(() => { globalThis.fetch = globalThis.realFetch; });
    await cluster.hactl('node', 'maintenance', 'off', 'node-1');
    await page.shows('Service unknown on node-1', '.answer');
  });

  await step('an instance’s orders are those given since it came to its node', async () => {
    const order = (at, by) => ({ order: { at, by } }), orders = [order(30, 'ann'), order(25, 'the cluster'), order(10, 'ann')];
    const failovers = [{ spare: 'n2', phase: 'cancelled', at: 40 }, { spare: 'n2', phase: 'done', at: 20 }];
    const own = (...args) => page.run(async (...it) => (await import('/instance.js')).ownOrders(...it).map(({ order: { at } }) => at), orders, ...args);
    assert.deepEqual(await own({ record: { node: 'n2' }, failovers }, []), [30]);
    assert.deepEqual(await own({ record: { node: 'n1' }, failovers: [] }, [{ code: 'created', at: 5 }]), [30, 10]);
    assert.deepEqual(await own({ record: { node: 'n1' }, failovers: [] }, [{ code: 'created', at: 15 }]), [30]);
  });

  await step('what the spares lack is a list', async () => {
    const lacks = { n2: ['no unit; install it', 'no user'], n3: ['no user'] };
    const lines = await page.run(async (it) => [...(await import('/overview.js')).lackList(it).children].map((item) => item.textContent), lacks);
    assert.deepEqual(lines, ['n2: no unit; install it', 'n2 and n3: no user']);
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
