// `examples/chat` as three processes: two users chat through a rolling restart and a `kill -9`.
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { createServer } from 'node:net';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { built, launch, until } from './support.mjs';

/** A value for `CHAT_PORT` whose ports are free, and below those that the system hands out. */
async function freePorts() {
  for (;;) {
    const base = 20_000 + 20 * Math.floor(Math.random() * 500);
    const servers = [1, 2, 3, 11, 12, 13].map((offset) => createServer().listen(base + offset, '127.0.0.1'));
    const results = await Promise.allSettled(servers.map((server) => once(server, 'listening')));
    await Promise.all(servers.map((server) => new Promise((closed) => server.close(closed))));
    if (results.every((result) => result.status === 'fulfilled')) return base;
  }
}

test('two users end with the same history', { timeout: 240_000 }, async (t) => {
  const [cwd, base] = [mkdtempSync(path.join(tmpdir(), 'chat-')), await freePorts()];
  /** @type {Map<number, import('node:child_process').ChildProcess>} */
  const nodes = new Map();
  const url = (/** @type {number} */ node) => `http://127.0.0.1:${base + node}/?room=a%2Fb`;
  const start = async (/** @type {number} */ node) => {
    const env = { ...process.env, CHAT_PORT: `${base}` };
    nodes.set(node, spawn(built('chat'), [`${node}`], { cwd, env, stdio: ['ignore', 'ignore', 'inherit'] }));
    await until(`n${node} serves its page`, async () => (await fetch(url(node))).ok);
  };
  const end = async (/** @type {number} */ node, /** @type {NodeJS.Signals} */ signal) => {
    const child = nodes.get(node);
    assert(child?.kill(signal));
    return (await once(/** @type {import('node:events').EventEmitter} */ (child), 'exit'))[0];
  };
  const browser = await launch();
  let isTalking = true;
  t.after(async () => {
    isTalking = false;
    nodes.forEach((child) => child.kill('SIGKILL'));
    await browser.close();
    rmSync(cwd, { recursive: true, force: true, maxRetries: 5 });
  });
  await Promise.all([1, 2, 3].map(start));

  const open = async (/** @type {number} */ node) => {
    const page = await browser.newPage();
    await page.goto(url(node));
    await page.fill('#name', `user${node}`);
    await until('the page is connected', async () => /^(on|closed)/.test(await page.innerText('#status')));
    const say = async (/** @type {string} */ text) => {
      await page.fill('#text', text);
      await page.press('#text', 'Enter');
    };
    return { page, say, name: `user${node}`, history: () => page.locator('#lines li').allTextContents() };
  };
  const users = [await open(1), await open(2)];
  assert.deepEqual(await Promise.all(users.map(({ page }) => page.innerText('#status'))), ['on n1', 'on n2']);

  /** @type {string[]} */
  const said = [];
  const talking = (async () => {
    while (isTalking && said.length < 190) {
      const [user, text] = [users[said.length % 2], `<i>line</i> ${said.length}`];
      said.push(`${user.name}: ${text}`);
      await user.say(text);
      await sleep(300);
    }
  })();
  const talkOn = async () => {
    const goal = Math.min(said.length + 6, 190);
    const lengths = () => Promise.all(users.map(async (user) => (await user.history()).length));
    await until(`both users have ${goal} lines`, async () => Math.min(...(await lengths())) >= goal);
  };
  await talkOn();
  for (const node of [1, 2, 3]) {
    assert.equal(await end(node, 'SIGTERM'), 0);
    await start(node);
    await talkOn();
  }
  // The room is on one of these, and the users move on to each.
  for (const node of [1, 2, 3]) {
    await end(node, 'SIGKILL');
    await talkOn();
    await start(node);
  }
  isTalking = false;
  await talking;
  await until('all lines are stored', async () => (await users[0].history()).length >= said.length);
  said.push('user2: /close');
  await users[1].say('/close');

  for (const { page } of users) {
    await until('the alarm closes the room', async () => (await page.innerText('#status')) === 'closed');
  }
  const history = await users[0].history();
  assert.deepEqual(await users[1].history(), history);
  assert.deepEqual(await (await open(3)).history(), history.slice(-100), 'a new browser gets the last lines');
  assert.deepEqual(history.toSorted(), said.toSorted());
  for (const { name } of users) {
    const own = (/** @type {string} */ line) => line.startsWith(name);
    assert.deepEqual(history.filter(own), said.filter(own));
  }
  t.diagnostic(`${history.length} lines`);
  if (process.env.SCREENSHOTS) await users[0].page.screenshot({ path: path.join(process.env.SCREENSHOTS, 'chat.png') });
});
