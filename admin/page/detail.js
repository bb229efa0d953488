// Shows the selected child: where it runs and why, its spec, and the record of a durable child.
import { copyName } from './children.js';
import { badge, byId, childName, h, show } from './dom.js';
import { state } from './state.js';
import { counted, number, obstacle, ownership, sentence } from './words.js';

/** @typedef {import('./dom.js').Content} Content */

/** The longest JSON that is shown, in characters. A state may have a mebibyte. */
const LONGEST = 20_000;

/** @param {unknown} value */
function json(value) {
  const compact = JSON.stringify(value);
  const text = compact.length <= 32 ? compact : JSON.stringify(value, null, 2);
  const rest = text.length > LONGEST && `\n… and ${number(text.length - LONGEST)} more characters`;
  return h('pre', {}, text.slice(0, LONGEST), rest);
}

/**
 * @param {string} name
 * @param {Content[]} value
 */
const fact = (name, ...value) => [h('dt', { 'data-key': name }, name), h('dd', { 'data-key': name }, ...value)];

/** @param {import('./state.js').Child} child */
function specFacts({ spec, metadata, placements }) {
  return [
    ...(placements.length ? fact('Token', placements.map(({ token }) => h('pre', {}, token))) : []),
    ...(spec ? [...fact('Restart', spec.restart), ...fact('Arguments', json(spec.args))] : []),
    ...(spec?.requires ? fact('Requires', spec.requires.map((label) => badge('idle', label))) : []),
    ...(Object.keys(metadata).length ? fact('Metadata', json(metadata)) : []),
  ];
}

/** @param {import('./state.js').Stored} stored */
function recordFacts({ deleted, state, state_version: version, alarms, keys, unsent, parked, bytes }) {
  const alarm = (/** @type {typeof alarms[number]} */ { name, at_ms: at, attempts }) =>
    h('p', {}, childName(name), ` at ${new Date(at).toLocaleString()}`, attempts > 0 && `, after ${counted(attempts, 'attempt')}`);
  return [
    ...fact('State', deleted ? 'deleted' : json(state)),
    ...(alarms.length ? fact('Alarms', alarms.slice(0, 20).map(alarm), alarms.length > 20 && `and ${alarms.length - 20} more`) : []),
    ...fact('Record', [counted(bytes, 'byte'), !deleted && `, version ${version}`, `, ${counted(keys, 'key')}`]),
    ...(unsent ? fact('Unsent', counted(unsent, 'message')) : []),
    ...(parked ? fact('Parked', counted(parked, 'message')) : []),
  ];
}

/** Whether the selected child is a shard or lives in one. Nodes would declare a stopped shard again. */
function isOfAShard() {
  return state.selected?.durable !== undefined || state.kinds.includes(state.detail?.child?.spec?.kind ?? '');
}

export function showDetail() {
  const { selected, detail } = state;
  byId('detail').hidden = !selected;
  if (!selected) return show(byId('detail'));
  const { placed, child, why, stored, problem } = detail ?? {};
  const kind = selected.durable ?? child?.spec?.kind;
  const disabled = state.problem !== '';
  const where = child && [
    ...(selected.durable ? fact('Shard', childName(placed ?? '')) : []),
    ...fact('Runs on', child.placements.length ? child.placements.map(copyName) : h('span', { class: 'warn-text' }, 'no node')),
    ...(why ? fact('Why', h('p', {}, ownership(why)), why.obstacles.map((it) => h('p', { class: 'warn-text' }, obstacle(it)))) : []),
  ];
  show(
    byId('detail'),
    h('header', {}, h('h2', {}, childName(selected.id)), kind && badge('idle', kind),
      h('button', { class: 'quiet end', 'data-action': 'deselect', 'aria-label': 'Close' }, '×')),
    h('div', { class: 'scroll' },
      !detail && h('p', { class: 'soft' }, 'Loading…'),
      problem && h('p', { class: 'warn-text' }, sentence(problem)),
      h('dl', {}, where, stored && recordFacts(stored), child && !selected.durable && specFacts(child))),
    placed !== undefined && h('footer', {},
      h('button', { 'data-action': 'migrate', 'aria-keyshortcuts': 'm', disabled: disabled || !child?.spec },
        selected.durable ? 'Migrate its shard' : 'Migrate'),
      !isOfAShard() && h('button', { class: 'bad-text', 'data-action': 'stop', 'aria-keyshortcuts': 's', disabled }, 'Stop')),
  );
}
