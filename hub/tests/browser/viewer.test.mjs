// Tests the viewer's page in Chromium, on the histories in crates/history/tests/fixtures and on a simulated run.
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { after, afterEach, test } from 'node:test';
import { pathToFileURL } from 'node:url';
import { built, launch, root, until } from './support.mjs';

const folder = mkdtempSync(path.join(tmpdir(), 'viewer-'));

/** Has the simulator write a page, and returns its URL. @param {string} name @param {string[]} args */
function write(name, ...args) {
  const file = path.join(folder, `${name}.html`);
  execFileSync(built('process-hub-sim'), [...args, '--html', file], { cwd: root });
  return pathToFileURL(file).href;
}

const example = write('example', 'view', 'crates/history/tests/fixtures/example.json');
const beside = write('beside', 'view', 'crates/history/tests/fixtures/beside.json');
const seed = write('seed', 'run', '--seed', '7', '--json');

const browser = await launch();
const page = await browser.newPage({ viewport: { width: 1500, height: 900 } });
page.setDefaultTimeout(120_000);
/** Errors, and requests for anything but the page itself. @type {string[]} */
const problems = [];
page.on('pageerror', (error) => problems.push(String(error.stack)));
page.on('console', (line) => line.type() === 'error' && problems.push(line.text()));
page.on('request', (it) => it.isNavigationRequest() || /^(data|blob):/.test(it.url()) || problems.push(it.url()));
afterEach(() => assert.deepEqual(problems.splice(0), []));
after(async () => {
  await browser.close();
  rmSync(folder, { recursive: true });
});

const drawn = () => page.evaluate(() => new Promise((done) => requestAnimationFrame(() => requestAnimationFrame(done))));
/** @param {string} selector */
const text = async (selector) => (await page.locator(selector).allTextContents()).join('\n');
const step = async () => Number((await text('#number')).split(' ')[1]);
const listed = async () => Number(await page.getAttribute('html', 'data-listed'));
/** @param {string} hash */
const follow = (hash) => page.evaluate((hash) => (location.hash = hash), hash);
/** @param {string} hash */
const linksTo = (hash) => until(`the address ends in ${hash}`, () => page.url().endsWith(hash));
/** @param {string} whole @param {string[]} parts */
const has = (whole, ...parts) => assert.deepEqual(parts.filter((part) => !whole.includes(part)), [], whole);

/** @param {string} url */
async function open(url) {
  await page.goto('about:blank');
  await page.goto(url);
  await page.waitForSelector('html[data-ready=yes]');
  await drawn();
}

/** Presses keys on the timeline, and returns the step that is then selected. @param {string[]} keys */
async function press(...keys) {
  for (const key of keys) await page.press('#lanes', key);
  await drawn();
  return step();
}

async function assertTimelineIsDrawn() {
  await drawn();
  const colours = await page.locator('#lanes').evaluate((/** @type {HTMLCanvasElement} */ canvas) => {
    const image = canvas.getContext('2d')?.getImageData(0, 0, canvas.width, canvas.height);
    return new Set(image && new Uint32Array(image.data.buffer)).size;
  });
  assert(colours > 10, `the timeline has ${colours} colours`);
}

/** Moves the pointer over the whole timeline, and returns its tooltips. */
function tooltips() {
  return page.locator('#lanes').evaluate((canvas) => {
    const [box, seen] = [canvas.getBoundingClientRect(), new Set()];
    for (let y = 2; y < box.height; y += 5) {
      for (let x = 90; x < box.width; x += 9) {
        canvas.dispatchEvent(new PointerEvent('pointermove', { clientX: box.left + x, clientY: box.top + y }));
        seen.add(document.querySelector('#tip:not([hidden])')?.textContent);
      }
    }
    canvas.dispatchEvent(new PointerEvent('pointerleave'));
    return [...seen].join('\n');
  });
}

for (const [url, key] of [[example, 'example'], [beside, 'example'], [seed, '7']]) {
  test(`${path.basename(url)}: keys and links select steps`, async () => {
    await open(url);
    const [first, second] = [await press('Home'), await press('ArrowRight')];
    assert(second > first);
    await linksTo(`#${key}@${second}`);
    assert.equal(await press('ArrowLeft'), first);
    assert((await press('End')) > second);
    const steps = await listed();
    await press('m');
    assert((await listed()) >= steps);
    await press('m');
    // The selected step stays in the list even if the chatter filter would hide it.
    assert([0, 1].includes((await listed()) - steps));
    await open(`${url}#${key}@${second}`);
    assert.equal(await step(), second);
    const rows = await page.locator('.row').count();
    assert(rows > 0 && rows < 200, `only visible rows exist, not ${rows}`);
    await press('?');
    assert(await page.isVisible('#keys'));
  });

  test(`${path.basename(url)}: the timeline is drawn in both themes, far and near`, async () => {
    await open(url);
    await assertTimelineIsDrawn();
    for (const keys of [['0'], ['Home', ...'++++++']]) {
      await press(...keys);
      for (const theme of ['dark', 'light']) {
        await page.click('#theme');
        assert.equal(await page.getAttribute('html', 'data-theme'), theme);
        await assertTimelineIsDrawn();
      }
    }
  });
}

