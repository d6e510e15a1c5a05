// The instance page, also shown to owners: its service, placement, failovers, console and orders.

import { get, isOwner, mayOrder, row } from './api.js';
import { h } from './dom.js';
import { orderButton, problemText } from './orders.js';
import { lackList, problemPanel } from './overview.js';
import { answer, crumb, empty, head, history, instanceLinks, isStep, link, nodeLink, note, pairs, panel, search, stack, state, table } from './parts.js';
import { awaitsCheck, because, cap, downtime, isOver, looks, millis, moment, outcome, sentence, took, whyLeft } from './words.js';

const EVENTS_READ_MAX = 100;
const EVENTS_SHOWN_MAX = 12;
/** The problems that `status` states. */
const IN_STATUS = ['instance_down', 'failover_stuck', 'failover_running', 'unprotected'];
const ORDERS = { shutdown: 'Shut down', start: 'Start', nmi: 'NMI', 'power-off': 'Power off' };
const PARTS = { mount: 'Mount', address: 'Address', unit: 'Unit', check: 'Check' };
/** Icon and tone for each condition of a service, or of one of its parts. */
const SERVICE_LOOKS = {
  running: ['yes', 'ok'], up: ['yes', 'ok'], starting: ['moving', 'busy'], stopping: ['moving', 'busy'], restarting: ['warn', 'warn'],
  failed: ['no', 'bad'], stopped: ['maintenance', 'rest'], unknown: ['unknown', 'rest'],
};

/** True if the problem is shown with a list of what the spares lack, so that `status` need not repeat it. */
const hasLackList = ({ problem, lacks }) => problem === 'unprotected' && Boolean(lackList(lacks));

function protection({ protected: isProtected, node, spare, reasons, problems = [] }, { paused }) {
  if (isProtected) return `It is protected: if ${node} fails, it starts on ${spare ?? 'a spare'} by itself.`;
  if (paused?.pause === 'starting') return 'It is protected again as soon as it is up.';
  if (paused) return sentence(`${paused.by} shut it down at ${moment(paused.at)} UTC. It does not fail over until somebody starts it.`);
  return [`If ${node} fails, it stays down. `, because(problems.some(hasLackList) ? { text: 'no spare fits' } : reasons[0])];
}

function status(line, power) {
  const { condition, node, since, failover, reasons, service } = line;
  const [shape, tone, word] = looks(line);
  const isMoving = failover && !isOver(failover.phase);
  const details = failover && [' ', link(`failovers/f${failover.id}`, 'What happened')];
  const title = (text) => h('h2', {}, text);
  if (isMoving) {
    const isDown = condition === 'down';
    const progress = failover.stuck ? 'Its move is stuck' : `On the way to ${failover.spare}`;
    return answer(shape, isDown ? 'bad' : 'warn', title(isDown ? 'Down: its failover is stuck' : progress),
      because(failover.stuck ? failover.reasons.find(({ code }) => code === 'power_proof_missing') ?? failover.reasons[0] : { text: whyLeft(failover) }), details);
  }
  if (condition === 'down' && power.paused?.pause === 'starting') return answer(shape, tone, title('Down'), `It was started, and waits for a spare. `, because(reasons[0]));
  if (condition === 'down') {
    return answer(shape, tone, title('Down'), `${node} failed at ${moment(since)} UTC, and it has not failed over. `, because(reasons[0]), ' ',
      !isOwner() ? link(`held/${node}`, 'What to do') : reasons[0]?.code !== 'approval' && 'Ask the operators.');
  }
  if (condition.startsWith('service_')) {
    const from = service.since ? ` since ${moment(service.since)} UTC` : '';
    return answer(shape, tone === 'bad' ? tone : 'warn', title(`${word} on ${node}`), `Its state is ${service.condition}${from}. `, service.trouble && sentence(`Reason: ${service.trouble}.`));
  }
  if (condition === 'maintenance' && ['failed', 'restarting'].includes(service?.condition)) {
    return answer('warn', 'warn', title(`Service down on ${node}, in maintenance`), 'It is not restarted or moved until the maintenance ends.');
  }
  const moved = failover?.phase === 'done' && !awaitsCheck(failover) && !power.paused && !failover.stays_stopped
    && [` It came here at ${moment(failover.back_at)} UTC after ${downtime(failover)} of downtime, because ${whyLeft(failover)}.`, details];
  return answer(shape, tone === 'bad' || (tone === 'ok' && line.protected) ? tone : 'warn', title(`${word} on ${node}${line.protected || power.paused ? '' : ', not protected'}`), protection(line, power), moved);
}

