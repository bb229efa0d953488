// Shows the cluster: the header, warnings, the summary, and the nodes.
import { hasToken } from './api.js';
import { badge, byId, h, hue, nodeName, show, showOptions, visible } from './dom.js';
import { own, state } from './state.js';
import { counted, differences, nodeNames, number, sentence, time } from './words.js';

/** @typedef {import('./state.js').Overview} Overview */
/** @typedef {import('./dom.js').Content} Content */

const STRATEGIES = ['distribution', 'redundancy', 'migration', 'partition', 'lease'];
const NATURAL = new Intl.Collator('en', { numeric: true });

/**
 * The members of the cluster, and the names that only the hub's quorum knows.
 * @param {Overview} overview
 */
export function nodesOf({ members, hub, steering, self }) {
  const states = new Map(members.map(({ name, state }) => [name, state]));
  const names = [...new Set([...states.keys(), ...hub.nodes, ...(hub.quorum?.absent ?? [])])].sort(NATURAL.compare);
  return names.map((name) => ({
    name,
    colour: hue(name),
    state: states.get(name) ?? 'absent',
    isSelf: name === self.node,
    isInHub: hub.nodes.includes(name),
    running: own(hub.running, name) ?? 0,
    differs: own(hub.other_settings, name),
    ...(own(steering.nodes, name) ?? { weight: 1, labels: [], cordoned: false, draining: false }),
  }));
}

/** @typedef {ReturnType<typeof nodesOf>[number]} NodeInfo */

/**
 * The hub's condition: a tone, a word and the main reason.
 * @param {Overview} overview
 * @param {NodeInfo[]} nodes
 */
function condition({ hub }, nodes) {
  if (state.problem) return ['idle', 'Unknown', 'The figures are out of date'];
  if (hub.locked) return ['bad', 'Locked', 'No children run on this side'];
  if (state.storeFailure) return ['bad', 'Store failing', 'Calls to durable children wait'];
  const lost = nodes.filter((node) => !['up', 'left'].includes(node.state));
  if (lost.length === 1) return ['warn', 'Degraded', `${lost[0].name} is ${lost[0].state}`];
  if (lost.length) return ['warn', 'Degraded', `${lost.length} nodes do not answer`];
  if (nodes.some((node) => node.differs)) return ['warn', 'Degraded', 'The nodes’ settings differ'];
  if (!state.counts) return ['idle', 'Loading', ''];
  const { children, shards } = state.counts;
  if (children.running < children.total) return ['warn', 'Degraded', 'Some children do not run'];
  if (shards.running < shards.total) return ['warn', 'Degraded', 'Some shards do not run'];
  return ['good', 'Healthy', 'All children run'];
}

/**
 * @param {string} id
 * @param {string} title
 * @param {Content} value
 * @param {Content} note
 */
const tile = (id, title, value, note) =>
  h('div', { id, class: 'tile' }, h('h2', {}, title), h('p', { class: 'value' }, value), h('p', { class: 'soft' }, note));

/**
 * @param {number} part
 * @param {string} rest
 */
const figure = (part, rest) => [number(part), h('small', {}, ` ${rest}`)];

/** @param {Overview} overview */
function quorumTile({ hub: { quorum, locked } }) {
  if (!quorum) {
    const isOff = state.settings.partition?.startsWith('divergence');
    if (isOff) return tile('quorum', 'Quorum', 'None', 'Both sides of a partition serve');
    return tile('quorum', 'Quorum', locked ? 'Lost' : 'Held', state.settings.partition && 'By a custom rule');
  }
  const { needed, margin, counting, leaving, waiting, absent } = quorum;
  const pips = Object.entries({ counting, leaving, waiting, absent }).flatMap(([kind, names]) =>
    names.map((name) => h('i', { class: kind, title: `${visible(name)}: ${kind}` })),
  );
  const tone = locked || margin < 0 ? 'bad' : margin === 0 ? 'warn' : 'good';
  const value = [
    h('span', { class: tone === 'good' ? '' : `${tone}-text` }, locked ? 'Lost' : `Margin ${margin}`),
    pips.length <= 15 && h('span', { class: `pips ${tone}`, 'aria-hidden': 'true' }, pips),
  ];
  const outlook = margin === 0 ? 'the next failure locks it' : `${number(margin)} may fail`;
  const note = `${counted(counting.length, 'node counts', 'nodes count')}, ${needed} needed${locked || margin < 0 ? '' : `: ${outlook}`}`;
  return tile('quorum', 'Quorum', value, note);
}

/**
 * @param {string} tab
 * @param {string} title
 * @param {import('./state.js').Count} count
 * @param {string} note
 */
function countTile(tab, title, { total, running }, note) {
  const attributes = { class: 'link warn-text', 'data-action': 'not-running', 'data-tab': tab };
  const missing = running < total && h('button', attributes, `Show the ${number(total - running)} not running`);
  return tile(`${tab}-count`, title, figure(running, running < total ? `of ${number(total)} running` : 'running'), missing || note);
}

/**
 * @param {Overview} overview
 * @param {NodeInfo[]} nodes
 */
