// Condenses a hub's events into a short history: a copy that ends on one node and starts on another is a move, unless
// the node reports that its state is gone. Like events within a few seconds share one entry. Pure: the caller passes
// the time.

/**
 * @typedef {{event: string, id?: string, node?: string, reason?: string, [field: string]: any}} HubEvent
 * @typedef {{what: string, node?: string, to?: string, text?: string}} Subject
 * @typedef {Subject & {key: number, at: number, last: number, count: number, ids: string[], ofShards: boolean,
 *   isPolled?: boolean}} Entry `ids` has the first of the `count` children.
 * @typedef {{what: 'started' | 'ended' | 'dropped', node: string, at: number, pid?: string, fate?: string,
 *   entry?: Entry}} Half One half of a possible move, or the news that the child's state was dropped. `fate` is the
 *   node's reason why an ended copy has left no state.
 */

const ENTRIES = 200;
const NAMED = 200;
/** The most children whose halves are kept. */
const HALVES = 200_000;
/** In milliseconds: how long an entry takes further events, and how far apart the halves of a move may be. */
const MERGE = 3_000;
const PAIR = 30_000;
/** Copies that start within this time are replicas, and not the two ends of a move. */
const TOGETHER = 1_000;

/** The events about one child that get an entry, beside starts and ends. */
const OF_A_CHILD = [
  'child_start_failed', 'restart_intensity_reached', 'child_superseded', 'migration_deferred', 'migration_failed',
];
/** The changes of nodes that follow the moves of their children. All others cause moves. */
const AFTER_MOVES = ['left', 'parted'];

/**
 * The earlier half that belongs to a new one.
 * @param {Half} half
 * @param {Half[]} halves
 */
function counterpart({ what, node, pid }, halves) {
  const here = halves.find((it) => it.node === node);
  const others = halves.filter((it) => it !== here);
  if (what === 'started') return [here, ...others].find((it) => it?.what === 'ended');

  // A restarted node may report its new copy before this node has removed the old one.
  if (here?.what === 'started' && here.pid !== pid) return here;
  return others.find((it) => it.what === 'started' && (!here || it.at - here.at > TOGETHER));
}

/**
 * What an end and a start amount to.
 * @param {Half} end
 * @param {Half} start
 * @param {boolean} isDropped
 * @returns {Subject}
 */
function outcome(end, start, isDropped) {
  const way = { node: end.node, to: start.node };
  if (end.fate === 'node_lost') return { what: 'taken_over', ...way };
  if (end.node === start.node) return { what: 'restarted', node: end.node };
  if (end.fate === 'no_handover') return { what: 'reset', ...way, text: 'This hub has no handover.' };
  return { what: end.fate || isDropped ? 'reset' : 'moved', ...way };
}

export class Activity {
  /** @type {Entry[]} The newest first. */
  entries = [];
  /** @type {Map<string, Half[]>} By child, for this period and the one before. Dropping a whole map is cheap. */
  #halves = new Map();
  /** @type {Map<string, Half[]>} */
  #older = new Map();
  #periodBegan = 0;
  #keys = 0;

  /** @param {(id: string) => boolean} isShard Shards never share an entry with other children. */
  constructor(isShard = () => false) {
    this.isShard = isShard;
  }

  /**
   * @param {HubEvent} event
   * @param {number} now
   */
  receive(event, now) {
    const { event: what, id = '', node = '' } = event;
    if (event.state_lost && what !== 'child_unregistered') {
      this.#halves.set(id, [...this.#halvesOf(id, now), { what: 'dropped', node: '', at: now }]);
    }

    if (what === 'child_registered') this.#pair(id, { what: 'started', node, pid: event.pid, at: now });
    else if (what === 'child_unregistered') this.#pair(id, { what: 'ended', node, pid: event.pid, fate: event.state_lost, at: now });
    else if (what === 'migration_failed' && event.state_lost) this.add({ what: 'state_lost', node, text: event.reason }, now, id);
    else if (what === 'child_pid_updated') this.#restarted(id, node, now);
    else if (what === 'child_role_changed') this.add({ what, node, text: event.role }, now, id);
    else if (OF_A_CHILD.includes(what)) this.add({ what, node, text: event.reason }, now, id);
    else if (what === 'lagged') this.add({ what }, now).count += event.missed - 1;
    else if (what === 'settings_changed') {
      for (const { setting, to } of event.changed) this.add({ what, text: `\`${setting}\` is now \`${to}\`` }, now);
    } else if (what === 'handler_failed') this.add({ what, text: `\`${event.handler}\`: ${event.reason}` }, now);
    else if (/^(quorum_|joiner_refused|config_mismatch|name_forgotten|coordinator_shutdown)/.test(what)) {
      this.add({ what, node }, now);
    }
  }

