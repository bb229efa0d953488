// All that the page knows, and the shapes of the API's answers. The views are functions of this state.
import { Activity } from './activity.js';

/**
 * @typedef {{node: string, boot: string, cluster: string}} Health
 * @typedef {{name: string, state: string}} Member
 * @typedef {{setting: string, here: string, there: string}} Difference
 * @typedef {{needed: number, margin: number, counting: string[], leaving: string[], waiting: string[],
 *   absent: string[]}} Quorum
 * @typedef {{name: string, nodes: string[], running: Record<string, number>, locked?: boolean, quorum?: Quorum,
 *   lock?: {message: string, hint: string}, other_settings?: Record<string, Difference[]>}} Hub
 * @typedef {{weight: number, labels: string[], cordoned: boolean, draining: boolean}} NodeSteering
 * @typedef {{paused: boolean, guided?: boolean, nodes: Record<string, NodeSteering>}} Steering
 * @typedef {{self: Health, members: Member[], hubs: Hub[], hub: Hub, steering: Steering, at: number}} Overview
 * @typedef {{total: number, running: number}} Count
 * @typedef {{node: string, role: string}} Copy
 * @typedef {{id: string, kind: string | null, copies: Copy[], shard?: string}} Row
 * @typedef {{children: Row[], next: string | null, before: number | null, total: number | null}} Listing
 * @typedef {{spec: {kind: string, args: unknown, restart: string, requires?: string[]} | null, metadata: object,
 *   placements: (Copy & {pid: string, token: string})[]}} Child
 * @typedef {{by: string, nodes?: string[]}} Rule
 * @typedef {{what: string, node?: string, nodes?: string[], reason?: string, differs?: Difference[]}} Obstacle
 * @typedef {{rule: Rule, owners: string[], obstacles: Obstacle[]}} Explanation
 * @typedef {{deleted: boolean, state: unknown, state_version: number | null, keys: number, unsent: number,
 *   parked?: number, bytes: number, alarms: {name: string, at_ms: number, attempts: number}[]}} Stored
 * @typedef {{id: string, durable?: string}} Selection A child, and its kind if it is durable.
 * @typedef {{placed?: string, child?: Child, why?: Explanation, stored?: Stored, problem?: string}} Detail
 *   `placed` is the id of the ordinary child that `child` and `why` describe: for a durable child, its shard.
 */

export const PAGE = 100;

/** The part of the state that belongs to one hub. */
export const ofHub = () => ({
  /** @type {Overview | undefined} */
  overview: undefined,
  /** @type {{children: Count, shards: Count} | undefined} */
  counts: undefined,
  /** @type {Record<string, string>} */
  settings: {},
  /** @type {string[]} The durable kinds. */
  kinds: [],
  /** Why this node cannot use its store, if it cannot. */
  storeFailure: '',
  /** `children`, `shards`, or `durable:` and a kind. */
  tab: 'children',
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
  activity: new Activity(),
  streamProblem: '',
});

export const state = { hub: '', needsToken: false, problem: '', ...ofHub() };

/** The durable kind that the list shows, if it shows one. */
export const durableKind = () => state.tab.match(/^durable:(.+)/s)?.[1];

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
