// Is everything protected? If not: what is wrong, and what to do.

import { get } from './api.js';
import { h, icon } from './dom.js';
import { orderButton } from './orders.js';
import { answer, empty, failoverTable, link, panel, table } from './parts.js';
import { because, cap, many, moment, names, number, sentence, sum, why } from './words.js';

const REPORT_AGE_MAX_MS = 3000;

export const commonCause = (common) => (common.length
  ? `All of them are in ${common.map((domain) => domain.replace('/', ' ')).join(' and ')}: check its power and switches first.`
  : 'They share no rack, so check what they all use: switches, storage, the network to the members.');

const BY_ITSELF = 'Wait: the cluster goes on by itself.';

export const NEXT_STEPS = {
  no_fitting_spare: 'Add or free a spare that has what the instance needs.',
  approval: 'Approve the move if the node is really broken.',
  disk_behind: 'Repair the node or its storage, or approve the move and lose the newest writes.',
  no_disk_copy: 'Its node has to run, with its guard, until the copy is whole.',
  disarmed: 'Switch automatic failover on, or move it yourself.',
  maintenance: 'End the maintenance when the work is done.',
  shadow: 'Its policy only watches. Move it yourself, or change the policy’s mode.',
  would_hold: 'Repair the failed nodes, or put them into maintenance.',
  hold_settles: BY_ITSELF,
  fences_in_flight: BY_ITSELF,
  fences_per10_min: BY_ITSELF,
  hands_over: BY_ITSELF,
  quorum_needs: 'Start the members that are down.',
  unfenceable: 'Check the BMC’s address and password.',
};

/** Title, text, next step and page of a problem. `who` is its instances or nodes, `is` the verb that fits them. */
const PROBLEMS = {
  not_acting: ({ reason }) => ['This member has no leader to ask', because(reason), 'Start the members that are down, or repair the network between them.'],
  unverified: ({ reason }) => ['The cluster’s records may be out of date', `It only watches, because instances may run elsewhere than recorded. Reason: ${reason.text}.`,
    sentence('Run `hactl verify`, correct what it lists, then run `hactl arm`.')],
  not_judging: ({ reason }) => ['Failures cannot be detected', because(reason), 'Check the network between the members and the nodes, and the nodes’ power.'],
  disarmed: ({ reason }) => ['Automatic failover is switched off', `Failures are seen, but nothing is moved. Reason: ${reason.values.reason}.`, 'Switch it on when you are ready.'],
  failover_stuck: ({ reason, about: [{ instance, node, failover }] }) => [
    `${instance ? `${instance} is down: ` : ''}${reason.code === 'power_proof_missing' ? `${node} could not be fenced` : `failover f${failover} is stuck`}`,
    because(reason),
    reason.code === 'power_proof_missing' ? `Make sure that ${node} is off (pull its power cords), then confirm it here.` : 'Fix that, and the failover goes on by itself.',
    `failovers/f${failover}`],
  failover_running: ({ reason, about: [{ instance, node, failover }] }) => [
    instance ? `${instance} is moving off ${node}` : `${node} is being fenced`, reason && sentence(cap(why(reason))), null, `failovers/f${failover}`],
  down: ({ reason, count, common, about }, who, is) => [
    `${who} ${is} down and not being moved`, because(reason),
    reason?.code === 'hold' && count > 1 ? commonCause(common) : NEXT_STEPS[reason?.code] ?? 'Repair the node, or move the instance yourself.',
    `held/${about[0].node}`],
  service_down: ({ reason, next, about }, who) => [`The service of ${who} is down`, because(reason), sentence(`${cap(next)}.`), `instances/${about[0].instance}`],
  service_unknown: ({ reason, about }, who) => [`The service of ${who} is not reported`, because(reason), null, `instances/${about[0].instance}`],
  untold: ({ reason, next, about }, who) => [`${who} may not come back after a failover`, because(reason), sentence(`${cap(next)}.`), `instances/${about[0].instance}`],
  degraded: ({ reason, about }, who, is) => [`${who} ${is} degraded`, because(reason), 'Check the node’s agent, disks and network.', `nodes/${about[0].node}`],
  unseen: ({ about }, who, is) => [`${who} ${is} not monitored yet`, 'No heartbeat or probe reply has arrived.', 'Check the node’s agent, agent key and probe address.', `nodes/${about[0].node}`],
  unprotected: ({ reason, about }, who, is) => [`${who} ${is} not protected`, because(reason), NEXT_STEPS[reason?.code], `instances/${about[0].instance}`],
  member_silent: ({ about: [{ member }] }) => [`Member ${member} does not answer`, null, 'Check ha-supervisord and the network on it.'],
  member: ({ reason, next, about: [{ member }] }) => [`Check member ${member}`, sentence(`${cap(reason.text)}.`), sentence(`${cap(next)}.`)],
  warning: ({ reason, about: [{ node, instance }] }, who) => [`Check ${who}`, sentence(cap(reason.text)), null, node ? `nodes/${node}` : `instances/${instance}`],
  starting: ({ about }, who, is) => [`${who} ${is} starting`, 'An instance is protected again as soon as it is up.', null, `instances/${about[0].instance}`],
  fenced: ({ about }, who, is) => [`${who} ${is} fenced`, null, 'After the repair, give a fenced node back as a spare.', `nodes/${about[0].node}`],
};

