// Condenses a hub's events into a short history: a copy that ends on one node and starts on another is a move, and like
// events within a few seconds share one entry. Pure: the caller passes the time.

/**
 * @typedef {{event: string, id?: string, node?: string, reason?: string, [field: string]: any}} HubEvent
 * @typedef {{what: string, node?: string, to?: string, text?: string}} Subject
 * @typedef {Subject & {key: number, at: number, last: number, count: number, ids: string[], ofShards: boolean}} Entry
 *   `ids` has the first few of the `count` children.
 * @typedef {{what: 'started' | 'ended', node: string, entry: Entry, at: number}} Half One half of a possible move.
 */

const ENTRIES = 200;
const NAMED = 2;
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
    if (what === 'child_registered') this.#pair('started', id, node, now);
    else if (what === 'child_unregistered') this.#pair('ended', id, node, now);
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
    const states = new Map(before.members.map(({ name, state }) => [name, state]));
    for (const { name, state } of after.members) {
      if (state !== (states.get(name) ?? 'up')) this.add({ what: state, node: name }, after.at);
    }
    for (const { name, state } of after.members) {
      const [was, is] = [before, after].map(({ hub }) => hub.nodes.includes(name));
      if (was !== is && state === 'up') this.add({ what: is ? 'joined' : 'parted', node: name }, after.at);
    }
    const steering = new Map(Object.entries(before.steering.nodes));
    for (const [node, is] of Object.entries(after.steering.nodes)) {
      const was = steering.get(node) ?? is;
      if (is.draining !== was.draining) this.add({ what: is.draining ? 'drain' : 'undrain', node }, after.at);
      if (is.cordoned !== was.cordoned) this.add({ what: is.cordoned ? 'cordon' : 'uncordon', node }, after.at);
    }
    const { paused } = after.steering;
    if (paused !== before.steering.paused) this.add({ what: paused ? 'pause' : 'resume' }, after.at);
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
      this.entries.unshift(entry);
      this.entries.length = Math.min(this.entries.length, ENTRIES);
    }
    entry.last = now;
    if (id !== undefined && entry.ids.includes(id)) return entry;
    entry.count += 1;
    if (id !== undefined && entry.ids.length < NAMED) entry.ids.push(id);
    return entry;
  }

  /**
   * @param {'started' | 'ended'} what
   * @param {string} id
   * @param {string} node
   * @param {number} now
   */
  #pair(what, id, node, now) {
    const halves = this.#halvesOf(id, now);
    const here = halves.find((half) => half.node === node);
    const others = halves.filter((half) => half !== here);
    const other =
      what === 'started'
        ? [here, ...others].find((half) => half?.what === 'ended')
        : others.find((half) => half.what === 'started' && (!here || half.at - here.at > TOGETHER));
    const rest = others.filter((half) => half !== other);
    if (other) {
      this.#withdraw(other.entry, id);
      const [from, to] = what === 'started' ? [other.node, node] : [node, other.node];
      this.add(from === to ? { what: 'restarted', node } : { what: 'moved', node: from, to }, now, id);
    } else {
      rest.push({ what, node, entry: this.add({ what, node }, now, id), at: now });
    }
    this.#halves.set(id, rest);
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
   * @param {Entry} entry
   * @param {string} id
   */
  #withdraw(entry, id) {
    entry.ids = entry.ids.filter((named) => named !== id);
    entry.count -= 1;
    if (entry.count <= 0) this.entries = this.entries.filter((it) => it !== entry);
  }
}
