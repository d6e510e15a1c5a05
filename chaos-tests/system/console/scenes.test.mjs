// An operator's day with three members and a rack: quiet, a failover, trouble, a hold, and members that die.
//
// It also makes the README's picture, after `make programs`:
//   SCENES=1 node chaos-tests/system/console/scenes.test.mjs && cp target/console/console-failover.png docs/images/

import assert from 'node:assert/strict';
import test from 'node:test';
import { audit, findings } from './audit.mjs';
import { Cluster, apiOf, consoleOf } from './cluster.mjs';
import { until } from './support.mjs';

const HTML = '<img src=x onerror=alert(1)><b>bold</b>';

test('an operator’s console', async (t) => {
  const cluster = await Cluster.start(t, 'scenes', 3);
  const step = (name, body) => cluster.browser.step(t, name, body);
  const follower = async () => (await cluster.leader()) % 3 + 1;
  const eventsWith = async (words) => (await cluster.api(`/v1/events?q=${words}`)).events.length;
  const focus = () => page.run(() => document.activeElement.dataset.order ?? (document.activeElement.id || document.activeElement.tagName));
  const mayOrder = () => page.run(() => [...document.querySelectorAll('[data-order]')].some((it) => !it.disabled));
  let served = await follower();
  let page = await cluster.operator(served);

  await step('a new cluster says how to begin', async () => {
    await page.shows('Nothing is protected yet', 'h1');
    assert.doesNotMatch(await page.text('.todo'), /Add .* member/);
    await page.scene('new');
    await audit(page, '', 'map', 'nodes', 'instances', 'failovers', 'providers', 'nodes/none', 'no/such/page');
  });

  await step('the audit finds what is wrong', async () => {
    const found = await page.run(`() => {
      const bad = document.querySelector('main').appendChild(document.createElement('p'));
      bad.textContent = 'undefined';
      bad.style.cssText = 'color: #ccc; width: 3000px';
      const narrow = document.querySelector('main').appendChild(document.createElement('p'));
      narrow.textContent = 'Switch off';
      narrow.style.cssText = 'width: 20px';
      const cut = document.querySelector('main').appendChild(narrow.cloneNode());
      Object.assign(cut, { textContent: 'Quarantined', className: 'cut' });
      const found = (${findings})();
      for (const it of [bad, narrow, cut]) it.remove();
      return found;
    }`);
    assert.deepEqual(found.map((it) => it.split(':')[0]), ['too little contrast', 'a missing value', 'sticks out', 'a broken word', 'not hactl’s word', 'cut off', 'the page scrolls sideways']);
  });

  await step('a quiet day', async () => {
    await cluster.hactl('policy', 'set', 'cautious', 'brakes.hold_above_failed=3', 'brakes.hold_above_failed_per_domain=3', 'brakes.fences_in_flight_max=2',
      'fencing.level_deadline=2s', 'fencing.diagnose_max=0ms', '--reason', HTML);
    await page.visit('');
    await cluster.startRack({ machines: 14, spares: 3 });
    await page.shows('All 11 running instances are protected', 'h1');
    await page.scene('quiet');
    await audit(page, '', 'events', 'policies', 'policies/cautious');
    await page.shows(HTML);
  });

  await step('the first paint waits for one round of requests, and files are compressed', async () => {
    await page.load(`${consoleOf(served)}/?first`);
    await page.shows('All 11 running instances are protected', 'h1');
    const loaded = await page.run(() => performance.getEntriesByType('resource').map((it) => it.toJSON()));
    const named = (name) => loaded.filter((it) => it.name.endsWith(name));
    assert.deepEqual([named('/v1/session').map((it) => it.initiatorType), named('/v1/overview')[0].initiatorType], [['link'], 'link']);
    const { headers } = await cluster.request(`${consoleOf(served)}/style.css`, { headers: { 'accept-encoding': 'gzip' } });
    assert.equal(headers['content-encoding'], 'gzip');
  });

  await step('by keyboard alone', async () => {
    await page.load(`${consoleOf(served)}/?again#/nodes`);
    await page.shows('14 nodes');
    assert.match(await page.text('tbody'), /node-9\s.*node-10\s/s);
    await page.press('Tab');
    assert.equal(await focus(), 'skip');
    await page.press('Enter');
    assert.equal(await focus(), 'main');
    await page.press('/');
    await page.type('web-11');
    await page.shows('1 of 14 nodes');
    await cluster.hactl('node', 'cordon', 'node-14', '--force');
    await page.shows('Spare, cordoned');
    assert.deepEqual(await page.run(() => [document.activeElement.id, document.activeElement.value]), ['search', 'web-11'], 'an update keeps focus and text');
    await cluster.hactl('node', 'uncordon', 'node-14');
    await page.holds('the chip is gone', () => !document.querySelector('.chips').innerText.includes('cordoned'));
    await until('Tab reaches the node', async () => { await page.press('Tab'); return page.run(() => document.activeElement.hash === '#/nodes/node-11'); });
    await page.press('Enter');
    await page.shows('node-11', 'h1');
    assert.equal(await focus(), 'H1');
    await page.press('Tab');
    await page.press('Enter');
    await page.shows('Type node-11 to confirm', 'dialog');
    await page.type('a slip');
    await page.press('Tab');
    await page.type('node-1');
    await page.press('Enter');
    const isRefused = () => page.run(() => document.querySelector('dialog[open] .danger').disabled);
    assert.equal(await isRefused(), true);
    await page.type('1');
    assert.equal(await isRefused(), false);
    await audit(page, null);
    await page.press('Escape');
    assert.equal(await focus(), 'drain');
    assert.equal(await eventsWith('slip'), 0);
  });

  await step('a policy shows what a change would do, and sets nothing', async () => {
    await page.visit('policies/cautious');
    await page.fill('[id="spares.labels"]', 'pool=gold');
    await page.shows('11 instances would lose protection', '#preview');
    const { json } = await cluster.request(`${apiOf(await cluster.leader())}/v1/policies/cautious/plan`, { method: 'POST', admin: true, body: { changes: [['spares.labels', 'pool=gold']], reason: '' } });
    assert.deepEqual(json.unprotected.map((it) => [it.reason.code, it.instances.length]), [['no_fitting_spare', 11]]);
    await page.scene('policy');
    await audit(page, null);
    await page.fill('[id="detection.gray_after"]', 'soon');
    await page.shows('gray_after', '#preview p.bad');
    await page.fill('[id="detection.gray_after"]', '40s');
    await page.fill('[id="spares.labels"]', ' ');
    await page.shows('Nothing would change right now', '#preview');
    assert.equal(await eventsWith('set+policy'), 1);
    await page.order('policy', 'slow disks');
    await page.shows('admin: slow disks');
    assert.equal((await cluster.api('/v1/policies/cautious')).policy.detection.gray_after, '40s');
  });

  await step('an order that takes protection away is asked for twice', async () => {
    await page.fill('[id="spares.labels"]', 'pool=gold');
    await page.order('policy', 'insisted');
    await page.shows('would lose protection', 'dialog');
    assert.equal(await eventsWith('insisted'), 0);
    await page.click('dialog button.main');
    await page.shows('11 not protected', '.verdict');
    await cluster.hactl('policy', 'set', 'cautious', 'spares.labels=', '--reason', 'as before');
  });

  await step('a failover appears by itself, as a waterfall', async () => {
    await page.visit('');
    await cluster.rack('hang', 'node-1');
    await page.shows('back after ', '.cols .state.ok');
    await page.click('.cols a[href^="#/failovers/f"]');
    await page.shows('web-1 failed over from node-1 to', 'h1');
    await page.shows('seen off twice', '.wf');
    await page.scene('console-failover', '.panel:has(.wf)');
    await audit(page, null, 'instances/web-1', 'nodes/node-1');
  });

  await step('trouble says what to do', async () => {
    await page.visit('nodes/node-5');
    await page.order('maintenance', HTML);
    await page.ordered();
    cluster.describe('inventory.toml', 'web-3', 'needs = { gpu = "yes" }');
    await cluster.hactl('apply', '-f', 'rack/inventory.toml', '--force');
    await page.visit('');
    await cluster.rack('power-loss', 'node-2');
    await cluster.rack('hang', 'node-3');
    await page.shows('web-2 is down: node-2 could not be fenced');
    await page.shows('web-2 and web-3 are down and need you', 'h1');
    await page.shows('no spare fits');
    await page.shows(`: ${HTML}.`);
    await page.scene('trouble');
    await page.look(390, 'dark');
    await page.scene('trouble-phone-dark');
    await audit(page, '', 'nodes', 'instances', 'instances/web-2', 'instances/web-3', 'nodes/node-2', 'failovers', 'map');
    await page.click('.slot:not(.bad)');
    await page.scene('map');
    await audit(page, 'held/node-3');
    await page.scene('no-spare');
    await audit(page, `failovers/f${(await cluster.api('/v1/failovers'))[0].id}`);
    await page.scene('stuck');
    await page.order('confirm-off', 'pulled both cords', 'node-2');
    await page.shows('web-2 failed over from node-2', 'h1');
    await page.shows('admin confirmed that it is off: pulled both cords');
  });

  await step('a hold is explained, and its record outlasts it', async () => {
    await page.visit('');
    const nodes = ['node-4', 'node-7', 'node-10'];
    await Promise.all(nodes.map((node) => cluster.rack('freeze', node)));
    await page.shows('web-7 are down and need you', 'h1');
    await page.shows('the safety limit is 3');
    await page.scene('held');
    await audit(page, '', 'held/node-4');
    await page.shows('no heartbeat for');
    await page.scene('refused-to-act');
    await Promise.all(nodes.map((node) => cluster.rack('thaw', node)));
    await page.shows('node-4 is not waiting any more', 'h1');
    await page.visit('failovers');
    await page.click('a[href^="#/refusals/"][href$="-node-4"]');
    await page.shows('web-4 did not fail over from node-4', 'h1');
    // A thawed node may answer a probe before its first heartbeat.
    await page.holds('it says how it ended', () => /node-4 is (running|degraded)/.test(document.body.innerText));
    for (const text of ['the safety limit is 3', 'cluster armed? Yes', '(3 in all at most)? No', 'spare fit? Not checked', 'no heartbeat for']) await page.shows(text);
    await page.scene('refusal');
    await audit(page, null);
  });

  await step('the leader dies during an order: not live, then live, and nothing twice', async () => {
    await page.close();
    served = await follower();
    page = await cluster.operator(served);
    const leader = await cluster.leader();
    await page.click('[data-order=disarm]');
    await page.fill('dialog[open] #reason', 'only-once');
    // Frozen, it takes the order and never answers.
    process.kill(cluster.pids.get(`m${leader}`), 'SIGSTOP');
    await page.press('Enter');
    const third = 6 - leader - served;
    await cluster.stop(`m${third}`);
    await cluster.stop(`m${leader}`);
    await page.holds('the order is refused, or its outcome unknown', () => document.querySelector('dialog .bad'));
    const isUnknown = (await page.text('dialog .bad')).includes('outcome is unknown');
    assert.equal(await page.run(() => document.querySelector('dialog .main').disabled), isUnknown, 'only a refused order can be sent again');
    await page.press('Escape');
    await page.shows('Not live', '#live');
    await page.shows('This member sees no working leader', 'h1');
    await page.shows('Not working', '.facts');
    assert.equal(await mayOrder(), false);
    await page.scene('no-leader');
    await audit(page, null);
    await cluster.startMember(third);
    await page.holds('it is live again', () => document.querySelector('#live').innerText.startsWith('Live'));
    await page.shows(`Member ${leader} does not answer`);
    await audit(page, 'members');
    await page.shows('Does not answer', `tr:has(#member-${leader})`);
    await page.visit('');
    assert.equal(await eventsWith('only-once'), 0);
    await page.order('disarm', 'only-once');
    await page.shows('The cluster is disarmed');
    await page.visit('events');
    await page.shows('only-once');
    assert.equal((await page.text('main')).split('admin disarmed the cluster').length - 1, 1);
    await cluster.startMember(leader);
  });

  await step('the member that served the page dies: another takes the session', async () => {
    await page.visit('');
    process.kill(cluster.pids.get(`m${served}`), 'SIGSTOP');
    await page.shows('Not live. This member has been silent', '#banner');
    await cluster.stop(`m${served}`);
    await page.shows('Not live. This member does not answer', '#banner');
    await page.shows('The cluster is disarmed', 'main');
    await page.shows('node-1 and node-2 are quarantined');
    assert.equal(await mayOrder(), false);
    await page.scene('connection-lost');
    await audit(page, null);
    await page.click('#banner a');
    await page.holds('another member is live', (old) => location.origin !== old && document.querySelector('#live')?.innerText.startsWith('Live'), consoleOf(served));
    await page.shows('admin', '.who');
  });
});
