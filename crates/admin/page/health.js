// Shows the findings. The node decides them, as it does for `process-hub doctor`.
import { badge, byId, h, show } from './dom.js';
import { state } from './state.js';
import { counted, nodeNames, sentence } from './words.js';

/** @typedef {import('./state.js').Finding} Finding */
/** @typedef {import('./dom.js').Content} Content */

const TONES = { error: 'bad', warning: 'warn', note: 'idle' };
const BANNERS = 3;

/** @param {Finding} finding */
export const titleOf = ({ check }) => check.charAt(0).toUpperCase() + check.slice(1).replaceAll('_', ' ');

/** @param {Finding['level']} level */
export const found = (level) => state.health?.findings.filter((it) => it.level === level) ?? [];

/** @param {Finding} finding */
export const isOfTheStore = ({ check }) => check === 'store_down' || check === 'store_failing';

/** @param {string} remedy It may be a bare command. */
const advice = (remedy) => sentence(/^process-hub [^`]*$/.test(remedy) ? `run \`${remedy}\`` : remedy);

/**
 * @param {string} tone
 * @param {string} title
 * @param {Content[]} text
 */
export const banner = (tone, title, ...text) =>
  h('p', { class: `banner ${tone}`, 'data-key': title }, h('strong', {}, title), ' ', ...text);

/**
 * Banners for the first errors, one for each cause.
 * @param {string[]} shown The checks that the page shows in other places.
 */
export function errorBanners(shown) {
  /** @type {Map<string, Finding>} */
  const causes = new Map();
  for (const finding of found('error').filter(({ check }) => !shown.includes(check))) {
    const key = `${isOfTheStore(finding) || finding.check} ${finding.cause}`;
    const first = causes.get(key) ?? finding;
    causes.set(key, { ...first, nodes: [...new Set([...first.nodes, ...finding.nodes])].sort() });
  }
  return [...causes.values()].slice(0, BANNERS).map(errorBanner);
}

/** @param {Finding} finding */
function errorBanner(finding) {
  const { about, nodes, message, remedy } = finding;
  // The message of a finding about other nodes names them, so its reporters would only mislead.
  const place = !about && nodes.length > 0 && ['on ', ...nodeNames(nodes), '. '];
  return banner('bad', titleOf(finding) + (place ? '' : '.'), place, sentence(message), ' ', advice(remedy));
}

/**
 * The finding of a check about a node.
 * @param {string} check
 * @param {string} node
 */
export const findingAbout = (check, node) => state.health?.findings.find((it) => it.check === check && it.about?.includes(node));

/** The button that opens all findings. */
export function findingsButton() {
  const levels = /** @type {const} */ (['error', 'warning', 'note']).filter((level) => found(level).length);
  const text = levels.map((level) => counted(found(level).length, level)).slice(0, 2).join(', ');
  return state.health && h('button', { class: 'link end', 'data-action': 'findings', 'aria-keyshortcuts': 'f' }, text || 'No findings');
}

export function showFindings() {
  const { findings = [], nodes = [] } = state.health ?? {};
  show(byId('checked'), 'Checked ', nodeNames(nodes), '. ', sentence('`process-hub doctor` prints the same'));
  show(byId('finding-list'), findings.map((it) =>
    h('li', { 'data-key': it.check },
      h('div', { class: 'line wrap' }, badge(TONES[it.level], it.level), h('strong', {}, titleOf(it)), nodeNames(it.about ?? []),
        it.nodes.length > 0 && h('span', { class: 'soft end' }, 'reported by ', nodeNames(it.nodes))),
      h('div', {}, sentence(it.message)),
      h('div', { class: 'soft' }, advice(it.remedy)))));
}
