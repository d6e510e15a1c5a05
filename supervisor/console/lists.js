// The node and instance lists. Search and pagination are server-side, so 10,000 rows load as fast as 10.

import { get, isOwner } from './api.js';
import { h } from './dom.js';
import { answer, badge, chips, empty, filters, head, instanceLink, instanceLinks, link, nodeLink, pager, search, state, table } from './parts.js';
import { many, moment, number, occupants, sum } from './words.js';

const find = (list, view) => get(`/v1/search/${list}`, { ...filters(view), after: view.pages.at(-1) });

function listing(found, noun, columns, view) {
  const { rows, counts, matched, next } = found, all = sum(counts);
  return h('section', { class: 'panel' },
    h('div', { class: 'tools' }, search(`Find ${noun}s`, view), chips(found, view),
      h('span', { class: 'small muted', role: 'status' }, matched < all && `${number(matched)} of `, many(all, noun))),
    rows.length ? table(columns, rows) : all ? empty('Nothing matches', 'Clear the search or the filter.') : empty(`No ${noun}s yet`),
    pager(next, view));
}

export const nodesPage = async (_, view) => [head('Nodes'), listing(await find('nodes', view), 'node', [
  ['Node', (row) => nodeLink(row.name)],
  ['State', badge],
  ['Instance', (row) => instanceLinks(occupants(row))],
  ['Spare for it', (row) => [...new Set(occupants(row).map(({ spare }) => spare).filter(Boolean))].join(', '), 'wide'],
  ['Rack', (row) => row.domains.rack, 'wide'],
  ['Power', (row) => row.power ?? 'not read', 'nowrap wide'],
], view)];

/** Returns the tone, headline and text of an owner's status summary. */
function ownersVerdict({ counts, protected: safe }) {
  const { moving = 0, starting = 0, service_unknown: unknown = 0, service_starting: recovering = 0, off = 0 } = counts;
  const down = (counts.down ?? 0) + (counts.service_down ?? 0), all = sum(counts), bare = all - safe - starting - off;
  const some = (n) => (all === 1 ? 'Your instance is' : `${number(n)} of your ${number(all)} instances ${n === 1 ? 'is' : 'are'}`);
  if (down) return ['bad', `${some(down)} down`, 'Open an instance to see why, and what you can do.'];
  if (moving) return ['warn', `${some(moving)} failing over to a spare`, 'Open an instance to see how far it is.'];
  if (unknown) return ['warn', `${some(unknown)} not reporting`, 'It is not known whether the service runs. Tell the operators.'];
  if (bare > 0) return ['warn', `${some(bare)} not protected`, 'Such an instance stays down if its node fails. Open it to see why, and tell the operators.'];
  if (starting) return ['warn', `${some(starting)} starting`, 'An instance is protected again as soon as it is up.'];
  if (recovering) return ['warn', `${some(recovering)} starting`, 'The service does not answer yet.'];
  if (!safe) return ['warn', all ? 'Your instances are stopped' : 'You have no instances', all > 0 && 'Open an instance to start it.'];
  return ['ok', all === 1 ? 'Your instance is protected' : `Your ${off ? 'running ' : ''}instances are protected`,
    'If an instance’s node fails, it starts on a spare with the same addresses and volumes.'];
}

const SHAPES = { bad: 'down', warn: 'warn', ok: 'running' };

export async function instancesPage(_, view) {
  const found = await find('instances', view), [tone, title, text] = isOwner() ? ownersVerdict(found) : [];
  return [isOwner() ? answer(SHAPES[tone], tone, h('h1', { tabindex: -1 }, title), text) : head('Instances'), listing(found, 'instance', [
    ['Name', (row) => instanceLink(row.name)],
    ['State', (row) => badge({ ...row, problems: row.problems?.filter(({ problem }) => problem !== 'unprotected') })],
    ['Protection', (row) => (row.protected ? state('yes', 'ok', 'protected') : state('warn', 'warn', 'not protected'))],
    ['Runs on', (row) => nodeLink(row.node), 'wide'],
    ['Last failover', ({ failover }) => (failover ? link(`failovers/f${failover.id}`, moment(failover.at)) : 'never'), 'wide'],
    !isOwner() && ['Tenant, policy', (row) => [row.project, row.policy].filter(Boolean).join(', '), 'wide'],
  ].filter(Boolean), view)];
}
