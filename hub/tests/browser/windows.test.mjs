// Tests the live page in Chromium across restarts of its node, in several windows, and in a narrow one.
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { after, test } from 'node:test';
import { startNginx } from './nginx.mjs';
import { startCluster, startNode } from './nodes.mjs';
import { linkTo, open, shows } from './page.mjs';
import { TOKEN, freePort, until } from './support.mjs';

/** @typedef {import('playwright-core').Page} Page */

const folder = mkdtempSync(path.join(tmpdir(), 'windows-'));
after(() => rmSync(folder, { recursive: true }));

/**
 * @param {Page} page
 * @param {string} text
 */
async function enter(page, text) {
  await page.fill('#token', text);
  await page.keyboard.press('Enter');
}

/**
 * Starts further children until the page's activity shows one.
 * @param {Page} page
 * @param {import('./nodes.mjs').Node} node
 */
async function getsEvents(page, node) {
  const before = await page.innerText('#feed');
  await until('an event arrives', async () => {
    await node.start([`new${performance.now()}`]);
    const feed = await page.innerText('#feed');
    return feed !== before && /started on/.test(feed);
  });
}

test('after a restart the page asks for a new link, and keeps its place', async (t) => {
  const flags = ['--data-dir', path.join(folder, 'data')];
  let [node] = await startCluster(t, 1, flags);
  const address = new URL(node.admin).host;
  await node.start(['a1', 'b1']);
  const page = await open(t, node.admin);
  await page.fill('#search', 'a1');
  await shows(page, '#rows', /^a1 counter n1 running$/);
  await page.locator('#rows tr').click();
  await getsEvents(page, node);

  for (const renew of [enter, (/** @type {Page} */ page, /** @type {string} */ link) => page.goto(link)]) {
    await node.leave();
    await shows(page, '#banners', /If the node restarts, the page asks for a new link/);
    node = await startNode('n1', [...flags, '--admin', address]);
    t.after(node.kill);
    await shows(page, '#sign-in', new RegExp(`process-hub page --admin ${address} .*The node has restarted`));

    await renew(page, await linkTo(address));
    await shows(page, '#detail', /^a1 .*Runs on n1/);
    await shows(page, '#feed', /n1 has restarted.*This node is stopping.*started on n1/);
    assert.equal(await page.inputValue('#search'), 'a1');
    assert.doesNotMatch(page.url(), /pass/);
  }
});

test('a link that is cut off or from another node is named as such', async (t) => {
  const [n1, n2] = await startCluster(t, 2);
  const [own, foreign] = [await linkTo(n1.admin), await linkTo(n2.admin)];
  for (const link of [own.slice(0, -1), own.slice(0, -64), foreign.replace(n2.admin, n1.admin)]) {
    const page = await open(t, n1.admin, link);
    await shows(page, '#token-problem', /^This link is not for this node/);
    await enter(page, foreign);
    await shows(page, '#token-problem', /^This link is for another address/);
  }
});

test('many windows of one node work, each with a child of its own', async (t) => {
  const [n1] = await startCluster(t, 1, ['--store', `sqlite:${path.join(folder, 'store.db')}`]);
  const ids = ['a', 'b', 'c', 'd', 'e', 'f'];
  await n1.start(ids);
  const link = await linkTo(n1.admin);

  /** @type {Page[]} */
  const pages = [];
  for (const id of ids) {
    const page = await open(t, n1.admin, `${link}&hub=demo&child=${id}`, pages[0]);
    await shows(page, '#detail', new RegExp(`^${id} .*Runs on n1`));
    pages.push(page);
  }
  for (const page of pages) {
    await getsEvents(page, n1);
    await shows(page, '#link', /^Live/);
  }

  // The window that was used last gets a connection for its child.
  await shows(pages[0], '#detail', /Other windows use all connections/);
  await pages[0].click('#feed-title');
  await shows(pages[0], '#detail', /^(?!.*Other windows).*Runs on/);
  await shows(pages[3], '#detail', /Other windows use all connections/);

  // The first window has held the hub's stream.
  await pages[0].close();
  await shows(pages[1], '#feed', /may have missed events/);
  await getsEvents(pages[1], n1);
});

