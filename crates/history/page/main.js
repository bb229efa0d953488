// Handles user input and starts the page.

const KEYS = [
  ['← →', 'one step back, one on; with shift, ten'],
  ['[ ]', 'the step before, the step after on the same node'],
  ['Home End', 'first step, last step'],
  ['space', 'play, pause'],
  ['v', 'to the violation'],
  ...(beside ? [['d', 'to where the two runs part: the first step that only one of them has'], ['b', 'to the run beside it, and back']] : []),
  ['c', 'only the causal past of the chosen step (of the violation: v, then c)'],
  ['/', 'search for steps with all these words; Enter and n go to the next match, p to the one before; Esc ends it'],
  ['m', 'with or without chatter: probes, keepalives, and questions such as the live page’s'],
  ['+ −', 'zoom; the wheel does, too'],
  ['0', 'the whole run'],
  ['z', 'zoom to the chosen step'],
  ['s', 'all of the node’s state, or what the step changed'],
  ['e', 'export for ShiViz or Mermaid'],
  ['t', 'light, dark'],
  ['?', 'these keys'],
];

function choose(at, follow) {
  if (!run.steps.length) return;
  run.at = Math.max(0, Math.min(run.steps.length - 1, at));
  const t = run.steps[run.at].t;
  if (follow && (t < view.t0 || t > view.t1)) look(t - (view.t1 - view.t0) / 2, t + (view.t1 - view.t0) / 2);
  $('scrub').max = run.steps.length - 1;
  $('scrub').value = run.at;
  $('where').textContent = `${run.firstStep + run.at} of ${run.firstStep + run.steps.length - 1} · ${seconds(t)}`;
  showStep(); showState(); reveal(); inSight(); redraw();
  addressStep();
}
// The URL links to the selected step. Browsers limit the rate of URL changes, so the update is debounced.
let linking;
function addressStep() {
  clearTimeout(linking);
  linking = setTimeout(() => window.history.replaceState(null, '', `#${run.history.key}@${run.firstStep + run.at}`), 200);
}
// Scrolls the selected step's lane into view if not all lanes fit.
function inSight() {
  const { region, tops } = run, top = tops?.[run.steps[run.at].lane];
  if (!top || region.needed <= region.height) return;
  const over = top.y - region.top, under = top.y + top.h - region.top - region.height;
  if (over < 0 || under > 0) view.down = Math.max(0, view.down + (over < 0 ? over : under));
}
// Switches to the other run. Selects the same step number before the runs diverge, and the same time after that.
function turn() {
  if (!beside) return;
  const was = run, at = run.at, t = run.steps[at]?.t ?? 0;
  if (run.past) togglePast();
  run = runs[1 - runs.indexOf(was)];
  relist();
  const number = was.firstStep + at;
  choose(number < beside.parts ? run.place(number) : Math.min(run.firstAt(t), run.steps.length - 1), true);
  relist();
}
function toParting() {
  if (!beside) return;
  choose(parting[runs.indexOf(run)], true);
  aroundParting();
}
// Zooms to the range from the runs' divergence to the violation, plus a margin.
function aroundParting() {
  const from = partingTime(), to = Math.max(from, ...runs[0].pins.map((pin) => pin.t));
  const margin = Math.max((to - from) * .35, 5e3);
  look(from - margin, to + margin);
}

function look(t0, t1) {
  const least = 20, wide = Math.max(least, Math.min(end - start || least, t1 - t0));
  view.t0 = Math.max(start - wide * .02, Math.min(t0, end - wide * .9));
  view.t1 = view.t0 + wide;
  redraw();
}
const zoom = (factor, t) => look(t - (t - view.t0) * factor, t + (view.t1 - t) * factor);
const around = (at) => { const t = run.steps[at].t, wide = Math.min((end - start) / 4, 2e6); look(t - wide * .7, t + wide * .3); };

