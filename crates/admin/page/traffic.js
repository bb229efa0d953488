// Shows the calls and the work of each kind over the last minutes, and its busiest children.
import { badge, byId, childName, h, prose, show } from './dom.js';
import { changed, state } from './state.js';
import { latency, nodeNames, number, rate, time } from './words.js';

/** @typedef {import('./state.js').Point} Point */

const BUSIEST = 4;

/** @type {number | undefined} The place of the pointer on the charts, from 0 to 1. */
let pointer;

byId('kinds').addEventListener('pointermove', ({ target, clientX }) => {
  const box = target instanceof Element ? target.closest('svg')?.getBoundingClientRect() : undefined;
  pointer = box && Math.min(Math.max((clientX - box.left) / box.width, 0), 0.999);
  changed();
});
byId('kinds').addEventListener('pointerleave', () => {
  pointer = undefined;
  changed();
});

/**
 * A bar for each period. The bars of a second series stand in front of those of the first.
 * @param {string} tone
 * @param {import('./dom.js').Content} figure
 * @param {(value: number) => string} format
 * @param {number[][]} series
 */
function chart(tone, figure, format, ...series) {
  const [peak, { length }] = [Math.max(...series[0]), series[0]];
  const bar = (/** @type {number} */ value, /** @type {number} */ at) =>
    value ? `M${at + 0.5} 100v-${Math.max(Math.round((100 * value) / peak), 4)}` : '';
  return h('div', { class: `chart ${tone}` },
    h('p', {}, figure),
    h('svg', { viewBox: `0 0 ${length} 100`, preserveAspectRatio: 'none', 'aria-hidden': 'true' },
      pointer !== undefined && h('path', { class: 'cursor', d: `M${Math.floor(pointer * length) + 0.5} 0v100` }),
      series.map((values) => h('path', { d: values.map(bar).join('') }))),
    h('p', { class: 'peak soft' }, peak > 0 && `peak ${format(peak)}`));
}

/**
 * The charts of a rate, its failures and its latency, and a recent failure.
 * @param {{now: Point, history: Point[], last_error: string | null}} traffic
 * @param {string} counted
 * @param {string} failure
 */
function charts({ now, history, last_error: error }, counted, failure) {
  const { calls, errors, p50_ms: p50, p99_ms: p99 } = pointer === undefined ? now : history[Math.floor(pointer * history.length)];
  const series = (/** @type {keyof Point} */ name) => history.map((point) => point[name] ?? 0);
  const figure = (/** @type {string} */ value, /** @type {string} */ unit) => [h('strong', {}, value), ` ${unit}`];
  return [
    chart('move', figure(rate(calls), `${counted}/s`), rate, series('calls')),
    chart(errors ? 'bad failing' : 'bad', figure(rate(errors), `${failure}s/s`), rate, series('errors')),
    chart('idle', p50 && p99 ? figure(latency(p50), `median, p99 ${latency(p99)}`) : figure('–', 'latency'), latency, series('p99_ms'), series('p50_ms')),
    error && h('p', { class: 'error soft', title: error }, prose(`A recent ${failure}: ${error}`)),
  ];
}

/** @param {import('./state.js').KindTraffic} traffic */
function kindRows(traffic) {
  const { kind, durable, busiest, work = [] } = traffic;
  const child = (/** @type {typeof busiest[number]} */ { id, calls }) =>
    h('button', { class: 'link', 'data-action': 'select', 'data-id': id, 'data-durable': durable && kind, 'data-key': id },
      childName(id), h('span', { class: 'soft' }, ` ${rate(calls)}/s`));
  const calls = h('li', { 'data-key': kind },
    h('div', { class: 'line' }, h('h3', {}, h('bdi', {}, kind)), durable && badge('idle', 'durable'),
      busiest.length > 0 && h('p', { class: 'busiest end' }, h('span', { class: 'soft' }, 'Busiest'), busiest.slice(0, BUSIEST).map(child))),
    charts(traffic, 'calls', 'error'));
  return [calls, ...work.map((it) => workRow(kind, it))];
}

/**
 * @param {string} kind
 * @param {import('./state.js').WorkTraffic} work
 */
function workRow(kind, work) {
  const { sort, activity, waiting_ms: waiting, paused } = work;
  return h('li', { class: 'work', 'data-key': `${kind} ${sort} ${activity}` },
    h('div', { class: 'line' }, h('h3', {}, activity ? `Its ${sort} of ${activity}` : `Its ${sort}`), paused && badge('warn', 'paused'),
      waiting >= 1_000 && h('p', { class: 'warn-text end' }, `The oldest has waited for ${number(Math.round(waiting / 1_000))} s`)),
    charts(work, sort, 'failure'));
}

export function showTraffic() {
  const { kinds = [], missing = [], period_ms: period = 0 } = state.traffic ?? {};
  byId('traffic').hidden = !kinds.length;
  const span = period * (kinds[0]?.history.length ?? 0);
  show(byId('traffic-note'),
    missing.length ? h('span', { class: 'warn-text' }, 'without those from ', nodeNames(missing)) : 'from all nodes',
    pointer === undefined ? `, last ${span / 60_000} minutes` : `, at ${time(Date.now() - span * (1 - pointer))}`);
  show(byId('kinds'), kinds.flatMap(kindRows));
}
