// The page of `examples/shop`: an order is paid and refunded, and another is cancelled during its payment.
import { spawn } from 'node:child_process';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { createInterface } from 'node:readline';
import { test } from 'node:test';
import { built, launch } from './support.mjs';

test('a clerk sells, refunds and cancels', { timeout: 240_000 }, async (t) => {
  const [cwd, browser] = [mkdtempSync(path.join(tmpdir(), 'shop-')), await launch()];
  const shop = spawn(built('shop'), ['--port', '0'], { cwd, stdio: ['ignore', 'pipe', 'ignore'] });
  t.after(async () => {
    shop.kill('SIGKILL');
    await browser.close();
    rmSync(cwd, { recursive: true, force: true, maxRetries: 5 });
  });
  const lines = createInterface(shop.stdout)[Symbol.asyncIterator]();
  const [link, admin] = [await lines.next(), await lines.next()].map((line) => String(line.value).replace(/.* /, ''));
  const page = await browser.newPage();
  await page.goto(link);
  const click = async (/** @type {string} */ button, /** @type {string} */ totals) => {
    await page.locator(button).click();
    await page.waitForFunction((text) => document.getElementById('totals')?.textContent === text, totals);
  };
  page.setDefaultTimeout(120_000);
  await click('#restock', '10 tins in stock, €0.00 taken.');
  await click('#order', '9 tins in stock, €2.50 taken.');
  await page.selectOption('#card', 'stuck');
  await click('#order', '8 tins in stock, €2.50 taken.');
  const operator = await browser.newPage({ extraHTTPHeaders: { authorization: `Bearer ${link.split('#')[1]}` } });
  await operator.goto(`${admin}/#hub=shop&tab=order&durable=order&child=${await page.locator('#open td').first().textContent()}`);
  await operator.locator('#detail', { hasText: /Pending.*charge since/ }).waitFor();
  if (process.env.SCREENSHOTS) await operator.screenshot({ path: path.join(process.env.SCREENSHOTS, 'order.png') });
  await click('#open button', '9 tins in stock, €2.50 taken.');
  if (process.env.SCREENSHOTS) await page.screenshot({ path: path.join(process.env.SCREENSHOTS, 'shop.png') });
  await click('#paid button', '10 tins in stock, €0.00 taken.');
});
