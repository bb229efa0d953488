// Starts the page, and handles clicks, keys and the address.
import { migrate, steer, stop } from './actions.js';
import { ROOT, hasCode, messageOf, request, setToken, stored } from './api.js';
import { showChildren } from './children.js';
import { showCluster } from './cluster.js';
import { showDetail } from './detail.js';
import { byId, show } from './dom.js';
import { showFeed } from './feed.js';
import { showFindings } from './health.js';
import { changed, changes, openTab, state } from './state.js';
import { askForToken, detail, list, openHub, published, refresh } from './sync.js';
import { showTraffic } from './traffic.js';
import { sentence } from './words.js';

const THEME = 'process-hub theme';
/** The least time between two drawings, and between a keystroke and its search, in milliseconds. */
const FRAME = 100;

const search = /** @type {HTMLInputElement} */ (byId('search'));
const token = /** @type {HTMLInputElement} */ (byId('token'));
let drawTimer = 0;
let drawnAt = 0;
let searchTimer = 0;

function draw() {
  clearTimeout(drawTimer);
  [drawTimer, drawnAt] = [0, performance.now()];
  if (byId('sign-in').hidden === state.needsToken) {
    byId('sign-in').hidden = !state.needsToken;
    token.focus();
  }
  show(byId('token-problem'), state.tokenProblem && sentence(state.tokenProblem));
  showCluster();
  if (document.hidden) return;
  showFindings();
  showTraffic();
  showChildren();
  showDetail();
  showFeed();
}

changes.addEventListener('change', () => (drawTimer ||= window.setTimeout(draw, drawnAt + FRAME - performance.now())));

/** Puts the view into the address, so that it can be reloaded and shared. */
function writeAddress() {
  const { hub, tab, search, place, selected } = state;
  const view = { hub, tab, search, place, child: selected?.id, durable: selected?.durable };
  const fields = Object.entries(view).flatMap(([name, value]) => (value ? [[name, value]] : []));
  history.replaceState(null, '', `#${new URLSearchParams(fields)}`);
}

function readAddress() {
  const { pass, ...view } = Object.fromEntries(new URLSearchParams(location.hash.slice(1)));
  const hasPass = pass !== undefined;
  if (hasPass) {
    // The node refuses a malformed pass as it does any other, but a header cannot hold every character.
    setToken(/^[0-9a-f]+$/.test(pass) ? pass : 'malformed', 'link');
    state.needsToken = false;
  }

  const { hub = '', tab = '', search = '', place = '', child, durable } = view;
  const keepsItsPlace = hasPass && state.hub !== '' && Object.keys(view).length === 0;
  if (keepsItsPlace) refresh();
  else openHub(hub, { tab, search, place, selected: child ? { id: child, durable } : undefined });

  // The link of `process-hub page` has a pass, which must not stay in the address bar.
  if (hasPass) writeAddress();
}

/** @param {Partial<typeof state>} view The changes of the list's tab, filters or page. */
function browse(view) {
  const isOtherTab = view.tab !== undefined && view.tab !== openTab();
  Object.assign(state, { cursors: [] }, isOtherTab && { listing: undefined, listProblem: '' }, view);
  // Until the new page is there, "next" would continue from the old one.
  if (state.listing) state.listing.next = null;
  const hadFocus = byId('rows').contains(document.activeElement);
  writeAddress();
  draw();
  list.now().then(() => {
    draw();
    byId('list').scrollTop = 0;
    if (hadFocus && !byId('rows').contains(document.activeElement)) step(0);
  });
}

/** @param {import('./state.js').Selection | undefined} selected */
function select(selected) {
  const hadFocus = byId('detail').contains(document.activeElement);
  Object.assign(state, { selected, detail: undefined, published: [], publishedProblem: '' });
  writeAddress();
  draw();
  detail.now().then(draw);
  published.now();
  if (hadFocus) step(0);
  else if (selected) byId('detail').scrollIntoView({ block: 'nearest' });
}

/** @param {number} rows How far to move the focus in the list. */
function step(rows) {
  const buttons = [...byId('rows').querySelectorAll('button')];
  const focused = buttons.findIndex((button) => button === document.activeElement);
  const target = focused < 0 ? buttons.find((button) => button.tabIndex === 0) : buttons[focused + rows];
  target?.focus();
  changed();
}