function actions({ name, condition, reasons, failover }, { paused, orders }, backupsKept, { can_release: canRelease, neighbours = [], record }) {
  const { mounts, addresses, units } = record.instance;
  const isHeld = Boolean(mounts ?? addresses ?? units);
  const isUp = ['running', 'degraded', 'unknown'].includes(condition) || condition.startsWith('service_');
  const isBusy = orders.some((it) => !it.done && !it.trouble);
  const isMoving = failover && !isOver(failover.phase), isStopped = condition === 'off', mayMove = isUp || isStopped || condition === 'maintenance';
  const move = isStopped ? 'Moves it to a spare. It stays stopped.' : `${canRelease ? 'Stops its service' : 'Shuts it down'} cleanly and starts it on a spare.`;
  const offered = [
    reasons[0]?.code === 'approval' && condition === 'down' && ['approve', 'Lets it fail over.', true],
    ['start', 'Starts it after a shutdown.', paused && (paused.pause === 'shut_down' || orders[0]?.trouble) && !isBusy],
    units && ['restart', 'Restarts its units, or one of them. Mounts and addresses stay.', (isUp || (condition === 'maintenance' && !isOwner())) && !isBusy],
    ['reboot', 'Shuts it down cleanly and starts it.', isUp && !isBusy],
    [...(isHeld ? ['stop-service', 'Stops its service. Its node stays on.'] : ['shutdown', 'Shuts it down cleanly and leaves it off.']), (isUp || ['starting', 'stopping'].includes(condition)) && !isBusy],
    ['backup', backupsKept ? `Snapshots its volumes. The last ${backupsKept} are kept.` : 'Its policy keeps no backups.', backupsKept && !isMoving],
    !isOwner() && [canRelease ? 'move-service' : 'move', move, mayMove],
    ['evacuate', `${neighbours.length ? 'Moves its neighbours away, cuts its node’s power' : 'Cuts its node’s power at once'} and starts it on a spare.`,
      !isMoving && !paused && !(isOwner() && condition === 'maintenance')],
    ['nmi', 'Makes its kernel write a crash dump.', (isUp || condition === 'starting') && !isBusy],
  ];
  return h('ul', { class: 'acts-list' }, offered.filter(Boolean).map(([kind, text, isPossible]) => h('li', {},
    h('p', { class: 'small muted' }, text), orderButton(kind, name, { body: { isStopped, units, neighbours }, disabled: !isPossible }))));
}

function consoleLog(name, log, view) {
  if (typeof log !== 'string') return panel('Console', null, h('p', { class: 'pad muted' }, log));
  const lines = log.split('\n').filter((line) => line.toLowerCase().includes(view.q.toLowerCase()));
  return panel('Console', h('a', { href: `/terminal/#${name}`, target: '_blank' }, 'Open terminal'),
    h('div', { class: 'tools' }, search('Find in the log', view)),
    h('pre', { class: 'term', tabindex: 0, role: 'log', 'aria-label': `Console of ${name}` },
      h('span', {}, lines.join('\n') || (log ? 'No line has this text.' : 'Nothing was written yet.'))));
}

function readLog(name, power) {
  if (!mayOrder()) return ['A console can show secrets, so your role may not read it.'];
  if (!power.console) return ['The console of its node is not captured.'];
  return get(`/v1/instances/${name}/console`, { plain: true }).catch(problemText);
}

function ended(hasEnded, trouble) {
  if (trouble) return [state('no', 'bad', 'failed'), note(trouble)];
  return hasEnded ? state('yes', 'ok', 'done') : state('moving', 'busy', 'under way');
}

export function ofWaiting({ kind, name, restore, waiting, until, ...order }) {
  const mayCancel = !isOwner() || order.by.startsWith('tenant/');
  return {
    what: restore ? `Restore ha-b${restore}` : cap(kind), order,
    result: [state('dot', 'warn', 'waiting'), waiting.map(note), until && note(`It expires at ${moment(until)} UTC.`), mayCancel && orderButton('cancel-order', name, { body: { kind } })],
  };
}

function lastRun({ runs }, spare) {
  const at = runs?.last_ran?.[spare];
  return at ? `${moment(at)} UTC` : 'no run on record';
}

function wayHome({ record: { instance, node, stays_away: order }, return_after: after }) {
  if (node === instance.home) return null;
  if (after && !order) return note(`It returns once that node has been fit for ${took(millis(after))}.`);

  const suspension = order?.by === 'the cluster' ? 'The cluster has ordered its return once, and does not repeat that.' : `Its return is suspended, because ${order?.by} has moved it.`;
  const command = isOwner() ? '' : ` To return it, run \`hactl instance move ${instance.name} --to ${instance.home}\`.`;
  return note(`${after ? suspension : 'It does not return by itself.'}${command}`);
}

/** The power commands are the node's. Those from before the instance came there, and those that the cluster gave, did not concern it. */
export function ownOrders(orders, { record, failovers }, events) {
  const arrival = failovers.find(({ spare, phase }) => spare === record.node && phase !== 'cancelled');
  const placed = events.findLast(({ code }) => ['created', 'adopted'].includes(code));
  const since = Math.max(arrival?.at ?? 0, placed?.at ?? 0);
  return orders.filter(({ order }) => order.at >= since && order.by !== 'the cluster');
}

