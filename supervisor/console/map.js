// The rack map: where each instance runs, and which spare would take over.

import { get } from './api.js';
import { h, icon } from './dom.js';
import { chips, empty, filters, head, instanceLink, nodeLink, panel, search, stack } from './parts.js';
import { looks, many, number, sum } from './words.js';

function slot(node, picked, view) {
  const [shape, tone, word, fault] = looks(node);
  const isTarget = picked?.spare === node.name, isBare = node.condition === 'running' && !node.spare;
  const note = isTarget ? 'would take over' : isBare ? 'not protected' : node.condition === 'running' && `→ ${node.spare}`;
  return h('button', {
    class: `slot ${tone === 'bad' ? 'bad' : isBare || fault ? 'warn' : ''} ${isTarget ? 'target' : ''}`, 'aria-pressed': picked === node,
    onclick: () => view.set({ picked: picked === node ? null : node.name }),
  }, icon(shape, tone), h('b', { class: 'cut' }, node.condition === 'moving' ? `for ${node.instance}` : node.instance ?? word),
  h('span', { class: `small ${tone}` }, node.instance && node.condition !== 'running' && word),
  h('span', { class: 'on' }, h('span', { class: 'cut' }, node.name), h('span', { class: 'cut' }, note)),
  fault && h('span', { class: `small fault ${tone}` }, fault));
}

function told(node) {
  const { name, instance, spare, condition } = node, [,, word, fault] = looks(node);
  if (!instance || condition !== 'running' || fault) return [nodeLink(name), `: ${word.toLowerCase()}${fault ? `, ${fault}` : ''}. `, instance && instanceLink(instance)];
  return ['If ', nodeLink(name), ' fails, ', instanceLink(instance), spare ? [' starts on ', nodeLink(spare), '.'] : ' stays down.'];
}

export async function mapPage(_, view) {
  const found = await get('/v1/search/racks', { ...filters(view), name: view.rack }), { rows: racks, counts, matched } = found;
  const unfolded = racks.filter((rack) => rack.rows.length), folded = racks.filter((rack) => !rack.rows.length);
  const picked = unfolded.flatMap((rack) => rack.rows).find((node) => node.name === view.picked);
  const rackPanel = ({ name, nodes, spares, spares_usable: usable, rows }) => h('section', { class: 'panel rack' },
    h('header', {}, h('h2', {}, name ? `Rack ${name}` : 'No rack given'), h('span', { class: 'end small muted' },
      `${rows.length < nodes ? `${rows.length} of ` : ''}${many(nodes, 'node')}, ${usable ? many(usable, 'spare') : `no ${spares ? 'usable ' : ''}spare`}`)),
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
