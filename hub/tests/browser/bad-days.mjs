// Gives PostgreSQL one bad day after another under three nodes. `doctor`, the page and the metric of findings must name
// each cause, and clear afterwards. `.ci/run bad_days` runs this; TIME_LIMITS=1 also asserts how soon they name it.
import assert from 'node:assert/strict';
import { execFile, spawn } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { connect, createServer } from 'node:net';
import path from 'node:path';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { promisify } from 'node:util';
import { startNode } from './nodes.mjs';
import { open, shows } from './page.mjs';
import { TOKEN, built, freePort, listen, root, until } from './support.mjs';

/** How soon the cause must be named, in milliseconds after the first failed call or, if none fails, after the fault. */
const PROMISE = 15_000;

const folder = process.env.TEST_SERVERS ?? assert.fail('run this through .ci/servers');
const run = promisify(execFile);
const postgres = (/** @type {(string | number)[]} */ ...words) => run(path.join(root, '.ci/postgres'), words.map(String));

/**
 * One node's way to the database. It can swallow all traffic, as a firewall does.
 * @param {import('node:test').TestContext} t
 * @param {number} target
 */
async function relay(t, target) {
  /** @type {Set<import('node:net').Socket>} */
  const sockets = new Set();
  const way = { port: 0, admits: true, swallow: () => sockets.forEach((socket) => socket.unpipe().resume()) };
  const server = createServer({ noDelay: true }, (client) => {
    const ends = way.admits ? [client, connect({ port: target, host: '127.0.0.1', noDelay: true })] : [client.resume()];
    for (const end of ends) {
      sockets.add(end.unref().on('error', () => {}).on('close', () => ends.forEach((it) => sockets.delete(it.end()))));
    }
    ends[1]?.pipe(client).pipe(ends[1]);
  });
  t.after(() => void server.close());
  way.port = await listen(server);
  return way;
}

