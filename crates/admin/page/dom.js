// Builds and updates elements. Strings only ever become text nodes and attribute values, never markup.

/** @typedef {Node | string | false | null | undefined} Part */
/** @typedef {Part | Part[]} Content */

// Characters that reverse or hide text would let one id pass for another.
const INVISIBLE = /[\u061c\u200b\u200e\u200f\u202a-\u202e\u2060-\u2069\ufeff]/g;

/** @param {string} text */
export const visible = (text) => text.replace(INVISIBLE, (found) => `\\u{${found.charCodeAt(0).toString(16)}}`);

/** @param {string} id */
export const byId = (id) => /** @type {HTMLElement} */ (document.getElementById(id));

/** @param {Content[]} content */
function nodes(content) {
  const parts = content.flat().filter((part) => !!part);
  return parts.map((part) => (part instanceof Node ? part : new Text(visible(String(part)))));
}

/**
 * Creates an element. `data-key` identifies it among its siblings from one `show` to the next.
 * @param {string} tag
 * @param {Record<string, string | number | boolean | undefined>} attributes
 * @param {Content[]} content
 */
export function h(tag, attributes = {}, ...content) {
  const isDrawing = tag === 'svg' || tag === 'path';
  const element = isDrawing ? document.createElementNS('http://www.w3.org/2000/svg', tag) : document.createElement(tag);
  for (const [name, value] of Object.entries(attributes)) {
    if (value !== false && value !== undefined) element.setAttribute(name, value === true ? '' : String(value));
  }
  element.append(...nodes(content));
  return element;
}

/**
 * Gives an element this content. It changes only the differences, so focus, selections and scroll positions survive.
 * @param {Element} parent
 * @param {Content[]} content
 */
export function show(parent, ...content) {
  const keyOf = (/** @type {Node} */ node) => `${node.nodeName} ${node instanceof HTMLElement && node.dataset.key}`;
  /** @type {Map<string, ChildNode[]>} */
  const unused = new Map();
  for (const node of parent.childNodes) unused.set(keyOf(node), [...(unused.get(keyOf(node)) ?? []), node]);
  const wanted = nodes(content).map((node) => {
    const old = unused.get(keyOf(node))?.shift();
    return old ? update(old, node) : node;
  });
  for (const node of [...unused.values()].flat()) node.remove();
  wanted.forEach((node, at) => {
    if (parent.childNodes[at] !== node) parent.insertBefore(node, parent.childNodes[at] ?? null);
  });
}

/**
 * @param {Node} old
 * @param {Node} wanted
 */
function update(old, wanted) {
  if (old.isEqualNode(wanted)) return old;
  if (!(old instanceof Element && wanted instanceof Element)) {
    old.nodeValue = wanted.nodeValue;
    return old;
  }
  for (const name of old.getAttributeNames()) if (!wanted.hasAttribute(name)) old.removeAttribute(name);
  for (const { name, value } of wanted.attributes) if (old.getAttribute(name) !== value) old.setAttribute(name, value);
  show(old, [...wanted.childNodes]);
  return old;
}

/**
 * Gives a `select` these options, each a value and a label.
 * @param {string} id
 * @param {string[][]} options
 * @param {string} chosen
 */
export function showOptions(id, options, chosen) {
  const select = /** @type {HTMLSelectElement} */ (byId(id));
  show(select, options.map(([value, label]) => h('option', { value, 'data-key': value }, label)));
  if (select.value !== chosen) select.value = chosen;
}

/** @type {Map<string, number>} */
const hues = new Map();

/**
 * The class that gives a node its colour, which it keeps while the page is open.
 * @param {string} node
 */
export function hue(node) {
  if (!hues.has(node)) hues.set(node, hues.size % 8);
  return `hue-${hues.get(node)}`;
}

/** @param {string} node */
export const nodeName = (node) => h('bdi', { class: `node ${hue(node)}` }, node);

/** @param {string} id */
export const childName = (id) => h('bdi', { class: 'id' }, id);

/**
 * @param {string} tone
 * @param {string} text
 */
export const badge = (tone, text) => h('span', { class: `badge ${tone}` }, text);

/**
 * A message of the API, whose names and commands stand in backticks.
 * @param {string} text
 */
export const prose = (text) => text.split(/`([^`]*)`/).map((part, at) => (at % 2 ? h('code', {}, part) : part));

/**
 * @param {Part[]} parts
 * @returns {Part[]}
 */
export const listed = (parts) => parts.flatMap((part, at) => (at ? [', ', part] : [part]));
