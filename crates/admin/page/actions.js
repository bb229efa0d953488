// The operator's commands. Each asks for a confirmation, and acts on the hub, node and child that the question named.
import { messageOf, request } from './api.js';
import { nodesOf } from './cluster.js';
import { byId, childName, h, nodeName, prose, show } from './dom.js';
import { own, state } from './state.js';
import { refresh } from './sync.js';
import { children, counted, number, sentence, stopFailure } from './words.js';

/** @typedef {import('./dom.js').Content} Content */

const dialog = /** @type {HTMLDialogElement} */ (byId('confirm'));
const yes = /** @type {HTMLButtonElement} */ (byId('confirm-yes'));
let toastTimer = 0;
let questions = 0;

/**
 * @param {string} tone
 * @param {Content} content
 */
function toast(tone, content) {
  show(byId('toast'), h('p', { class: tone }, content));
  clearTimeout(toastTimer);
  toastTimer = window.setTimeout(() => show(byId('toast')), tone === 'bad' ? 20_000 : 5_000);
}

/**
 * @param {{verb: string, subject: Node, body: Content, isGrave?: boolean, isPossible?: boolean}} question
 * @param {() => Promise<Content>} act Returns the report of its success.
 */
function confirm({ verb, subject, body, isGrave = false, isPossible = true }, act) {
  const question = ++questions;
  show(byId('confirm-title'), `${verb} `, subject, '?');
  // The controls of an earlier question must not pass their values on.
  byId('confirm-body').replaceChildren();
  show(byId('confirm-body'), body);
  show(byId('confirm-problem'));
  show(byId('confirm-no'), 'Cancel');
  show(yes, verb);
  yes.className = isGrave ? 'danger' : 'primary';
  yes.disabled = !isPossible;
  yes.onclick = async () => {
    yes.disabled = true;
    // A request that was sent cannot be taken back.
    show(byId('confirm-no'), 'Close');
    byId('confirm-no').focus();
    show(byId('confirm-problem'));
    const isAsked = () => dialog.open && question === questions;
    try {
      toast('good', await act());
      if (isAsked()) dialog.close();
    } catch (error) {
      const problem = sentence(messageOf(error));
      if (!isAsked()) return toast('bad', problem);
      show(byId('confirm-problem'), problem);
      yes.disabled = false;
    } finally {
      refresh();
    }
  };
  dialog.showModal();
}

/**
 * Cordons or drains the node that serves the page, or undoes that.
 * @param {string} action
 */
export async function steer(action) {
  if (!state.overview) return;
  const { hub, hubs, self, steering } = state.overview;
  const running = children(own(hub.running, self.node) ?? 0);
  const afterUndrain = steering.paused
    ? 'It gets new children again. Rebalancing is paused, so none moves back until you resume it.'
    : 'It takes its share of the children again, and they move back.';
  const words = {
    cordon: ['Cordon', `It keeps its ${running}, and gets no new ones.`, ' is cordoned.'],
    uncordon: ['Uncordon', 'It gets new children again. Those placed elsewhere meanwhile stay there.', ' is uncordoned.'],
    drain: ['Drain', 'It stays a member, and gets no children until you undrain it.', ' is draining.'],
    undrain: ['Undrain', afterUndrain, ' is undrained.'],
  }[action];
  if (!words) return;
  const [verb, effect, done] = words;
  const obstacle = action === 'drain' && drainObstacle(state.overview);
  if (obstacle) return confirm({ verb, subject: nodeName(self.node), body: h('p', {}, obstacle), isPossible: false }, async () => '');

  const body = [h('p', {}, effect)];
  if (action === 'drain') {
    try {
      body.unshift(...drainForecast(await request(['hubs', hub.name, 'drain'], { boot: self.boot })));
    } catch (error) {
      return toast('bad', sentence(messageOf(error)));
    }
    body.push(...otherHubNotes(hubs.filter(({ name }) => name !== hub.name), self.node));
  }

  confirm({ verb, subject: nodeName(self.node), body: [...body, action === 'drain' && restartNote()], isGrave: action === 'drain' }, async () => {
    // The drain continues after its timeout, and the node's card shows the progress.
    const query = action === 'drain' ? { timeout_ms: 0 } : {};
    await request(['hubs', hub.name, action], { method: 'POST', query, boot: self.boot });
    return [nodeName(self.node), done];
  });
}

