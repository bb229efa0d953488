// Shares the streams of events among all windows of one address. A browser opens only six connections to an address, and
// each stream takes one. So one window holds each stream and passes its events on, and all windows together hold few.
import { ApiError, LONGEST_SILENCE, ROOT, follow, parse } from './api.js';

/**
 * @typedef {{id: number, key: string, since: number, rank: number}} Claim A window holds the stream `key`.
 * @typedef {{type: 'ask'} | {type: 'held' | 'ended', claim: Claim, data?: string[]}} Note A message between windows.
 */

/** The other two connections are for requests. */
const MOST_STREAMS = 4;
/** Exceeds any time, so that the stream of a hub outranks those of children. */
const HUB_RANK = 1e14;

const windows = new BroadcastChannel('process-hub shared streams');
/** @type {Map<number, Claim & {heardAt: number}>} The claims of all windows, including this one. */
const claims = new Map();
/** @type {Set<(note: Note) => void>} */
const listeners = new Set();
let usedAt = Date.now();

/** @param {Note} note */
function learn(note) {
  if (note.type === 'held') claims.set(note.claim.id, { ...note.claim, heardAt: Date.now() });
  if (note.type === 'ended') claims.delete(note.claim.id);
  for (const listener of [...listeners]) listener(note);
}

/** @param {Note} note */
function announce(note) {
  windows.postMessage(note);
  learn(note);
}

/** A window that has crashed announces no end. */
function liveClaims() {
  for (const { id, heardAt } of claims.values()) if (Date.now() - heardAt > LONGEST_SILENCE) claims.delete(id);
  return [...claims.values()];
}

/**
 * Whether another window has held the same stream for longer.
 * @param {Claim} claim
 */
const isDuplicate = (claim) => liveClaims().some((it) => it.key === claim.key && (it.since - claim.since || it.id - claim.id) < 0);

/**
 * Whether streams of a higher rank take all connections.
 * @param {Claim} claim
 */
function isCrowdedOut(claim) {
  const higher = liveClaims().filter((it) => it.key !== claim.key && (it.rank - claim.rank || it.id - claim.id) > 0);
  return new Set(higher.map(({ key }) => key)).size >= MOST_STREAMS;
}

/**
 * Reads a stream from the node, for all windows.
 * @param {Claim} claim
 * @param {string[]} path
 * @param {AbortSignal} signal
 * @param {(data: string[]) => void} receive
 */
async function hold(claim, path, signal, receive) {
  const released = new AbortController();
  const release = () => {
    if (!listeners.delete(listener)) return;
    released.abort();
    announce({ type: 'ended', claim });
  };
  const listener = (/** @type {Note} */ note) => {
    if (note.type === 'ask') announce({ type: 'held', claim });
    else if (isDuplicate(claim) || isCrowdedOut(claim)) release();
  };

  listeners.add(listener);
  signal.addEventListener('abort', release);
  window.addEventListener('pagehide', release, { signal: released.signal });
  document.addEventListener('freeze', release, { signal: released.signal });
  announce({ type: 'held', claim });

  try {
    await follow(path, released.signal, (data) => {
      announce({ type: 'held', claim, data });
      receive(data);
    });
  } catch (error) {
    if (!released.signal.aborted) throw error;
  } finally {
    release();
  }
}

/**
 * Receives a stream from the window that holds it, until that one ends it or falls silent.
 * @param {Claim} claim
 * @param {AbortSignal} signal
 * @param {(data: string[]) => void} receive
 * @returns {Promise<void>}
 */
function listen(claim, signal, receive) {
  return new Promise((resolve) => {
    const end = () => {
      clearTimeout(watchdog);
      listeners.delete(listener);
      resolve();
    };
    const listener = (/** @type {Note} */ note) => {
      if (note.type === 'ask' || note.claim.id !== claim.id) return;
      if (note.type === 'ended') return end();
      clearTimeout(watchdog);
      watchdog = setTimeout(end, LONGEST_SILENCE);
      if (note.data) receive(note.data);
    };

    let watchdog = setTimeout(end, LONGEST_SILENCE);
    listeners.add(listener);
    signal.addEventListener('abort', end);
  });
}

/**
 * Passes a stream's events to `receive` until it ends. If there are too many streams, those of the windows that were
 * used last stay, and the others fail with the code `crowded`.
 * @param {string[]} path
 * @param {{signal: AbortSignal, isOfHub?: boolean}} options
 * @param {(events: any[], isFirst: boolean) => void} receive Its first call may have no events.
 */
export async function stream(path, { signal, isOfHub = false }, receive) {
  let isFirst = true;
  const deliver = (/** @type {string[]} */ data) => {
    if (isFirst || data.length) receive(data.map(parse), isFirst);
    isFirst = false;
  };

  // A proxy may have several nodes at one address.
  const key = JSON.stringify([ROOT.pathname, ...path]);
  const holder = liveClaims().find((it) => it.key === key && !isDuplicate(it));
  if (holder) return listen(holder, signal, deliver);

  const claim = { id: Math.random(), key, since: Date.now(), rank: usedAt + (isOfHub ? HUB_RANK : 0) };
  if (!isCrowdedOut(claim)) await hold(claim, path, signal, deliver);
  if (isCrowdedOut(claim)) {
    const message = 'other windows use all connections that the browser opens to this node';
    throw new ApiError({ code: 'crowded', message, hint: 'click in this window to get one' });
  }
}

for (const use of ['focus', 'pointerdown', 'keydown']) window.addEventListener(use, () => (usedAt = Date.now()), { capture: true });
windows.addEventListener('message', ({ data }) => learn(data));
windows.postMessage({ type: 'ask' });