const LOOKS = { critical: ['down', 'bad'], warning: ['warn', 'warn'], fenced: ['fenced', 'rest'], failover_running: ['moving', 'busy'], starting: ['moving', 'busy'] };

const todo = (mark, title, text, next, ...actions) => h('li', {}, mark,
  h('div', {}, h('h3', {}, title), text && h('p', { class: 'muted' }, text), next && h('p', { class: 'do' }, next)),
  h('div', { class: 'acts' }, actions));

function problem(it) {
  const { code, severity, since, about, count, orders } = it;
  const who = names(about.map(({ instance, node }) => instance ?? node ?? ''), count);
  const [title, text, next, page] = PROBLEMS[code]?.(it, who, count === 1 ? 'is' : 'are') ?? [cap(code.replaceAll('_', ' ')), because(it.reason)];
  const target = (order) => (['approve', 'evacuate'].includes(order) ? about[0].instance : about[0]?.node);
  return todo(icon(...(LOOKS[code] ?? LOOKS[severity] ?? LOOKS.warning)), title, (text || since) && [text, since && ` Since ${moment(since)} UTC.`], next,
    count <= 1 && orders.map((order) => orderButton(order, target(order))),
    page && h('a', { class: 'button', href: `#/${page}`, 'aria-label': `Details: ${title}` }, 'Details'));
}

const firstSteps = (voters) => [
  voters < 3 && [voters === 1 ? 'Add two members' : 'Add a third member', 'Three members survive the loss of one. On the first member, run `ha-supervisord invite`.'],
  ['Describe nodes, spares and instances', 'Run `hactl node add`, `hactl apply -f inventory.toml` or `hactl openstack import`.'],
  ['Rehearse one move', 'Move an instance to a spare, and give its node back.'],
  ['Switch automatic failover on', 'Until then the cluster only watches.'],
].filter(Boolean);

const has = ({ problems }, code) => problems.some((it) => it.code === code);
const isHeld = ({ problems }) => problems.some((it) => it.code === 'down' && it.reason?.code === 'hold');

/** Shape, tone, a few words, a headline and a sentence. */
export function verdict(overview) {
  const { instances, armed, covered, losses_total, losses_covered } = overview;
  const { down = 0, moving = 0, degraded = 0, unknown = 0, off = 0, service_down, service_unknown, service_starting } = instances;
  const all = sum(instances), bare = all - covered - down - moving - off;
  const are = (n) => `${number(n)} of ${many(all, 'instance')} ${n === 1 ? 'is' : 'are'}`;
  if (has(overview, 'not_acting')) return ['down', 'bad', 'No leader', 'This member sees no working leader', 'Without a leader nothing can fail over. What follows is what this member last knew.'];
  if (has(overview, 'unverified')) return ['down', 'bad', 'Not verified', 'Nothing is protected until the records are verified', 'The cluster was restored or recovered, and moves nothing.'];
  if (has(overview, 'not_judging')) return ['down', 'bad', 'Most nodes silent', 'Most nodes are silent, and nothing is being moved', 'The members suspect their own network, so they fence nothing.'];
  if (!all) return ['warn', 'warn', 'Nothing protected', 'Nothing is protected yet', 'This cluster has no instances.'];
  if (down) {
    const text = isHeld(overview) ? 'Automatic failover has stopped itself, because so many nodes failed at once.' : `${down === 1 ? 'It stays' : 'They stay'} down until you do what is listed below.`;
    return ['down', 'bad', `${number(down)} down`, `${are(down)} down and ${down === 1 ? 'needs' : 'need'} you`, text];
  }
  const services = (n, what) => [`${number(n)} ${what}`, `${many(n, 'service is', 'services are')} ${what}`];
  if (service_down) return ['down', 'bad', ...services(service_down, 'down'), 'The hardware works, so look at the service itself.'];
  if (!armed.armed) return ['warn', 'bad', 'Failover is off', 'Automatic failover is off', 'If a node fails, its instance stays down.'];
  if (moving) return ['moving', 'warn', `${number(moving)} moving`, `${are(moving)} moving to a spare`, 'There is nothing to do yet.'];
  if (degraded) return ['warn', 'warn', `${number(degraded)} degraded`, `${are(degraded)} degraded`, 'If that lasts, it counts as a failure.'];
  if (service_unknown) return ['warn', 'warn', ...services(service_unknown, 'not reported'), 'It is not known whether it runs.'];
  if (unknown) return ['warn', 'warn', `${number(unknown)} not monitored`, `${are(unknown)} not monitored yet`, 'An instance is protected once it has been seen running.'];
  if (bare > 0) return ['warn', 'warn', `${number(bare)} not protected`, `${are(bare)} not protected`, 'Nothing is down.'];
  if (service_starting) return ['moving', 'warn', ...services(service_starting, 'starting'), 'There is nothing to do yet.'];
  if (all === off) return ['maintenance', 'warn', 'All shut down', 'No instance is running', 'They were shut down on request.'];
  const untold = overview.problems.find((it) => it.code === 'untold')?.count;
  if (untold) return ['warn', 'warn', `${number(untold)} not described`, `${are(untold)} not described to the spares`, 'If a node fails, a spare is powered on, but not told what to run.'];
  return ['running', 'ok', 'All protected', all - off === 1 ? 'The running instance is protected' : `All ${number(all - off)} running instances are protected`,
    `If a node fails, its instance starts on a spare by itself.${losses_covered < losses_total ? ' The loss of a whole rack or feed would need you.' : ''}`];
}