/**
 * Why the node would refuse a drain, if it would.
 * @param {import('./state.js').Overview} overview
 */
function drainObstacle(overview) {
  if (overview.hub.locked) return 'The hub is locked, so no child can move.';
  const hasTaker = nodesOf(overview).some(
    (node) => !node.isSelf && node.isInHub && !node.draining && !node.cordoned && (node.weight > 0 || overview.steering.guided),
  );
  return !hasTaker && 'No other node takes children: start one, or undrain or uncordon one.';
}

/** @param {import('./state.js').Remaining} remaining */
function drainForecast({ children: count, shards, staying, staying_total: total }) {
  const all = shards ? `${children(count)} and ${counted(shards, 'shard')}` : children(count);
  const unnamed = total - staying.length;
  return [
    h('p', {}, total ? `Of its ${all}, ${number(total)} cannot move.` : `It hands its ${all} to the other nodes.`),
    ...staying.map(({ id, reason }) => h('p', { class: 'warn-text' }, childName(id), prose(` stays: ${reason}.`))),
    ...(unnamed > 0 ? [h('p', { class: 'warn-text' }, `${number(unnamed)} more stay.`)] : []),
  ];
}

/**
 * @param {import('./state.js').Hub[]} hubs
 * @param {string} node
 */
function otherHubNotes(hubs, node) {
  return hubs.filter(({ running }) => own(running, node)).map(({ name }) =>
    h('p', { class: 'warn-text' }, 'It keeps its children of the hub ', h('bdi', {}, name), ': drain that too before you switch it off.'));
}

function restartNote() {
  const lacksHandover = /handover=false|^autonomous/.test(state.settings.migration ?? '');
  return lacksHandover && h('p', { class: 'soft' }, 'This hub has no handover: a child that moves starts afresh, unless it is durable.');
}

export function migrate() {
  const { overview, detail, selected, hub } = state;
  const id = detail?.placed;
  if (!overview || id === undefined) return;
  const requires = detail?.child?.spec?.requires ?? [];
  const targets = nodesOf(overview).filter(
    (node) => node.isInHub && !node.draining && !detail?.why?.owners.includes(node.name) &&
      requires.every((label) => node.labels.includes(label)),
  );
  const options = targets.map(({ name, running }) => h('option', { value: name }, `${name} (${children(running)})`));
  const select = /** @type {HTMLSelectElement} */ (h('select', { id: 'target' }, options));
  const stay = overview.steering.guided ? 'for good' : 'whenever that node is available';
  const body = targets.length
    ? [
        h('label', { for: 'target' }, 'To the node'),
        select,
        h('p', {}, `It stays there ${stay}.`, selected?.durable && ' All durable children of this shard move with it.'),
        !selected?.durable && restartNote(),
      ]
    : h('p', {}, 'No other node can take it: each one is down, drains, or lacks a required label.');
  confirm({ verb: 'Migrate', subject: childName(id), body, isPossible: targets.length > 0 }, async () => {
    const { node } = await request(['hubs', hub, 'children', id, 'migrate'], { method: 'POST', body: { to: select.value } });
    return [childName(id), ' runs on ', nodeName(node), '.'];
  });
}

export function stop() {
  const { hub, selected } = state;
  if (!selected) return;
  const { id } = selected;
  const body = h('p', {}, 'All its copies end, and the hub forgets its spec. This page cannot start it again.');
  confirm({ verb: 'Stop', subject: childName(id), body, isGrave: true }, async () => {
    const { errors } = await request(['hubs', hub, 'children'], { method: 'DELETE', body: { ids: [id] } });
    if (errors.length) throw new Error(stopFailure(errors[0]));
    return [childName(id), ' was stopped.'];
  });
}
