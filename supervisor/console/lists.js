// Nodes and instances. The member searches and pages, so the page is as fast with ten thousand as with ten.

import { get, isOwner, session } from './api.js';
import { h } from './dom.js';
import { badge, chips, empty, head, instanceLink, link, nodeLink, pager, search, state, table } from './parts.js';
import { many, moment, number, sum } from './words.js';

async function listing(list, noun, columns, view) {
  const { rows, counts, matched, next } = await get(`/v1/search/${list}`, { q: view.q, state: view.state, after: view.pages.at(-1) });
  const all = sum(counts);
  return h('section', { class: 'panel' },
    h('div', { class: 'tools' }, search(`Find ${noun}s`, view), chips(counts, view),
      h('span', { class: 'small muted', role: 'status' }, matched < all && `${number(matched)} of `, many(all, noun))),
    rows.length ? table(columns, rows, 'fixed') : all ? empty('Nothing matches', 'Clear the search or the filter.') : empty(`No ${noun}s yet`),
    pager(next, view));
}

export const nodesPage = async (_, view) => [head('Nodes'), await listing('nodes', 'node', [
  ['Node', (row) => nodeLink(row.name), 'cut'],
  ['State', (row) => badge(row.condition), 'cut'],
  ['Instance', (row) => row.instance && instanceLink(row.instance), 'cut'],
  ['Spare for it', (row) => row.spare, 'cut wide'],
  ['Rack', (row) => row.domains.rack, 'cut wide'],
  ['Power', (row) => row.power ?? 'not read', 'cut wide'],
], view)];

export async function instancesPage(_, view) {
  const noun = isOwner() ? 'server' : 'instance';
  const intro = `Project ${session.me.project}. If the hardware under a protected server fails, it starts on other hardware with the same addresses and volumes.`;
  return [isOwner() ? head('Your servers', intro) : head('Instances'), await listing('instances', noun, [
    ['Name', (row) => instanceLink(row.name), 'cut'],
    ['State', (row) => badge(row.condition), 'cut'],
    ['Protected', (row) => (row.protected ? state('yes', 'ok', 'yes') : state('warn', 'warn', 'no')), 'cut'],
    ['Runs on', (row) => nodeLink(row.node), 'cut wide'],
    ['Last move', ({ failover }) => (failover ? link(`failovers/f${failover.id}`, moment(failover.at)) : 'never'), 'cut wide'],
    !isOwner() && ['Project, policy', (row) => [row.project, row.policy].filter(Boolean).join(', '), 'cut wide'],
  ].filter(Boolean), view)];
}
