// Orders that would leave an instance without a spare.

import assert from 'node:assert/strict';
import test from 'node:test';
import { Cluster, apiOf } from './cluster.mjs';
import { until } from './support.mjs';

const SPARES = ['node-2', 'node-3'];

test('the last spare', async (t) => {
  const cluster = await Cluster.start(t, 'last-spare', 1);
  const step = (name, body) => cluster.browser.step(t, name, body);
  await cluster.startRack({ machines: 3, spares: 2 });
  const covered = () => until('web-1 has a spare', async () => (await cluster.api('/v1/coverage')).instances['web-1'].spare);
  const cordon = (node, on) => cluster.request(`${apiOf(1)}/v1/nodes/${node}/cordon`, {
    method: 'POST', admin: true, headers: { 'Content-Type': 'application/json' }, body: { on },
  });

  await step('of two cordons at the same time, one is refused', async () => {
    for (let round = 0; round < 10; round += 1) {
      await covered();
      const answers = await Promise.all(SPARES.map((node) => cordon(node, true)));
      assert.deepEqual(answers.map(({ status }) => status).sort(), [200, 409]);

      await Promise.all(SPARES.map((node) => cordon(node, false)));
    }
  });

  await step('its maintenance is accepted with a warning', async () => {
    await cluster.hactl('spare', 'remove', 'node-2', '--reason', 'sold', '--yes', 'node-2');
    await covered();

    const page = await cluster.operator();
    await page.visit('nodes/node-3');
    await page.order('maintenance', 'patches');
    await page.shows('web-1 is unprotected during this work', 'dialog[open]');
    assert.equal((await cluster.api('/v1/nodes/node-3')).record.maintenance.reason, 'patches');
  });
});
