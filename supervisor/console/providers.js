// The providers page: what uses each provider, and what its checks found.

import { get } from './api.js';
import { h } from './dom.js';
import { orderButton } from './orders.js';
import { check, checks, empty, head, panel, state } from './parts.js';
import { cap, many, millis, moment, took, variant } from './words.js';

/** Failed checks come first. A provider of a large cluster has thousands that pass. */
const CHECKS_READ_MAX = 20;

const OBJECTS = { boot: 'Image', snapshot: 'Snapshots of', backup: 'Backups of', free: 'Cloud node' };
const FINDINGS = {
  fine: ['yes', 'ok', 'passed'],
  unclaimed: ['no', 'bad', 'free, but not yet claimed by this cluster'],
  unprovable: ['warn', 'warn', 'isolation cannot be proven'],
  cannot_tell: ['warn', 'warn', 'status unknown'],
};

export const findings = (results) => results.map(({ check: object, finding }) => {
  const [kind, { port, volume, image, node }] = variant(object), [code, detail] = variant(finding);
  const [shape, tone, text] = FINDINGS[code] ?? ['no', 'bad', code];
  return check(shape, tone, h('b', {}, `${OBJECTS[kind] ?? cap(kind)} ${port ?? volume ?? image ?? node}: `), text, detail && `: ${detail}`);
});

function drillLine({ volume, running_on, trouble, result, at }) {
  const line = (shape, tone, text) => check(shape, tone, h('b', {}, `Reservation of ${volume}: `), text);
  if (running_on) return line('moving', 'busy', `${running_on} is drilling it${trouble ? `: ${trouble}` : ''}`);
  if (!result) return line('warn', 'warn', 'not drilled');
  const [code, text] = variant(result);
  return code === 'proven' ? line('yes', 'ok', `proves a fence (${moment(at)} UTC): ${text}`) : line('no', 'bad', `proves nothing (${moment(at)} UTC): ${text}`);
}

async function providerPanel({ name, kind, address, nodes, instances }) {
  const { checks: results, drills, pending } = await get(`/v1/providers/${name}/checks`, { limit: CHECKS_READ_MAX });
  const failed = results.filter(({ finding }) => finding !== 'fine'), oldest = Math.max(...results.map(({ age }) => millis(age)));
  const verdict = pending || drills.some((it) => it.running_on) ? state('moving', 'busy', 'checking…')
    : failed.length || drills.some((it) => !it.result?.proven) ? state('warn', 'warn', 'needs attention')
      : results.length ? state('yes', 'ok', `all checks passed, ${took(oldest)} ago`) : state('unknown', 'rest', 'nothing checked');
  return h('div', { id: `provider-${name}` }, panel(name, verdict,
    h('div', { class: 'pad head' },
      h('div', {}, h('p', {}, h('b', {}, kind), ` ${address}`), h('p', { class: 'muted' }, `Used by ${many(nodes, 'node')} and ${many(instances, 'instance')}.`)),
      orderButton('check-provider', name)),
    failed.length + drills.length > 0 && checks(findings(failed), failed.length === CHECKS_READ_MAX && check('dot', 'rest', h('code', {}, `hactl provider check ${name}`), ' lists all.'),
      drills.map(drillLine))));
}

export async function providersPage() {
  const providers = await get('/v1/providers');
  return [
    head('Providers', 'The storage, switches and boot services that failovers act on.'),
    providers.length ? await Promise.all(providers.map(providerPanel))
      : h('div', { class: 'panel' }, empty('No providers', 'Describe one in the inventory, and run ', h('code', {}, 'hactl apply'), '.')),
  ];
}
