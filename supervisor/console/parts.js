// Components shared by several pages.

import { isOwner } from './api.js';
import { h, icon } from './dom.js';
import { CAUSES, CONDITIONS, REASONS, awaitsCheck, clock, day, downtime, looks, moment, number, sentence, sight, variant, why } from './words.js';

export const link = (to, ...text) => h('a', { href: `#/${to}` }, text);
export const button = (to, text) => h('a', { class: 'button', href: `#/${to}` }, text);
export const nodeLink = (name) => (isOwner() ? name : link(`nodes/${name}`, name));
export const instanceLink = (name) => link(`instances/${name}`, name);
export const instanceLinks = (instances) => instances.map(({ name }, at) => [at > 0 && ', ', instanceLink(name)]);
export const crumb = (to, text) => h('p', { class: 'crumb' }, link(to, `‹ ${text}`));
export const empty = (title, ...text) => h('div', { class: 'empty' }, h('strong', {}, title), text);
export const state = (shape, tone, text) => h('span', { class: `state ${tone}` }, icon(shape), h('span', {}, text));
export const stack = (...panels) => h('div', { class: 'stack' }, panels);
export const check = (shape, tone, ...text) => h('li', {}, icon(shape, tone), h('span', {}, text));
export const checks = (...lines) => h('ul', { class: 'pad checks' }, lines);
export const bullets = (items) => h('ul', { class: 'bullets' }, items.map((text) => h('li', {}, sentence(text))));

export const note = (text) => h('p', { class: 'small muted' }, sentence(text));

export function badge(row) {
  const [shape, tone, word, fault] = looks(row);
  return state(shape, tone, fault ? `${word}, ${fault}` : word);
}

export const panel = (title, end, ...body) => h('section', { class: 'panel' },
  h('header', {}, h('h2', {}, title), end && h('span', { class: 'end small muted' }, end)), body);

export const head = (title, sub, ...actions) => h('div', { class: 'head' },
  h('div', {}, h('h1', { tabindex: -1 }, title), sub && h('p', { class: 'sub' }, sub)),
  h('div', { class: 'row acts' }, actions));

export const answer = (shape, tone, heading, ...text) => h('section', { class: `answer ${tone}` },
  icon(shape, tone), h('div', {}, heading, h('p', {}, text)));

export const pairs = (...lines) => h('dl', { class: 'pad kv' },
  lines.filter(Boolean).map(([key, value]) => [h('dt', {}, key), h('dd', {}, value)]));

/** A longer word may break anywhere, so that any name fits its column. */
const WORD_MAX = 16;

/** Keeps an element's words whole. Browsers would break `node-1` or `--reason` at a hyphen. */
export function unbroken(element) {
  for (const kid of [...element.childNodes]) {
    if (kid.nodeType !== Node.TEXT_NODE) unbroken(kid);
    else {
      kid.replaceWith(...kid.data.split(new RegExp(`(\\S{${WORD_MAX + 1},}|\\S*[-/]\\S*)`))
        .map((part, at) => (at % 2 ? h('span', { class: part.length > WORD_MAX ? 'breaks' : 'nowrap' }, part) : part)).filter(Boolean));
    }
  }
  return element;
}

/** Each column is `[title, cell renderer, classes]`; the class `wide` hides it in a narrow window. On a phone, each cell shows its title. */
export const table = (columns, rows) => unbroken(h('table', { class: 'list' },
  h('thead', {}, h('tr', {}, columns.map(([title, , classes]) => h('th', { class: classes }, title)))),
  h('tbody', {}, rows.map((row) => h('tr', { class: 'link' }, columns.map(([title, cell, classes]) => h('td', { class: classes, 'data-title': title }, cell(row))))))));

/** `view` holds the user's selections on this page; `view.set` updates them and renders again. */
export const search = (label, view) => h('input', {
  id: 'search', type: 'search', placeholder: `${label}  ( / )`, 'aria-label': label, value: view.q, maxlength: 200,
  oninput: ({ target }) => view.set({ q: target.value, pages: [] }),
});

export function chips({ counts, with_problems }, view) {
  const all = { ...counts, problems: with_problems }, kinds = { problems: ['warn', 'warn', 'Needs attention'], ...CONDITIONS };
  return h('div', { class: 'chips', role: 'group', 'aria-label': 'Show only' },
    Object.entries(kinds).filter(([key]) => all[key] || view.state === key).map(([key, [shape, tone, word]]) => h('button', {
      'aria-pressed': view.state === key, onclick: () => view.set({ state: view.state === key ? null : key, pages: [] }),
    }, icon(shape, tone), word, h('span', { class: 'n' }, number(all[key] ?? 0)))));
}

