// Shows the hub's activity.
import { byId, childName, h, listed, nodeName, prose, show } from './dom.js';
import { state } from './state.js';
import { children, counted, number, sentence, time } from './words.js';

/**
 * Each kind of entry, with its tone and its words. In these, `$c` stands for the children, `$n` for the node, `$t` for
 * the target of a move, `$p` for "its" or "their", and `$e` for a number of events.
 * @type {Record<string, [string, string]>}
 */
const WORDS = {
  started: ['good', '$c started on $n'],
  ended: ['idle', '$c ended on $n'],
  moved: ['move', '$c moved from $n to $t'],
  restarted: ['warn', '$c restarted on $n'],
  lost: ['bad', '$c went down with $n'],
  taken_over: ['bad', '$c restarted on $t without $p state, after the loss of $n'],
  reset: ['warn', '$c of $n restarted on $t without $p state'],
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
  rebooted: ['warn', '$n has restarted'],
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

/** @type {typeof WORDS} The words that differ for shards, whose children's states are in the store. */
const OF_SHARDS = {
  taken_over: ['warn', '$c restarted on $t, after the loss of $n'],
  reset: WORDS.moved,
};

/** How many children an entry names until it is opened. */
const NAMED = 2;

/** @param {string} id */
const link = (id) => h('button', { class: 'link', 'data-action': 'select', 'data-id': id, tabindex: -1 }, childName(id));

/** @param {import('./activity.js').Entry} entry */
function names({ key, count, ids }) {
  const isOpen = state.openEntries.has(key);
  const shown = isOpen ? ids : ids.slice(0, NAMED);
  const toggle = { class: 'link', 'data-action': 'entry', 'data-key': key, 'aria-expanded': String(isOpen) };
  return h('p', { class: 'soft names' },
    listed(shown.map(link)),
    count > shown.length && ` and ${number(count - shown.length)} more`,
    ids.length > NAMED && [' ', h('button', toggle, isOpen ? 'Hide' : 'Show')]);
}

/** @param {import('./activity.js').Entry} entry */
function item(entry) {
  const { what, key, at, count, ids, ofShards, node = '', to = '', text } = entry;
  const [tone, words] = (ofShards && OF_SHARDS[what]) || WORDS[what] || ['idle', what];
  const isOne = count === 1 && ids.length === 1;
  const parts = words.split(/(\$.)/).map((part) => {
    if (part === '$c') return isOne ? link(ids[0]) : h('strong', {}, ofShards ? counted(count, 'shard') : children(count));
    if (part === '$p') return count === 1 ? 'its' : 'their';
    if (part === '$e') return counted(count, 'event');
    return part === '$n' || part === '$t' ? nodeName(part === '$n' ? node : to) : part;
  });
  return h(
    'li',
    { 'data-key': key, class: tone },
    h('time', {}, time(at)),
    h('div', {},
      h('p', {}, parts),
      text && !(ofShards && what === 'reset') && h('p', { class: 'soft' }, prose(text)),
      !isOne && !ofShards && ids.length > 0 && names(entry)),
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
