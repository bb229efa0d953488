// The gateway behind nginx, set up as in docs/durable/gateway-proxies.md.
import assert from 'node:assert/strict';
import { execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync, mkdtempSync, readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import { Agent, request } from 'node:https';
import { connect, createServer } from 'node:net';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { text } from 'node:stream/consumers';
import { after, test } from 'node:test';
import { recipe, startNginx } from './nginx.mjs';
import { startCluster } from './nodes.mjs';
import { TOKEN, built, freePort, launch, listen, until } from './support.mjs';

const USERS = 2_000;
const folder = mkdtempSync(path.join(tmpdir(), 'gateway-'));
after(() => rmSync(folder, { recursive: true, force: true, maxRetries: 5 }));

test('all calls of a web tier pass beside the streams of 2,000 other users', { timeout: 600_000 }, async (t) => {
  const [port, backend, file] = [await freePort(), await freePort(), path.join(folder, 'gateway.toml')];
  const certificate = 'req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256 -keyout site.key -out site.pem -subj /CN=gateway.internal';
  execFileSync('openssl', [...certificate.split(' '), '-addext', 'subjectAltName=DNS:gateway.internal,IP:127.0.0.1'], { cwd: folder, stdio: 'ignore' });
  const users = Array.from({ length: USERS }, (_, n) => `user${n}`);
  const secret = (/** @type {string} */ name) => name.padEnd(32, '+');
  const tokens = ['web', ...users].map((name) => `[[token]]\nsecret = "${secret(name)}"\nprincipal = "${name}"
    allow = [{ kind = "tally", id_prefix = "", verbs = ["call", "subscribe"] }]`);
  const settings = [`listen = "127.0.0.1:${backend}"`, 'tls = { certificate = "site.pem", key = "site.key" }'];
  writeFileSync(file, [...settings, ...tokens].join('\n'), { mode: 0o600 });
  await startCluster(t, 1, ['--gateway', file, '--store', `sqlite:${path.join(folder, 'tallies.db')}`, '--set', 'first_start=true']);
  const servers = recipe('durable/gateway-proxies.md', 'nginx')
    .replace('10.0.0.1:7601', `127.0.0.1:${backend}`)
    .replace('443 ssl', `127.0.0.1:${port} ssl backlog=4096`)
    .replace('gateway-authority.pem', 'site.pem');
  await startNginx(t, folder, port, `proxy_ssl_protocols TLSv1.2; ${servers}`);

  const agent = new Agent({ keepAlive: true, ca: readFileSync(path.join(folder, 'site.pem')) });
  t.after(() => agent.destroy());
  /** @type {(path: string, options?: import('node:https').RequestOptions, body?: string) => Promise<import('node:http').IncomingMessage>} */
  const send = (path, options, body) => new Promise((resolve, reject) => {
    request(`https://127.0.0.1:${port}/v1/${path}`, { agent, ...options }, resolve).on('error', reject).end(body);
  });
  await until('the probe passes', async () => (await send('ready')).resume().statusCode === 200);

  let [calls, informed] = [0, 0];
  async function call(id = 'a%2Fb') {
    const answer = await send(`tally/${id}/call/add`, { method: 'POST', headers: { authorization: `Bearer ${secret('web')}` } }, '1');
    const reply = await text(answer);
    assert.equal(answer.statusCode, 200, `call ${++calls}: ${reply}`);
    return JSON.parse(reply).value;
  }
  async function subscribe(/** @type {string} */ user) {
    const answer = await send(`tally/news/events?access_token=${secret(user)}`);
    assert.equal(answer.statusCode, 200, user);
    let received = '';
    answer.on('error', () => {}).on('data', function read(piece) {
      if (!(received += piece).includes('"number":1')) return;
      informed += 1;
      answer.off('data', read);
    });
  }
  // Each of these streams takes over the connection that the web tier has just used.
  for (const user of users.slice(0, USERS / 2)) {
    await call();
    await subscribe(user);
  }
  // The others come at once, as after a restart.
  await Promise.all([...users.slice(USERS / 2).map(subscribe), ...Array.from({ length: 50 }, () => call())]);
  while (calls < USERS) await Promise.all(Array.from({ length: 50 }, () => call()));
  assert.equal(await call(), USERS + 1);
  await call('news');
  await until('all streams are still open, and receive an event', () => informed === USERS);
  t.diagnostic(`${calls} calls, ${informed} streams`);
});

test('a page misses no stored event through a restart of the only node and an outage of the database', { timeout: 600_000 }, async (t) => {
  const [port, backend, browser] = [await freePort(), await freePort(), await launch()];
  // All connections to the node pass a relay, so that the test can break them.
  /** @type {import('node:net').Socket[]} */
  const sockets = [];
  const relay = createServer((client) => {
    const ends = [client, connect(backend, '127.0.0.1')];
    sockets.push(...ends.map((end) => end.on('error', () => ends.forEach((it) => it.destroy()))));
    client.pipe(ends[1]).pipe(client);
  });
  t.after(() => void relay.close());
  const [proxy, direct] = [port, await listen(relay)].map((port) => `http://127.0.0.1:${port}`);
  const [mounted, away] = [path.join(folder, 'mounted'), path.join(folder, 'away')];
  const start = () => spawn(built('examples/ticker'), [`${backend}`, `sqlite:${mounted}/ticker.db`, proxy], { env: { ...process.env, TICKER_TOKEN: TOKEN }, stdio: 'ignore' });
  mkdirSync(mounted);
  let node = start();
  t.after(() => node.kill('SIGKILL'));
  t.after(() => browser.close());
  await startNginx(t, folder, port, `server { listen 127.0.0.1:${port};
    location /v1/ { proxy_pass ${direct}; } location / { default_type text/html; return 200 "<title>News</title>"; } }`);

  /** @type {unknown[]} */
  const posted = [{ gap: true }];
  async function post() {
    const event = `line ${posted.length}`;
    const options = { method: 'POST', headers: { authorization: `Bearer ${TOKEN}`, 'idempotency-key': event }, body: `"${event}"` };
    await until(`${event} is stored`, async () => (await fetch(`${direct}/v1/ticker/news/call/post`, options)).ok);
    posted.push({ number: posted.length, event });
  }
  await until('the node is ready', async () => (await fetch(`${direct}/v1/ready`)).ok);

  // One stream follows the recipe, through nginx. A bare `EventSource` bypasses nginx.
  const page = await browser.newPage();
  /** @type {number[]} */
  const statuses = [];
  page.on('response', (answer) => statuses.push(answer.status()));
  await page.goto(proxy);
  await page.addScriptTag({ content: `${recipe('durable/gateway-proxies.md', 'js')}
    const seen = { recipe: [], bare: [], faults: [] };
    follow('/v1/ticker/news/events', () => '${TOKEN}', (update) => seen.recipe.push(update));
    const bare = new EventSource('${direct}/v1/ticker/news/events?access_token=${TOKEN}');
    bare.onmessage = ({ data }) => seen.bare.push(JSON.parse(data));
    bare.addEventListener('unavailable', ({ data }) => seen.faults.push(JSON.parse(data).error.code));` });
  /** @type {() => Promise<{recipe: unknown[], bare: unknown[], faults: string[]}>} */
  const seen = () => page.evaluate('seen');
  const catchesUp = () => until('the page has each event once', async () => {
    const { recipe, bare } = await seen();
    assert.deepEqual({ recipe, bare }, { recipe: posted, bare: posted });
    return true;
  }, 120_000);
  async function stop(/** @type {NodeJS.Signals} */ signal) {
    statuses.length = 0;
    node.kill(signal);
    await once(node, 'exit');
    await until('nginx answers in place of the node', () => statuses.includes(502));
  }
  await catchesUp();

  // At the first restart the page has received no event yet.
  for (const signal of /** @type {const} */ (['SIGTERM', 'SIGKILL'])) {
    await stop(signal);
    node = start();
    await post();
    await post();
    await catchesUp();
  }

  // The streams break during the outage, so the page asks a gateway that cannot read its store.
  renameSync(mounted, away);
  await until('the probe fails', async () => (await fetch(`${proxy}/v1/ready`)).status === 503);
  sockets.splice(0).forEach((socket) => socket.destroy());
  await until('the page is notified of the outage', async () => (await seen()).faults.includes('store_failed'));
  renameSync(away, mounted);
  await post();
  await post();
  await catchesUp();
  t.diagnostic(`${posted.length - 1} events; faults: ${(await seen()).faults}`);
});
