// Tests how the live page condenses events.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Activity } from '../../../crates/admin/page/activity.js';

/** @type {Record<string, string>} */
const EVENTS = { '+': 'child_registered', '-': 'child_unregistered', '!': 'child_unregistered', '~': 'child_pid_updated' };

/**
 * The entries, oldest first, after steps such as `+a@n1` (a starts on n1), `!a@n1` (it is lost with n1), `5s` (time
 * passes) and `quorum_lost`. A further `/2` names the node's boot.
 * @param {string} steps
 */
function entriesAfter(steps) {
  const activity = new Activity();
  let now = 0;
  for (const step of steps.split(' ')) {
    const [id, pid] = step.slice(1).split('@');
    const node = pid?.split('/')[0];
    const loss = step[0] === '!' ? { state_lost: 'node_lost' } : {};
    if (/^\d+s$/.test(step)) now += 1_000 * parseInt(step);
    else activity.receive(node ? { event: EVENTS[step[0]], id, node, pid, ...loss } : { event: step }, now);
  }
  return activity.entries.map(({ what, count, node, to }) => [count, what, node, to].join(' ').trim()).reverse().join(', ');
}

for (const [name, steps, entries] of [
  ['an end and a start are a move', '-a@n1 -b@n1 5s +a@n2 +b@n2', '2 moved n1 n2'],
  ['so are a start and an end', '+a@n2 -a@n1', '1 moved n1 n2'],
  ['a new child can move', '+a@n1 2s +a@n2 -a@n1', '1 started n1, 1 moved n1 n2'],
  ['a child can move back', '-a@n1 +a@n2 -a@n2 +a@n1', '1 moved n1 n2, 1 moved n2 n1'],
  ['replicas do not move', '+a@n1 +a@n2 2s -a@n1 -a@n2', '1 started n1, 1 started n2, 1 ended n1, 1 ended n2'],
  ['a loss is no move', '!a@n3 -b@n3 +a@n2 +b@n2', '1 taken_over n3 n2, 1 moved n3 n2'],
  ['nor is a loss that is reported late', '+a@n2 !a@n3', '1 taken_over n3 n2'],
  ['a restarted node takes over from itself', '!a@n3/1 +a@n3/2 +b@n3/2 !b@n3/1', '2 taken_over n3 n3'],
  ['a loss without a successor stays a loss', '!a@n3', '1 lost n3'],
  ['a late start is no move', '-a@n1 31s +a@n2', '1 ended n1, 1 started n2'],
  ['a restart has one entry', '-a@n1 +a@n1 ~a@n1 +b@n1 ~b@n1', '2 restarted n1'],
  ['a pause begins a new entry', '+a@n1 2s +b@n1 4s +c@n1', '2 started n1, 1 started n1'],
  ['the newest entry about the quorum is true', 'quorum_lost quorum_regained quorum_lost', '1 quorum_lost, 1 quorum_regained, 1 quorum_lost'],
]) {
  test(name, () => assert.equal(entriesAfter(steps), entries));
}

test('a dropped state is no move', () => {
  const activity = new Activity();
  activity.receive({ event: 'child_unregistered', id: 'a', node: 'n1' }, 0);
  activity.receive({ event: 'migration_failed', id: 'a', node: 'n1', state_lost: 'dropped' }, 0);
  activity.receive({ event: 'child_registered', id: 'a', node: 'n2' }, 0);
  assert.deepEqual(activity.entries.map(({ what }) => what), ['reset', 'state_lost']);
});

test('a change that a read finds goes before the events since the previous read', () => {
  /** @type {(at: number, boot: string, draining: boolean) => any} */
  const overview = (at, boot, draining) =>
    ({ at, self: { boot: '0' }, members: [{ name: 'n1', state: 'up', boot }], hub: { nodes: ['n1'] }, steering: { nodes: { n1: { draining } } } });
  const activity = new Activity();
  activity.receive({ event: 'child_registered', id: 'old', node: 'n1' }, 0);
  activity.receive({ event: 'child_unregistered', id: 'a', node: 'n1' }, 1_100);
  activity.receive({ event: 'child_registered', id: 'a', node: 'n2' }, 1_200);
  activity.compare(overview(1_000, '1', false), overview(1_300, '2', true));
  assert.deepEqual(activity.entries.map(({ what }) => what).reverse(), ['started', 'rebooted', 'drain', 'moved']);
});

test('a restart of the page’s own node comes after its stop', () => {
  /** @type {(at: number, boot: string) => any} */
  const overview = (at, boot) =>
    ({ at, self: { boot }, members: [{ name: 'n1', state: 'up', boot }], hub: { nodes: ['n1'] }, steering: { nodes: {} } });
  const activity = new Activity();
  activity.receive({ event: 'coordinator_shutdown' }, 1_100);
  activity.compare(overview(1_000, '1'), overview(9_000, '2'));
  assert.deepEqual(activity.entries.map(({ what, at }) => [what, at]), [['rebooted', 9_000], ['coordinator_shutdown', 1_100]]);
});

test('the history is bounded', () => {
  const activity = new Activity();
  for (let n = 0; n < 1_000; n++) activity.receive({ event: 'child_registered', id: `c${n}`, node: 'n1' }, 10_000 * n);
  assert.deepEqual([activity.entries.length, activity.entries[0].ids], [200, ['c999']]);
});
