// Tests how the live page condenses events.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Activity } from '../../../crates/admin/page/activity.js';

/** @type {Record<string, string>} */
const EVENTS = { '+': 'child_registered', '-': 'child_unregistered', '~': 'child_pid_updated' };

/**
 * The entries, oldest first, after steps such as `+a@n1` (a starts on n1), `5s` (time passes) and `quorum_lost`.
 * @param {string} steps
 */
function entriesAfter(steps) {
  const activity = new Activity();
  let now = 0;
  for (const step of steps.split(' ')) {
    const [id, node] = step.slice(1).split('@');
    if (/^\d+s$/.test(step)) now += 1_000 * parseInt(step);
    else activity.receive(node ? { event: EVENTS[step[0]], id, node } : { event: step }, now);
  }
  return activity.entries.map(({ what, count, node, to }) => [count, what, node, to].join(' ').trim()).reverse().join(', ');
}

for (const [name, steps, entries] of [
  ['an end and a start are a move', '-a@n1 -b@n1 5s +a@n2 +b@n2', '2 moved n1 n2'],
  ['so are a start and an end', '+a@n2 -a@n1', '1 moved n1 n2'],
  ['a new child can move', '+a@n1 2s +a@n2 -a@n1', '1 started n1, 1 moved n1 n2'],
  ['a child can move back', '-a@n1 +a@n2 -a@n2 +a@n1', '1 moved n1 n2, 1 moved n2 n1'],
  ['replicas do not move', '+a@n1 +a@n2 2s -a@n1 -a@n2', '1 started n1, 1 started n2, 1 ended n1, 1 ended n2'],
  ['a late start is no move', '-a@n1 31s +a@n2', '1 ended n1, 1 started n2'],
  ['a restart has one entry', '-a@n1 +a@n1 ~a@n1 +b@n1 ~b@n1', '2 restarted n1'],
  ['a pause begins a new entry', '+a@n1 2s +b@n1 4s +c@n1', '2 started n1, 1 started n1'],
  ['the newest entry about the quorum is true', 'quorum_lost quorum_regained quorum_lost', '1 quorum_lost, 1 quorum_regained, 1 quorum_lost'],
]) {
  test(name, () => assert.equal(entriesAfter(steps), entries));
}

test('the history is bounded', () => {
  const activity = new Activity();
  for (let n = 0; n < 1_000; n++) activity.receive({ event: 'child_registered', id: `c${n}`, node: 'n1' }, 10_000 * n);
  assert.deepEqual([activity.entries.length, activity.entries[0].ids], [200, ['c999']]);
});
