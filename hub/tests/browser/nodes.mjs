// Runs `process-hub node` as real processes on loopback.
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { TOKEN, built, until } from './support.mjs';

/**
 * Starts a node on free ports, and waits until it listens. It ends with this process at the latest.
 * @param {string} name
 * @param {string[]} flags
 */
export async function startNode(name, flags) {
  const places = ['--listen', '--admin'].filter((flag) => !flags.includes(flag)).flatMap((flag) => [flag, '127.0.0.1:0']);
  const common = ['node', '--name', name, '--until-stdin-closes', '--log-format', 'json'];
  const child = spawn(built('process-hub'), [...common, ...places, ...flags], { stdio: ['pipe', 'ignore', 'pipe'] });
  const exited = once(child, 'exit');
  let log = '';
  child.stderr.on('data', (piece) => (log += piece));
  const [, listen, admin] = await until(`${name} runs`, () => {
    assert.equal(child.exitCode, null, log);
    return log.match(/"the node runs".*"listen":"([^"]+)".*"admin":"([^"]+)"/);
  });

  /**
   * Asks the node's API, and returns the JSON of a successful answer.
   * @param {string} path
   * @param {unknown} [body]
   * @returns {Promise<any>}
   */
  async function ask(path, body, method = body ? 'POST' : 'GET') {
    const headers = { authorization: `Bearer ${TOKEN}`, 'content-type': 'application/json' };
    const answer = await fetch(`${admin}/v1${path}`, { method, headers, body: JSON.stringify(body) });
    const text = await answer.text();
    assert(answer.ok, `${path}: ${text}`);
    return JSON.parse(text);
  }

  return {
    name,
    listen,
    admin,
    ask,
    /**
     * Starts counters in the hub `demo`.
     * @param {string[]} ids
     */
    async start(ids, fields = {}) {
      const children = ids.map((id) => ({ id, kind: 'counter', args: 0, ...fields }));
      assert.deepEqual((await ask('/hubs/demo/children', { children, timeout_ms: 120_000 })).errors, []);
    },
    async kill() {
      child.kill('SIGKILL');
      await exited;
    },
    async leave() {
      child.kill('SIGTERM');
      await exited;
    },
  };
}

/** @typedef {Awaited<ReturnType<typeof startNode>>} Node */

/**
 * Starts the nodes `n1` to `nCOUNT`, and waits until all are ready and know each other.
 * @param {import('node:test').TestContext} t The nodes are killed after this test.
 * @param {number} count
 * @param {string[]} flags
 */
export async function startCluster(t, count, flags = []) {
  /** @type {Node[]} */
  const nodes = [];
  t.after(() => Promise.all(nodes.map((node) => node.kill())));
  while (nodes.length < count) {
    nodes.push(await startNode(`n${nodes.length + 1}`, [...flags, ...nodes.flatMap(({ listen }) => ['--join', listen])]));
  }
  for (const { name, ask } of nodes) {
    await until(`${name} is ready`, async () => (await ask('/ready')) && (await ask('/hubs'))[0].nodes.length === count);
  }
  return nodes;
}
