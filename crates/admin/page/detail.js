// Shows the selected child: where it runs and why, its spec, and the record of a durable child.
import { copyName } from './children.js';
import { badge, byId, childName, h, nodeName, prose, show } from './dom.js';
import { state } from './state.js';
import { counted, number, obstacle, ownership, requirement, sentence } from './words.js';

/** @typedef {import('./dom.js').Content} Content */

/** The longest JSON that is shown, in characters. A state may have a mebibyte. */
const LONGEST = 20_000;
const LISTED = 20;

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

/**
 * A fact that lists the first of some items, if there are any.
 * @template T
 * @param {string} name
 * @param {T[]} items
 * @param {(item: T) => Content[]} describe
 */
function listFact(name, items, describe, total = items.length) {
  const shown = items.slice(0, LISTED).map((item) => h('div', { class: 'item' }, ...describe(item)));
  return total ? fact(name, shown, total > shown.length && h('p', { class: 'soft' }, `and ${number(total - shown.length)} more`)) : [];
}

/** @param {unknown} value */
const brief = (value) => h('code', {}, JSON.stringify(value).replace(/^(.{300}).+/su, '$1…'));

/**
 * A link to another durable child.
 * @param {string} kind
 * @param {string} id
 */
const other = (kind, id) =>
  [`${kind} `, h('button', { class: 'link', 'data-action': 'select', 'data-id': id, 'data-durable': kind }, childName(id))];

/** @param {string | null | undefined} error */
const failure = (error) => error && h('p', { class: 'bad-text' }, prose(error));

/**
 * @param {import('./state.js').Stored} stored
 * @param {import('./state.js').Message[]} messages
 */
function recordFacts({ deleted, state, state_version: version, alarms, pending = [], keys, unsent, parked = 0, bytes }, messages = []) {
  return [
    ...fact('State', deleted ? 'deleted' : json(state)),
    ...listFact('Alarms', alarms, ({ name, at_ms: at, attempts }) =>
      [childName(name), ` at ${new Date(at).toLocaleString()}`, attempts > 0 && `, after ${counted(attempts, 'attempt')}`]),
    ...listFact('Pending', pending, (it) =>
      [badge(it.error ? 'warn' : 'idle', it.cancelled ? 'cancelled' : it.stage), ' ',
        it.asked ? ['ask to ', ...other(it.name, it.asked)] : childName(it.name),
        ` since ${new Date(it.since_ms).toLocaleString()}`, it.attempts > 1 && `, ${it.attempts} attempts`, failure(it.error)]),
    ...listFact('Messages', messages, (it) =>
      [it.parked ? badge('bad', 'parked') : badge('idle', 'unsent'), ` ${it.number} to `, other(it.kind, it.id),
        ' ', brief(it.message), failure(it.error)], messages.length && unsent + parked),
    ...fact('Record', [counted(bytes, 'byte'), !deleted && `, version ${version}`, `, ${counted(keys, 'key')}`]),
  ];
}

/** The child's stored events or, if it keeps none, those since it was selected. The newest comes first. */
function eventFacts() {
  const events = state.detail?.stored?.events ?? state.published.filter((it, at, all) => it.number || all[at - 1]?.number);
  return listFact('Events', [...events].reverse(), (it) =>
    [h('span', { class: 'soft' }, it.number ? `${it.number} ` : 'Some may be missing here'), !!it.number && brief(it.event)]);
}

/** Whether the selected child is a shard or lives in one. Nodes would declare a stopped shard again. */
function isOfAShard() {
  return state.selected?.durable !== undefined || state.kinds.includes(state.detail?.child?.spec?.kind ?? '');
}

export function showDetail() {
  const { selected, detail } = state;
  byId('detail').hidden = !selected;
  if (!selected) return show(byId('detail'));
  const { placed, child, why, stored, messages, problem } = detail ?? {};
  const kind = selected.durable ?? child?.spec?.kind;
  const disabled = state.problem !== '';
  const where = child && [
    ...(why?.served_by ? fact('Served by', nodeName(why.served_by), ', in place of its shard') : []),
    ...(selected.durable ? fact('Shard', childName(placed ?? '')) : []),
    ...fact('Runs on', child.placements.length ? child.placements.map(copyName) : h('span', { class: 'warn-text' }, 'no node')),
    ...(why ? fact('Why', h('p', {}, ownership(why), requirement(why)), why.obstacles.map((it) => h('p', { class: 'warn-text' }, obstacle(it)))) : []),
  ];
  show(
    byId('detail'),
    h('header', {}, h('h2', {}, childName(selected.id)), kind && badge('idle', isOfAShard() && !selected.durable ? `shard of ${kind}` : kind),
      h('button', { class: 'quiet end', 'data-action': 'deselect', 'aria-label': 'Close' }, '×')),
    h('div', { class: 'scroll' },
      !detail && h('p', { class: 'soft' }, 'Loading…'),
      problem && h('p', { class: 'warn-text' }, sentence(problem)),
      h('dl', {}, where, stored && recordFacts(stored, messages), child && !selected.durable && specFacts(child), eventFacts()),
      state.publishedProblem && h('p', { class: 'warn-text' }, 'No events arrive. ', sentence(state.publishedProblem))),
    placed !== undefined && h('footer', {},
      h('button', { 'data-action': 'migrate', 'aria-keyshortcuts': 'm', disabled: disabled || !child?.spec },
        selected.durable ? 'Migrate its shard' : 'Migrate'),
      !isOfAShard() && h('button', { class: 'bad-text', 'data-action': 'stop', 'aria-keyshortcuts': 's', disabled }, 'Stop')),
  );
}
