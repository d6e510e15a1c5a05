// Components shared by several pages.

import { isOwner } from './api.js';
import { h, icon } from './dom.js';
import { CAUSES, CONDITIONS, REASONS, awaitsCheck, clock, day, downtime, moment, number, sentence, sight, variant, why } from './words.js';

export const link = (to, ...text) => h('a', { href: `#/${to}` }, text);
export const button = (to, text) => h('a', { class: 'button', href: `#/${to}` }, text);
export const nodeLink = (name) => (isOwner() ? name : link(`nodes/${name}`, name));
export const instanceLink = (name) => link(`instances/${name}`, name);
export const crumb = (to, text) => h('p', { class: 'crumb' }, link(to, `‹ ${text}`));
export const empty = (title, ...text) => h('div', { class: 'empty' }, h('strong', {}, title), text);
export const state = (shape, tone, text) => h('span', { class: `state ${tone}` }, icon(shape), h('span', {}, text));
export const badge = (condition) => state(...CONDITIONS[condition]);
export const stack = (...panels) => h('div', { class: 'stack' }, panels);
export const check = (shape, tone, ...text) => h('li', {}, icon(shape, tone), h('span', {}, text));
export const checks = (...lines) => h('ul', { class: 'pad checks' }, lines);

export const panel = (title, end, ...body) => h('section', { class: 'panel' },
  h('header', {}, h('h2', {}, title), end && h('span', { class: 'end small muted' }, end)), body);

export const head = (title, sub, ...actions) => h('div', { class: 'head' },
  h('div', {}, h('h1', { tabindex: -1 }, title), sub && h('p', { class: 'sub' }, sub)),
  h('div', { class: 'row acts' }, actions));

export const answer = (shape, tone, heading, ...text) => h('section', { class: `answer ${tone}` },
  icon(shape, tone), h('div', {}, heading, h('p', {}, text)));

export const pairs = (...lines) => h('dl', { class: 'pad kv' },
  lines.filter(Boolean).map(([key, value]) => [h('dt', {}, key), h('dd', {}, value)]));

/** Each column is `[title, cell renderer, classes]`; the class `wide` hides it on a phone. */
export const table = (columns, rows, kind) => h('table', { class: kind },
  h('thead', {}, h('tr', {}, columns.map(([title, , classes]) => h('th', { class: classes }, title)))),
  h('tbody', {}, rows.map((row) => h('tr', { class: 'link' }, columns.map(([, cell, classes]) => h('td', { class: classes }, cell(row)))))));

/** `view` holds the user's selections on this page; `view.set` updates them and renders again. */
export const search = (label, view) => h('input', {
  id: 'search', type: 'search', placeholder: `${label}  ( / )`, 'aria-label': label, value: view.q, maxlength: 200,
  oninput: ({ target }) => view.set({ q: target.value, pages: [] }),
});

export const chips = (counts, view) => h('div', { class: 'chips', role: 'group', 'aria-label': 'Show only' },
  Object.entries(CONDITIONS).filter(([key]) => counts[key] || view.state === key).map(([key, [shape, tone, word]]) => h('button', {
    'aria-pressed': view.state === key, onclick: () => view.set({ state: view.state === key ? null : key, pages: [] }),
  }, icon(shape, tone), word, h('span', { class: 'n' }, number(counts[key] ?? 0)))));

export const pager = (next, view) => (next || view.pages.length > 0) && h('div', { class: 'pad row' },
  h('button', { disabled: !view.pages.length, onclick: () => view.set({ pages: view.pages.slice(0, -1) }) }, 'Previous'),
  h('button', { disabled: !next, onclick: () => view.set({ pages: [...view.pages, next] }) }, 'Next'));

function result(failover) {
  const { phase, stuck, instance } = failover;
  if (stuck) return state('down', 'bad', isOwner() ? 'stuck' : 'needs you');
  if (phase === 'failed') return state('down', 'bad', 'service did not start');
  if (phase === 'done' && awaitsCheck(failover)) return state('warn', 'warn', 'check not passed');
  if (phase === 'done') return state('yes', 'ok', instance ? `back after ${downtime(failover)}` : 'fenced');
  return ['cancelled', 'replaced', 'aborted'].includes(phase) ? state('dot', 'rest', phase) : state('moving', 'busy', failover.clean && phase === 'fencing' ? 'isolating' : phase);
}

export const refusalTable = (records) => table([
  ['When', (it) => moment(it.at), 'nowrap muted wide'],
  ['Instance', (it) => link(`refusals/${it.id}`, it.instance ? `${it.instance} on ${it.node}` : it.node), 'name'],
  ['Why nothing was done', (it) => sentence(why(it.reasons[0].reason)), 'name'],
], records);

