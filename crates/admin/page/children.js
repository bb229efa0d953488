// Shows one page of the children, of a durable kind, or of the shards.
import { nodesOf } from './cluster.js';
import { badge, byId, childName, h, nodeName, prose, show, showOptions } from './dom.js';
import { PAGE, durableKind, openTab, state } from './state.js';
import { number, sentence } from './words.js';

/** @param {import('./state.js').Copy} copy */
export const copyName = ({ node, role }) =>
  h('span', { class: 'copy' }, nodeName(node), role !== 'active' && badge('idle', role));

function tabs() {
  const tab = (/** @type {string} */ name, /** @type {string} */ label, /** @type {string | undefined} */ note) =>
    h('button', { 'data-action': 'tab', 'data-tab': name, 'data-key': name, 'aria-current': String(openTab() === name) },
      h('bdi', {}, label), note && badge('idle', note));
  const { counts } = state;
  return [
    tab('children', state.kinds.length ? 'Ordinary' : 'Children', counts && number(counts.children.total)),
    ...state.kinds.map((kind) => tab(`durable:${kind}`, kind, 'durable')),
    counts && counts.shards.total > 0 && tab('shards', 'Shards', number(counts.shards.total)),
  ];
}

/**
 * @param {import('./state.js').Row} row
 * @param {boolean} isSelected
 * @param {boolean} isTabStop Only one row is, so that Tab leaves the list. The arrow keys move within it.
 */
function row({ id, kind, copies, shard }, isSelected, isTabStop) {
  const [tone, word] = kind === null ? ['idle', 'stopping'] : copies.length ? ['good', 'running'] : ['warn', shard ? 'shard down' : 'not running'];
  return h(
    'tr',
    { 'data-key': id, 'data-action': 'select', 'data-id': id, 'data-durable': shard && (kind ?? ''), class: isSelected && 'selected' },
    h('td', {}, h('button', { tabindex: isTabStop ? 0 : -1, 'aria-expanded': String(isSelected) }, childName(id))),
    h('td', { class: 'soft' }, h('bdi', {}, shard ?? kind)),
    h('td', {}, copies.map(copyName)),
    h('td', {}, h('span', { class: `state ${tone}` }, shard && copies.length ? 'available' : word)),
  );
}

function noRows() {
  if (state.listProblem) return h('p', { class: 'bad-text' }, sentence(state.listProblem));
  if (!state.listing) return h('p', {}, 'Loading…');
  if (state.search || (state.place && !durableKind())) {
    return [h('p', {}, 'No child matches.'), h('button', { 'data-action': 'clear' }, 'Clear the filters')];
  }
  if (state.tab === 'children' && state.kinds.length) return h('p', {}, 'There are only durable children: choose their kind above.');
  const advice = durableKind() ? 'A durable child is stored with its first call.' : 'Start one with `process-hub start`.';
  return h('p', {}, prose(`There are no children yet. ${advice}`));
}

function pager() {
  const { listing, cursors } = state;
  const shown = listing?.children.length ?? 0;
  const before = listing?.before ?? cursors.length * PAGE;
  const total = listing?.total == null ? '' : ` of ${number(listing.total)}`;
  return [
    h('span', { class: 'soft', id: 'range' }, shown > 0 && `${number(before + 1)}–${number(before + shown)}${total}`),
    h('button', { class: 'end', 'data-action': 'previous', 'aria-disabled': String(!cursors.length) }, 'Previous'),
    h('button', { 'data-action': 'next', 'aria-disabled': String(!listing?.next) }, 'Next'),
  ];
}

export function showChildren() {
  if (!state.overview) return;
  const durable = durableKind();
  show(byId('tabs'), tabs());
  const search = /** @type {HTMLInputElement} */ (byId('search'));
  search.placeholder = durable ? 'Search by the beginning of the id' : 'Search by id or kind';
  if (search.value !== state.search) search.value = state.search;
  const places = new Set([...nodesOf(state.overview).map(({ name }) => `on:${name}`), state.place]);
  const nodes = [...places].filter((place) => place.startsWith('on:')).map((place) => [place, `On ${place.slice(3)}`]);
  showOptions('place', [['', 'On any node'], ...nodes, ['nowhere', 'Not running']], state.place);
  byId('place').hidden = durable !== undefined;

  const titles = ['Id', durable ? 'Shard' : 'Kind', 'Node', 'State'];
  show(byId('columns'), h('tr', {}, titles.map((title) => h('th', { scope: 'col' }, title))));
  const rows = state.listing?.children ?? [];
  const selected = state.selected?.durable === durable ? rows.findIndex(({ id }) => id === state.selected?.id) : -1;
  const focusedId = document.activeElement?.closest('tr')?.dataset.id;
  const focused = rows.findIndex(({ id }) => id === focusedId);
  const tabStop = focused >= 0 ? focused : Math.max(selected, 0);
  show(byId('rows'), rows.map((it, at) => row(it, at === selected, at === tabStop)));
  show(byId('no-rows'), !rows.length && noRows());
  show(byId('pager'), pager());
}
