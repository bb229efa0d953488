import assert from 'node:assert/strict';
import { test } from 'node:test';
import { until } from './support.mjs';

test('a wait that times out names its condition and the last error', async () => {
  const cause = new Error('refused');
  await assert.rejects(until('it answers', () => Promise.reject(cause), 50), { message: /it answers/, cause });
});
