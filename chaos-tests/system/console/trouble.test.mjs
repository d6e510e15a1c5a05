// Pages and orders while something else is going on: maintenance, a stopped instance, a dead BMC, members that are down.

import assert from 'node:assert/strict';
import test from 'node:test';
import { audit } from './audit.mjs';
import { Cluster, SHORT_WAITS, consoleOf } from './cluster.mjs';
import { until } from './support.mjs';

test('a cluster in trouble', async (t) => {
  const cluster = await Cluster.start(t, 'trouble', 3);
  const step = (name, body) => cluster.browser.step(t, name, body);
  const limits = ['brakes.hold_above_failed', 'brakes.hold_above_failed_per_domain', 'brakes.fences_per_10min_max'];
  await cluster.hactl('policy', 'set', 'cautious', ...SHORT_WAITS, ...limits.map((key) => `${key}=9`), '--reason', 'short waits');
  await cluster.startRack({ machines: 5, spares: 3, prepare() {
    for (const name of ['web-1', 'web-2']) cluster.describe('inventory.toml', name, 'tenant = "shop"');
  } });
  const page = await cluster.operator(), owner = await cluster.browser.open(consoleOf(1));
  await owner.signIn(await cluster.token('ann', 'operator', 'shop'));
  const offered = (at) => at.run(() => [...document.querySelectorAll('main [data-order]:enabled')].map((it) => it.dataset.order));
  const home = async (instance) => (await cluster.api(`/v1/instances/${instance}`)).record.node;
  const isOver = async () => (await cluster.api('/v1/failovers')).every(({ phase }) => phase === 'done');

  await step('a reason that several instances share says whose details it gives', async () => {
    const volumes = (more) => Promise.all([1, 2].map((n) => cluster.hactl('instance', 'set', `web-${n}`, `volumes=rack/vol-${n}${more ? `,rack/gone-${n}` : ''}`, '--force')));
    await volumes(true);
    await page.shows('web-1 and web-2 are not protected\n\nReason for web-1:', '.todo');
    await page.shows('would stay down');
    await audit(page, 'map');
    await page.shows('not protected', '.racks');
    await volumes(false);
    await page.shows('All protected', '#top');
  });

  await step('an instance in maintenance can be moved, and its owner cannot evacuate it', async () => {
    await cluster.hactl('node', 'maintenance', 'on', 'node-1', '--reason', 'a lone ` stays');
    await owner.visit('instances/web-1');
    await owner.shows('Maintenance on node-1');
    assert.deepEqual(await offered(owner), []);
    await page.visit('nodes/node-1');
    await page.shows('a lone ` stays', '.hist');
    assert.ok((await offered(page)).includes('drain'));
    await page.visit('instances/web-1');
    await page.order('move', 'fans', 'web-1');
    await page.shows('It came here at');
    assert.notEqual(await home('web-1'), 'node-1');
    await page.visit('nodes/node-1');
    await page.shows('a lone ` stays', '.hist');
    assert.equal((await offered(page)).includes('drain'), false);
  });

  await step('an owner’s reason is shown as it was typed', async () => {
    const reason = 'took 2500ms (i7) in tenant/a/b, see `log`';
    await owner.visit('instances/web-2');
    await owner.order('shutdown', reason, 'web-2');
    await owner.shows(reason, '.hist');
    await owner.shows('Stopped on node-2');
  });

  await step('a stopped instance is drained, and nothing claims that it started', async () => {
    await page.visit('instances/web-2');
    await page.click('[data-order=move]');
    await page.shows('where it stays stopped', 'dialog');
    await page.press('Escape');
    await page.visit('nodes/node-2');
    await page.order('drain', 'fans', 'node-2');
    await until('it has moved', async () => await home('web-2') !== 'node-2' && isOver());
    const { id } = (await cluster.api('/v1/failovers')).find(({ from }) => from === 'node-2');
    await audit(page, `failovers/f${id}`);
    await page.shows('and stays stopped', 'h1');
    assert.doesNotMatch(await page.text('.wf'), /answers/);
    await page.visit('nodes/node-2');
    await page.shows('moved while stopped');
  });

  await step('a stuck failover is called stuck, and its dead BMC is not green', async () => {
    const node = await home('web-1');
    await cluster.rack('power-loss', node);
    await page.visit('nodes');
    await page.shows('Fencing, stuck');
    await page.visit(`nodes/${node}`);
    await page.shows('The last power reading got no answer');
    await page.shows('stuck', 'table');
    await audit(page, null, 'instances/web-1');
    assert.deepEqual(await offered(page), []);
    await page.visit('events');
    await page.holds('a failed step is red', () => [...document.querySelectorAll('.hist li:has(.i.bad)')].some((it) => /power off .* failed/.test(it.innerText)));
  });

  await step('a member that is down sees nothing', async () => {
    await cluster.stop('m3');
    await page.visit(`nodes/${await home('web-2')}`);
    await page.shows('Member 3: does not answer');
    assert.doesNotMatch(await page.text('main'), /counts as down/);
  });

  await step('without a leader, a refresh during a visit does not make the page live', async () => {
    await cluster.stop('m2');
    await page.shows('Not live', '#live');
    await page.visit('members');
    await page.shows('Not known', 'tr:has(#member-2)');
    await page.run(async () => {
      const { forget } = await import('/api.js'), real = fetch;
      globalThis.fetch = (url, request) => real(url, request).finally(() => url.includes('local=true') && forget({ history: false }));
    });
    await page.visit('nodes/node-1');
    assert.deepEqual([await page.text('#live'), await offered(page)], ['Not live', []]);
  });
});
