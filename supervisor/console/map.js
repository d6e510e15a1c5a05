// The rack map: where each instance runs, and which spare would take over.

import { get } from './api.js';
import { h, icon } from './dom.js';
import { chips, empty, filters, head, instanceLink, instanceLinks, nodeLink, panel, search, stack } from './parts.js';
import { looks, many, number, occupants, sum } from './words.js';

const spareNote = ({ condition, spare }) => condition === 'running' && (spare ? `→ ${spare}` : 'not protected');

/** One of several instances in a slot. */
function occupant(instance) {
  const [, tone, word] = looks(instance);
  return h('span', { class: 'on occupant' }, h('span', { class: 'cut' }, instance.name),
    h('span', { class: `cut ${instance.condition === 'running' ? '' : tone}` }, spareNote(instance) || word));
}

function title(node, word) {
  const { length } = occupants(node);
  if (length > 1) return many(length, 'instance');
  return node.condition === 'moving' ? `for ${node.instance}` : node.instance ?? word;
}

function slot(node, picked, view) {
  const [shape, tone, word, fault] = looks(node), instances = occupants(node), hasSeveral = instances.length > 1;
  const isTarget = picked && occupants(picked).some(({ spare }) => spare === node.name);
  const isBare = node.condition === 'running' && instances.some(({ spare, condition }) => !spare && (!hasSeveral || condition === 'running'));
  const note = isTarget ? 'would take over' : !hasSeveral && spareNote(node);
  return h('button', {
    class: `slot ${tone === 'bad' ? 'bad' : isBare || fault ? 'warn' : ''} ${isTarget ? 'target' : ''}`, 'aria-pressed': picked === node,
    onclick: () => view.set({ picked: picked === node ? null : node.name }),
  }, icon(shape, tone), h('b', { class: 'cut' }, title(node, word)),
  h('span', { class: `small ${tone}` }, node.instance && node.condition !== 'running' && word),
  hasSeveral && instances.map(occupant),
  h('span', { class: 'on' }, h('span', { class: 'cut' }, node.name), h('span', { class: 'cut' }, note)),
  fault && h('span', { class: `small fault ${tone}` }, fault));
}

function told(node) {
  const { name, condition } = node, instances = occupants(node), [,, word, fault] = looks(node);
  if (!instances.length || condition !== 'running' || fault) return [nodeLink(name), `: ${word.toLowerCase()}${fault ? `, ${fault}` : ''}. `, instanceLinks(instances)];
  const fate = (it, at) => [at > 0 && '; ', instanceLink(it.name), it.spare ? [' starts on ', nodeLink(it.spare)] : ' stays down'];
  return ['If ', nodeLink(name), ' fails, ', instances.map(fate), '.'];
}

/** A shared node is a spare while it runs its own instances. */
function spareCount({ spares, spares_usable: usable, rows }) {
  if (usable) return many(usable, 'spare');
  const shared = rows.filter((node) => node.is_shared).length;
  return shared ? `${number(shared)} shared` : `no ${spares ? 'usable ' : ''}spare`;
}

export async function mapPage(_, view) {
  const found = await get('/v1/search/racks', { ...filters(view), name: view.rack }), { rows: racks, counts, matched } = found;
  const unfolded = racks.filter((rack) => rack.rows.length), folded = racks.filter((rack) => !rack.rows.length);
  const picked = unfolded.flatMap((rack) => rack.rows).find((node) => node.name === view.picked);
  const rackPanel = ({ name, nodes, rows, ...rack }) => h('section', { class: 'panel rack' },
    h('header', {}, h('h2', {}, name ? `Rack ${name}` : 'No rack given'), h('span', { class: 'end small muted' },
      `${rows.length < nodes ? `${rows.length} of ` : ''}${many(nodes, 'node')}, ${spareCount({ rows, ...rack })}`)),
    rows.map((node) => slot(node, picked, view)));
  const rackButton = ({ name, nodes }) => (name
    ? h('button', { class: 'cut', onclick: () => { view.set({ rack: name }); scrollTo(0, 0); } }, `${name} · ${nodes}`)
    : h('a', { href: '#/nodes' }, `no rack · ${nodes}`));
  return [
    head('Map'),
    h('div', { class: 'row' }, search('Find instance, node or rack', view), chips(found, view)),
    stack(
      h('p', { class: 'panel picked', role: 'status' }, picked ? told(picked) : h('span', { class: 'muted' }, 'Choose an instance to see which spare would take over.')),
      unfolded.length > 0 && h('div', { class: 'racks' }, unfolded.map(rackPanel)),
      folded.length > 0 && panel('Folded racks', racks.length < matched ? `${number(matched - racks.length)} more: search for them` : many(folded.length, 'rack'),
        h('div', { class: 'pad minis' }, folded.map(rackButton))),
      !racks.length && h('div', { class: 'panel' }, sum(counts) ? empty('Nothing matches', 'Clear the search or the filter.') : empty('No nodes yet', 'Add one with hactl node add.'))),
  ];
}
