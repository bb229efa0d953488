// Tests the page of `process-hub replay` in Chromium, on the flight record of a real node with 200 children.
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { after, test } from 'node:test';
import { pathToFileURL } from 'node:url';
import { startCluster, startNode } from './nodes.mjs';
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

test('a move onto the node is found under its exact id, without the questions of the live page', async (t) => {
  const [moves, html] = [path.join(folder, 'moves'), path.join(folder, 'moves.html')];
  const id = `Order(7)-${'x'.repeat(120)}`;
  const [n1] = await startCluster(t, 1);
  await n1.start([id]);
  const n2 = await startNode('n2', ['--record', moves, '--join', n1.listen]);
  t.after(n2.kill);
  await until('n2 is ready', () => n2.ask('/ready'));
  await n1.leave();
  for (let count = 0; count < 30; count++) await n2.ask(`/hubs/demo/children/${id}/explain`);
  await n2.leave();
  execFileSync(built('process-hub'), ['replay', moves, '--html', html]);
  const page = await open(t, pathToFileURL(html).href, pathToFileURL(html).href);

  await t.test('the search', async () => {
    await page.fill('#search', 'Order(7)');
    const withoutQuestions = parseInt(await page.innerText('#matches'));
    await page.click('#chatter');
    assert(parseInt(await page.innerText('#matches')) >= withoutQuestions + 30);

    await page.fill('#search', 'Order(7) moved here');
    await shows(page, '#matches', /^1 step$/);
  });

  await t.test('a hook and the state', async () => {
    await page.fill('#search', 'child registered');
    await page.locator('.row').first().click();
    assert.match(await page.innerText('#detail'), /hook child registered \(id Order\(7\)-x/);

    await page.check('#whole');
    assert.match(await page.innerText('#state'), /quorum\s+none/);
    assert(await page.locator('#statebox').evaluate((box) => box.scrollWidth <= box.clientWidth), 'the values are out of view');
  });

  await t.test('another node', async () => {
    await page.fill('#search', '');
    await page.selectOption('#only', { label: 'n1' });
    assert.match(await page.innerText('#listbox'), /The steps of n1 are in its own record/);
  });
});