test('tooltips describe messages, faults, instances and violations', async () => {
  await open(example);
  await press('0');
  has(
    await tooltips(),
    'batch from n1 to n3: lost after 100.0 ms: its link was closed',
    'batch from n1 to n2: arrived late after 300.5 ms',
    'batch ack from n2 to n1: a copy, handled again',
    'hello from n1 to n2: still on its way at the end',
    'listing from n3 to n1: arrived after 3.0 ms',
    'n1 cannot send to n3',
    'n2 handles nothing (paused)',
    'n2 is down',
    'c1, instance 1 on n1: active token 0.1.n1.100',
    'c2, instance 1 on n3: passive token 0.3.n3.102, then active',
    'n1: ready, 3 in its view',
    'n2: locked: its quorum is lost',
    'S7: c1 is started after its stop was known here',
  );
});

test('keys follow a node, play, zoom and export', async () => {
  await open(example);
  assert((await press('Home', ']')) > 0);
  assert.equal((await text('#when')).split(' · ')[1], await page.textContent('.row .n'));
  assert.equal(await press('['), 0);
  // The page itself presses the key again, because the playback could end before a slow test does.
  await page.locator('#lanes').evaluate(async (canvas) => {
    const space = () => canvas.dispatchEvent(new KeyboardEvent('keydown', { key: ' ', bubbles: true }));
    const step = () => Number(document.querySelector('#number')?.textContent?.split(' ')[1]);
    space();
    for (const deadline = Date.now() + 60_000; step() <= 3 && Date.now() < deadline; ) await new Promise(requestAnimationFrame);
    space();
  });
  assert((await step()) > 3);
  assert.equal(await text('#play'), 'play');
  const overviews = new Set();
  for (const key of '0+-z') {
    await press(key);
    overviews.add(await page.locator('#overview').evaluate((/** @type {HTMLCanvasElement} */ it) => it.toDataURL()));
  }
  assert(overviews.size > 2);
  await press('s');
  assert(await page.isChecked('#whole'));
  await press('e');
  assert(await page.isVisible('#exports'));
});

test('a violation is shown with its effects, state and causal past', async () => {
  await open(example);
  assert.equal(await text('#verdict'), 'S7 violated');
  assert(await page.isHidden('#beside'));
  const violation = await press('Home', 'v');
  has(await text('#detail'), 'c1 is started after its stop was known here', 'before it here: step ');
  has(await text('#detail'), 'start c1, instance 2, active, token 0.5.n1.100');
  has(await text('#state'), 'child c1', 'belongs to n1');
  const all = await listed();
  await press('c');
  assert((await listed()) < all);
  has(await text('.row .x'), 'tick', 'listing from n3', 'frames to n1 flow');
  assert.doesNotMatch(await text('.row .x'), /its lease ran out/);
  await page.click('#whole');
  has(await text('#state'), 'n1/100, n2/101, n3/102');
  assert.equal(await press('c', 'End', 'v'), violation);
});

test('a search narrows the list and leads to its match', async () => {
  await open(example);
  const all = await listed();
  await press('/');
  await page.keyboard.type('c1');
  await page.waitForSelector('.row mark');
  assert.match(await text('#matches'), /^[1-9]/);
  assert((await listed()) < all);
  await page.keyboard.press('Escape');
  assert.equal(await listed(), all);
  await press('Home', '/');
  await page.keyboard.type('lease\n');
  has(await text('#what'), 'its lease ran out');
});

test('a step and the exports show lost and late messages', async () => {
  await open(example);
  /** @type {{ text: string }[]} */
  const steps = JSON.parse((await page.textContent('#history')) ?? '').steps;
  const stop = steps.findIndex((it) => it.text === 'request 2: stop c1');
  await press('0');
  await follow(`#example@${stop}`);
  await until('the link opens', async () => (await step()) === stop);
  has(await text('#detail'), 'lost after 100.0 ms: its link was closed', 'arrived late after 300.5 ms');
  await page.click('#export');
  assert.match(await page.inputValue('#text'), /^n1 \{"n1":1\}\n/);
  await page.click('#mermaid');
  assert.match(await page.inputValue('#text'), /^sequenceDiagram\n.*n1-xn3: batch \(lost\)/s);
});

test('a failing run is compared with a passing one', async () => {
  await open(beside);
  const [violation, fork] = [await press('0', 'v'), await press('d')];
  assert(fork <= violation);
  has(await text('#beside'), 'the same run without', 'violates nothing', `step ${fork}`);
  const failing = await text('#when, #what');
  await press('b');
  has(await text('#number'), 'beside it');
  await press('d');
  assert.notEqual(await text('#when, #what'), failing);
  await linksTo(`#example-beside@${fork}`);
  await press('ArrowLeft');
  const common = await text('#when, #what');
  await linksTo(`#example@${await press('b')}`);
  assert.equal(await text('#when, #what'), common);
  assert.match(await tooltips(), /they part here/i);
  await follow(`#example-beside@${fork}`);
  await until('the link opens', async () => (await text('#number')).includes('beside it'));
  assert.equal(await press('v'), violation);
  assert.doesNotMatch(await text('#number'), /beside it/);
});