/** @type {Record<string, (data: DOMStringMap) => unknown>} By the value of `data-action`. */
const ACTIONS = {
  tab: ({ tab }) => browse({ tab, search: '' }),
  'on-node': ({ node, tab }) => {
    const place = state.place === `on:${node}` && openTab() === tab ? '' : `on:${node}`;
    browse({ place, tab });
  },
  'not-running': ({ tab }) => browse({ tab, place: 'nowhere', search: '' }),
  clear: () => browse({ place: '', search: '' }),
  next: () => state.listing?.next && browse({ cursors: [...state.cursors, state.listing.next] }),
  previous: () => state.cursors.length && browse({ cursors: state.cursors.slice(0, -1) }),
  select: ({ id = '', durable }) => select({ id, durable }),
  deselect: () => select(undefined),
  entry: ({ key }) => {
    if (!state.openEntries.delete(Number(key))) state.openEntries.add(Number(key));
    draw();
  },
  steer: (data) => steer(data.steer ?? ''),
  migrate,
  stop,
  findings: () => /** @type {HTMLDialogElement} */ (byId('findings')).showModal(),
  keys: () => /** @type {HTMLDialogElement} */ (byId('keys')).showModal(),
  'close-dialog': () => document.querySelectorAll('dialog').forEach((dialog) => dialog.close()),
  theme: () => {
    const { dataset } = document.documentElement;
    const isDark = dataset.theme ? dataset.theme === 'dark' : matchMedia('(prefers-color-scheme: dark)').matches;
    const theme = (dataset.theme = isDark ? 'light' : 'dark');
    stored(() => localStorage.setItem(THEME, theme));
  },
  'forget-token': () => {
    setToken('');
    askForToken();
  },
};

/** @type {Record<string, string>} The keys that press the button of an action, if the page shows it. */
const BUTTONS = { f: 'findings', n: 'next', p: 'previous', m: 'migrate', s: 'stop', t: 'theme', '?': 'keys', Escape: 'deselect' };

document.addEventListener('click', ({ target }) => {
  const control = target instanceof Element && target.closest('[data-action]');
  if (control instanceof HTMLElement) ACTIONS[control.dataset.action ?? '']?.(control.dataset);
});

document.addEventListener('keydown', (event) => {
  const { key, target } = event;
  if (event.ctrlKey || event.metaKey || event.altKey || event.isComposing) return;
  if (!(target instanceof Element) || document.querySelector('dialog[open]')) return;
  const isInList = byId('rows').contains(target);
  const button = key in BUTTONS && document.querySelector(`button[data-action="${BUTTONS[key]}"]`);
  if (target === search && (key === 'ArrowDown' || key === 'Enter')) step(0);
  else if (target === search && key === 'Escape' && !search.value) search.blur();
  else if (target.matches('input, select')) return;
  else if (key === '/') search.select();
  else if (key === 'j' || (isInList && key === 'ArrowDown')) step(1);
  else if (key === 'k' || (isInList && key === 'ArrowUp')) step(-1);
  else if (button instanceof HTMLElement) button.click();
  else return;
  event.preventDefault();
});

search.addEventListener('input', () => {
  state.search = search.value;
  clearTimeout(searchTimer);
  searchTimer = window.setTimeout(() => browse({}), FRAME);
});

const valueOf = (/** @type {Event} */ { target }) => /** @type {HTMLSelectElement} */ (target).value;
byId('place').addEventListener('input', (event) => browse({ place: valueOf(event) }));
byId('hub').addEventListener('input', (event) => {
  openHub(valueOf(event));
  writeAddress();
});

/** @param {string} text A token, or a link with a pass. */
async function signIn(text) {
  if (!/^[!-~]+$/.test(text)) throw new Error('a token consists of visible ASCII characters, without spaces');
  const [, page, pass] = text.match(/^(https?:.*)#pass=(.*)$/) ?? [];
  // The pass of another node must not reach this one.
  if (page && page !== new URL('page/', ROOT).href) throw new Error('this link is for another address: open it in the address bar');

  setToken(pass ?? text, page ? 'link' : 'form');
  await request(['hubs']).catch((error) => {
    throw hasCode(error, 'unauthorized') ? new Error(`this is not the node’s ${page ? 'link' : 'token'}`) : error;
  });
}

byId('sign-in').addEventListener('submit', async (event) => {
  event.preventDefault();
  try {
    await signIn(token.value.trim());
    token.value = '';
    state.needsToken = false;
    refresh();
  } catch (error) {
    setToken('');
    state.tokenProblem = messageOf(error);
    draw();
  }
});

const admin = ROOT.href.replace(/\/v1\/$/, '').replace(/^http:\/\/([^/]+:\d+)$/, '$1');
show(byId('page-command'), `process-hub page --admin ${admin}`);

const theme = stored(() => localStorage.getItem(THEME));
if (theme) document.documentElement.dataset.theme = theme;
window.addEventListener('hashchange', readAddress);
readAddress();
