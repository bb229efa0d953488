// All that the page knows, and the shapes of the API's answers. The views are functions of this state.
import { Activity } from './activity.js';

/**
 * @typedef {{node: string, boot: string, cluster: string}} Health
 * @typedef {{name: string, state: string, boot: string}} Member
 * @typedef {{setting: string, here: string, there: string}} Difference
 * @typedef {{needed: number, margin: number, counting: string[], leaving: string[], waiting: string[],
 *   absent: string[]}} Quorum
 * @typedef {{name: string, nodes: string[], running: Record<string, number>, locked?: boolean, quorum?: Quorum,
 *   lock?: {message: string, hint: string}, other_settings?: Record<string, Difference[]>}} Hub
 * @typedef {{weight: number, labels: string[], cordoned: boolean, draining: boolean}} NodeSteering
 * @typedef {{paused: boolean, guided?: boolean, nodes: Record<string, NodeSteering>}} Steering
 * @typedef {{self: Health, members: Member[], hubs: Hub[], hub: Hub, steering: Steering, at: number}} Overview
 *   `at` is when the page asked for it.
 * @typedef {{total: number, running: number, nodes?: Record<string, number>}} Count
 * @typedef {{level: 'error' | 'warning' | 'note', check: string, hub: string | null, nodes: string[], message: string,
 *   remedy: string, cause?: string, about?: string[]}} Finding `nodes` report it. `about` has the nodes that it concerns,
 *   if those are others.
 * @typedef {{children: number, shards: number, staying: {id: string, reason: string}[], staying_total: number}} Remaining
 * @typedef {{calls: number, errors: number, p50_ms: number | null, p99_ms: number | null}} Point
 * @typedef {{kind: string, durable: boolean, now: Point, history: Point[], busiest: {id: string, calls: number}[],
 *   last_error: string | null, work?: WorkTraffic[]}} KindTraffic
 * @typedef {{sort: string, activity: string | null, now: Point, history: Point[], waiting_ms: number, paused: boolean,
 *   last_error: string | null}} WorkTraffic The turns, the alarms, or the attempts of one activity.
 * @typedef {{number?: number, event?: unknown}} Published An event of a child, or without a number a gap.
 * @typedef {{number: number, kind: string, id: string, message: unknown, error: string | null, parked: boolean}} Message
 * @typedef {{node: string, role: string}} Copy
 * @typedef {{id: string, kind: string | null, copies: Copy[], shard?: string}} Row
 * @typedef {{children: Row[], next: string | null, before: number | null, total: number | null}} Listing
 * @typedef {{spec: {kind: string, args: unknown, restart: string, requires?: string[]} | null, metadata: object,
 *   placements: (Copy & {pid: string, token: string})[]}} Child
 * @typedef {{by: string, nodes?: string[]}} Rule
 * @typedef {{what: string, node?: string, nodes?: string[], reason?: string, differs?: Difference[],
 *   takeover_ms?: number}} Obstacle
 * @typedef {{id: string, rule: Rule, owners: string[], obstacles: Obstacle[], served_by?: string, requires?: string[],
 *   avoided?: {node: string, reason: string}[]}} Explanation
 * @typedef {{deleted: boolean, state: unknown, state_version: number | null, keys: number, unsent: number,
 *   parked?: number, bytes: number, alarms: {name: string, at_ms: number, attempts: number}[],
 *   events?: Published[], pending?: Pending[]}} Stored
 * @typedef {{name: string, asked: string | null, stage: string, attempts: number, since_ms: number, error: string | null,
 *   cancelled: boolean}} Pending An activity or an ask.
 * @typedef {{id: string, durable?: string}} Selection A child, and its kind if it is durable.
 * @typedef {{placed?: string, child?: Child, why?: Explanation, stored?: Stored, messages?: Message[],
 *   problem?: string}} Detail
 *   `placed` is the id of the ordinary child that `child` and `why` describe: for a durable child, its shard.
 */

export const PAGE = 100;
/** How many events of a child are shown. */
export const EVENTS = 10;

/** @type {(id: string) => boolean} */
const isShard = (id) => state.kinds.includes(id.match(/^(.+)\.shard\.\d+$/)?.[1] ?? '');

/** The part of the state that belongs to one hub. */
export const ofHub = () => ({
  /** @type {Overview | undefined} */
  overview: undefined,
  /** @type {Overview | undefined} The last overview. It stays while the page asks for a token. */
  lastOverview: undefined,
  /** @type {{children: Count, shards: Count} | undefined} */
  counts: undefined,
  /** @type {Record<string, string>} */
  settings: {},
  /** @type {string[]} The durable kinds. */
  kinds: [],
  /** @type {{nodes: string[], findings: Finding[]} | undefined} The findings of this hub, and of whole nodes. */
  health: undefined,
  /** @type {{period_ms: number, kinds: KindTraffic[], missing: string[]} | undefined} */
  traffic: undefined,
  /** `children`, `shards`, or `durable:` and a kind. Nothing until the user chooses. */
  tab: '',
  search: '',
  /** Nothing, `nowhere`, or `on:` and a node. */
  place: '',
  /** @type {string[]} The last id of each earlier page. */
  cursors: [],
  /** @type {Listing | undefined} */
  listing: undefined,
  listProblem: '',
  /** @type {Selection | undefined} */
  selected: undefined,
  /** @type {Detail | undefined} */
  detail: undefined,
  /** @type {Published[]} The last events of the selected child since it was selected. */
  published: [],
  publishedProblem: '',
  activity: new Activity(isShard),
  /** @type {Set<number>} The keys of the activity's entries that list all their children. */
  openEntries: new Set(),
  streamProblem: '',
  /** The hub that was asked for, if the node lacks it and the page shows another. */
  missingHub: '',
});

export const state = { hub: '', needsToken: false, tokenProblem: '', problem: '', ...ofHub() };

/** The tab that the list shows. A hub with only durable children opens on their first kind. */
export const openTab = () =>
  state.tab || (state.counts?.children.total === 0 && state.kinds.length ? `durable:${state.kinds[0]}` : 'children');

/** The durable kind that the list shows, if it shows one. */
export const durableKind = () => openTab().match(/^durable:(.+)/s)?.[1];

/**
 * The entry for a name that a user has chosen, which may be `constructor` or `__proto__`.
 * @template T
 * @param {Record<string, T> | undefined} record
 * @param {string} name
 */
export const own = (record, name) => (record && Object.hasOwn(record, name) ? record[name] : undefined);

export const changes = new EventTarget();

/** Asks for the page to be drawn again. */
export const changed = () => void changes.dispatchEvent(new Event('change'));