function orderList(power, backups, waiting) {
  const ofBackup = ({ id, order, actions: volumes, intents }) => {
    const ends = intents.filter(({ end }) => end).map(({ end }) => outcome(end));
    return { what: `Backup ha-b${id}`, order, result: ended(ends.length === volumes.length, ends.find(([tone]) => tone === 'bad')?.[2]) };
  };
  const all = [...power.orders.map((it) => ({ ...it, what: ORDERS[it.what], result: ended(it.done, it.trouble) })), ...backups.map(ofBackup), ...waiting.map(ofWaiting)];
  // The node's holder process stops a service without a power command, so add a row for such a stop.
  if (power.paused?.pause === 'shut_down' && !power.orders.some((it) => it.order.at >= power.paused.at)) all.push({ what: 'Shut down', order: power.paused, result: state('maintenance', 'rest', 'in force') });
  return all.length ? orderTable(all.sort((one, other) => other.order.at - one.order.at)) : empty('No orders yet');
}

export const orderTable = (orders) => table([
  ['When', (it) => moment(it.order.at), 'nowrap muted'],
  ['Order', ({ what, order }) => [h('b', {}, what), `: ${order.reason}`, note(`by ${order.by}`)], 'untitled'],
  ['Result', (it) => it.result],
], orders);

const serviceState = (condition) => state(...SERVICE_LOOKS[condition] ?? SERVICE_LOOKS.unknown, condition);

/** `parts`: the service's mounts, addresses, units and checks. What `status` states is not repeated. */
function servicePanel(parts, { service, condition }) {
  const trouble = !condition.startsWith('service_') && service?.trouble;
  if (!service || !(parts.length || trouble)) return null;

  return h('div', { id: 'service' }, panel('Service', serviceState(service.condition), pairs(
    trouble && ['Reason', sentence(trouble)],
    ...parts.map((it) => [PARTS[it.part.kind] ?? it.part.kind, [h('p', { class: 'part' }, serviceState(it.condition), h('span', {}, it.description)), it.why && note(it.why)]]),
    ...(service.warnings ?? []).map((text) => ['Warning', sentence(text)]))));
}

export async function instancePage(name, view) {
  const [detail, line, power, { events }, { policy }, orders] = await Promise.all([
    get(`/v1/instances/${name}`), row('instances', name), get(`/v1/instances/${name}/power`), get('/v1/events', { about: `instance/${name}`, limit: EVENTS_READ_MAX }),
    get(`/v1/instances/${name}/policy`), get('/v1/orders'),
  ]);
  const { record, neighbours = [], parts = [] } = detail;
  const { networks = [], volumes = [], mounts, boot } = record.instance;
  const news = events.filter((it) => !isStep(it)).slice(-EVENTS_SHOWN_MAX);

  // The console is the node's. It says little about a service, so there it comes last, and only if it is captured.
  const isService = parts.length > 0;
  const log = (power.console || !isService) && consoleLog(name, await readLog(name, power), view);
  const ordered = orderList({ ...power, orders: ownOrders(power.orders, detail, events) }, record.backups ?? [], orders.filter((it) => it.instance === name));
  return [
    crumb('instances', 'Instances'),
    head(name),
    status(line, power),
    isService && servicePanel(parts, line),
    problemPanel(line.problems?.filter((it) => !IN_STATUS.includes(it.problem) || hasLackList(it))),
    h('div', { class: 'cols wide-left' },
      stack(!isService && log, panel('Orders', null, ordered), panel('History', null, history(news)), isService && log),
      stack(!isService && servicePanel(parts, line), mayOrder() && panel('Actions', null, actions(line, power, policy.backups?.kept, detail)), panel('Details', null, pairs(
        ['Node', nodeLink(line.node)],
        neighbours.length > 0 && ['Shared with', instanceLinks(neighbours.map((other) => ({ name: other })))],
        record.instance.home && ['Home', [nodeLink(record.instance.home), wayHome(detail)]],
        record.instance.apart_from && ['Apart from', record.instance.apart_from.join(', ')],
        line.spare && ['Spare', nodeLink(line.spare)],
        line.spare && isService && !isOwner() && ['Last ran there', lastRun(record, line.spare)],
        ['Policy', isOwner() ? line.policy : link(`policies/${line.policy}`, line.policy)],
        line.project && ['Tenant', line.project],
        ...networks.map(({ vif, vlan, mac }) => (vif ? ['Port', vif] : [`VLAN ${vlan}`, mac])),
        ...volumes.map(({ volume }, at) => [at || mounts ? 'Volume' : 'Root volume', volume]),
        boot && ['Boots', boot.image])))),
  ];
}