// Recomputes which steps the list and the canvas show.
function relist() {
  for (const it of runs) {
    const keep = [];
    for (let at = 0; at < it.steps.length; at++) {
      if (it.past ? !it.past[at] : view.only >= 0 && it.steps[at].lane !== view.only) continue;
      if (!view.chatter && at !== it.at && it.isChatter(at)) continue;
      if (it.hits && !it.hits[at]) continue;
      keep.push(at);
    }
    it.listed = keep;
  }
  const count = run.listed.length;
  document.documentElement.dataset.listed = count;
  $('matches').textContent = !run.hits ? '' : count === 1 ? '1 step' : `${count} steps`;
  $('none').textContent = count ? '' : whyNoneIsListed();
  reveal(); redraw();
}

function whyNoneIsListed() {
  const lane = run.lanes[view.only];
  if (lane?.remote) return `The steps of ${lane.name} are in its own record. Search for ${lane.name} to see the messages from it.`;
  return `No step matches.${view.chatter ? '' : ' m includes the chatter.'}`;
}

function search() {
  const terms = $('search').value.toLowerCase().match(/\S+/g) ?? [];
  for (const it of runs) it.search(terms);
  relist();
}
function nextListed(direction) {
  const index = below(run.listed, run.at), exact = run.listed[index] === run.at;
  const target = direction > 0 ? run.listed[exact ? index + 1 : index] : run.listed[index - 1];
  if (target !== undefined) choose(target, true);
}
function sameLane(direction) {
  const list = run.byLane[run.steps[run.at].lane], index = below(list, run.at) + direction;
  if (list[index] !== undefined) choose(list[index], true);
}
function togglePast() {
  run.past = run.past ? null : run.pastOf(run.at);
  $('past').setAttribute('aria-pressed', Boolean(run.past));
  notice();
  relist();
}
function toggleChatter() {
  view.chatter = !view.chatter;
  $('chatter').setAttribute('aria-pressed', view.chatter);
  relist();
}
function toPin() {
  if (!runs[0].pins.length) return;
  if (run !== runs[0]) turn();
  const now = run.pins.findIndex((pin) => pin.at === run.at);
  const pin = run.pins[(now + 1) % run.pins.length];
  choose(pin.at, true);
  around(pin.at);
}

let playing = null;
function play() {
  if (playing) { clearInterval(playing); playing = null; } else {
    playing = setInterval(() => {
      const was = run.at;
      nextListed(1);
      if (run.at === was) play();
    }, 120);
  }
  $('play').textContent = playing ? 'stop' : 'play';
}
function theme() {
  const root = document.documentElement;
  root.dataset.theme = colours.dark ? 'light' : 'dark';
  readColours(); drawLegend(); redraw();
}

function notice() {
  const words = [];
  const more = run.history.repeat.includes('process-hub-sim') ? ' Keep more with --history-steps.' : '';
  if (run.firstStep > 0) words.push(`The first ${run.firstStep} steps were left out: the page holds the last ${run.steps.length}.${more}`);
  if (run.past) words.push(`Only what step ${run.firstStep + run.at} can have been caused by is shown. c shows all again.`);
  if (drawnWords) words.push(drawnWords);
  $('notice').textContent = words.join(' ');
  $('notice').hidden = !words.length;
}

