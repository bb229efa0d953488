// The page of `examples/document`: two users write, ask and cancel, and one of them changes nodes during an answer.
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { createServer } from 'node:net';
import path from 'node:path';
import { test } from 'node:test';
import { built, launch, until } from './support.mjs';

/** A value for `DOCUMENT_PORT` whose ports are free, and below those that the system hands out. */
async function freePorts() {
  for (;;) {
    const base = 20_000 + 20 * Math.floor(Math.random() * 500);
    const servers = [1, 2, 3, 11, 12, 13].map((offset) => createServer().listen(base + offset, '127.0.0.1'));
    const results = await Promise.allSettled(servers.map((server) => once(server, 'listening')));
    await Promise.all(servers.map((server) => new Promise((closed) => server.close(closed))));
    if (results.every((result) => result.status === 'fulfilled')) return base;
  }
}

test('two users share a document while a node stops', { timeout: 240_000 }, async (t) => {
  const base = await freePorts();
  const env = { ...process.env, DOCUMENT_PORT: `${base}` };
  const nodes = [1, 2].map((node) => spawn(built('document'), [`${node}`], { env, stdio: ['ignore', 'ignore', 'inherit'] }));
  const browser = await launch();
  t.after(async () => {
    nodes.forEach((child) => child.kill('SIGKILL'));
    await browser.close();
  });

  const open = async (/** @type {number} */ node, /** @type {string} */ user) => {
    const url = `http://127.0.0.1:${base + node}/?name=a%2Fb&user=${user}`;
    await until(`n${node} serves its page`, async () => (await fetch(url)).ok);
    const page = await browser.newPage();
    await page.goto(url);
    const shows = (/** @type {string} */ id, /** @type {RegExp} */ text) =>
      until(`${user} sees ${text} in ${id}`, async () => text.test(await page.innerText(id)));
    const submit = async (/** @type {string} */ button, /** @type {string} */ text) => {
      await page.fill('#text', text);
      await page.click(button);
    };
    await shows('#status', / on n/);
    return { page, shows, submit };
  };
  const [ada, bob] = [await open(1, 'ada'), await open(2, 'bob')];
  await ada.shows('#present', /^ada, bob$/);
  await ada.submit('#write', '<i>one</i>');
  await bob.shows('#lines', /^<i>one<\/i>$/);

  await bob.submit('#ask', 'why?');
  await bob.shows('#answer', /^You ask/);
  await bob.page.click('#cancel');
  await bob.shows('#answer', /\(cancelled\)$/);

  await ada.submit('#ask', 'how?');
  await ada.shows('#answer', /^You/);
  nodes[0].kill('SIGTERM');
  assert.equal((await once(/** @type {import('node:events').EventEmitter} */ (nodes[0]), 'exit'))[0], 0);
  await ada.shows('#status', /on n2$/);
  await ada.shows('#answer', /^(\S+ ){39}[^\s()]+ ?$/);
  await ada.submit('#write', 'two');
  await bob.shows('#lines', /^<i>one<\/i>\stwo$/);
  if (process.env.SCREENSHOTS) await ada.page.screenshot({ path: path.join(process.env.SCREENSHOTS, 'document.png') });

  await bob.page.close();
  await ada.shows('#present', /^ada$/);
});
