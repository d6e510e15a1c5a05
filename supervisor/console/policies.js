// The policy pages, with a preview of how a change would affect the cluster now.

import { Refused, get, mayOrder, send } from './api.js';
import { h, icon } from './dom.js';
import { orderButton, problemText } from './orders.js';
import { crumb, head, link, panel, stack, table } from './parts.js';
import { because, many, moment, names } from './words.js';

/** Debounce delay for previews, each of which copies the whole cluster state. */
const TYPING_PAUSE_MS = 300;
const VERSIONS_SHOWN_MAX = 5;

/** For each key: its name in JSON, a label, a hint, and the name that the docs teach if that differs. */
const KEYS = [
  ['Detection', [
    ['detection.suspect_after', 'No heartbeat for', 'After this silence a node is probed.'],
    ['detection.gray_after', 'Degraded for', 'Then it counts as down, even if it answers on the network.']]],
  ['Fencing', [
    ['fencing.isolation_alone', 'Go on without power proof after', 'With “never”, a node with a dead BMC waits for a person.'],
    ['fencing.crash_dump_max', 'Time for a crash dump', 'With 0ms, none is asked for.']]],
  ['Safety limits', [
    ['brakes.hold_above_failed', 'Suspend fencing if more nodes are down than', 'In the whole cluster.', 'brakes.suspend_above_failed'],
    ['brakes.hold_above_failed_per_domain', 'The same for one failure domain', '', 'brakes.suspend_above_failed_per_domain'],
    ['brakes.fences_in_flight_max', 'Fences at the same time', '']]],
  ['Spares', [
    ['spares.labels', 'Spares must carry', 'Labels, such as pool=gold.'],
    ['spares.differs_in', 'The spare stands in another', 'Such as rack,pdu.']]],
  ['When it may act', [['acting.mode', 'Mode', 'automatic, approval (asks first) or shadow (only tells).']]],
];

function valueOf(policy, key) {
  const value = key.split('.').reduce((part, name) => part?.[name], policy) ?? '';
  return typeof value !== 'object' || Array.isArray(value) ? String(value) : Object.entries(value).map((pair) => pair.join('=')).join(',');
}

export const policiesPage = async () => [
  head('Policies', 'How carefully instances are protected.'),
  h('section', { class: 'panel' }, table([
    ['Policy', (it) => link(`policies/${it.name}`, it.name)],
    ['Instances', (it) => it.instances],
    ['No heartbeat for', (it) => it.policy.detection.suspect_after],
    ['Mode', (it) => valueOf(it.policy, 'acting.mode'), 'wide'],
    ['Last change', ({ version, order }) => (version ? `${order.by}: ${order.reason}` : 'preset'), 'wide'],
  ], await get('/v1/policies'))),
];

const byNumber = new Intl.Collator('en', { numeric: true }).compare;

function effects({ covers, fences, verdicts, losses, protected: others = {}, unable = [], unprotected, instances }) {
  const where = (changes, holds = () => true) => Object.entries(changes).filter(([, change]) => holds(change));
  const isCovered = ({ held, covered, of }) => !held && covered === of;
  const groups = [
    ['down', 'bad', 'node', 'would be fenced now', where(fences, ({ after }) => after.fenced)],
    ['warn', 'warn', 'node', 'would be fenced after a short wait', where(fences, ({ after }) => after.withheld?.hold_settles)],
    ...unprotected.map((it) => ['down', 'bad', 'instance', 'would lose protection', it.instances.map((name) => [name]), because(it.reason)]),
    ['warn', 'warn', 'failure domain', 'would lose protection', where(losses, ({ before, after }) => isCovered(before) && !isCovered(after))],
    ['warn', 'warn', 'node', 'would be judged otherwise', where(verdicts)],
    ['warn', 'warn', 'instance', 'would need what its storage cannot do', unable.map((it) => [it.instance])],
    ['dot', 'rest', 'node', 'would be left alone, or wait for another reason', where(fences, ({ after }) => !after.fenced && !after.withheld?.hold_settles)],
    ['dot', 'rest', 'instance', 'would get another policy', where(others)],
    ['dot', 'rest', 'instance', 'would get another spare', where(covers, ({ before, after }) => !before.uncovered && !after.uncovered)],
    ['yes', 'ok', 'instance', 'would gain protection', where(covers, ({ before, after }) => before.uncovered && !after.uncovered)],
    ['yes', 'ok', 'failure domain', 'would gain protection', where(losses, ({ before, after }) => !isCovered(before) && isCovered(after))],
  ].filter((group) => group[4].length);
  const effect = (shape, tone, title, ...text) => h('div', {}, h('h3', { class: 'tag' }, icon(shape, tone), h('span', {}, title)), h('p', { class: 'small muted' }, text));
  if (!groups.length) return effect('yes', 'ok', 'Nothing would change right now', `It counts from the next failure on, for ${many(instances, 'instance')}.`);
  return groups.map(([shape, tone, noun, what, some, more]) => effect(shape, tone, `${many(some.length, noun)} ${what}`, `${names(some.map(([name]) => name).sort(byNumber))}. `, more));
}