/** The query for what `search` and `chips` have selected. */
export const filters = ({ q, state: chosen }) => (chosen === 'problems' ? { q, problems: true } : { q, state: chosen });

export const pager = (next, view) => (next || view.pages.length > 0) && h('div', { class: 'pad row' },
  h('button', { disabled: !view.pages.length, onclick: () => view.set({ pages: view.pages.slice(0, -1) }) }, 'Previous'),
  h('button', { disabled: !next, onclick: () => view.set({ pages: [...view.pages, next] }) }, 'Next'));

function result(failover) {
  const { phase, stuck, instance } = failover;
  if (stuck) return state('down', 'bad', 'stuck');
  if (phase === 'failed') return state('down', 'bad', 'service did not start');
  if (phase === 'done' && failover.stays_stopped) return state('yes', 'ok', 'moved while stopped');
  if (phase === 'done' && awaitsCheck(failover)) return state('warn', 'warn', 'check not passed');
  if (phase === 'done') return state('yes', 'ok', instance ? `back after ${downtime(failover)}` : 'fenced');
  return ['cancelled', 'replaced', 'aborted'].includes(phase) ? state('dot', 'rest', phase) : state('moving', 'busy', failover.clean && phase === 'fencing' ? 'isolating' : phase);
}

export const refusalTable = (records) => table([
  ['When', (it) => moment(it.at), 'nowrap muted'],
  ['Instance', (it) => link(`refusals/${it.id}`, it.instance ? `${it.instance} on ${it.node}` : it.node)],
  ['Why nothing was done', (it) => sentence(why(it.reasons[0].reason))],
], records);

export function failoverTable(rows) {
  if (!rows.length) return empty('No failover yet', 'Each failover appears here with its evidence and steps.');
  return table([
    ['Began', (row) => moment(row.at), 'nowrap muted'],
    ['Instance', (row) => link(`failovers/f${row.id}`, row.instance ?? `f${row.id}`)],
    ['From, to', (row) => [row.from, row.spare && ` → ${row.spare}`], 'untitled'],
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
    return ['warn', 'warn', REASONS[code] && `${instance ?? node} did not fail over: ${REASONS[code](values)}`];
  },
  disarmed: () => ['person', 'warn'],
  started: ({ instance }) => ['yes', 'ok', `${instance} is up again`],
  step_ended: (values) => values.outcome && !values.outcome.done && ['no', 'bad'],
  failover_stuck: () => ['down', 'bad'],
  failover_done: () => ['yes', 'ok'],
  failover_failed: () => ['down', 'bad'],
  holder_silent: () => ['warn', 'warn'],
  second_holder: ({ is_reporting: isReporting }) => (isReporting ? ['warn', 'warn'] : ['yes', 'ok']),
  strays_changed: ({ parts }) => (parts ? ['warn', 'bad'] : ['yes', 'ok']),
  http_probed: ({ answers }) => (answers ? ['yes', 'ok'] : ['down', 'bad']),
  service_changed: ({ state: now }) => ({ running: ['yes', 'ok'], restarting: ['warn', 'warn'], failed: ['down', 'bad'] })[now] ?? ['dot', 'rest'],
};

/** Returns an event's icon, tone and text. `asRecorded` forces the recorded text, which is what a search matches. */
export function told({ code, values, about, text }, asRecorded) {
  const usual = about.some((object) => object.startsWith('failover/')) ? ['moving', 'busy'] : [values?.by ? 'person' : 'dot', 'rest'];
  const [shape, tone, words] = EVENTS[code]?.(values) || usual;
  return [shape, tone, sentence((!asRecorded && words) || text, values?.by && values.reason)];
}

/** True for a step of a failover. The failover's page shows those, so other histories omit them. */
export const isStep = ({ code, about }) => ['step_begun', 'step_ended'].includes(code) && about.some((object) => object.startsWith('failover/'));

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
      h('li', {}, h('time', {}, clock(event.at)), icon(shape, tone), h('span', { class: 'txt' }, unbroken(h('span', {}, words)), pagesOf(event))),
    ];
  }));
}