export function failoverTable(rows) {
  if (!rows.length) return empty('No failover yet', 'Each failover appears here with its evidence and steps.');
  return table([
    ['Began', (row) => moment(row.at), 'nowrap muted wide'],
    ['Instance', (row) => link(`failovers/f${row.id}`, row.instance ?? `f${row.id}`), 'name'],
    ['From, to', (row) => [row.from, row.spare && ` → ${row.spare}`], 'name'],
    ['Result', result],
  ], rows);
}

export const evidence = ({ members, doubts, power, dead, needed }) => checks(
  Object.entries(members).map(([id, seen]) => check(seen.alive ? 'no' : 'yes', 'rest', h('b', {}, `Member ${id}: `), sight(seen))),
  Object.keys(doubts).map((id) => check('unknown', 'warn', h('b', {}, `Member ${id}: `), 'abstains, because its own network may be at fault')),
  check('dot', 'rest', h('b', {}, 'BMC: '), power ? `power is ${power}` : 'no reading'),
  dead > 0 && check('yes', 'rest', `Reported down by ${dead}; ${needed} required.`));

const PAGES = { node: 'nodes', instance: 'instances', failover: 'failovers', policy: 'policies' };

const VERDICTS = { healthy: ['yes', 'ok', 'is running'], gray: ['warn', 'warn', 'is degraded'], unknown: ['unknown', 'rest', 'is not seen'] };

/** Icon, tone and text for each event code. Events without a code or text here show their recorded text. */
const EVENTS = {
  node_judged({ node, verdict }) {
    const [shape, tone, text] = VERDICTS[verdict] ?? ['down', 'bad', `is down: it ${CAUSES[verdict.failed]}`];
    return [shape, tone, `${node} ${text}`];
  },
  action_withheld({ node, instance, why: reason }) {
    const [code, values] = variant(reason);
    return ['warn', 'warn', REASONS[code] && `${instance ?? node} was not moved: ${REASONS[code](values)}`];
  },
  armed: ({ by, reason }) => ['person', 'rest', `${by} switched automatic failover on: ${reason}`],
  disarmed: ({ by, reason }) => ['person', 'warn', `${by} switched automatic failover off: ${reason}`],
  released: ({ by, node, reason }) => ['person', 'rest', `${by} gave ${node} back as a spare: ${reason}`],
  started: ({ instance }) => ['yes', 'ok', `${instance} is up again`],
  failover_stuck: () => ['down', 'bad'],
  failover_done: () => ['yes', 'ok'],
  failover_failed: () => ['down', 'bad'],
  holder_silent: () => ['warn', 'warn'],
  http_probed: ({ answers }) => (answers ? ['yes', 'ok'] : ['down', 'bad']),
  service_changed: ({ state: now }) => ({ running: ['yes', 'ok'], restarting: ['warn', 'warn'], failed: ['down', 'bad'] })[now] ?? ['dot', 'rest'],
};

/** Returns an event's icon, tone and text. `asRecorded` forces the recorded text, which is what a search matches. */
export function told({ code, values, about, text }, asRecorded) {
  const usual = about.some((object) => object.startsWith('failover/')) ? ['moving', 'busy'] : [values?.by ? 'person' : 'dot', 'rest'];
  const [shape, tone, words] = EVENTS[code]?.(values) ?? usual;
  return [shape, tone, (!asRecorded && words) || sentence(text)];
}

const LINKS_MAX = 3;

const pagesOf = ({ about }) => about.map((object) => object.split('/'))
  .filter(([kind, name]) => PAGES[kind] && !(isOwner() && kind === 'node') && location.hash !== `#/${PAGES[kind]}/${name}`)
  .slice(0, LINKS_MAX).map(([kind, name]) => [' ', h('a', { class: 'about', href: `#/${PAGES[kind]}/${name}` }, name)]);

export function history(events, asRecorded) {
  if (!events.length) return empty('No events');
  const newestFirst = [...events].reverse();
  return h('ol', { class: 'hist' }, newestFirst.map((event, at) => {
    const [shape, tone, words] = told(event, asRecorded);
    return [
      (at === 0 || day(event.at) !== day(newestFirst[at - 1].at)) && h('li', { class: 'day' }, day(event.at)),
      h('li', {}, h('time', {}, clock(event.at)), icon(shape, tone), h('span', { class: 'txt' }, words, pagesOf(event))),
    ];
  }));
}