  /**
   * Records the changes of nodes and steering. A hub has no events for most, and reports a drain as a leave.
   * @param {import('./state.js').Overview} before
   * @param {import('./state.js').Overview} after
   */
  compare(before, after) {
    // If this page's own node has restarted, the events since the earlier read came from before that.
    const since = after.self.boot === before.self.boot ? before.at : after.at;
    const add = (/** @type {Subject} */ subject) => this.#addPolled(subject, since, after.at);
    const members = new Map(before.members.map((member) => [member.name, member]));
    for (const { name, state, boot } of after.members) {
      const was = members.get(name) ?? { state: 'up', boot };
      if (boot !== was.boot) add({ what: 'rebooted', node: name });
      if (state !== (boot === was.boot ? was.state : 'up')) add({ what: state, node: name });
    }
    for (const { name, state } of after.members) {
      const [was, is] = [before, after].map(({ hub }) => hub.nodes.includes(name));
      if (was !== is && state === 'up') add({ what: is ? 'joined' : 'parted', node: name });
    }
    const steering = new Map(Object.entries(before.steering.nodes));
    for (const [node, is] of Object.entries(after.steering.nodes)) {
      const was = steering.get(node) ?? is;
      if (is.draining !== was.draining) add({ what: is.draining ? 'drain' : 'undrain', node });
      if (is.cordoned !== was.cordoned) add({ what: is.cordoned ? 'cordon' : 'uncordon', node });
    }
    const { paused } = after.steering;
    if (paused !== before.steering.paused) add({ what: paused ? 'pause' : 'resume' });
  }

  /**
   * Adds a change that happened between two reads. The events that it caused arrived sooner, so it goes before them.
   * @param {Subject} subject
   * @param {number} since
   * @param {number} now
   */
  #addPolled(subject, since, now) {
    const mayFollow = (/** @type {Entry | undefined} */ entry) => entry && !entry.isPolled && entry.at >= since;
    let place = 0;
    while (!AFTER_MOVES.includes(subject.what) && mayFollow(this.entries[place])) place += 1;

    const at = Math.min(now, this.entries[place - 1]?.at ?? now);
    this.#insert(place, { ...subject, key: this.#keys++, at, last: at, count: 1, ids: [], ofShards: false, isPolled: true });
  }

  /**
   * @param {number} place
   * @param {Entry} entry
   */
  #insert(place, entry) {
    this.entries.splice(place, 0, entry);
    this.entries.length = Math.min(this.entries.length, ENTRIES);
  }

  /**
   * @param {Subject} subject
   * @param {number} now
   * @param {string} [id] The child, if the event is about one.
   */
  add(subject, now, id) {
    const { what, node, to, text } = subject;
    const ofShards = this.isShard(id ?? '');
    const isLike = (/** @type {Entry} */ it) =>
      it.what === what && it.node === node && it.to === to && it.text === text && it.ofShards === ofShards && now - it.last < MERGE;
    // An entry about the hub merges only with the newest, or "lost, regained, lost" would end in "regained".
    let entry = (id === undefined ? this.entries.slice(0, 1) : this.entries).find(isLike);
    if (!entry) {
      entry = { ...subject, key: this.#keys++, at: now, last: now, count: 0, ids: [], ofShards };
      this.#insert(0, entry);
    }
    entry.last = now;
    if (id !== undefined && entry.ids.includes(id)) return entry;
    entry.count += 1;
    if (id !== undefined && entry.ids.length < NAMED) entry.ids.push(id);
    return entry;
  }

  /**
   * @param {string} id
   * @param {Half} half
   */
  #pair(id, half) {
    const { what, node, at: now } = half;
    const halves = this.#halvesOf(id, now);
    const other = counterpart(half, halves);
    const rest = halves.filter((it) => it !== other && it.node !== node);
    if (!other) {
      const entry = this.add({ what: half.fate === 'node_lost' ? 'lost' : what, node }, now, id);
      this.#halves.set(id, [...rest, { ...half, entry }]);
      return;
    }

    const [end, start] = what === 'started' ? [other, half] : [half, other];
    const isDropped = rest.some((it) => it.what === 'dropped');
    this.#withdraw(other.entry, id);
    this.add(outcome(end, start, isDropped), now, id);
    this.#halves.set(id, rest.filter((it) => it.what !== 'dropped'));
  }

  /**
   * A restart comes with a start, and with an end only if this node saw the earlier instance end.
   * @param {string} id
   * @param {string} node
   * @param {number} now
   */
  #restarted(id, node, now) {
    const halves = this.#halvesOf(id, now);
    const start = halves.find((half) => half.what === 'started' && half.node === node && now - half.at < TOGETHER);
    if (!start) return;
    this.#withdraw(start.entry, id);
    this.#halves.set(id, halves.filter((half) => half !== start));
    this.add({ what: 'restarted', node }, now, id);
  }

  /**
   * @param {string} id
   * @param {number} now
   */
  #halvesOf(id, now) {
    if (now - this.#periodBegan > PAIR || this.#halves.size >= HALVES) {
      [this.#older, this.#halves, this.#periodBegan] = [this.#halves, new Map(), now];
    }
    return (this.#halves.get(id) ?? this.#older.get(id) ?? []).filter((half) => now - half.at < PAIR);
  }

  /**
   * @param {Entry | undefined} entry
   * @param {string} id
   */
  #withdraw(entry, id) {
    if (!entry) return;
    entry.ids = entry.ids.filter((named) => named !== id);
    entry.count -= 1;
    if (entry.count <= 0) this.entries = this.entries.filter((it) => it !== entry);
  }
}
