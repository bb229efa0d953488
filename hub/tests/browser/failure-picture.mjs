// Makes docs/images/failure.png from the page of a failed simulation, which a test of the ledger records. Run this script
// after a change of the viewer or of the story.
import assert from 'node:assert/strict';
import { readdirSync, statSync } from 'node:fs';
import path from 'node:path';
import { pathToFileURL } from 'node:url';
import { launch, root } from './support.mjs';

const TEST = 'a_reply_before_the_save_loses_a_payment';

/** The newest page of the test. The name of a page ends in the failing seed, so pages of earlier runs may remain. */
function recordedPage() {
  const folder = path.resolve(root, process.env.TARGET_DIR ?? 'target', 'tmp', 'process-hub-turmoil-tests');
  const names = statSync(folder, { throwIfNoEntry: false }) ? readdirSync(folder) : [];
  const files = names.filter((name) => name.includes(TEST)).map((name) => path.join(folder, name));
  assert(files.length > 0, `${folder} has no page of the test: first run \`cargo test -p process-hub-turmoil-tests ${TEST}\``);

  files.sort((a, b) => statSync(b).mtimeMs - statSync(a).mtimeMs);
  return pathToFileURL(files[0]).href;
}

const url = recordedPage();
const browser = await launch();
try {
  const page = await browser.newPage({ viewport: { width: 1100, height: 800 }, colorScheme: 'light' });
  await page.goto(url);

  // The README's caption names these two lines as the cause.
  const lines = page.locator('#lines li');
  for (const cause of [/answers .* with "paid"/, /crashes/]) {
    const line = lines.filter({ hasText: cause });
    assert.equal(await line.count(), 1, `the story needs one line like ${cause}:\n${await page.innerText('#lines')}`);
    await line.evaluate((item) => (item.style.background = '#ffe98a'));
  }

  // Show nine lines from the payment on, since the starts before the payment would only distract.
  const payment = lines.filter({ hasText: 'A caller sends' }).first();
  await payment.evaluate((item) => {
    const list = /** @type {HTMLElement} */ (item.parentElement);
    list.style.height = `${9 * item.getBoundingClientRect().height}px`;
    list.style.overflow = 'hidden';
    item.scrollIntoView();
  });

  await page.evaluate(() => new Promise((done) => requestAnimationFrame(() => requestAnimationFrame(done))));
  await page.screenshot({ path: path.join(root, 'docs', 'images', 'failure.png'), fullPage: true });
} finally {
  await browser.close();
}