const fact = (key, isWell, value, ...notes) => h('div', {}, h('dt', {}, key),
  h('dd', { class: 'v' }, isWell ? icon('yes', 'ok') : icon('warn', 'warn'), value), notes.map((note) => note && h('dd', {}, note)));

function facts(overview) {
  const { armed, members, answered_by, nodes, instances, covered, losses_total, losses_covered } = overview;
  const voters = members.filter((it) => it.voter), leader = !has(overview, 'not_acting') && members.find((it) => it.leader);
  const heard = voters.filter((it) => it.id === answered_by || (it.report_age_ms ?? Infinity) <= REPORT_AGE_MAX_MS).length;
  const mayFail = heard - Math.floor(voters.length / 2) - 1, all = sum(instances);
  const isBlind = ['not_acting', 'not_judging', 'unverified'].some((code) => has(overview, code));
  const acting = !armed.armed ? 'Off' : isBlind ? 'Not working' : isHeld(overview) ? 'On hold' : 'On';
  return h('dl', { class: 'panel facts' },
    fact('Automatic failover', acting === 'On', acting,
      armed.order.at ? `switched ${armed.armed ? 'on' : 'off'} by ${armed.order.by}, ${moment(armed.order.at)}` : 'never switched on',
      !has(overview, 'unverified') && orderButton(armed.armed ? 'disarm' : 'arm', null, { class: 'plain' })),
    fact('Cluster members', leader && heard === voters.length && mayFail > 0, `${heard} of ${voters.length} answer`,
      leader ? `member ${leader.id} leads` : 'no leader', leader && mayFail >= 0 && (mayFail ? `survives losing ${mayFail}` : 'cannot lose another')),
    fact('Spares left', nodes.spare > 0, number(nodes.spare ?? 0), nodes.moving && `${nodes.moving} reserved for a failover`),
    fact('Instances with a spare', !isBlind && all > 0 && covered === all - (instances.off ?? 0), `${number(covered)} of ${number(all)}`,
      instances.off && `${number(instances.off)} shut down`, losses_total > 0 && `failure domains covered: ${losses_covered} of ${losses_total}`));
}

function afterLoss({ held, without_spare }) {
  const text = held?.brake ? `no failover: ${held.brake.failed} would be down in all, limit ${held.brake.max}`
    : held ? 'nothing moves: it would look like a fault of the members’ own network'
      : without_spare > 0 && `${many(without_spare, 'has', 'have')} no spare`;
  return h('span', { class: 'tag small' }, text ? icon('warn', 'warn') : icon('yes', 'ok'), h('span', {}, text || 'all of them move'));
}

export async function overviewPage() {
  const overview = await get('/v1/overview');
  const { problems, problems_total, losses, losses_total, failovers, instances, members } = overview;
  const [shape, tone, , title, text] = verdict(overview);
  const isNew = !sum(instances) && !has(overview, 'not_acting');
  const steps = isNew ? firstSteps(members.filter((it) => it.voter).length) : [];
  const list = [
    ...problems.filter(({ code }) => !(isNew && code === 'disarmed')).map(problem),
    ...steps.map(([step, how], at) => todo(h('b', { class: 'muted' }, at + 1), step, sentence(how))),
  ];
  const order = isNew ? 'in this order' : `${problems.length < problems_total ? `${problems.length} of ` : ''}${problems_total}, most urgent first`;
  return [
    answer(shape, tone, h('h1', { tabindex: -1 }, title), text),
    h('div', { hidden: !list.length }, panel('What to do', order, h('ol', { class: 'todo' }, list))),
    facts(overview),
    h('div', { class: 'cols' },
      panel('If a whole rack or feed is lost', losses.length < losses_total && `${losses.length} of ${losses_total}`, losses.length
        ? table([['Loss of', (it) => it.domain.replace('/', ' '), 'name'], ['Instances', (it) => it.instances, 'num'], ['Then', afterLoss]], losses)
        : empty('No failure domains', 'Give each node its rack, and this table tells what the loss of a rack would do.')),
      panel('Last failovers', link('failovers', 'all'), failoverTable(failovers))),
  ];
}
