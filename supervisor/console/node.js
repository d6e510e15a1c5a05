// The node page, also for spares: its state, problems, checks and orders.

import { get, row } from './api.js';
import { h } from './dom.js';
import { ofWaiting, orderTable } from './instance.js';
import { orderButton } from './orders.js';
import { advice, isHeard, problemPanel } from './overview.js';
import { badge, bullets, check, checks, crumb, evidence, failoverTable, head, history, instanceLinks, isStep, nodeLink, pairs, panel, refusalTable, stack, state } from './parts.js';
import { findings } from './providers.js';
import { cap, millis, moment, occupants, sentence, sight, took, variant, why } from './words.js';

const EVENTS_READ_MAX = 100;
const EVENTS_MAX = 12;
const FAILOVERS_MAX = 5;

const ORDERS = {
  running: ['drain'], maintenance: ['drain'], off: ['drain'], degraded: ['drain', 'fence'], down: ['fence'], fencing: ['confirm-off'], fenced: ['release'], spare: ['drill'],
};

const holderFacts = ({ node, holder, leftovers }) => [
  node.member !== undefined && ['Member', String(node.member)],
  holder && ['Holder', holder.is_silent ? 'silent' : 'reports'],
  holder?.status.version && ['Version', `ha-agent ${holder.status.version}`],
  ...Object.entries(holder?.status.prepared ?? {}).map(([name, { lacks }]) => [`Spare for ${name}`, lacks ? bullets(lacks) : 'ready']),
  leftovers && ['Not freed', [...leftovers.volumes.map((it) => it.volume), ...leftovers.addresses].join(', ')],
];

function hardwareState({ health: { severity, causes = [] }, acknowledgement }) {
  const text = [severity, causes.join('; ')].filter(Boolean).join(': ');
  const remark = acknowledgement && `; last acknowledged by ${acknowledgement.order.by}: ${acknowledgement.order.reason}`;
  return state(...(severity === 'critical' ? ['no', 'bad'] : ['warn', 'warn']), `${text}${remark ?? ''}`);
}

const DRILL_STAGES = { ordered: 'ordered', starting: 'powered on, waiting for an answer', stopping: 'powering off' };
const DRILL_RESULTS = { passed: ['yes', 'ok'], failed: ['no', 'bad'], aborted: ['dot', 'rest'] };

function drillState({ stage }) {
  const [name, ended] = variant(stage);
  if (name !== 'ended') return state('moving', 'busy', DRILL_STAGES[name]);
  const [result, text] = variant(ended.result);
  return state(...DRILL_RESULTS[result], `${result} at ${moment(ended.at)} UTC: ${text}`);
}

function fencePanel({ name, fencing = [] }, { levels = [], age, pending } = {}, { fixes = [], power: reading }) {
  // The last check may be minutes older than the last power reading.
  const isOutdated = reading === 'no answer' && !levels.some((it) => it.findings.length);
  const level = ({ device, power, findings: faults }) => (faults.length
    ? faults.map(({ blocks, detail }) => check(...(blocks ? ['no', 'bad'] : ['warn', 'warn']), h('b', {}, `${device}: `), detail))
    : check(...(isOutdated ? ['dot', 'rest'] : ['yes', 'ok']), h('b', {}, `${device}: `), `passed, power was ${power}`));
  const unchecked = ({ driver, address }) => check('unknown', 'rest', h('b', {}, `${[driver, address].filter(Boolean).join(':')}: `), 'not checked yet');
  return panel('Fence devices', pending ? state('moving', 'busy', 'checking…') : levels.length > 0 && `checked ${took(millis(age))} ago`,
    checks(isOutdated && check('no', 'bad', 'The last power reading got no answer.'),
      levels.length ? levels.map(level) : fencing.map(unchecked), fixes.map((fix) => check('dot', 'rest', advice(fix), '.')),
      !fencing.length && check('warn', 'warn', `${name} has none.`)));
}

