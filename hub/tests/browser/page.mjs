// Opens the live page in Chromium, and waits for its text.
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { after } from 'node:test';
import { promisify } from 'node:util';
import { TOKEN, built, launch } from './support.mjs';

/** @typedef {import('playwright-core').Page} Page */

const browser = await launch();
after(() => browser.close());

/**
 * The link that `process-hub page` prints.
 * @param {string} admin
 */
export const linkTo = async (admin) => (await promisify(execFile)(built('process-hub'), ['page', '--admin', admin])).stdout.trim();

/**
 * Opens a page. The test fails if a script throws, the page violates its policy, or it asks another server.
 * @param {import('node:test').TestContext} t
 * @param {string} admin
 * @param {string} [link] Where to begin. The default is the link of `process-hub page`.
 * @param {Page} [beside] Another window of the same browser. By default the page has a browser of its own.
 */
export async function open(t, admin, link, beside) {
  // The tests' proxies sign their own certificates.
  const options = { viewport: { width: 1440, height: 900 }, colorScheme: /** @type {const} */ ('light'), ignoreHTTPSErrors: true };
  const context = beside?.context() ?? (await browser.newContext(options));
  const page = await context.newPage();
  page.setDefaultTimeout(60_000);
  /** @type {string[]} */
  const problems = [];
  page.on('pageerror', (error) => problems.push(String(error.stack)));
  page.on('console', (line) => line.text().startsWith('Failed to load resource') || problems.push(line.text()));
  page.on('request', (it) => (it.url().startsWith(admin) && !it.url().includes(TOKEN)) || problems.push(it.url()));
  t.after(async () => {
    await (beside ? page : context).close();
    assert.deepEqual(problems, []);
  });
  await page.goto(link ?? (await linkTo(admin)));
  return page;
}

/**
 * Waits until a visible element has matching text, and returns when that was, as `Date.now` does.
 * @param {Page} page
 * @param {string} selector
 * @param {RegExp} wanted
 */
export async function shows(page, selector, wanted) {
  const { text, at } = await page.evaluate(async ({ selector, wanted }) => {
    for (const deadline = Date.now() + 60_000; ; await new Promise((resolve) => setTimeout(resolve, 25))) {
      const element = document.querySelector(selector);
      const text = element instanceof HTMLElement && element.checkVisibility() ? element.innerText.replace(/\s+/g, ' ') : '';
      if (wanted.test(text) || Date.now() > deadline) return { text, at: Date.now() };
    }
  }, { selector, wanted });
  assert.match(text, wanted);
  return at;
}
