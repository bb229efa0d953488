// Shows the cluster: the header, warnings, the summary, and the nodes.
import { hasToken, tokenSource } from './api.js';
import { badge, byId, h, hue, nodeName, prose, show, showOptions, visible } from './dom.js';
import { banner, errorBanners, findingAbout, findingsButton, found, isOfTheStore, titleOf } from './health.js';
import { openTab, own, state } from './state.js';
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

/** False for a hub with only durable children. */
const hasOrdinary = () => !state.counts?.shards.total || state.counts.children.total > 0;

/**
 * The hub's condition: a tone, a word and the main reason.
 * @param {Overview} overview
 * @param {NodeInfo[]} nodes
 */
function condition({ hub }, nodes) {
  if (state.problem) return ['idle', 'Unknown', 'The figures are out of date'];
  if (hub.locked) return ['bad', 'Locked', `No ${state.kinds.length ? 'ordinary ' : ''}children run on this side`];
  const [errors, warnings] = [found('error'), found('warning')];
  const store = errors.find(isOfTheStore);
  if (store) return ['bad', 'Store failing', store.cause?.replace(/^t/, 'T') ?? ''];
  const lost = nodes.filter((node) => !['up', 'left'].includes(node.state));
  if (lost.length === 1) return ['warn', 'Degraded', `${lost[0].name} is ${lost[0].state}`];
  if (lost.length) return ['warn', 'Degraded', `${lost.length} nodes do not answer`];
  if (errors.length) return ['bad', 'Degraded', titleOf(errors[0])];
  if (!state.counts || !state.health) return ['idle', 'Checking', ''];
  if (state.counts.children.running < state.counts.children.total) return ['warn', 'Degraded', 'Some children do not run'];
  if (warnings.length) return ['warn', 'Serving', `Needs attention: ${[...new Set(warnings.map(titleOf))].slice(0, 2).join(', ').toLowerCase()}`];
  const losses = found('note').filter(({ check }) => check === 'node_lost').flatMap(({ about = [] }) => about);
  const past = losses.length ? `; lost ${[...new Set(losses)].join(', ')} in the last hour` : '';
  return ['good', 'Healthy', `${counted(state.health.nodes.length, 'node')} checked${past}`];
}

/**
 * @param {string} id
 * @param {Content} title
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
  const hosts = Object.values(counts?.children.nodes ?? overview.hub.running).filter((copies) => copies).length;
  return [
    tile('condition', ['Hub', findingsButton()], h('span', { class: `state ${tone}` }, word), reason),
    quorumTile(overview),
    tile('node-count', 'Nodes', figure(up.length, `of ${nodes.length} up`), `${counted(taking, 'takes', 'take')} new children`),
    counts && hasOrdinary() && countTile('children', kinds.length ? 'Ordinary children' : 'Children', counts.children, `On ${counted(hosts, 'node')}`),
    counts && counts.shards.total > 0 && countTile('shards', 'Shards', counts.shards, `They host ${counted(kinds.length, 'durable kind')}`),
  ];
}

/** @param {Overview | undefined} overview */
function banners(overview) {
  if (state.problem) {
    const since = overview && ` The page shows the state of ${time(overview.at)}, and keeps trying.`;
    const outlook = tokenSource() === 'accepted link' && ' If the node restarts, the page asks for a new link.';
    return [banner('bad', 'No live data.', sentence(state.problem), since, outlook)];
  }
  if (!overview) return [];
  const { lock, other_settings: others = {} } = overview.hub;
  return [
    state.missingHub && banner('warn', 'No such hub.', nodeName(overview.self.node), ' is not in the hub ', h('bdi', {}, state.missingHub),
      ', so the page shows ', h('bdi', {}, state.hub), '.'),
    lock && banner('bad', 'The hub is locked.', sentence(lock.message), ' ', sentence(lock.hint)),
    ...errorBanners(['other_settings', lock ? 'locked' : '']),
    ...Object.entries(others).map(([node, fields]) =>
      banner('warn', 'Settings differ.', nodeName(node), ' does not share this hub: ', differences(fields), '.'),
    ),
    overview.steering.paused && banner('warn', 'Rebalancing is paused.', sentence('`process-hub resume` continues it')),
  ];
}

/** @param {NodeInfo} node */
function nodeCard(node) {
  const { name, running, isInHub } = node;
  const tone = { up: 'good', suspect: 'warn', left: 'idle' }[node.state] ?? 'bad';
  const act = (/** @type {string} */ action, /** @type {string} */ label) =>
    h('button', { 'data-action': 'steer', 'data-steer': action, disabled: state.problem !== '' }, label);
  const share = (/** @type {'children' | 'shards'} */ tab, /** @type {string} */ word) => {
    const copies = state.counts?.shards.total ? state.counts[tab].nodes : state.overview?.hub.running;
    const [value, all] = [own(copies, name) ?? 0, Object.values(copies ?? {}).reduce((sum, it) => sum + it, 0)];
    const isChosen = state.place === `on:${name}` && openTab() === tab;
    const filter = { class: 'link', 'data-action': 'on-node', 'data-node': name, 'data-tab': tab, 'aria-pressed': String(isChosen) };
    return h('div', { class: 'line' },
      h('progress', { max: Math.max(all, 1), value, 'aria-label': `Share of the ${tab}` }),
      h('button', { ...filter, title: `List its ${tab}` }, `${number(value)} ${word}`));
  };
  // The node decides whether it is drained. Its finding may be older than the count.
  const isDrained = !running && findingAbout('drained', name);
  const remains = node.draining && findingAbout('draining', name);
  const notes = [
    found('error').some((it) => isOfTheStore(it) && (it.about ?? it.nodes).includes(name)) && badge('bad', 'store failing'),
    node.draining && badge('warn', isDrained ? 'drained' : 'draining'),
    node.cordoned && badge('warn', 'cordoned'),
    node.state === 'up' && !isInHub && badge('idle', 'not in this hub'),
    node.weight !== 1 && badge('idle', `weight ${node.weight}`),
    // A node offers these labels by itself, for its store.
    ...node.labels.filter((label) => !/^store(:|-failing$)/.test(label)).map((label) => badge('idle', label)),
  ].filter((note) => note !== false);
  return h(
    'li',
    { 'data-key': name, class: node.colour },
    h('div', { class: 'line' }, nodeName(name), node.isSelf && h('span', { class: 'soft' }, 'this node'),
      h('span', { class: `state end ${tone}` }, node.state)),
    isInHub && hasOrdinary() && share('children', 'running'),
    isInHub && !!state.counts?.shards.total && share('shards', 'shards'),
    notes.length > 0 && h('div', { class: 'line wrap', 'data-key': 'notes' }, notes),
    remains && h('p', { class: 'soft remains', 'data-key': 'remains' }, prose(`${remains.message}.`)),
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
  const hint = h('li', { class: 'soft hint' }, 'To cordon or drain another node, open the page at its admin address.');
  show(byId('nodes'), nodes.map(nodeCard), nodes.length > 1 && hint);
  const strategies = STRATEGIES.filter((name) => name in state.settings);
  show(byId('settings'), strategies.flatMap((name) => [h('dt', {}, name), h('dd', {}, state.settings[name])]));
}
