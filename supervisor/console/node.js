
import { get, row } from './api.js';
import { h } from './dom.js';
import { orderButton } from './orders.js';
import { badge, check, checks, crumb, evidence, head, history, instanceLink, link, nodeLink, pairs, panel, refusalTable, stack } from './parts.js';
import { cap, moment, sentence, sight, why } from './words.js';

const EVENTS_MAX = 12;

const ORDERS = { running: ['drain'], degraded: ['drain', 'fence'], down: ['fence'], fencing: ['confirm-off'], fenced: ['release'] };

const holderFacts = ({ node, holder, leftovers }) => [
  node.member !== undefined && ['Member', String(node.member)],
  holder && ['Holder', holder.is_silent ? 'silent' : 'reports'],
  ...Object.entries(holder?.status.prepared ?? {}).map(([name, { lacks }]) => [`Spare for ${name}`, sentence(lacks?.join('; ') ?? 'ready')]),
  leftovers && ['Not released', [...leftovers.volumes.map((it) => it.volume), ...leftovers.addresses].join(', ')],
];

export async function nodePage(name) {
  const [{ record, view }, line, { events }, refusals] = await Promise.all([
    get(`/v1/nodes/${name}`), row('nodes', name), get('/v1/events', { about: `node/${name}`, limit: EVENTS_MAX }),
    get('/v1/refusals', { node: name }),
  ]);
  const { maintenance, cordoned } = record, sights = Object.entries(view.sights);
  const canRelease = record.holder && line.instance && (await get(`/v1/instances/${line.instance}`)).can_release;
  const orders = [...(ORDERS[line.condition] ?? []).map((kind) => (kind === 'drain' && canRelease ? 'drain-service' : kind)), cordoned && 'uncordon', maintenance ? 'end-maintenance' : 'maintenance'];
  return [
    crumb('nodes', 'Nodes'),
    head(name, null, orders.filter(Boolean).map((kind) => orderButton(kind, name))),
    h('div', { class: 'cols' },
      stack(
        panel('Now', badge(line.condition), pairs(
          ['Instance', line.instance ? instanceLink(line.instance) : 'none'],
          line.spare && ['Spare for it', nodeLink(line.spare)],
          line.failover && ['Failover', link(`failovers/f${line.failover}`, `f${line.failover}`)],
          line.silent_since && ['Last heartbeat', `${moment(line.silent_since)} UTC`],
          ['Power', line.power ?? 'not read'],
          ...Object.entries(line.domains).map(([kind, domain]) => [cap(kind), domain]),
          ['Fence devices', record.node.fencing?.map(({ driver, address }) => [driver, address].join(' ')).join(', ') || 'none'],
          ...holderFacts(record),
          maintenance && ['Maintenance', `${maintenance.by}: ${maintenance.reason}${maintenance.until ? `, until ${moment(maintenance.until)} UTC` : ''}`],
          ...line.reasons.map((reason) => ['Waits', sentence(why(reason))]))),
        record.verdict.failed
          ? panel('Why it counts as down', moment(record.judged), evidence(record.evidence))
          : sights.length > 0 && panel('What the members see', null, checks(sights.map(([id, seen]) => check('dot', 'rest', h('b', {}, `Member ${id}: `), sight(seen)))))),
      stack(
        refusals.length > 0 && panel('Left alone', null, refusalTable(refusals.slice(0, EVENTS_MAX))),
        panel('History', null, history(events)))),
  ];
}
