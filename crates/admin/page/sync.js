// Keeps the state up to date. Cheap facts are polled; those that take a pass over the registry are read again when an
// event arrives, and less often the longer the node takes.
import { ApiError, confirmToken, hasCode, messageOf, request, tokenSource } from './api.js';
import { EVENTS, PAGE, changed, durableKind, ofHub, openTab, state } from './state.js';
import { stream } from './streams.js';

/** The least and the most time between two reads while events arrive, in milliseconds. */
const SHORTEST_GAP = 300;
const LONGEST_GAP = 3_000;

/** @type {Record<string, string>} Why the node refuses a token, by its source. */
const REFUSALS = {
  form: 'the node no longer accepts the token that you entered',
  link: 'this link is not for this node: it is cut off, from another node, or from before a restart',
  'accepted link': 'the node has restarted, which ends its link. Paste a new one here, and the page keeps its place',
};

/** Repeats a read, with at most one under way. */
class Poll {
  #timer = 0;
  #reading = false;
  #isDue = false;
  #earliest = 0;
  #abort = new AbortController();

  /**
   * @param {number} period The pause between reads, in milliseconds.
   * @param {(signal: AbortSignal) => Promise<boolean | void>} read It must not change the state once `signal` is
   *   aborted, and may return `false` if it has learnt nothing new.
   * @param {(problem: string) => void} [failed]
   */
  constructor(period, read, failed) {
    this.period = period;
    this.read = read;
    this.failed = failed;
  }

