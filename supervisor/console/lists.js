// The node and instance lists. Search and pagination are server-side, so 10,000 rows load as fast as 10.

import { get, isOwner } from './api.js';
import { h } from './dom.js';
import { answer, badge, chips, empty, head, instanceLink, link, nodeLink, pager, search, state, table } from './parts.js';
import { many, moment, number, sum } from './words.js';

const find = (list, view) => get(`/v1/search/${list}`, { q: view.q, state: view.state, after: view.pages.at(-1) });

function listing({ rows, counts, matched, next }, noun, columns, view) {
  const all = sum(counts);
  return h('section', { class: 'panel' },
    h('div', { class: 'tools' }, search(`Find ${noun}s`, view), chips(counts, view),
      h('span', { class: 'small muted', role: 'status' }, matched < all && `${number(matched)} of `, many(all, noun))),
    rows.length ? table(columns, rows, 'fixed') : all ? empty('Nothing matches', 'Clear the search or the filter.') : empty(`No ${noun}s yet`),
    pager(next, view));
}

export const nodesPage = async (_, view) => [head('Nodes'), listing(await find('nodes', view), 'node', [
  ['Node', (row) => nodeLink(row.name), 'cut'],
  ['State', (row) => badge(row.condition), 'cut'],
  ['Instance', (row) => row.instance && instanceLink(row.instance), 'cut'],
  ['Spare for it', (row) => row.spare, 'cut wide'],
  ['Rack', (row) => row.domains.rack, 'cut wide'],
  ['Power', (row) => row.power ?? 'not read', 'cut wide'],
], view)];

/** Returns the tone, headline and text of an owner's status summary. */
function ownersVerdict({ counts, protected: safe }) {
  const { moving = 0, starting = 0, service_unknown: unknown = 0, service_starting: recovering = 0, off = 0 } = counts;
  const down = (counts.down ?? 0) + (counts.service_down ?? 0), all = sum(counts), bare = all - safe - starting - off;
  const some = (n) => (all === 1 ? 'Your server is' : `${number(n)} of your ${number(all)} servers ${n === 1 ? 'is' : 'are'}`);
  if (down) return ['bad', `${some(down)} down`, 'Open a server to see why, and what you can do.'];
  if (moving) return ['warn', `${some(moving)} moving to other hardware`, 'There is nothing to do.'];
  if (unknown) return ['warn', `${some(unknown)} not reporting`, 'It is not known whether the service runs. Tell the operators.'];
  if (bare > 0) return ['warn', `${some(bare)} not protected`, 'Such a server stays down if its hardware fails. Open it to see why, and tell the operators.'];
  if (starting) return ['warn', `${some(starting)} starting`, 'A server is protected again as soon as it is up.'];
  if (recovering) return ['warn', `${some(recovering)} starting`, 'The service does not answer yet.'];
  if (!safe) return ['warn', all ? 'Your servers are shut down' : 'You have no servers', all > 0 && 'Open a server to start it.'];
  return ['ok', all === 1 ? 'Your server is protected' : `Your ${off ? 'running ' : ''}servers are protected`,
    'If the hardware under a server fails, it starts on other hardware with the same addresses and volumes.'];
}

const SHAPES = { bad: 'down', warn: 'warn', ok: 'running' };

export async function instancesPage(_, view) {
  const found = await find('instances', view), [tone, title, text] = isOwner() ? ownersVerdict(found) : [];
  return [isOwner() ? answer(SHAPES[tone], tone, h('h1', { tabindex: -1 }, title), text) : head('Instances'), listing(found, isOwner() ? 'server' : 'instance', [
    ['Name', (row) => instanceLink(row.name), 'cut'],
    ['State', (row) => badge(row.condition), 'cut'],
    ['Protected', (row) => (row.protected ? state('yes', 'ok', 'yes') : state('warn', 'warn', 'no')), 'cut'],
    ['Runs on', (row) => nodeLink(row.node), 'cut wide'],
    ['Last move', ({ failover }) => (failover ? link(`failovers/f${failover.id}`, moment(failover.at)) : 'never'), 'cut wide'],
    !isOwner() && ['Project, policy', (row) => [row.project, row.policy].filter(Boolean).join(', '), 'cut wide'],
  ].filter(Boolean), view)];
}