function drawLegend() {
  const box = $('legend');
  box.replaceChildren();
  const sample = (label, paint) => {
    const wrap = make('span'), c = document.createElement('canvas');
    c.width = 68; c.height = 28; c.style.width = '34px'; c.style.height = '14px';
    const g = c.getContext('2d'); g.scale(2, 2); paint(g);
    wrap.append(c, label); box.append(wrap);
  };
  const line = (fate) => (g) => {
    g.strokeStyle = g.fillStyle = fate === 'lost' ? colours.bad : colours.message; g.lineWidth = 1.3;
    g.setLineDash(fate === 'lost' ? [4, 2] : fate === 'under_way' ? [1.5, 3] : fate === 'copy' ? [6, 2, 2, 2] : []);
    g.beginPath(); g.moveTo(1, 7);
    if (fate === 'late') g.quadraticCurveTo(18, -2, 30, 9); else g.lineTo(fate === 'lost' ? 20 : 30, 7);
    g.stroke(); g.setLineDash([]);
    const head = (px, full) => { g.beginPath(); g.moveTo(px + 2, fate === 'late' ? 10 : 7); g.lineTo(px - 5, 4); g.lineTo(px - 5, 10); g.closePath(); if (full) g.fill(); else { g.fillStyle = colours.back; g.fill(); g.stroke(); } };
    if (fate === 'arrived') head(30, true);
    if (fate === 'late') head(29, false);
    if (fate === 'unknown') { g.beginPath(); g.arc(28, 7, 3, 0, 7); g.stroke(); }
    if (fate === 'copy') { head(30, true); head(24, true); }
    if (fate === 'lost') { g.beginPath(); g.moveTo(17, 3); g.lineTo(25, 11); g.moveTo(25, 3); g.lineTo(17, 11); g.stroke(); }
  };
  sample('arrived', line('arrived')); sample('late', line('late')); sample('lost', line('lost')); sample('copy', line('copy')); sample('under way', line('under_way'));
  if (runs[0].lanes.some((lane) => lane.remote)) sample('not known', line('unknown'));
  const shade = (kind) => (g) => { if (kind === 'down') { g.fillStyle = colours.down; g.fillRect(1, 1, 32, 12); } g.fillStyle = pattern(g, kind); g.globalAlpha = .8; g.fillRect(1, 1, 32, 12); };
  sample('cannot send to a node', shade('cut')); sample('paused', shade('pause')); sample('down', shade('down'));
  const bar = (passive) => (g) => { g.fillStyle = childColour('c1'); g.fillRect(1, 2, 32, 10); if (passive) { g.fillStyle = pattern(g, 'passive'); g.fillRect(1, 2, 32, 10); } };
  sample('a child’s active copy', bar(false)); sample('passive, frozen or standing by', bar(true));
  sample('starting', (g) => { g.strokeStyle = childColour('c1'); g.strokeRect(1.5, 4, 31, 6); });
  sample('hub ready', (g) => { g.fillStyle = colours.good; g.globalAlpha = .55; g.fillRect(1, 4, 32, 6); });
  sample('locked', (g) => { g.fillStyle = pattern(g, 'locked'); g.fillRect(1, 4, 32, 6); g.strokeStyle = colours.bad; g.strokeRect(1, 4, 32, 6); });
}

// ---- mouse

