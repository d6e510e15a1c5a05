// Steps on a time axis. A row has `name`, `phase` (its colour), `from`, `to` (absent while it runs) and `result`.

import { h, icon } from './dom.js';
import { unbroken } from './parts.js';
import { sentence, took } from './words.js';

const TICKS_MAX = 4;
const percent = (part, whole) => `${Math.min(100, Math.max(0, (100 * part) / whole))}%`;

function ticks(span) {
  const steps = [100, 200, 500, 1e3, 2e3, 5e3, 1e4, 2e4, 6e4, 3e5, 9e5, 36e5];
  const step = steps.find((it) => span / it <= TICKS_MAX) ?? Math.ceil(span / TICKS_MAX / 36e5) * 36e5;
  return Array.from({ length: Math.floor((span * 0.9) / step) + 1 }, (_, at) => at * step);
}

export function waterfall(rows, begin, end) {
  const span = Math.max(1, end - begin);
  const line = ({ name, phase, isStep, from, to, result: [tone, shape, text] = [] }) => h('tr', { class: `${isStep ? 'step' : 'phase'} ${from ? '' : 'never'}` },
    h('td', {}, name),
    h('td', {}, from && h('div', { class: `bar p-${phase}` }, h('i', {
      class: !to ? 'open' : isStep && tone === 'bad' ? 'fail' : null, '--x': percent(from - begin, span), '--w': percent((to ?? end) - from, span),
    }))),
    h('td', { class: 'num' }, from && from !== to && took((to ?? end) - from) + (to ? '' : '…')),
    h('td', { class: tone === 'bad' ? 'bad' : null }, shape && [icon(shape, tone), ' '], typeof text === 'string' ? sentence(text) : text));
  const axis = h('div', { class: 'axis' }, ticks(span).map((at) => h('span', { '--x': percent(at, span) }, at ? took(at) : '0 s')));
  return unbroken(h('table', { class: 'wf' },
    h('thead', {}, h('tr', {}, h('th', {}, 'Step'), h('th', {}, axis), h('th', { class: 'num' }, 'Took'), h('th', {}, 'Result'))),
    h('tbody', {}, rows.map(line))));
}

/** Renders the phases with a non-zero duration as one stacked bar. */
export function split(phases, begin, end) {
  const parts = phases.filter(({ from, to }) => from && to > from);
  return h('div', { class: 'pad' },
    h('div', { class: 'split', 'aria-hidden': true }, parts.map(({ phase, from, to }) => h('i', { class: `p-${phase}`, '--w': percent(to - from, end - begin) }))),
    h('ul', { class: 'legend' }, parts.map(({ phase, name, from, to }) => h('li', { class: `p-${phase}` }, h('i', {}), h('span', {}, `${name} `, h('b', {}, took(to - from)))))));
}
