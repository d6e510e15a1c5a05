// The next steps for a stuck failover: its instance lists a volume that the storage does not have.

import assert from 'node:assert/strict';
import test from 'node:test';
import { audit } from './audit.mjs';
import { Cluster } from './cluster.mjs';
import { until } from './support.mjs';

test('a stuck failover', async (t) => {
  const cluster = await Cluster.start(t, 'stuck', 1);
  const step = (name, body) => cluster.browser.step(t, name, body);
  await cluster.startRack({ machines: 2, spares: 1 });
  await cluster.hactl('instance', 'set', 'web-1', 'volumes=rack/vol-1,rack/scratch', '--force');
  await cluster.rack('hang', 'node-1');
  const id = `f${(await until('a failover begins', async () => (await cluster.api('/v1/failovers'))[0])).id}`;
  const page = await cluster.operator();

  await step('a step is confirmed', async () => {
    await page.visit(`failovers/${id}`);
    await page.shows('Or do it yourself: revoke');
    await page.shows('Repair the device, or correct the inventory');
    await page.scene('next-steps');
    await audit(page, null);
    await page.order('confirm', 'the volume is gone', id);
    await page.ordered();
    await page.shows('Or do it yourself: attach');
  });

  await step('it is aborted, and its instance is stopped', async () => {
    await page.order('abort', 'no use', id);
    await page.shows('was aborted', 'h1');
    await audit(page, null, 'failovers', 'instances/web-1');
    await page.shows('Stopped on node-2');
    assert.equal(await page.run(() => document.querySelector('[data-order=start]').disabled), false);
  });
});