function summary(overview, nodes) {
  const [tone, word, reason] = condition(overview, nodes);
  document.title = `${tone === 'good' ? '' : `${word} · `}${visible(overview.hub.name)} · ProcessHub`;
  const up = nodes.filter((node) => node.state === 'up');
  const taking = up.filter((node) => node.isInHub && !node.cordoned && !node.draining && node.weight > 0).length;
  const { counts, kinds } = state;
  return [
    tile('condition', 'Hub', h('span', { class: `state ${tone}` }, word), reason),
    quorumTile(overview),
    tile('node-count', 'Nodes', figure(up.length, `of ${nodes.length} up`), `${counted(taking, 'takes', 'take')} new children`),
    counts && countTile('children', 'Children', counts.children, `On ${counted(nodes.filter((it) => it.running).length, 'node')}`),
    counts && counts.shards.total > 0 && countTile('shards', 'Shards', counts.shards, `Of ${counted(kinds.length, 'durable kind')}`),
  ];
}

/** @param {Overview | undefined} overview */
function banners(overview) {
  const banner = (/** @type {string} */ tone, /** @type {string} */ title, /** @type {Content[]} */ ...text) =>
    h('p', { class: `banner ${tone}`, 'data-key': title }, h('strong', {}, title), ' ', ...text);
  if (state.problem) {
    const since = overview && ` The page shows the state of ${time(overview.at)}, and keeps trying.`;
    return [banner('bad', 'No live data.', sentence(state.problem), since)];
  }
  if (!overview) return [];
  const { lock, other_settings: others = {} } = overview.hub;
  return [
    lock && banner('bad', 'The hub is locked.', sentence(lock.message), ' ', sentence(lock.hint)),
    state.storeFailure !== '' && banner('bad', 'This node cannot use its store.', sentence(state.storeFailure)),
    ...Object.entries(others).map(([node, fields]) =>
      banner('warn', 'Settings differ.', nodeName(node), ' does not share this hub: ', differences(fields), '.'),
    ),
    overview.steering.paused && banner('warn', 'Rebalancing is paused.', sentence('`process-hub resume` continues it')),
  ];
}

/**
 * @param {NodeInfo} node
 * @param {number} all The number of copies on all nodes.
 */
function nodeCard(node, all) {
  const { name, running, isInHub } = node;
  const tone = { up: 'good', suspect: 'warn', left: 'idle' }[node.state] ?? 'bad';
  const act = (/** @type {string} */ action, /** @type {string} */ label) =>
    h('button', { 'data-action': 'steer', 'data-steer': action, disabled: state.problem !== '' }, label);
  const isChosen = state.place === `on:${name}`;
  const filter = { class: 'link', 'data-action': 'on-node', 'data-node': name, 'aria-pressed': String(isChosen) };
  const notes = [
    node.draining && badge('warn', running ? 'draining' : 'drained'),
    node.cordoned && badge('warn', 'cordoned'),
    node.state === 'up' && !isInHub && badge('idle', 'not in this hub'),
    node.weight !== 1 && badge('idle', `weight ${node.weight}`),
    // A node offers labels with this prefix by itself, for the stores that it reaches.
    ...node.labels.filter((label) => !label.startsWith('store:')).map((label) => badge('idle', label)),
  ].filter((note) => note !== false);
  return h(
    'li',
    { 'data-key': name, class: node.colour },
    h('div', { class: 'line' }, nodeName(name), node.isSelf && h('span', { class: 'soft' }, 'this node'),
      h('span', { class: `state end ${tone}` }, node.state)),
    isInHub && h('div', { class: 'line' },
      h('progress', { max: Math.max(all, 1), value: running, 'aria-label': 'Share of the running copies' }),
      h('button', { ...filter, title: 'List its children' }, `${number(running)} running`)),
    notes.length > 0 && h('div', { class: 'line wrap', 'data-key': 'notes' }, notes),
    node.isSelf && isInHub && h('div', { class: 'line', 'data-key': 'actions' },
      node.cordoned ? act('uncordon', 'Uncordon') : act('cordon', 'Cordon'),
      node.draining ? act('undrain', 'Undrain') : act('drain', 'Drain')),
  );
}

export function showCluster() {
  const { overview, problem } = state;
  const nodes = overview ? nodesOf(overview) : [];
  byId('main').hidden = !overview;
  byId('main').classList.toggle('stale', problem !== '');
  byId('hub').hidden = !overview;
  byId('forget-token').hidden = !hasToken() || state.needsToken;
  show(byId('banners'), banners(overview));
  show(byId('cluster'), overview && [h('bdi', {}, overview.self.cluster), h('span', { 'aria-hidden': 'true' }, '/')]);
  const link = h('span', { class: `state ${problem ? 'bad' : 'good'}` }, problem ? 'Reconnecting' : 'Live');
  show(byId('link'), overview && [link, ' as seen by ', ...nodeNames([overview.self.node])]);
  if (!overview) return;
  showOptions('hub', overview.hubs.map(({ name }) => [name, name]), state.hub);
  show(byId('summary'), summary(overview, nodes));
  const all = nodes.reduce((sum, node) => sum + node.running, 0);
  const hint = h('li', { class: 'soft hint' }, 'To cordon or drain another node, open the page at its admin address.');
  show(byId('nodes'), nodes.map((node) => nodeCard(node, all)), nodes.length > 1 && hint);
  const strategies = STRATEGIES.filter((name) => name in state.settings);
  show(byId('settings'), strategies.flatMap((name) => [h('dt', {}, name), h('dd', {}, state.settings[name])]));
}
