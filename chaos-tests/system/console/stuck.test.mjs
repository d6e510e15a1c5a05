// What the console says of a stuck failover, and the next steps that it offers.

import assert from 'node:assert/strict';
import test from 'node:test';
import { audit } from './audit.mjs';
import { Cluster, SHORT_WAITS } from './cluster.mjs';
import { until } from './support.mjs';

test('a failover with a volume that the storage does not have', async (t) => {
  const cluster = await Cluster.start(t, 'stuck', 1);
  const step = (name, body) => cluster.browser.step(t, name, body);
  await cluster.startRack({ machines: 2, spares: 1 });
  await cluster.hactl('instance', 'set', 'web-1', 'volumes=rack/vol-1,rack/scratch', '--force');
  await cluster.rack('hang', 'node-1');
  const id = `f${(await until('a failover begins', async () => (await cluster.api('/v1/failovers'))[0])).id}`;
  const page = await cluster.operator();

  await step('the orders are offered even if the leader lists no next steps, as in release 0.3', async () => {
    const older = await cluster.operator();
    await older.run(() => {
      const { json } = Response.prototype;
      Response.prototype.json = async function withoutNextSteps() {
        const answer = await json.call(this);
        delete answer.next_steps;
        return answer;
      };
    });

    await older.visit(`failovers/${id}`);
    for (const text of ['Fix the cause', 'Or do it yourself: revoke', 'Or abort it']) await older.shows(text);
    await older.close();
  });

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

test('a failover of a node without a fence device', async (t) => {
  const cluster = await Cluster.start(t, 'stuck-reserved', 1);
  const step = (name, body) => cluster.browser.step(t, name, body);
  await cluster.startRack({ machines: 2, spares: 1 });
  await cluster.hactl('policy', 'set', 'cautious', ...SHORT_WAITS, 'fencing.power_alone=true', '--reason', 'short waits');
  await cluster.hactl('instance', 'set', 'web-1', 'volumes-', 'networks-', '--force');
  await cluster.hactl('node', 'set', 'node-1', 'fencing-', 'ports-', '--force');
  await cluster.rack('hang', 'node-1');
  const stuck = await until('it is stuck', async () => (await cluster.api('/v1/failovers')).find((it) => it.stuck));
  const id = `f${stuck.id}`;
  const page = await cluster.operator();

  await step('it is called stuck, and its instance down', async () => {
    await page.visit('nodes');
    await page.shows('Down, stuck');
    await page.visit('instances/web-1');
    await page.shows('Down: its failover is stuck');
  });

  await step('it can be cancelled, with one button', async () => {
    await page.visit(`failovers/${id}`);
    await page.shows('Or cancel it');
    assert.equal(await page.run(() => document.querySelector('h1').textContent), 'web-1 is down: node-1 could not be fenced');
    assert.equal(await page.run(() => document.querySelectorAll('[data-order=cancel]').length), 1);

    await page.order('cancel', 'it will be rebooted');
    await page.shows('was cancelled', 'h1');
  });
});
