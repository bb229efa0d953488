// Numbers, times and the API's reasons in plain English.
import { listed, nodeName, prose } from './dom.js';

/** @typedef {import('./dom.js').Part} Part */

const NUMBERS = new Intl.NumberFormat('en');
const ROUGH = new Intl.NumberFormat('en', { maximumSignificantDigits: 2 });
const TIMES = new Intl.DateTimeFormat('en', { timeStyle: 'medium', hourCycle: 'h23' });

/** @param {number} value */
export const number = (value) => NUMBERS.format(value);

/** @param {number} value */
export const rate = (value) => (value < 10 ? ROUGH.format(value) : number(Math.round(value)));

/** @param {number} ms */
export const latency = (ms) => (ms < 995 ? `${ROUGH.format(ms)} ms` : `${ROUGH.format(ms / 1_000)} s`);

/** @param {number} at */
export const time = (at) => TIMES.format(at);

/**
 * @param {number} count
 * @param {string} one
 */
export const counted = (count, one, many = `${one}s`) => `${number(count)} ${count === 1 ? one : many}`;

/** @param {number} count */
export const children = (count) => counted(count, 'child', 'children');

/**
 * A message of the API as a sentence.
 * @param {string} text
 */
export const sentence = (text) => prose(`${text.charAt(0).toUpperCase()}${text.slice(1)}.`);

/** @param {import('./state.js').Difference[]} fields */
export const differences = (fields) =>
  prose(fields.map(({ setting, here, there }) => `${setting} is \`${here}\` here and \`${there}\` there`).join('; '));

/** @param {string[]} nodes */
export const nodeNames = (nodes) => listed(nodes.map(nodeName));

/**
 * Why a child belongs to its owners.
 * @param {import('./state.js').Explanation} why
 * @returns {Part[]}
 */
export function ownership({ rule, owners, avoided }) {
  const chosen = nodeNames(rule.nodes ?? []);
  const belongs = ['It belongs to ', ...(owners.length ? nodeNames(owners) : ['no node'])];
  const otherwise = String(rule.nodes) === String(owners) ? ['.'] : ['. ', ...belongs, ' now.'];
  switch (rule.by) {
    case 'consistent_hashing':
      return [...belongs, owners.length ? ', by the consistent hash of its id.' : '.'];
    case 'mapping':
      return ['Its start named ', ...chosen, ...otherwise];
    case 'load_balancer':
      return ['The load balancer chose ', ...chosen, ...otherwise];
    case 'assigned':
      if (avoided) {
        const failures = avoided.flatMap(({ node, reason }) => [' It failed on ', ...nodeNames([node]), `: ${reason}.`]);
        return ['It is pinned to ', ...chosen, ...otherwise, ...failures];
      }
      return ['A migration or a cordon pinned it to ', ...chosen, ...otherwise];
    case 'unassigned':
      return ['The load balancer has yet to choose its node.'];
    default:
      return [...belongs, ', by a custom strategy.'];
  }
}

/**
 * The labels that narrow the choice of a child's owners, as a further sentence.
 * @param {import('./state.js').Explanation} why
 */
export const requirement = ({ requires }) => requires && ` It requires a node with these labels: ${requires.join(', ')}.`;

/**
 * Why a stop has failed.
 * @param {{reason: string, node?: string | null}} failure
 */
export function stopFailure({ reason, node }) {
  switch (reason) {
    case 'not_found':
      return 'the hub has no such child any more: it was stopped already, or has ended';
    case 'timeout':
      return 'the stop stands, but the child has not ended in time';
    case 'node_down':
      return `the stop stands, but ${node ?? 'a node'} was lost before it confirmed, and may still run the child`;
    default:
      return `the stop failed: ${reason}`;
  }
}

/**
 * Why a child does not run on its owner.
 * @param {import('./state.js').Obstacle} obstacle
 * @returns {Part[]}
 */
export function obstacle({ what, node = '', nodes = [], reason = '', differs = [], takeover_ms }) {
  switch (what) {
    case 'no_owner':
      return ['No eligible node is up and has its required labels.'];
    case 'view_incomplete':
      return ['It waits for ', ...(nodes.length ? nodeNames(nodes) : ['all nodes']), ' to install the view.',
        takeover_ms ? ` After the loss of a node that takes ${Math.ceil(takeover_ms / 1_000)} s, until its lease and its children have ended.` : ''];
    case 'paused':
      return ['Rebalancing is paused.'];
    case 'held':
      return ['It is about to move: all nodes must know its copies first.'];
    case 'occupied':
      return ['Its copy on ', nodeName(node), ' has to end first, or to hand its state over.'];
    case 'back_off':
      return ['It failed, and waits for its next start.'];
    case 'deferred':
      return ['A move was refused or failed, and is tried again.'];
    case 'queued':
      return ['It waits until fewer children are moving.'];
    case 'locked':
      return ['The hub is locked on this node.'];
    case 'starting':
      return [nodeName(node), ' has yet to start it.'];
    case 'failed':
      return ['It failed on ', nodeName(node), `: ${reason}`];
    case 'handover_failed':
      return ['Its handover to ', nodeName(node), ` has failed, and is tried again: ${reason}`];
    case 'other_settings':
      return [nodeName(node), ' does not share the hub, and may run a copy of its own: ', ...differences(differs), '.'];
    case 'awaits_node':
      return ['It waits for ', nodeName(node), ' to return, up to the takeover delay of its kind.'];
    default:
      return prose('`process-hub explain` names a further reason.');
  }
}