function hit(px, py) {
  let best = null, near = 7;
  for (let index = targets.length - 1; index >= 0; index--) {
    const it = targets[index];
    if (it.kind === 'step') { const d = Math.hypot(it.px - px, it.py - py); if (d < near) { near = d; best = it; } }
    else if (it.kind === 'message') { const d = toSegment(px, py, it) + 2; if (d < near) { near = d; best = it; } }
    else if (!best && px >= it.left && px <= it.right && py >= it.top && py <= it.bottom && !it.low) return it;
  }
  return best ?? targets.findLast((it) => it.low && px >= it.left && px <= it.right && py >= it.top && py <= it.bottom);
}
function toSegment(px, py, { x1, y1, x2, y2 }) {
  const long = (x2 - x1) ** 2 + (y2 - y1) ** 2;
  const part = long ? Math.max(0, Math.min(1, ((px - x1) * (x2 - x1) + (py - y1) * (y2 - y1)) / long)) : 0;
  return Math.hypot(px - x1 - part * (x2 - x1), py - y1 - part * (y2 - y1));
}
let drag = null;
canvas.addEventListener('pointerdown', (event) => { drag = { x: event.offsetX, t0: view.t0, t1: view.t1, moved: false }; canvas.setPointerCapture(event.pointerId); });
canvas.addEventListener('pointermove', (event) => {
  if (drag) {
    if (Math.abs(event.offsetX - drag.x) > 3) drag.moved = true;
    if (drag.moved) { const by = (drag.x - event.offsetX) / (size.w - GUTTER - 8) * (drag.t1 - drag.t0); look(drag.t0 + by, drag.t1 + by); }
    return;
  }
  const it = event.offsetX > GUTTER ? hit(event.offsetX, event.offsetY) : null;
  const was = view.hover?.message;
  view.hover = it && it.kind === 'message' ? it : null;
  if (was !== view.hover?.message) redraw();
  const tip = $('tip');
  tip.hidden = !it;
  canvas.style.cursor = it && it.kind !== 'box' ? 'pointer' : 'default';
  if (it) {
    tip.textContent = it.text;
    tip.style.left = `${Math.max(0, Math.min(event.offsetX + 14, size.w - 390))}px`;
    tip.style.top = `${Math.min(event.offsetY + 16, size.h - 40)}px`;
  }
});
canvas.addEventListener('pointerleave', () => { $('tip').hidden = true; view.hover = null; redraw(); });
canvas.addEventListener('pointerup', (event) => {
  const moved = drag?.moved;
  drag = null;
  if (moved) return;
  const it = hit(event.offsetX, event.offsetY);
  if (it?.run && it.run !== run && it.kind !== 'instance') turn();
  if (it?.kind === 'step') choose(it.at, false);
  else if (it?.kind === 'message') { const message = run.messages[it.message]; choose(message.handledStep >= 0 ? message.handledStep : message.sentStep, false); }
  else if (it?.kind === 'instance') { $('search').value = it.it.child; search(); }
  else choose(nearest(timeAt(event.offsetX)), false);
});
// The listed step nearest in time.
function nearest(t) {
  const index = below(run.listed, run.firstAt(t)), pair = [run.listed[index - 1], run.listed[index]].filter((at) => at !== undefined);
  return pair.sort((a, b) => Math.abs(run.steps[a].t - t) - Math.abs(run.steps[b].t - t))[0] ?? run.at;
}
canvas.addEventListener('wheel', (event) => {
  event.preventDefault();
  if (Math.abs(event.deltaX) > Math.abs(event.deltaY)) { const by = event.deltaX / size.w * (view.t1 - view.t0); look(view.t0 + by, view.t1 + by); }
  else zoom(Math.exp(event.deltaY / 400), timeAt(Math.max(GUTTER, event.offsetX)));
}, { passive: false });
const scrubOverview = (event) => {
  const box = overview.getBoundingClientRect(), t = start + (event.clientX - box.left - GUTTER) / (box.width - GUTTER - 8) * (end - start);
  const half = (view.t1 - view.t0) / 2;
  look(t - half, t + half);
};
overview.addEventListener('pointerdown', (event) => { overview.setPointerCapture(event.pointerId); scrubOverview(event); });
overview.addEventListener('pointermove', (event) => { if (event.buttons) scrubOverview(event); });

// ---- keyboard

document.addEventListener('keydown', (event) => {
  if (event.ctrlKey || event.metaKey || event.altKey) return;
  if (document.querySelector('dialog[open]')) return;
  if (event.target === $('search')) {
    if (event.key === 'Enter') { nextListed(event.shiftKey ? -1 : 1); event.preventDefault(); }
    if (event.key === 'Escape') { $('search').value = ''; search(); canvas.focus(); }
    return;
  }
  if (event.target.matches?.('select, input[type=range]') && event.key.startsWith('Arrow')) return;
  if (event.key === ' ' && event.target.matches?.('button')) return;
  const middle = run.steps[run.at] && run.steps[run.at].t >= view.t0 && run.steps[run.at].t <= view.t1 ? run.steps[run.at].t : (view.t0 + view.t1) / 2;
  const act = {
    ArrowLeft: () => { for (let i = 0; i < (event.shiftKey ? 10 : 1); i++) nextListed(-1); },
    ArrowRight: () => { for (let i = 0; i < (event.shiftKey ? 10 : 1); i++) nextListed(1); },
    Home: () => choose(0, true), End: () => choose(run.steps.length - 1, true),
    '[': () => sameLane(-1), ']': () => sameLane(1),
    ' ': play, v: toPin, d: toParting, b: turn, c: togglePast, m: toggleChatter, n: () => nextListed(1), p: () => nextListed(-1),
    '/': () => $('search').select(), '+': () => zoom(.6, middle), '=': () => zoom(.6, middle), '-': () => zoom(1.7, middle),
    0: () => look(start, end), z: () => around(run.at), s: () => $('whole').click(), e: () => $('export').click(), t: theme,
    '?': () => $('keys').showModal(),
    Escape: () => { if (run.past) togglePast(); $('search').value = ''; search(); },
  }[event.key];
  if (act) { event.preventDefault(); act(); }
});

