// Aids for the tests in this folder: Chromium, the programs that cargo has built, and waiting for a condition.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { accessSync, constants, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:net';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import { chromium } from 'playwright-core';

/** The root of the repository. */
export const root = fileURLToPath(new URL('../../..', import.meta.url));

/** The default admin token of the nodes that these tests start. Their secrets stay out of the home directory. */
export const TOKEN = 'the-token-of-these-tests-which-is-long-enough';
const secrets = mkdtempSync(path.join(tmpdir(), 'secrets-'));
writeFileSync(path.join(secrets, 'token'), TOKEN, { mode: 0o600 });
process.env.PROCESS_HUB_SECRETS = secrets;
process.on('exit', () => rmSync(secrets, { recursive: true, force: true }));

/** @param {string} file */
function isExecutable(file) {
  try {
    accessSync(file, constants.X_OK);
    return true;
  } catch {
    return false;
  }
}

/**
 * The path of a program in cargo's target directory, such as `process-hub` or `examples/two_nodes`.
 * @param {string} name
 */
export function built(name) {
  const file = path.resolve(root, process.env.TARGET_DIR ?? 'target', 'debug', name);
  assert(isExecutable(file), `${file} is missing: build it, or set TARGET_DIR to cargo's target directory`);
  return file;
}

/**
 * Lets a server listen on loopback, and returns its port.
 * @param {import('node:net').Server} server
 */
export async function listen(server, port = 0) {
  await once(server.listen(port, '127.0.0.1'), 'listening');
  return /** @type {import('node:net').AddressInfo} */ (server.address()).port;
}

/** A free port below those that the system hands out, so that it stays free while its server restarts. */
export const freePort = () =>
  until('a port is free', () => {
    const server = createServer();
    return listen(server, 20_000 + Math.floor(Math.random() * 10_000)).finally(() => server.close());
  });

/** Launches a headless Chromium: `$CHROMIUM`, or the first on PATH. The caller closes it. */
export function launch() {
  const names = ['chromium', 'chromium-browser', 'google-chrome'];
  const folders = (process.env.PATH ?? '').split(path.delimiter);
  const candidates = names.flatMap((name) => folders.map((folder) => path.join(folder, name)));
  const executablePath = process.env.CHROMIUM ?? candidates.find(isExecutable);
  assert(executablePath, 'there is no chromium on PATH: install it, or set CHROMIUM to its path');
  return chromium.launch({ executablePath, args: ['--disable-gpu', '--disable-quic'] });
}

/**
 * Calls `probe` until its result is truthy, and returns that. An exception counts as "not yet".
 * @template T
 * @param {string} what The condition, for the error after `limit` milliseconds.
 * @param {() => T | Promise<T>} probe
 * @returns {Promise<NonNullable<T>>}
 */
export async function until(what, probe, limit = 60_000) {
  const deadline = performance.now() + limit;
  let cause;
  do {
    try {
      const result = await probe();
      if (result) return result;
    } catch (error) {
      cause = error;
    }
    await sleep(25);
  } while (performance.now() < deadline);
  throw new Error(`timed out waiting until ${what}`, { cause });
}
