// A node with several services: the map, its page, and the page of an instance that is away from its home.

import test from 'node:test';
import { audit } from './audit.mjs';
import { Cluster } from './cluster.mjs';

test('a shared node in the console', async (t) => {
  const cluster = await Cluster.start(t, 'sharing', 1);
  const step = (name, body) => cluster.browser.step(t, name, body);
  await cluster.startRack({ machines: 3, spares: 1 });
  const page = await cluster.operator();

  await cluster.hactl('instance', 'set', 'web-1', 'boot-', 'volumes-', 'networks-', 'units=nginx.service', '--force');
  await cluster.hactl('node', 'set', 'node-1', 'ports-', '--force');
  await cluster.hactl('node', 'share', 'node-1', '--max', '4', '--force');
  const { policy } = JSON.parse(await cluster.hactl('instance', 'show', 'web-1', '-o', 'json')).record;
  await cluster.hactl('instance', 'add', 'mail', '--node', 'node-1', '--home', 'node-3', '--unit', 'dovecot.service', '--policy', policy, '--force');

  await step('the map shows each instance in its node', async () => {
    await page.visit('map');
    for (const text of ['2 instances', 'mail', 'web-1']) await page.shows(text, '.slot:has(.occupant)');
    await audit(page, null);
  });

  await step('the node links to each', async () => {
    await page.visit('nodes/node-1');
    for (const text of ['mail, web-1', 'runs up to 4 services']) await page.shows(text);
    await audit(page, null);
  });

  await step('an instance names its neighbours, and its way home', async () => {
    await page.visit('instances/mail');
    for (const text of ['Shared with', 'It does not return by itself', 'hactl instance move mail --to node-3']) await page.shows(text);
    await audit(page, null);
  });
});