const on = (id, event, act) => $(id).addEventListener(event, act);
on('first', 'click', () => choose(0, true)); on('last', 'click', () => choose(run.steps.length - 1, true));
on('back', 'click', () => nextListed(-1)); on('on', 'click', () => nextListed(1)); on('play', 'click', play);
on('pin', 'click', toPin); on('parting', 'click', toParting); on('past', 'click', togglePast); on('chatter', 'click', toggleChatter); on('theme', 'click', theme);
on('help', 'click', () => $('keys').showModal());
on('scrub', 'input', () => choose(+$('scrub').value, true));
on('search', 'input', search); on('whole', 'change', showState); on('list', 'scroll', showList);
on('about', 'click', () => $('about').classList.toggle('open'));
on('only', 'change', () => { view.only = +$('only').value; relist(); });
on('export', 'click', () => { $('exports').showModal(); exported('shiviz'); });
on('shiviz', 'click', () => exported('shiviz')); on('mermaid', 'click', () => exported('mermaid'));
on('copy', 'click', () => { $('text').select(); navigator.clipboard?.writeText($('text').value).catch(() => document.execCommand('copy')); });
window.addEventListener('resize', () => { redraw(); showList(); });
window.addEventListener('hashchange', () => fromLink());
matchMedia('(prefers-color-scheme: dark)').addEventListener('change', () => { readColours(); drawLegend(); redraw(); });

// A link names the run and the step: `#seed@step`.
function fromLink() {
  const found = /^#(.*)@(\d+)$/.exec(decodeURIComponent(location.hash));
  if (!found) return false;
  const named = runs.find((it) => it.history.key === found[1]);
  if (!named) {
    $('notice').hidden = false;
    $('notice').textContent = `The link is to a step of ${found[1]}; this page shows ${run.history.key}.`;
    return false;
  }
  if (named !== run) turn();
  choose(+found[2] - run.firstStep, true);
  return true;
}

// ---- startup

$('title').textContent = run.history.title;
const began = whole.began_ms ? `began on ${new Date(whole.began_ms).toISOString().slice(0, 10)} at ${timeOfDay(0)} UTC · ` : '';
$('about').textContent = `${began}${run.history.about}${run.history.repeat ? ` · repeat: ${run.history.repeat}` : ''}`;
$('about').title = $('about').textContent;
// A single node's flight record is not checked by oracles, so it gets no verdict.
$('verdict').textContent = run.pins.length === 0 ? (whole.began_ms || run.lanes.some((lane) => lane.remote) ? '' : 'nothing was violated') : run.pins.map((pin) => `${pin.rule} violated`).filter((it, at, all) => all.indexOf(it) === at).join(', ');
$('verdict').className = run.pins.length ? 'bad' : 'good';
$('pin').hidden = !run.pins.length;
$('parting').hidden = $('beside').hidden = !beside;
if (beside) showBeside();
showStory();
$('only').append(new Option('every node', -1), ...run.lanes.map((lane, index) => new Option(lane.name, index)));
for (const [keys, what] of KEYS) {
  const row = make('tr'), cell = make('td');
  keys.split(' ').forEach((key) => cell.append(make('kbd', key), ' '));
  row.append(cell, make('td', what));
  $('keytable').append(row);
}
readColours();
drawLegend();
notice();
relist();
if (fromLink()) around(run.at);
else {
  choose(run.pins.length ? run.pins[0].at : 0, false);
  if (beside) aroundParting(); else if (story.lines.length) aroundStory(); else if (run.pins.length) around(run.pins[0].at); else look(start, end);
}
document.documentElement.dataset.ready = 'yes';