test('a tab in the background misses no event beside a visible one', async (t) => {
  const [n1] = await startCluster(t, 1);
  const hidden = await open(t, n1.admin);
  await shows(hidden, '#link', /^Live/);
  await getsEvents(hidden, n1);
  // A headless browser shows all its tabs.
  const setHidden = (/** @type {boolean} */ value) => hidden.evaluate((value) => {
    Object.defineProperty(document, 'hidden', { value, configurable: true });
    document.dispatchEvent(new Event('visibilitychange'));
  }, value);
  await setHidden(true);

  const visible = await open(t, n1.admin, undefined, hidden);
  await shows(visible, '#link', /^Live/);
  await getsEvents(visible, n1);
  await n1.start(['c1']);
  await n1.ask('/hubs/demo/children/c1', undefined, 'DELETE');
  await shows(visible, '#feed', /c1 ended on n1/);

  await setHidden(false);
  await shows(hidden, '#feed', /c1 ended on n1/);
  assert.doesNotMatch(await hidden.innerText('#feed'), /missed/);
});

test('behind a proxy with TLS, the page recovers from a restart by itself', async (t) => {
  const [token, key, certificate] = ['token', 'proxy.key', 'proxy.pem'].map((name) => path.join(folder, name));
  writeFileSync(token, TOKEN, { mode: 0o600 });
  const curve = ['-newkey', 'ec', '-pkeyopt', 'ec_paramgen_curve:P-256'];
  execFileSync('openssl', ['req', '-x509', ...curve, '-nodes', '-subj', '/CN=localhost', '-keyout', key, '-out', certificate], { stdio: 'ignore' });
  const flags = ['--admin-token-file', token, '--admin-host', 'localhost'];
  const [n1] = await startCluster(t, 1, flags);
  const port = await freePort();
  await startNginx(t, folder, port, `server { listen 127.0.0.1:${port} ssl; ssl_certificate ${certificate};
    ssl_certificate_key ${key}; location / { proxy_pass ${n1.admin}; } }`);

  const proxy = `https://localhost:${port}`;
  const page = await open(t, proxy, proxy);
  await enter(page, TOKEN);
  await shows(page, '#link', /^Live/);
  await n1.kill();
  await shows(page, '#banners', /No live data.*keeps trying\.$/);

  const again = await startNode('n1', [...flags, '--admin', new URL(n1.admin).host]);
  t.after(again.kill);
  await shows(page, '#feed', /n1 has restarted/);
  await getsEvents(page, again);
});

test('a question promises only what the node would do', async (t) => {
  const [n1, n2] = await startCluster(t, 2);
  const page = await open(t, n1.admin);
  await n1.ask('/hubs/demo/drain', {});
  await n1.ask('/hubs/demo/pause', {});
  await shows(page, '#banners', /Rebalancing is paused/);
  await page.getByRole('button', { name: 'Undrain' }).click();
  await shows(page, '#confirm', /none moves back until you resume it/);
  await page.click('#confirm-yes');

  await n2.leave();
  await shows(page, '#node-count', /1 takes new children/);
  await page.getByRole('button', { name: 'Drain', exact: true }).click();
  await shows(page, '#confirm', /No other node takes children/);
  assert(await page.isDisabled('#confirm-yes'));
});

test('a change of role names its node', async (t) => {
  const [n1, n2] = await startCluster(t, 2, ['--redundancy', 'replication:2:active-passive']);
  await n1.start(Array.from({ length: 20 }, (_, n) => `c${n}`));
  const page = await open(t, n1.admin);
  await shows(page, '#link', /^Live/);
  await getsEvents(page, n1);
  await n2.kill();
  await shows(page, '#feed', /changed role on n1/);
});

test('on a phone, a long id is among the busiest, and a node keeps its square', async (t) => {
  const [n1] = await startCluster(t, 1);
  const id = 'a-very-long-id-'.repeat(8);
  await n1.start([id]);
  const page = await open(t, n1.admin);
  await page.setViewportSize({ width: 360, height: 800 });
  await until('the child is busy', async () => {
    await n1.ask(`/hubs/demo/children/${id}/call`, { add: 1 });
    return page.locator('.busiest button').count();
  });
  const isInside = await page.locator('.busiest').evaluate((line) =>
    Number(line.querySelector('button')?.getBoundingClientRect().top) < line.getBoundingClientRect().bottom - 10);
  assert(isInside, 'the id has wrapped out of sight');

  const mostLines = await page.locator('#link').evaluate((link) => Math.max(...Array.from({ length: 200 }, (_, less) => {
    link.style.width = `${240 - less}px`;
    return Number(link.querySelector('.node')?.getClientRects().length);
  })));
  assert.equal(mostLines, 1);
});