test('the database’s bad days', async (t) => {
  const [port, standbyPort] = [await freePort(), await freePort()];
  let primary = port;
  const psql = () => ['-XqAt', '-v', 'ON_ERROR_STOP=1', `postgres://test:only-for-tests@127.0.0.1:${primary}/postgres`];
  const sql = (/** @type {string[]} */ ...statements) => run('psql', [...psql(), ...statements.flatMap((it) => ['-c', it])]);
  const set = (/** @type {string} */ setting) => sql(`ALTER SYSTEM SET ${setting}`, 'SELECT pg_reload_conf()');
  const disconnect = () => sql("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'hub'");
  const ctl = (/** @type {string[]} */ ...words) => postgres('ctl', 'days', ...words);
  await postgres('primary', 'days', port);
  await sql("CREATE USER hub PASSWORD 'first'", 'GRANT ALL ON SCHEMA public TO hub');
  // Of 200 connections, this leaves 30 to the nodes.
  await set('superuser_reserved_connections = 170');
  await ctl('restart');

  /** @type {import('node:child_process').ChildProcess[]} */
  const sessions = [];
  const hold = (/** @type {string} */ statement) => {
    sessions.push(spawn('psql', psql(), { stdio: ['pipe', 'ignore', 'inherit'] }));
    sessions.at(-1)?.stdin?.write(`BEGIN; ${statement};\n`);
  };
  const release = () => sessions.splice(0).forEach((session) => session.stdin?.end());
  t.after(release);

  const ways = [await relay(t, port), await relay(t, port), await relay(t, port)];
  const cut = (/** @type {typeof ways} */ some) => some.forEach((way) => Object.assign(way, { admits: false }).swallow());
  const mend = () => ways.forEach((way) => (way.admits = true));
  const giveUrls = (/** @type {string} */ password, more = '') => ways.forEach((way, at) =>
    writeFileSync(`${folder}/url${at}`, `postgres://hub:${password}@127.0.0.1:${way.port}${more}/postgres?sslmode=disable`, { mode: 0o600 }));
  giveUrls('first');

  const addresses = await Promise.all(ways.map(async () => `127.0.0.1:${await freePort()}`));
  const chart = ['--partition', 'majority:3', '--migration', 'cold', '--join', addresses.join()];
  const nodes = await Promise.all(addresses.map(async (address, at) => {
    const node = await startNode(`n${at + 1}`, [...chart, '--listen', address, '--data-dir', `${folder}/n${at}`, '--store-file', `${folder}/url${at}`]);
    t.after(node.kill);
    return node;
  }));
  await until('the shards run', async () => (await nodes[0].ask('/hubs/demo/counts')).shards.running === 256);

  // With the default timeout, no call would fail for 15 s.
  const call = (/** @type {number} */ n) => nodes[n % 3].ask(`/hubs/demo/durable/tally/t${n % 20}/call?timeout_ms=2000`, { add: 1 });
  let [calls, failedAt] = [0, 0];
  const load = setInterval(() => call(calls++).catch(() => (failedAt ||= Date.now())), 125);
  t.after(() => clearInterval(load));

  // The page and `doctor` ask only n1.
  const page = await open(t, nodes[0].admin);
  const doctor = (/** @type {RegExp} */ wanted) => until('doctor agrees', async () => {
    await sleep(500);
    const { stdout } = await run(built('process-hub'), ['doctor', '--admin', nodes[0].admin]).catch((failed) => failed);
    assert.match(stdout, wanted);
    return Date.now();
  });
  const metric = (/** @type {RegExp} */ wanted) => until('the metric agrees', async () => {
    await sleep(1_000);
    const headers = { authorization: `Bearer ${TOKEN}` };
    const texts = await Promise.all(nodes.map(async ({ admin }) => (await fetch(`${admin}/metrics`, { headers })).text()));
    assert.match(texts.join('').match(/^process_hub_finding.*level="error".*/gm)?.join('\n') ?? '', wanted);
    return true;
  });
  async function clears() {
    const times = [await shows(page, '#condition', /Healthy|Serving/), await doctor(/checked n1, n2, n3; errors: 0/)];
    await metric(/^$/);
    await until('all children answer', () => Promise.all(Array.from({ length: 20 }, (_, n) => call(n))));
    return Math.max(...times);
  }

  /**
   * @param {string} name
   * @param {string} cause The words after "the store".
   * @param {() => unknown} fault
   * @param {() => unknown} [repair]
   * @param {string} on A pattern for the nodes that must be named.
   */
  const day = (name, cause, fault, repair, on = '[n\\d, ]+') => t.test(name, async (t) => {
    await clears();
    failedAt = 0;
    const began = Date.now();
    const [byDoctor, byPage] = await Promise.all([
      doctor(new RegExp(`^error store_\\w+ \\(hub demo; ${on}\\): .*the store ${cause}`, 'm')),
      shows(page, '#banners', new RegExp(`Store \\w+ on ${on}\\. [^.]*the store ${cause}`, 'i')),
      metric(new RegExp(`cause="the store ${cause}`)),
      fault(),
    ]).finally(repair);
    const [repaired, cleared] = [Date.now(), await clears()];
    const after = (/** @type {number} */ at, since = began) => (at ? `${((at - since) / 1_000).toFixed(1)} s` : 'none');
    t.diagnostic(`first failed call ${after(failedAt)}, doctor ${after(byDoctor)}, page ${after(byPage)}; clear after ${after(cleared, repaired)}`);
    if (process.env.TIME_LIMITS) assert(Math.max(byDoctor, byPage) - (failedAt || began) < PROMISE);
  });

  const SILENT = 'does not answer';
  const outage = (/** @type {string} */ mode, /** @type {number} */ ms) => ctl('stop', '--mode', mode).then(() => sleep(ms)).then(() => ctl('start'));
  await day('restart', SILENT, () => outage('fast', 2_000));
  await day('crash', SILENT, () => outage('immediate', 5_000));
  await day('stopped', SILENT, () => ctl('stop'), () => ctl('start'));
  await day('blackholed', SILENT, () => cut(ways), mend);
  await day('only open connections blackholed', SILENT, () => ways.forEach((way) => way.swallow()));
  await day('one node blackholed', SILENT, () => cut([ways[2]]), mend, 'n3');
  await day('read-only', 'is read-only', () => set('default_transaction_read_only = on'), () => set('default_transaction_read_only = off'));
  await day('locked table', 'is locked', () => hold('LOCK process_hub_children'), release);
  await day('one locked row', 'is locked', () => hold("SELECT FROM process_hub_children WHERE id = 't7' FOR UPDATE"), release);
  await day('max_connections', 'has no free connection', async () => {
    while (sessions.length < 30) hold('SELECT');
    await until('all are taken', async () => Number((await sql("SELECT count(*) FROM pg_stat_activity WHERE query = 'SELECT;'")).stdout) === 30);
    await disconnect();
  }, release);
  await day('password', 'rejects the password', () => sql("ALTER USER hub PASSWORD 'second'").then(disconnect), () => giveUrls('second'));
  await day('synchronous standby gone', 'waits for its standby', () => set("synchronous_standby_names = '*'"), () => postgres('standby', 'heir', standbyPort, port));
  giveUrls('second', `,127.0.0.1:${standbyPort}`);
  await day('promoted synchronous standby', SILENT, async () => {
    await ctl('stop', '--mode', 'immediate');
    primary = standbyPort;
    await set("synchronous_standby_names = ''");
    await sleep(3_000);
    await postgres('ctl', 'heir', 'promote');
  });
});
