// Managing nodes, providers, members and users. Each action is judged by the cluster's state.

import assert from 'node:assert/strict';
import test from 'node:test';
import { audit } from './audit.mjs';
import { Cluster, SHORT_WAITS, consoleOf } from './cluster.mjs';
import { until } from './support.mjs';

const HTML = '<img src=x onerror=alert(1)>';

test('managing a cluster', async (t) => {
  const cluster = await Cluster.start(t, 'manage', 2);
  const step = (name, body) => cluster.browser.step(t, name, body);
  // A spare is not powered on while its drill's power-off could still take effect.
  await cluster.hactl('policy', 'set', 'cautious', ...SHORT_WAITS, '--reason', 'short waits');
  await cluster.startRack({ machines: 6, spares: 4 });
  const page = await cluster.operator();
  const node = async (name) => (await cluster.api(`/v1/nodes/${name}`)).record;
  const home = async (instance) => (await cluster.api(`/v1/instances/${instance}`)).record.node;
  const user = async (name) => (await cluster.api('/v1/users')).find((it) => it.name === name);
  const count = (selector, at = page) => at.run((it) => document.querySelectorAll(it).length, selector);
  const order = async (...args) => { await page.order(...args); await page.ordered(); };

  await step('a spare is cordoned, refuses a drill, is uncordoned and passes one', async () => {
    await page.visit('nodes/node-4');
    await order('cordon');
    assert.equal((await node('node-4')).cordoned, true);
    await page.shows('Spare, cordoned');
    assert.equal(await count('[data-order=drill]'), 0);
    await order('uncordon');
    assert.equal((await node('node-4')).cordoned, false);
    await page.click('[data-order=drill]');
    await page.fill('dialog[open] #reason', HTML);
    await cluster.hactl('node', 'cordon', 'node-4');
    await page.press('Enter');
    await page.shows('uncordon it first', 'dialog .bad');
    await cluster.hactl('node', 'uncordon', 'node-4');
    await page.press('Enter');
    await page.shows('passed at', '.kv');
    assert.ok((await node('node-4')).drill.stage.ended.result.passed);
    await page.shows(HTML, '.hist');
    await audit(page, null);
  });

  await step('a failed check shows wherever its node appears, until a check passes', async () => {
    const faulty = ['node-2', 'node-5'];
    await page.visit('');
    await page.shows('Spares left\n4', '.facts');
    await Promise.all(faulty.map((name) => cluster.rack('bmc-mood', name, 'dead')));
    for (const name of faulty) {
      await page.visit(`nodes/${name}`);
      await order('check');
      await page.shows('checking…');
    }
    for (const text of ['Spare, cannot be fenced', 'no answer from the BMC', 'Check the address']) await page.shows(text);
    assert.equal((await cluster.api('/v1/nodes/node-5/check')).fenceable, false);
    await audit(page, null, '');
    await page.shows('Spares left\n3\n1 other is faulty', '.facts');
    await audit(page, 'nodes/node-2', 'instances/web-2');
    await page.shows('node-2 cannot be fenced', '.todo');
    assert.equal(await count('.answer.bad'), 1);
    for (const [address, rows, fine] of [['instances', 'tbody tr', 1], ['map', '.slot', 4], ['nodes', 'tbody tr', 4]]) {
      await audit(page, address);
      assert.equal(await count(`${rows}:has(.ok)`), fine, address);
    }
    await page.click('.chips button');
    await page.shows('2 of 6 nodes');
    assert.deepEqual((await page.text('tbody')).match(/^node-\d/gm), faulty);
    for (const name of faulty) {
      await cluster.rack('bmc-mood', name, 'ok');
      await page.visit(`nodes/${name}`);
      await order('check');
      await page.shows('passed, power was');
      await page.holds('the node is green', () => document.querySelector('.panel > header .state.ok'));
    }
  });

  await step('Move shuts an instance down, and Drain also cordons its node', async () => {
    await page.visit('instances/web-1');
    await page.click('[data-order=move]');
    await page.shows('shut down cleanly', 'dialog');
    await page.press('Escape');
    await order('move', 'new rack', 'web-1');
    await page.shows('It came here at');
    assert.notEqual(await home('web-1'), 'node-1');
    await page.click('.answer a');
    await page.shows('web-1 moved from node-1', 'h1');
    await page.shows('Ask node-1 to shut down', '.wf');
    await page.visit('nodes/node-1');
    await page.shows('Quarantined');
    await order('release', 'done');
    assert.match((await cluster.api('/v1/nodes/node-1')).state_name, /^(cleaning|spare)$/);
    await page.visit('nodes/node-2');
    await order('drain', 'fans', 'node-2');
    await page.shows('back after');
    assert.deepEqual([await home('web-2') === 'node-2', (await node('node-2')).cordoned], [false, true]);
    await audit(page, null);
  });

  await step('Evacuate cuts the power', async () => {
    await page.visit('instances/web-1');
    const from = await home('web-1');
    await page.click('[data-order=evacuate]');
    await page.shows('the power is cut', 'dialog');
    await page.press('Escape');
    await order('evacuate', 'smoke', 'web-1');
    await page.shows('somebody ordered it');
    const { id } = await until('it is done', async () => (await cluster.api('/v1/failovers')).find((it) => it.from === from && it.phase === 'done'));
    const actions = (await cluster.api(`/v1/failovers/f${id}`)).plan.intents.map(({ action }) => action.do);
    assert.deepEqual([actions.includes('power_off'), actions.includes('shut_down')], [true, false]);
    await page.visit(`failovers/f${id}`);
    await page.shows(`web-1 was evacuated from ${from}`, 'h1');
  });

  await step('a provider is checked, and says what it lacks', async () => {
    await audit(page, 'providers');
    for (const text of ['all checks passed', 'Used by 6 nodes and 2 instances']) await page.shows(text, '#provider-rack');
    await cluster.hactl('instance', 'set', 'web-2', 'volumes=rack/vol-2,rack/scratch', '--force');
    await order('check-provider', 'after the upgrade');
    assert.equal((await cluster.api('/v1/events?q=after+the+upgrade')).events.length, 1);
    for (const text of ['needs attention', 'Volume scratch: absent']) await page.shows(text, '#provider-rack');
    assert.deepEqual((await cluster.api('/v1/providers/rack/checks?limit=1')).checks.map((it) => it.check.volume?.volume), ['scratch']);
    await audit(page, null);
  });

  await step('leadership is transferred', async () => {
    const other = 3 - await cluster.leader();
    await audit(page, 'members');
    const [version] = (await cluster.hactl('--version')).match(/\d+\.\d+/);
    await page.shows(`voter\t${version}`, `tr:has(#member-${other})`);
    await order('transfer');
    await page.shows('leader\t', `tr:has(#member-${other})`);
    assert.equal(await cluster.leader(), other);
  });

  const tokens = { olga: await cluster.token('olga', 'operator'), rita: await cluster.token('rita', 'reader') };

  await step('a role sees only the buttons that it may use', async () => {
    for (const [name, addresses] of [['olga', ['users']], ['rita', ['users', 'members', 'providers', 'nodes/node-4', 'instances/web-1']]]) {
      const other = await cluster.browser.open(consoleOf(1));
      await other.signIn(tokens[name]);
      for (const address of addresses) {
        await other.visit(address);
        assert.equal(await count('[data-order]', other), 0, `${name} at ${address}`);
      }
      await other.close();
    }
  });

  await step('a user is changed and removed, and a refusal says why', async () => {
    const choose = (values) => page.run((it) => Object.entries(it).forEach(([name, value]) => { document.querySelector(`dialog [name=${name}]`).value = value; }), values);
    await cluster.token('ann', 'operator', 'shop');
    await page.visit('users');
    await page.click('#user-olga [data-order=set-user]');
    await page.shows('Change user olga?', 'dialog');
    await choose({ role: 'reader', until: '2001-01-01T00:00' });
    await page.click('dialog button.main');
    await page.shows('past', 'dialog .bad');
    await audit(page, null);
    assert.equal((await user('olga')).role, 'operator');
    const tomorrow = new Date(Date.now() + 86400000).toISOString().slice(0, 16);
    await choose({ until: tomorrow });
    await page.click('dialog button.main');
    await page.shows(tomorrow.replace('T', ' '), 'tr:has(#user-olga)');
    const { role, until: end } = await user('olga');
    assert.deepEqual([role, end], ['reader', Date.parse(`${tomorrow}Z`)]);
    await audit(page, null);
    await order('remove-user', null, 'rita', '#user-rita');
    assert.equal(await user('rita'), undefined);
    assert.equal(await count('img'), 0);
  });
});
