// The members page: which members answer, which one leads, and their versions.

import { get, session } from './api.js';
import { h } from './dom.js';
import { orderButton } from './orders.js';
import { isHeard, problemPanel } from './overview.js';
import { head, note, state, table } from './parts.js';
import { many } from './words.js';

/** Members announce only their highest cluster level. This is the release that introduced each. */
const VERSIONS = { 1: '0.1', 2: '0.2', 3: '0.3', 4: '0.4', 5: '0.5' };

export async function membersPage() {
  const { members, answered_by, problems } = await get('/v1/overview');
  const own = problems.filter(({ about }) => about[0]?.member);
  const hasLeader = !problems.some(({ code }) => code === 'not_acting');

  function condition(member) {
    if (session.leaderless && member.id !== answered_by) return state('unknown', 'rest', 'Not known');
    if (!isHeard(member, answered_by)) return state('down', 'bad', 'Does not answer');
    if (member.doubt) return state('warn', 'warn', 'Abstains');
    return own.some(({ about }) => about[0].member === member.id) ? state('warn', 'warn', 'Needs attention') : state('running', 'ok', 'Answers');
  }

  return [
    head('Members', 'The leader acts, as long as a majority of the voters answers.'),
    problemPanel(own),
    h('section', { class: 'panel' }, table([
      ['Member', ({ id }) => h('b', { id: `member-${id}` }, `Member ${id}`)],
      ['State', (it) => [condition(it), it.behind > 0 && note(`${many(it.behind, 'log entry', 'log entries')} behind`)]],
      ['Role', ({ leader, voter }) => (leader && hasLeader ? h('b', {}, 'leader') : voter ? 'voter' : 'learner')],
      ['Version', (it) => VERSIONS[it.supports_level] ?? 'unknown'],
      ['Address', (it) => it.address, 'wide'],
      ['Failure domain', (it) => it.domain, 'wide'],
      ['Leadership', (it) => it.voter && !it.leader && isHeard(it, answered_by) && orderButton('transfer', it.id)],
    ], members)),
  ];
}
