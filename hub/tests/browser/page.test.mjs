// Tests the live page of the admin API in Chromium, against real processes.
//
// PAGE_CHILDREN sets the size of the registry that is searched and paged.
import assert from 'node:assert/strict';
import { mkdirSync, mkdtempSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { after, test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { recipe, startNginx } from './nginx.mjs';
import { startCluster, startNode } from './nodes.mjs';
import { open, shows } from './page.mjs';
import { TOKEN, freePort, until } from './support.mjs';

/** @typedef {import('playwright-core').Page} Page */

/** How soon the page shows what its node knows, in milliseconds. */
const PROMISE = 2_000;
/** On a busy machine, a sound node warns of the load. */
const WELL = /Healthy|Serving Needs attention: overloaded/;
const CHILDREN = Number(process.env.PAGE_CHILDREN ?? 1_000);

const folder = mkdtempSync(path.join(tmpdir(), 'page-'));
after(() => rmSync(folder, { recursive: true }));

/** @param {string} node */
const card = (node) => `#nodes li[data-key="${node}"]`;

/**
 * Waits until the list has exactly these ids.
 * @param {Page} page
 * @param {string[]} ids
 */
function lists(page, ids) {
  return until('the list has its ids', async () => {
    assert.deepEqual(await page.locator('#rows .id').allTextContents(), ids);
    return true;
  });
}

/**
 * @param {number} count
 * @param {string} prefix
 */
const named = (count, prefix = 'c') => Array.from({ length: count }, (_, n) => `${prefix}${n}`).sort();

test('a drain, a kill and a lost quorum appear within two seconds', async (t) => {
  const [n1, n2, n3] = await startCluster(t, 3, ['--partition', 'majority:3', '--set', 'lease=3s', '--set', 'stop_timeout=500ms']);
  await n1.start(named(60));
  const page = await open(t, n1.admin);
  await shows(page, '#summary', /Serving.*Margin 1.*3 of 3 up.*60 running/);

  /**
   * Times the page from the first request that the node's API answers with the news.
   * @param {string} what
   * @param {() => Promise<unknown>} knows
   * @param {string} selector
   * @param {RegExp} wanted
   */
  async function appears(what, knows, selector, wanted) {
    const [known, shown] = await Promise.all([
      until(`n1 knows of ${what}`, async () => {
        const asked = Date.now();
        return (await knows()) ? asked : 0;
      }),
      shows(page, selector, wanted),
    ]);
    const delay = shown - known;
    t.diagnostic(`${what} appeared after ${delay} ms`);
    assert(delay < PROMISE, `${what} appeared only after ${delay} ms`);
  }

  const drains = async () => (await n1.ask('/hubs/demo/steering')).nodes.n2.draining;
  await Promise.all([appears('a drain', drains, card('n2'), /drain(ing|ed)/), n2.ask('/hubs/demo/drain', {})]);
  await shows(page, card('n2'), / 0 running drained/);
  await shows(page, '#feed', /children moved from n2 to n1/);
  await shows(page, '#feed', /n2 began to drain/);
  assert.doesNotMatch(await page.innerText('#feed'), /n2 left/);
  assert.match(await page.innerText('#feed li:last-child'), /n2 began to drain/);

  const isDown = async () => (await n1.ask('/members')).some((/** @type {any} */ it) => it.name === 'n3' && it.state === 'down');
  await Promise.all([appears('a kill', isDown, card('n3'), /n3 down/), n3.kill()]);
  await shows(page, '#summary', /Degraded n3 is down.*Margin 0.*2 of 3 up.*60 running/);
  await shows(page, card('n1'), /60 running/);
  await shows(page, '#feed', /children restarted on n1 without their state, after the loss of n3/);
  await shows(page, '#rows', /^(c\d+ counter n1 running ?){60}$/);

  const isLocked = async () => (await n1.ask('/hubs'))[0].locked;
  await Promise.all([appears('a lost quorum', isLocked, '#banners', /The hub is locked/), n2.kill()]);
  await shows(page, '#banners', /needs 2 nodes for its quorum and reaches 1.*reconnect n2, n3/);
  await shows(page, '#summary', /Locked.*Lost/);
  await shows(page, '#feed', /lost its quorum/);
  assert.match(await page.title(), /^Locked/);
});

test('hostile names stay text, and commands reach the child that they name', async (t) => {
  const markup = '<img src=x onerror=alert(1)>';
  const node = await startNode('<b>n1</b>', ['--label', markup, '--cluster', '<i>c</i>']);
  t.after(node.kill);
  await until('the node is ready', () => node.ask('/ready'));
  const page = await open(t, node.admin);
  await shows(page, '#no-rows', /no children yet/);
  const ids = ['"><script>alert(1)</script>', '$n `x`', '..', '10', '9', markup, '__proto__', 'a/b?c#d%2F&e=+', 'constructor'];
  await node.start([...ids, 'x\u202egnp'], { metadata: { [markup]: markup } });
  await lists(page, [...ids, 'x\\u{202e}gnp']);
  await shows(page, '#feed', /10 children started on <b>n1<\/b>/);
  await shows(page, '#nodes', /<b>n1<\/b>.*<img src=x/);

  for (const [at, id] of ids.entries()) {
    await page.locator('#rows tr').nth(at).click();
    await shows(page, '#detail', id === '..' ? /cannot put \.\. in a path/ : /It belongs to <b>n1<\/b>.*<img src=x/);
    assert.equal(await page.textContent('#detail h2'), id);
  }
  for (const id of [markup, '..']) {
    await page.locator('#rows tr').nth(ids.indexOf(id)).click();
    await page.getByRole('button', { name: 'Stop', exact: true }).click();
    assert.equal(await page.textContent('#confirm-title'), `Stop ${id}?`);
    await page.click('#confirm-yes');
    ids.splice(ids.indexOf(id), 1);
    await lists(page, [...ids, 'x\\u{202e}gnp']);
    await shows(page, '#detail', id === '..' ? /cannot put/ : /not in the registry/);
  }
  await page.fill('#search', '#d%2F&e=+');
  await lists(page, ['a/b?c#d%2F&e=+']);
  assert.equal(await page.locator('body :is(script, b, i, img:not(h1 img))').count(), 0);
});

test('the token is asked for once, and stands in no URL', async (t) => {
  const file = path.join(folder, 'token');
  writeFileSync(file, TOKEN, { mode: 0o600 });
  const [n1] = await startCluster(t, 1, ['--admin-token-file', file]);
  const page = await open(t, n1.admin, n1.admin);
  for (const [token, problem] of /** @type {const} */ ([['wrong', /not the node’s token/], ['é', /ASCII/]])) {
    await page.fill('#token', token);
    await page.keyboard.press('Enter');
    await shows(page, '#token-problem', problem);
  }
  await page.fill('#token', TOKEN);
  await page.keyboard.press('Enter');
  await shows(page, '#summary', WELL);
  await page.reload();
  await shows(page, '#summary', WELL);
  await until('an event arrives', async () => {
    await n1.start([`c${performance.now()}`]);
    return /started on n1/.test(await page.innerText('#feed'));
  });
  assert(!(page.url() + (await page.content()) + JSON.stringify(await page.context().storageState())).includes(TOKEN));
  await page.click('#forget-token');
  await page.reload();
  await shows(page, '#sign-in', /asks for a token/);
});

test('the pass of a link leaves the address bar, and ends with its node', async (t) => {
  const [n1] = await startCluster(t, 1);
  const page = await open(t, n1.admin);
  await shows(page, '#summary', WELL);
  assert.doesNotMatch(page.url(), /pass/);
  await n1.kill();
  const other = await startNode('n2', ['--admin', new URL(n1.admin).host]);
  t.after(other.kill);
  await shows(page, '#sign-in', /process-hub page/);
});

test('commands work by keyboard, and only after a confirmation', async (t) => {
  const [n1] = await startCluster(t, 2);
  await n1.start(named(20));
  const page = await open(t, n1.admin);
  const press = async (/** @type {string[]} */ ...keys) => {
    for (const key of keys) await page.keyboard.press(key);
  };
  await lists(page, named(20));
  await press('/', 'c', '1');
  await lists(page, named(20).filter((id) => id.startsWith('c1')));
  await press('ArrowDown', 'j', 'ArrowDown', 'k', 'Enter');
  await shows(page, '#detail', /^c10 .*by the consistent hash/);
  const home = async () => (await n1.ask('/hubs/demo/children/c10')).placements[0].node;
  const target = (await home()) === 'n1' ? 'n2' : 'n1';

  // Enter alone cancels.
  await press('s', 'Enter', 'm', 'Shift+Tab', 'Tab', 'Tab', 'Enter');
  await shows(page, '#toast p', new RegExp(`c10 runs on ${target}`));
  await shows(page, '#detail', new RegExp(`pinned it to ${target}`));
  await shows(page, '#feed', new RegExp(`c10 moved from n. to ${target}`));
  assert.equal(await home(), target);
  await press('s', 'Tab', 'Enter');
  await shows(page, '#children-count', /19 running/);

  for (const [verb, flag, isOn] of [['Cordon', 'cordoned', true], ['Uncordon', 'cordoned', false], ['Drain', 'draining', true], ['Undrain', 'draining', false]]) {
    const isSet = async () => (await n1.ask('/hubs/demo/steering')).nodes.n1[String(flag)];
    await page.locator('#nodes').getByRole('button', { name: String(verb), exact: true }).press('Enter');
    await shows(page, '#confirm', new RegExp(`^${verb} n1\\?`));
    assert.equal(await isSet(), !isOn);
    await press('Tab', 'Enter');
    await shows(page, card('n1'), verb === 'Drain' ? / 0 running drained/ : isOn ? /cordoned/ : /running Cordon Drain/);
    assert.equal(await isSet(), isOn);
  }

  const background = () => page.evaluate(() => getComputedStyle(document.body).backgroundColor);
  const light = await background();
  await page.emulateMedia({ colorScheme: 'dark' });
  assert.notEqual(await background(), light);
  await press('t');
  assert.equal(await background(), light);
});

test('durable children are listed with their shards, states and nodes', async (t) => {
  const [n1] = await startCluster(t, 2, ['--store', `sqlite:${path.join(folder, 'store.db')}`]);
  const ids = [...named(105, 't'), 'u'];
  await Promise.all(ids.map((id) => n1.ask(`/hubs/demo/durable/tally/${id}/call`, { add: Number.MAX_SAFE_INTEGER })));
  await n1.ask('/hubs/demo/durable/tally/t10/call', { add: 2 });
  const page = await open(t, n1.admin);
  await shows(page, '#tabs', /Ordinary 0 tally durable Shards 256/);
  await shows(page, card('n2'), /^n2 up \d+ shards$/);
  await lists(page, ids.slice(0, 100));
  await page.keyboard.press('n');
  await lists(page, ids.slice(100));
  await page.fill('#search', 't10');
  await lists(page, ['t10', 't100', 't101', 't102', 't103', 't104']);
  await page.locator('#rows tr').first().click();
  await shows(page, '#detail', /Shard tally\.shard\.\d+ Runs on n. Why .*"value":9007199254740993/);
  await page.getByRole('button', { name: 'Migrate its shard' }).click();
  const target = await page.inputValue('#target');
  await page.click('#confirm-yes');
  await shows(page, '#rows', new RegExp(`^t10 tally\\.shard\\.\\d+ ${target} `));
  await page.reload();
  await shows(page, '#detail', new RegExp(`^t10 .*Runs on ${target}`));
});

test('the calls through another node are shown by kind, and lead to the busiest child', async (t) => {
  const [n1, n2] = await startCluster(t, 2, ['--store', `sqlite:${path.join(folder, 'calls.db')}`]);
  await n1.start(['c1']);
  const call = (/** @type {string} */ child) => n2.ask(`/hubs/demo/${child}/call`, { add: 1 }).catch(() => {});
  await n2.ask('/hubs/demo/durable/tally/<b>/call', { later: { add: 1, after_ms: 3_600_000 } });
  const page = await open(t, n1.admin);
  (async () => {
    const children = ['children/c1', ...['<b>', '<b>', 'calm'].map((id) => `durable/tally/${id}`)];
    while (!page.isClosed()) await Promise.all([...children.map(call), sleep(200)]);
  })();
  await shows(page, '#traffic', /from all nodes.*counter Busiest c1 .*tally durable Busiest <b> \S+ calm .* 0 errors\/s [\d.]+ m?s median/);
  await shows(page, '#traffic', /Its turns [1-9][\d.]* turns\/s .* 0 failures\/s/);
  for (const width of [1_280, 390]) {
    await page.setViewportSize({ width, height: 900 });
    const cut = await page.locator('html, .chart p').evaluateAll((all) => all.filter((it) => it.scrollWidth > it.clientWidth).length);
    assert.equal(cut, 0, `figures are cut off at ${width} px`);
  }
  await page.setViewportSize({ width: 1_440, height: 900 });
  await page.locator('#kinds').getByRole('button', { name: '<b>' }).click();
  await shows(page, '#detail', /Alarms later-1 at .*Events \d+ \{"value":\d+\}/);
  await n2.ask('/hubs/demo/drain', {});
  await shows(page, '#feed', /\d+ shards moved from n2 to n1/);
  await page.keyboard.press('f');
  await shows(page, '#findings', /Checked n1, n2.*warning Drained n2 reported by n1, n2/);
});

test('the page works behind a plain nginx, also under a prefix', async (t) => {
  const [file, port] = [path.join(folder, 'proxied-token'), await freePort()];
  writeFileSync(file, TOKEN, { mode: 0o600 });
  const [n1] = await startCluster(t, 1, ['--admin-token-file', file, '--admin-host', 'localhost']);
  const prefixed = recipe('reference/admin-api.md', 'nginx').replace('http://127.0.0.1:7501', n1.admin);
  await startNginx(t, folder, port, `server { listen 127.0.0.1:${port}; location / { proxy_pass ${n1.admin}; } ${prefixed} }`);
  const proxy = `http://localhost:${port}/`;
  assert.equal((await fetch(`${proxy}v1/hubs`)).status, 401);
  for (const [url, verb] of [[proxy, 'Cordon'], [`${proxy}hub/`, 'Uncordon']]) {
    const page = await open(t, url, url);
    const stream = page.waitForResponse(/events$/);
    await page.fill('#token', TOKEN);
    await page.keyboard.press('Enter');
    await stream;
    // A single event would stay in the proxy's buffer.
    await (verb === 'Cordon' ? n1.start(['c1']) : n1.ask('/hubs/demo/children/c1', undefined, 'DELETE'));
    await shows(page, '#feed', /c1 (started|ended) on n1/);
    await page.getByRole('button', { name: verb }).click();
    await page.click('#confirm-yes');
    await shows(page, '#feed', new RegExp(`n1 was ${verb}ed`, 'i'));
  }
  for (const id of ['a/b', 'a//../b c+%?']) {
    await n1.start([id]);
    const child = `${proxy}hub/v1/hubs/demo/children/${encodeURIComponent(id)}?x=1`;
    const row = await (await fetch(child, { headers: { authorization: `Bearer ${TOKEN}` } })).json();
    assert.equal(row.spec?.id, id, JSON.stringify(row));
  }
});

test('a failing store is named, and clears', async (t) => {
  const [mounted, away] = [path.join(folder, 'mounted'), path.join(folder, 'away')];
  mkdirSync(mounted);
  const [n1] = await startCluster(t, 1, ['--store', `sqlite:${path.join(mounted, 'store.db')}`]);
  const page = await open(t, n1.admin);
  await shows(page, '#condition', WELL);
  await shows(page, '#no-rows', /stored with its first call/);
  renameSync(mounted, away);
  await shows(page, '#banners', /Store (down|failing) on n1.*moved or deleted/);
  await shows(page, '#condition', /Store failing/);
  renameSync(away, mounted);
  await shows(page, '#condition', WELL);
});

test('a large registry is searched and paged, and explains a child that cannot run', async (t) => {
  const [n1] = await startCluster(t, 1);
  const page = await open(t, n1.admin);
  const ids = named(CHILDREN);
  for (let at = 0; at < ids.length; at += 2_000) await n1.start(ids.slice(at, at + 2_000));
  await lists(page, ids.slice(0, 100));
  await shows(page, '#range', new RegExp(`^1–100 of ${CHILDREN.toLocaleString('en')}$`));

  /**
   * @param {string} what
   * @param {() => Promise<unknown>} act
   * @param {string[]} wanted
   */
  async function leadsTo(what, act, wanted) {
    const began = performance.now();
    await act();
    await lists(page, wanted);
    t.diagnostic(`${what} among ${CHILDREN} took ${Math.round(performance.now() - began)} ms`);
  }
  await leadsTo('the next page', () => page.keyboard.press('n'), ids.slice(100, 200));
  await leadsTo('the previous page', () => page.keyboard.press('p'), ids.slice(0, 100));
  await leadsTo('a search', () => page.fill('#search', 'C77'), ids.filter((id) => id.includes('c77')).slice(0, 100));
  assert((await page.locator('*').count()) < 3_000, 'the page holds one page of rows');

  await n1.ask('/hubs/demo/children', { children: [{ id: 'picky', kind: 'counter', args: 0, requires: ['gpu'] }], await: false });
  await page.getByRole('button', { name: 'Show the 1 not running' }).click();
  await lists(page, ['picky']);
  await page.locator('#rows tr').click();
  await shows(page, '#detail', /Why .*requires a node with these labels: gpu.*No eligible node.*Requires gpu/);
});

test('each hub of a node has its own view and address', async (t) => {
  const [n1] = await startCluster(t, 1, ['--hub', 'demo', '--hub', 'other']);
  await n1.start(['c1']);
  const page = await open(t, n1.admin);
  await lists(page, ['c1']);
  await page.selectOption('#hub', 'other');
  await shows(page, '#no-rows', /no children yet/);
  assert.match(page.url(), /#hub=other$/);
  await page.goto(`${n1.admin}/v1/page/#hub=demo&child=c1`);
  await shows(page, '#detail', /^c1 .*Runs on n1/);
  await page.goto(`${n1.admin}/v1/page/#hub=<i>gone</i>&child=c1`);
  await shows(page, '#banners', /n1 is not in the hub <i>gone<\/i>, so the page shows demo/);
});

test('a crash is no move, and its finding names the node that is down', async (t) => {
  const [n1, , n3] = await startCluster(t, 3);
  await n1.start(named(200));
  const page = await open(t, n1.admin);
  await shows(page, '#summary', /200 running/);
  await n3.kill();
  await shows(page, '#feed', /children restarted on n2 without their state, after the loss of n3/);
  await shows(page, '#banners', /^Node down\. Nodes are down: n3\. Restart or reconnect them/);
  await shows(page, '#rows', /^(c\d+ counter n[12] running ?){100}$/);
  assert.doesNotMatch(await page.innerText('#feed'), /moved/);

  const entry = page.locator('#feed li', { hasText: 'restarted on n2' }).first();
  await entry.getByRole('button', { name: 'Show' }).click();
  assert.equal(await entry.locator('.id').count(), parseInt(await entry.locator('strong').innerText()));
  await page.keyboard.press('f');
  await shows(page, '#findings', /Node down n3 reported by n1, n2/);
});

test('a quick restart is named, and an orderly leave is a move', async (t) => {
  const [n1, n2] = await startCluster(t, 2);
  await n1.start(named(40));
  const page = await open(t, n1.admin);
  await shows(page, '#summary', /40 running/);
  await n2.kill();
  const again = await startNode('n2', ['--listen', n2.listen, '--join', n1.listen]);
  t.after(again.kill);
  await shows(page, '#feed', /n2 has restarted/);
  await shows(page, '#feed', /without their state, after the loss of n2/);
  await shows(page, card('n2'), /up [1-9]\d* running/);
  await page.keyboard.press('f');
  await shows(page, '#findings', /Node lost n2/);

  await page.reload();
  await shows(page, '#summary', /40 running/);
  await again.leave();
  await shows(page, card('n1'), /40 running/);
  await shows(page, '#feed', /children moved from n2 to n1/);
  assert.doesNotMatch(await page.innerText('#feed'), /state|went down/);
});

test('without handover, a drain restarts the children', async (t) => {
  const [n1, n2] = await startCluster(t, 2, ['--migration', 'cold:handover=false']);
  await n1.start(named(20));
  const page = await open(t, n1.admin);
  await shows(page, '#summary', /20 running/);
  await n2.ask('/hubs/demo/drain', {});
  await shows(page, '#feed', /children of n2 restarted on n1 without their state This hub has no handover/);
  assert.doesNotMatch(await page.innerText('#feed'), /moved/);
});

test('a node is drained only once it is empty in all its hubs', async (t) => {
  const [n1] = await startCluster(t, 2, ['--hub', 'demo', '--hub', 'other']);
  const picky = '<b>picky</b>';
  await n1.ask('/hubs/demo/labels', { labels: ['gpu'] });
  await n1.start(named(20));
  await n1.start([picky], { requires: ['gpu'] });
  await n1.ask('/hubs/other/children', { children: named(20).map((id) => ({ id, kind: 'counter', args: 0 })) });
  const page = await open(t, n1.admin);
  await page.getByRole('button', { name: 'Drain', exact: true }).click();
  await shows(page, '#confirm', /1 cannot move\. <b>picky<\/b> stays: no other node .*\(gpu\).*children of the hub other/);
  await page.click('#confirm-yes');
  await shows(page, card('n1'), / 1 running draining .*<b>picky<\/b> stays, because no other node/);

  await n1.ask('/hubs/demo/children', { ids: [picky] }, 'DELETE');
  await shows(page, card('n1'), / 0 running draining gpu n1 is not drained yet: hub other still has \d+ children there/);
  await n1.ask('/hubs/other/drain', {});
  await shows(page, card('n1'), / 0 running drained/);
});

test('a search ignores spaces around it and any case, and a second stop is explained', async (t) => {
  const [n1] = await startCluster(t, 1);
  await n1.start(['Crème', 'Straße', 'counter-17', 'counter-2']);
  const page = await open(t, n1.admin);
  for (const [text, id] of [['CRÈME', 'Crème'], ['STRASSE', 'Straße'], ['counter-17 ', 'counter-17']]) {
    await page.fill('#search', text);
    await lists(page, [id]);
  }

  await page.locator('#rows tr').click();
  await page.getByRole('button', { name: 'Stop', exact: true }).click();
  await n1.ask('/hubs/demo/children/counter-17', undefined, 'DELETE');
  await page.click('#confirm-yes');
  await shows(page, '#confirm-problem', /^The hub has no such child any more/);
});

test('the page says when its node is gone, and a stale question changes nothing', async (t) => {
  const [n1] = await startCluster(t, 1);
  // Unlike the pass in a link, the token also holds for the next node at this address.
  const page = await open(t, n1.admin, n1.admin);
  await page.fill('#token', TOKEN);
  await page.keyboard.press('Enter');
  await page.getByRole('button', { name: 'Cordon' }).click();
  await n1.kill();
  await shows(page, '#banners', /No live data/);
  const other = await startNode('n2', ['--admin', new URL(n1.admin).host]);
  t.after(other.kill);
  await shows(page, '#link', /Live as seen by n2/);
  await page.click('#confirm-yes');
  await shows(page, '#confirm', /^Cordon n1\?.*meant for another node/);
  assert.equal((await other.ask('/hubs/demo/steering')).nodes.n2.cordoned, false);
  await shows(page, '#feed', /reconnected/);
});
