
import { get } from './api.js';
import { h } from './dom.js';
import { head, history, search } from './parts.js';

const EVENTS_AT_ONCE = 100;
const EVENTS_MAX = 1000;

export async function eventsPage(_, view) {
  const limit = view.limit ?? EVENTS_AT_ONCE;
  const { events } = await get('/v1/events', { q: view.q, limit });
  const more = limit < EVENTS_MAX
    ? h('button', { onclick: () => view.set({ limit: limit + EVENTS_AT_ONCE }) }, 'Show older')
    : h('p', { class: 'muted' }, 'Search to find older events.');
  return [
    head('Events', 'Newest first. Times are UTC.'),
    h('section', { class: 'panel' }, h('div', { class: 'tools' }, search('Find in events', view)), history(events, Boolean(view.q)),
      events.length === limit && h('div', { class: 'pad' }, more)),
  ];
}