export async function nodePage(name) {
  const [{ record, view, checks: ports }, line, { events }, refusals, failovers, allOrders, { members, answered_by }] = await Promise.all([
    get(`/v1/nodes/${name}`), row('nodes', name), get('/v1/events', { about: `node/${name}`, limit: EVENTS_READ_MAX }),
    get('/v1/refusals', { node: name }), get('/v1/search/failovers', { name, limit: FAILOVERS_MAX }), get('/v1/orders'), get('/v1/overview'),
  ]);
  const { maintenance, cordoned, drill } = record;
  const instances = occupants(line), hasSeveral = instances.length > 1;
  const waiting = allOrders.filter((it) => (it.instance ? instances.some((own) => own.name === it.instance) : it.name === name));
  const canRelease = record.holder && line.instance && (await get(`/v1/instances/${line.instance}`)).can_release;
  const isStopped = line.instance && (await row('instances', line.instance)).condition === 'off';
  const isPossible = (kind) => ({ drain: Boolean(line.instance), drill: !drill || Boolean(drill.stage.ended) })[kind] ?? true;
  const seenBy = (member) => {
    const who = h('b', {}, `Member ${member.id}: `), seen = view.sights[member.id];
    if (member.voter && !isHeard(member, answered_by)) return check('unknown', 'warn', who, 'does not answer');
    return seen && check('dot', 'rest', who, sight(seen));
  };
  const orders = [
    ...(ORDERS[line.condition] ?? []).filter(isPossible).map((kind) => (kind === 'drain' && canRelease ? 'drain-service' : kind)),
    record.node.fencing?.length && 'check', cordoned ? 'uncordon' : 'cordon', maintenance ? 'end-maintenance' : 'maintenance',
  ];
  return [
    crumb('nodes', 'Nodes'),
    head(name, null, orders.filter(Boolean).map((kind) => orderButton(kind, name, { body: { isStopped, instances: instances.map((it) => it.name) } }))),
    problemPanel(line.problems?.filter(({ problem }) => problem !== 'quarantined')),
    h('div', { class: 'cols' },
      stack(
        panel('Now', badge(line), pairs(
          [hasSeveral ? 'Instances' : 'Instance', instances.length ? instanceLinks(instances) : 'none'],
          ...instances.map((it) => it.spare && [hasSeveral ? `Spare of ${it.name}` : 'Spare for it', nodeLink(it.spare)]),
          line.is_shared && ['Shared', `runs up to ${record.node.instances_max} services`],
          line.silent_since && ['Last heartbeat', `${moment(line.silent_since)} UTC`],
          ['Power', line.power ?? 'not read'],
          record.hardware_fault && ['Hardware', hardwareState(record.hardware_fault)],
          ...Object.entries(line.domains).map(([kind, domain]) => [cap(kind), domain]),
          ...holderFacts(record),
          cordoned && ['Cordoned', 'no instance fails over to it'],
          drill && ['Drill', drillState(drill)],
          maintenance && ['Maintenance', `${maintenance.by}: ${maintenance.reason}${maintenance.until ? `, until ${moment(maintenance.until)} UTC` : ''}`],
          ...line.reasons.map((reason) => ['Waits', sentence(why(reason))]))),
        fencePanel(record.node, view.fence, line),
        ports.length > 0 && panel('Provider checks', null, checks(findings(ports))),
        record.verdict.failed && line.condition !== 'off'
          ? panel('Why it counts as down', moment(record.judged), evidence(record.evidence))
          : Object.keys(view.sights).length > 0 && panel('What the members see', null, checks(members.map(seenBy)))),
      stack(
        waiting.length > 0 && panel('Waiting orders', null, orderTable(waiting.map(ofWaiting))),
        failovers.rows.length > 0 && panel('Failovers', null, failoverTable(failovers.rows)),
        refusals.length > 0 && panel('Left alone', null, refusalTable(refusals.slice(0, EVENTS_MAX))),
        panel('History', null, history(events.filter((it) => !isStep(it)).slice(-EVENTS_MAX))))),
  ];
}