  stop() {
    clearTimeout(this.#timer);
    this.#abort.abort();
    this.#reading = true;
  }

  /** Reads at once, and drops the answer to an earlier read. */
  async now() {
    this.stop();
    if (state.needsToken) return;
    const { signal } = (this.#abort = new AbortController());
    const began = performance.now();
    this.#isDue = false;
    let isNew = true;
    try {
      isNew = (await this.read(signal)) !== false;
    } catch (error) {
      if (signal.aborted) return;
      if (hasCode(error, 'unauthorized')) return askForToken();
      this.failed?.(messageOf(error));
    }
    if (signal.aborted) return;
    const ended = performance.now();
    this.#earliest = ended + Math.min(Math.max(3 * (ended - began), SHORTEST_GAP), LONGEST_GAP);
    this.#reading = false;
    this.#after(document.hidden ? 10 * this.period : this.period);
    if (this.#isDue) this.soon();
    if (isNew) changed();
  }

  /** Reads as soon as that is fair to the node. */
  soon() {
    this.#isDue = true;
    if (!this.#reading && !document.hidden) this.#after(this.#earliest - performance.now());
  }

  /** @param {number} delay */
  #after(delay) {
    clearTimeout(this.#timer);
    this.#timer = window.setTimeout(() => this.now(), delay);
  }
}

/** @param {AbortSignal} signal */
async function readOverview(signal) {
  const get = (/** @type {string[]} */ ...path) => request(path, { signal, timeout: 5_000 });
  const at = Date.now();
  // All at once, to save a round trip. This one fails if the node has no such hub.
  const steered = state.hub ? get('hubs', state.hub, 'steering') : undefined;
  const [hubs, members, self] = await Promise.all([get('hubs'), get('members'), get('health'), steered?.catch(() => {})]);
  const hub = hubs.find((/** @type {{name: string}} */ it) => it.name === state.hub);
  signal.throwIfAborted();
  if (!hub && hubs.length) return openHub(hubs[0].name, { missingHub: state.hub });
  if (!hub) throw new ApiError({ code: 'unknown_hub', message: `node \`${self.node}\` is in no hub` });
  const overview = { self, members, hubs, hub, steering: await steered, at };
  signal.throwIfAborted();
  confirmToken();
  const before = state.lastOverview;
  if (before) state.activity.compare(before, overview);
  const wasAway = !state.overview || state.problem !== '';
  Object.assign(state, { overview, lastOverview: overview, problem: '' });
  if (wasAway) for (const poll of ofTheHub) poll.now();
  const isNew = wasAway || JSON.stringify({ ...before, at: 0 }) !== JSON.stringify({ ...overview, at: 0 });
  if (isNew) health.soon();
  return isNew;
}

/**
 * Reads a route of the open hub.
 * @param {AbortSignal} signal
 * @param {string[]} path
 * @param {import('./api.js').Options['query']} [query]
 */
async function read(signal, path, query) {
  const answer = await request(['hubs', state.hub, ...path], { signal, query });
  signal.throwIfAborted();
  return answer;
}

/** @param {AbortSignal} signal */
async function readSettings(signal) {
  state.settings = (await read(signal, ['settings'])).effective;
}

/** @param {AbortSignal} signal */
async function readCounts(signal) {
  const counts = await read(signal, ['counts']);
  const kinds = counts.shards.total && !state.kinds.length ? await read(signal, ['durable']).catch(() => ({})) : {};
  signal.throwIfAborted();
  const before = openTab();
  Object.assign(state, { counts }, kinds);
  if (openTab() === before) return;
  Object.assign(state, { listing: undefined, cursors: [] });
  list.now();
}

/** @param {AbortSignal} signal */
async function readHealth(signal) {
  /** @type {NonNullable<typeof state.health>} */
  const { nodes, findings } = await request(['findings'], { signal, timeout: 10_000 });
  signal.throwIfAborted();
  state.health = { nodes, findings: findings.filter(({ hub }) => hub === null || hub === state.hub) };
}

/** @param {AbortSignal} signal */
async function readTraffic(signal) {
  state.traffic = await read(signal, ['traffic']);
}

/**
 * @param {AbortSignal} signal
 * @returns {Promise<void>}
 */
async function readList(signal) {
  const { search, place, tab, cursors } = state;
  const durable = durableKind();
  const node = place.match(/^on:(.+)/s)?.[1];
  const filters = durable ? { durable } : { shards: tab === 'shards', node, running: place === 'nowhere' ? false : undefined };
  const listing = await read(signal, ['children'], { limit: PAGE, after: cursors.at(-1), search: search.trim(), ...filters });
  // The children of this page are gone.
  if (!listing.children.length && cursors.pop() !== undefined) return readList(signal);
  Object.assign(state, { listing, listProblem: '' });
}

/** @param {AbortSignal} signal */
async function readDetail(signal) {
  if (!state.selected) return;
  const { id, durable } = state.selected;
  /** @type {import('./state.js').Detail} */
  const detail = { placed: durable ? undefined : id };
  try {
    if (durable) {
      detail.why = await read(signal, ['durable', durable, id, 'explain']);
      detail.placed = detail.why?.id;
    }
    detail.child = await read(signal, ['children', detail.placed ?? id]);
    detail.why ??= await read(signal, ['children', id, 'explain']);
    if (durable) {
      const { unsent, parked } = (detail.stored = await read(signal, ['durable', durable, id]));
      if (unsent || parked) detail.messages = (await read(signal, ['durable', durable, id, 'messages'])).messages;
    }
  } catch (error) {
    signal.throwIfAborted();
    const isGone = !durable && hasCode(error, 'unknown_child');
    detail.problem = isGone ? 'this child is not in the registry: it was stopped, or never started' : messageOf(error);
    if (isGone) detail.placed = undefined;
  }
  state.detail = detail;
}

let wasInterrupted = false;

/** @param {AbortSignal} signal */
async function readEvents(signal) {
  await stream(['hubs', state.hub, 'events'], { signal, isOfHub: true }, (events, isFirst) => {
    const now = Date.now();
    if (isFirst && wasInterrupted) state.activity.add({ what: 'gap' }, now);
    wasInterrupted = true;
    state.streamProblem = '';
    for (const event of events) state.activity.receive(event, now);
    if (events.some(({ event }) => event === 'settings_changed')) settings.soon();
    for (const poll of [counts, list, detail]) poll.soon();
    changed();
  });
}

/** @param {AbortSignal} signal */
async function readPublished(signal) {
  if (!state.selected || document.hidden) return;
  const { id, durable } = state.selected;
  const path = ['hubs', state.hub, ...(durable ? ['durable', durable] : ['children']), id, 'events'];
  try {
    await stream(path, { signal }, (events, isFirst) => {
      // Events may be missing before the first, also if another window has held the stream for long.
      state.published = [...state.published, ...(isFirst ? [{}] : []), ...events].slice(-EVENTS);
      state.publishedProblem = '';
      detail.soon();
      changed();
    });
  } catch (error) {
    // The child's details explain all other failures.
    if (signal.aborted || !hasCode(error, 'crowded')) throw error;
    state.publishedProblem = messageOf(error);
  }
}

const overview = new Poll(300, readOverview, (problem) => (state.problem = problem));
const settings = new Poll(10_000, readSettings);
const counts = new Poll(5_000, readCounts);
const health = new Poll(2_000, readHealth, () => (state.health = undefined));
const traffic = new Poll(2_500, readTraffic);
export const published = new Poll(5_000, readPublished);
const events = new Poll(1_000, readEvents, (problem) => (state.streamProblem = problem));
export const list = new Poll(5_000, readList, (listProblem) => {
  // While the node is away, the page keeps its last picture.
  if (!state.problem) Object.assign(state, { listProblem, listing: undefined });
});
export const detail = new Poll(2_000, readDetail);
const ofTheHub = [settings, counts, health, traffic, list, detail, published, events];

/** Reads everything again, but for the stream of events. */
export function refresh() {
  for (const poll of state.overview ? [overview, counts, health, traffic, list, detail] : [overview]) poll.now();
}

/**
 * Shows a hub from the beginning, or the node's first hub if it has none of that name.
 * @param {string} hub
 * @param {Partial<typeof state>} [view]
 */
export function openHub(hub, view) {
  for (const poll of ofTheHub) poll.stop();
  wasInterrupted = false;
  Object.assign(state, ofHub(), { hub }, view);
  changed();
  overview.now();
}

export function askForToken() {
  for (const poll of [overview, ...ofTheHub]) poll.stop();
  Object.assign(state, { needsToken: true, tokenProblem: REFUSALS[tokenSource()] ?? '', problem: '', overview: undefined });
  changed();
}

document.addEventListener('visibilitychange', () => {
  if (state.overview) published.now();
  if (!document.hidden) refresh();
});
