// Tests the page of `process-hub replay` in Chromium, on the flight record of a real node with 200 children.
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { after, test } from 'node:test';
import { pathToFileURL } from 'node:url';
import { startNode } from './nodes.mjs';
import { open, shows } from './page.mjs';
import { built, until } from './support.mjs';

const folder = mkdtempSync(path.join(tmpdir(), 'replay-'));
after(() => rmSync(folder, { recursive: true }));

const [record, file] = [path.join(folder, 'record'), path.join(folder, 'page.html')];
const began = Date.now();
const node = await startNode('n1', ['--record', record]);
await until('the node is ready', () => node.ask('/ready'));
await node.start(Array.from({ length: 200 }, (_, n) => `counter-${n}`));
await node.leave();
const ended = Date.now();
execFileSync(built('process-hub'), ['replay', record, '--html', file]);
const url = pathToFileURL(file).href;

/**
 * The children whose instances the timeline draws, by their tooltips.
 * @param {import('playwright-core').Page} page
 */
function drawnChildren(page) {
  return page.locator('#lanes').evaluate(async (canvas) => {
    await new Promise((done) => requestAnimationFrame(() => requestAnimationFrame(done)));
    const box = canvas.getBoundingClientRect();
    const seen = new Set();
    for (let y = 2; y < box.height; y += 5) {
      for (let x = 90; x < box.width; x += 4) {
        canvas.dispatchEvent(new PointerEvent('pointermove', { clientX: box.left + x, clientY: box.top + y }));
        seen.add(document.querySelector('#tip:not([hidden])')?.textContent?.match(/^(\S+), instance/)?.[1]);
      }
    }
    return [...seen].filter(Boolean);
  });
}

test('a search draws its child, and every row shows the name', async (t) => {
  const page = await open(t, url, url);
  await page.fill('#search', 'Counter-170 ');
  assert.deepEqual(await drawnChildren(page), ['counter-170']);

  const marks = await page.locator('.row .x').evaluateAll((cells) => cells.map((cell) => {
    const mark = cell.querySelector('mark');
    return mark && mark.getBoundingClientRect().right <= cell.getBoundingClientRect().right && mark.textContent;
  }));
  assert.deepEqual([...new Set(marks)], ['counter-170']);

  await page.fill('#search', 'started counter-170');
  await shows(page, '#rows', /counter-170: instance \d+ has started/);
  await page.fill('#search', '');
  assert((await drawnChildren(page)).length > 1);
});

test('a step has its time of day', async (t) => {
  const page = await open(t, url, url);
  const [, day, time] = (await page.innerText('#about')).match(/^began on (\S+) at (\S+) UTC/) ?? [];
  const shown = Date.parse(`${day}T${time}Z`);
  assert(began <= shown && shown <= ended, `${day} ${time}`);
  await shows(page, '#when', new RegExp(`${time} UTC$`));
});

test('the page fits a phone', async (t) => {
  const page = await open(t, url, url);
  await page.setViewportSize({ width: 390, height: 800 });
  assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), 390);
});