/** `view.edit` holds the changed keys, and the policy version that they are based on. */
function editor(name, policy, version, view) {
  const changes = view.edit?.changes ?? [];
  const undo = () => { document.getElementById('keys')?.reset(); view.set({ edit: null, preview: null }); };

  function oninput({ currentTarget: form }) {
    const changed = [...form.elements].filter((it) => it.value.trim() !== it.defaultValue).map((it) => [it.id, it.value.trim()]);
    const edit = changed.length ? { changes: changed, check: view.edit?.check ?? version } : null;
    view.set({ edit, preview: null });
    setTimeout(async () => {
      if (!edit || view.edit !== edit) return;
      const preview = await send('POST', `/v1/policies/${name}/plan`, { ...edit, reason: '' }).catch((error) => error);
      if (view.edit === edit) view.set({ preview });
    }, TYPING_PAUSE_MS);
  }

  const field = ([key, label, hint, shown = key]) => h('div', { class: `field ${changes.some(([changed]) => changed === key) ? 'changed' : ''}` },
    h('label', { for: key }, label),
    h('input', { id: key, value: valueOf(policy, key), readonly: !mayOrder(), autocomplete: 'off', spellcheck: 'false', 'aria-describedby': `${key}-hint` }),
    h('span', { class: 'hint', id: `${key}-hint` }, `${hint} `, h('code', {}, shown)));
  const isRefused = view.preview instanceof Refused;
  const told = isRefused ? h('p', { class: 'bad' }, problemText(view.preview))
    : view.preview ? effects(view.preview)
      : h('p', { class: 'muted' }, view.edit ? 'Asking the cluster…' : 'Change a value to see what it would do at this moment. Nothing is set until you save.');
  return [
    h('form', { id: 'keys', class: 'stack', oninput, onsubmit: (event) => event.preventDefault() }, KEYS.map(([title, keys]) => panel(title, null, keys.map(field)))),
    mayOrder() && panel('What would change now', null, h('div', { id: 'preview', class: 'pad stack', 'aria-live': 'polite' }, told), h('div', { class: 'pad row' },
      orderButton('policy', name, { body: { changes, check: view.edit?.check }, class: 'main', disabled: !view.preview || isRefused, onDone: undo }),
      h('button', { disabled: !view.edit, onclick: undo }, 'Undo'))),
  ];
}

export async function policyPage(name, view) {
  const [{ policy, version, instances }, versions] = await Promise.all([get(`/v1/policies/${name}`), get(`/v1/policies/${name}/history`)]);
  const [form, preview] = editor(name, policy, version, view);
  const past = ({ version: index, order, changes }) => h('li', {}, index ? `${moment(order.at)}, ${order.by}: ${order.reason}` : 'The preset',
    changes.map((it) => h('p', { class: 'small muted' }, `${it.key}: ${it.old ?? 'none'} → ${it.new ?? 'none'}`)));
  return [
    crumb('policies', 'Policies'),
    head(`Policy ${name}`, [`It protects ${many(instances, 'instance')}. `, h('code', {}, `hactl policy edit ${name}`), ' has all its keys.']),
    h('div', { class: 'cols wide-left' }, form, h('div', { class: 'sticky' },
      stack(preview, panel('Versions', null, h('ol', { class: 'records' }, versions.slice(0, VERSIONS_SHOWN_MAX).map(past)))))),
  ];
}
