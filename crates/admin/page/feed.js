// Shows the hub's activity.
import { byId, childName, h, listed, nodeName, prose, show } from './dom.js';
import { state } from './state.js';
import { children, counted, sentence, time } from './words.js';

/**
 * Each kind of entry, with its tone and its words. In these, `$c` stands for the children, `$n` for the node, `$t` for
 * the target of a move, and `$e` for a number of events.
 * @type {Record<string, [string, string]>}
 */
const WORDS = {
  started: ['good', '$c started on $n'],
  ended: ['idle', '$c ended on $n'],
  moved: ['move', '$c moved from $n to $t'],
  restarted: ['warn', '$c restarted on $n'],
  child_role_changed: ['move', '$c changed role on $n'],
  child_start_failed: ['bad', '$c failed to start'],
  restart_intensity_reached: ['bad', '$c restarted too often'],
  child_superseded: ['warn', '$c lost to another copy'],
  migration_deferred: ['warn', '$c put off a move to $n'],
  migration_failed: ['bad', 'The handover of $c to $n failed'],
  state_lost: ['bad', '$n dropped the state of $c'],
  joined: ['good', '$n joined the hub'],
  parted: ['warn', '$n left the hub'],
  up: ['good', '$n is up'],
  suspect: ['warn', '$n is suspected of having failed'],
  down: ['bad', '$n is down'],
  left: ['idle', '$n left the cluster'],
  drain: ['warn', '$n began to drain'],
  undrain: ['good', '$n was undrained'],
  cordon: ['warn', '$n was cordoned'],
  uncordon: ['good', '$n was uncordoned'],
  pause: ['warn', 'Rebalancing was paused'],
  resume: ['good', 'Rebalancing was resumed'],
  quorum_lost: ['bad', 'The hub lost its quorum'],
  quorum_regained: ['good', 'The hub has its quorum'],
  settings_changed: ['move', 'A setting changed'],
  handler_failed: ['bad', 'A hook handler failed'],
  joiner_refused: ['bad', '$n was refused: the quorum admits no more nodes'],
  config_mismatch: ['bad', '$n has other settings'],
  name_forgotten: ['bad', 'The hub has forgotten this node'],
  coordinator_shutdown: ['warn', 'This node is stopping'],
  lagged: ['idle', '$e came too fast to show'],
  gap: ['idle', 'The page reconnected, and may have missed events'],
};

/** @param {string} id */
const link = (id) => h('button', { class: 'link', 'data-action': 'select', 'data-id': id, tabindex: -1 }, childName(id));

/** @param {import('./activity.js').Entry} entry */
function item({ what, key, at, count, ids, ofShards, node = '', to = '', text }) {
  // A node names itself as the target if no other could take the state.
  const isLost = what === 'migration_failed' && node === state.overview?.self.node;
  const [tone, words] = WORDS[isLost ? 'state_lost' : what] ?? ['idle', what];
  const isOne = count === 1 && ids.length === 1;
  const parts = words.split(/(\$.)/).map((part) => {
    if (part === '$c') return isOne ? link(ids[0]) : h('strong', {}, ofShards ? counted(count, 'shard') : children(count));
    if (part === '$e') return counted(count, 'event');
    return part === '$n' || part === '$t' ? nodeName(part === '$n' ? node : to) : part;
  });
  const more = count > ids.length && ', …';
  return h(
    'li',
    { 'data-key': key, class: tone },
    h('time', {}, time(at)),
    h('div', {},
      h('p', {}, parts),
      text && h('p', { class: 'soft' }, prose(text)),
      !isOne && !ofShards && ids.length > 0 && h('p', { class: 'soft names' }, listed(ids.map(link)), more)),
  );
}

export function showFeed() {
  const { activity, streamProblem, problem } = state;
  show(
    byId('feed'),
    streamProblem && !problem && h('li', { class: 'empty warn-text' }, h('p', {}, 'No events arrive. ', sentence(streamProblem))),
    activity.entries.map(item),
    !activity.entries.length && h('li', { class: 'empty' }, 'Starts, moves and failures appear here as they happen.'),
  );
}
