// Draws the timeline's lanes on a canvas, with the comparison run below. Keeps the drawn positions for hit testing.

const view = { t0: start, t1: end, down: 0, chatter: false, only: -1, hover: null };
const canvas = document.getElementById('lanes'), overview = document.getElementById('overview');
const GUTTER = 86, LEFT = GUTTER + 8, AXIS = 26, BAND = 22, BAR = 13, LEAST = 20, MOST_ROWS = 7, MOST_DRAWN = 2500;
let colours = {}, targets = [], size = { w: 0, h: 0 }, drawn = { messages: 0, left: 0 };
const FONT = '11px system-ui, sans-serif', SMALL = '10px system-ui, sans-serif';

function readColours() {
  const style = getComputedStyle(document.documentElement);
  for (const name of ['back', 'panel', 'ink', 'soft', 'line', 'faint', 'accent', 'bad', 'good', 'warn', 'message', 'hatch', 'pause', 'down'])
    colours[name] = style.getPropertyValue(`--${name}`).trim();
  colours.dark = getComputedStyle(document.body).backgroundColor.match(/\d+/g).slice(0, 3).reduce((sum, c) => sum + +c, 0) < 380;
  patterns = {};
}
let patterns = {};
// A hatch pattern, so that shadings differ in their lines and not only in colour.
function pattern(g, kind) {
  if (patterns[kind]) return patterns[kind];
  const tile = document.createElement('canvas'), step = 8;
  tile.width = tile.height = step;
  const p = tile.getContext('2d');
  p.lineWidth = 1.2;
  p.strokeStyle = { cut: colours.hatch, pause: colours.pause, down: colours.soft, locked: colours.bad, passive: colours.panel }[kind];
  p.globalAlpha = kind === 'down' ? .35 : kind === 'locked' || kind === 'passive' ? .95 : .6;
  p.beginPath();
  if (kind === 'pause') { p.moveTo(2, 0); p.lineTo(2, step); p.moveTo(6, 0); p.lineTo(6, step); }
  else if (kind === 'cut' || kind === 'locked' || kind === 'passive') {
    for (const x of [-step, 0, step]) { p.moveTo(x - 1, step + 1); p.lineTo(x + step + 1, -1); }
  } else { for (const x of [0, step]) { p.moveTo(x - 1, step + 1); p.lineTo(x + 1 + step, -1); p.moveTo(x - step - 1, -1); p.lineTo(x + 1, step + 1); } }
  p.stroke();
  return patterns[kind] = g.createPattern(tile, 'repeat');
}
// Hashes a name to a hue, so that similar names get very different colours.
const hueOf = (text) => { let h = 7; for (const c of text) h = (h * 31 + c.codePointAt(0)) % 100003; return h * 137.508 % 360; };
const childColour = (child) => `hsl(${hueOf(child)} ${colours.dark ? '42% 42%' : '55% 72%'})`;

const x = (t) => LEFT + (t - view.t0) / Math.max(1, view.t1 - view.t0) * (size.w - LEFT - 8);
const timeAt = (px) => view.t0 + (px - LEFT) / (size.w - LEFT - 8) * (view.t1 - view.t0);
// The y coordinate of a lane's baseline, where message arrows start and end.
const lineOf = (run, lane) => run.tops[lane].line;

// Divides the height equally among the runs, and among each run's lanes by their number of instance rows. If space is
// short, the selected node's lane has priority.
function layOut() {
  const each = (size.h - AXIS - 4 - BAND * (runs.length - 1)) / runs.length;
  runs.forEach((run, index) => {
    const rows = run.lanes.map((_, lane) => Math.min(MOST_ROWS, 1 + run.spans[lane].shown.reduce((most, it) => Math.max(most, it.row), -1)));
    const wanted = rows.map((count, lane) => (run.lanes[lane].remote ? 32 : 48) + count * (BAR + 2)), sum = wanted.reduce((a, b) => a + b, 0);
    const chosen = each < sum && run.lanes[view.only] ? view.only : -1, fixed = Math.min(wanted[chosen] ?? 0, each / 2);
    const scale = Math.min(3, (each - fixed) / Math.max(1, sum - (wanted[chosen] ?? 0)));
    const heights = wanted.map((it, lane) => (lane === chosen ? fixed : Math.max(LEAST, it * scale)));
    run.region = { top: AXIS + index * (each + BAND), height: each, needed: heights.reduce((a, b) => a + b, 0) };
    let y = run.region.top - Math.min(view.down, Math.max(0, run.region.needed - each));
    run.tops = heights.map((h, lane) => {
      // Use tighter spacing in a low lane.
      const tight = h < 48, line = y + (tight ? 9 : 16), bars = line + (tight ? 13 : 18);
      const top = { y, h, line, bars, tight, rows: Math.max(0, Math.min(rows[lane], Math.floor((y + h - bars) / (BAR + 2)))) };
      y += h;
      return top;
    });
  });
}

function fit(element) {
  const ratio = window.devicePixelRatio || 1, box = element.getBoundingClientRect();
  const w = Math.max(50, Math.floor(box.width)), h = Math.max(20, Math.floor(box.height));
  if (element.width !== Math.round(w * ratio) || element.height !== Math.round(h * ratio)) {
    element.width = Math.round(w * ratio); element.height = Math.round(h * ratio);
  }
  const g = element.getContext('2d');
  g.setTransform(ratio, 0, 0, ratio, 0, 0);
  g.clearRect(0, 0, w, h);
  return { g, w, h };
}

let planned = false;
function redraw() {
  if (planned) return;
  planned = true;
  requestAnimationFrame(() => { planned = false; draw(); drawOverview(); });
}

function draw() {
  const { g, w, h } = fit(canvas);
  size = { w, h };
  targets = [];
  layOut();
  g.font = '11px system-ui, sans-serif';
  g.textBaseline = 'middle';
  g.save();
  g.beginPath(); g.rect(GUTTER, 0, w - GUTTER, h); g.clip();
  drawAxis(g);
  g.restore();
  drawn = { messages: 0, left: 0 };
  const was = drawnWords;
  runs.forEach((run) => drawRun(g, run));
  runs.forEach((run) => drawPins(g, run));
  drawParting(g);
  drawnWords = drawn.left ? `${drawn.messages} of ${drawn.messages + drawn.left} messages are drawn, those that were lost, late or copies first: zoom in for all.` : '';
  if (was !== drawnWords) notice();
}
let drawnWords = '';

function drawRun(g, run) {
  const { top, height } = run.region;
  const within = (left, paint) => { g.save(); g.beginPath(); g.rect(left, top, size.w - left, height); g.clip(); paint(); g.restore(); };
  within(GUTTER, () => {
    run.lanes.forEach((_, lane) => drawGround(g, run, lane));
    const { came, others } = messagesIn(run);
    // Draw delivered messages first, so that they do not hide the instance bars.
    drawMessages(g, run, came);
    run.lanes.forEach((_, lane) => { drawCuts(g, run, lane); drawQuorum(g, run, lane); drawInstances(g, run, lane); });
    drawMessages(g, run, others);
    drawPhases(g, run);
    drawChosenMessages(g, run);
    drawSteps(g, run);
    drawChosen(g, run);
  });
  within(0, () => run.lanes.forEach((lane, index) => drawName(g, run, lane, index)));
}

function visible(a, b) { return b >= view.t0 && a <= view.t1; }
function box(g, from, to, y, h) {
  const left = Math.max(GUTTER - 2, x(from)), right = Math.min(size.w + 2, x(to));
  g.rect(left, y, Math.max(1, right - left), h);
  return [left, right];
}

function drawGround(g, run, lane) {
  const { y, h, line } = run.tops[lane], s = run.spans[lane], { name } = run.lanes[lane];
  if (lane % 2) { g.fillStyle = colours.faint; g.globalAlpha = .45; g.fillRect(GUTTER, y, size.w, h); g.globalAlpha = 1; }
  const shade = (list, kind, words) => {
    for (const [from, to, extra] of list) {
      if (!visible(from, to)) continue;
      g.beginPath();
      const [left, right] = box(g, from, to, y + 1, h - 2);
      if (kind === 'down') { g.fillStyle = colours.down; g.globalAlpha = .85; g.fill(); g.globalAlpha = 1; }
      g.fillStyle = pattern(g, kind); g.globalAlpha = kind === 'cut' ? .55 : .8; g.fill(); g.globalAlpha = 1;
      targets.push({ run, kind: 'box', left, right, top: y, bottom: y + h, low: true, text: `${name} ${words(extra)}: ${span(to - from)}, from ${seconds(from)}` });
    }
  };
  // Each cut link is shaded separately, so overlapping cuts look darker.
  shade(s.cut, 'cut', (peer) => `cannot send to ${run.lanes[peer].name}`);
  shade(s.pause, 'pause', () => 'handles nothing (paused)');
  shade(s.down, 'down', () => 'is down');
  g.strokeStyle = colours.line; g.lineWidth = 1;
  g.beginPath(); g.moveTo(GUTTER, line + .5); g.lineTo(size.w, line + .5); g.stroke();
}

// Labels the shaded spans, if there is room above the baseline.
function drawCuts(g, run, lane) {
  const { y, tight } = run.tops[lane], s = run.spans[lane];
  if (tight) return;
  g.font = SMALL;
  let clear = -Infinity;
  const words = [...s.down.map((it) => [...it, 'down']), ...s.pause.map((it) => [...it, 'paused']), ...s.cut.map(([a, b, peer]) => [a, b, `✂ ${run.lanes[peer].name}`])];
  for (const [from, to, text] of words.sort((a, b) => a[0] - b[0])) {
    if (!visible(from, to)) continue;
    const left = Math.max(GUTTER + 3, x(from) + 3), wide = g.measureText(text).width;
    if (left < clear || left + wide > x(to)) continue;
    grounded(g, left, y + 6.5, text, colours.soft);
    clear = left + wide + 8;
  }
  g.font = FONT;
}
// Draws text on a plain background, so that lines and stripes do not obscure it.
function grounded(g, left, middle, text, colour) {
  const wide = g.measureText(text).width;
  g.fillStyle = colours.back; g.globalAlpha = .75; g.fillRect(left - 2, middle - 5.5, wide + 4, 11); g.globalAlpha = 1;
  g.fillStyle = colour; g.fillText(text, left, middle + .5);
}

function drawQuorum(g, run, lane) {
  const { line, tight } = run.tops[lane], y = line + (tight ? 5 : 8), tall = tight ? 5 : 7;
  for (const [from, to, value] of run.spans[lane].quorum) {
    if (!visible(from, to)) continue;
    const [phase, count, epoch] = value.split('|');
    g.beginPath();
    const [left, right] = box(g, from, to, y, tall);
    g.fillStyle = colours.back; g.fill();
    g.fillStyle = phase === 'locked' ? pattern(g, 'locked') : phase === 'ready' ? colours.good : colours.soft;
    g.globalAlpha = phase === 'ready' ? .55 : phase === 'locked' ? 1 : .3;
    g.fill();
    if (phase === 'locked') { g.strokeStyle = colours.bad; g.stroke(); }
    g.globalAlpha = 1;
    if (right - left > 14 && !tight) { g.font = '9px system-ui, sans-serif'; grounded(g, left + 4, y + tall / 2, count, colours.ink); g.font = FONT; }
    targets.push({ run, kind: 'box', left, right, top: y - 1, bottom: y + tall + 1, text: `${run.lanes[lane].name}: ${phase === 'locked' ? 'locked: its quorum is lost' : phase}, ${count} in its view${epoch && `, epoch ${epoch} of tokens`}, for ${span(to - from)}` });
  }
}

function drawInstances(g, run, lane) {
  const { y: laneTop, h, bars, rows } = run.tops[lane];
  let hidden = 0;
  for (const it of run.spans[lane].shown) {
    const to = it.to ?? run.end;
    if (!visible(it.from, to)) continue;
    if (it.row >= rows) { hidden++; continue; }
    const y = bars + it.row * (BAR + 2);
    it.parts.forEach((part, index) => {
      const until = it.parts[index + 1]?.t ?? to, up = it.upAt ?? to;
      // A starting instance is outlined, a stopping one is faded, and a passive, frozen or standby one is striped.
      if (part.t < up) { g.beginPath(); box(g, part.t, Math.min(up, until), y + 3, BAR - 6); g.fillStyle = colours.back; g.fill(); g.strokeStyle = childColour(it.child); g.stroke(); }
      const from = Math.max(part.t, up);
      if (from > until || !visible(from, until)) return;
      const stop = it.stopAt === null ? until : Math.max(from, Math.min(until, it.stopAt));
      for (const [a, b, alpha] of [[from, stop, 1], [stop, until, .4]]) {
        if (b < a || (b === a && alpha < 1)) continue;
        g.beginPath(); box(g, a, b, y, BAR); g.fillStyle = colours.back; g.fill(); g.globalAlpha = alpha;
        g.fillStyle = childColour(it.child); g.fill();
        if (part.role !== 'active') { g.fillStyle = pattern(g, 'passive'); g.fill(); }
        g.globalAlpha = 1;
      }
    });
    it.parts.forEach((part, index) => {
      const a = Math.max(GUTTER, x(part.t)), b = Math.min(size.w, x(it.parts[index + 1]?.t ?? to));
      if (b - a > 18) label(g, a, b, y, `${it.child} ${part.role === 'active' ? '' : `${part.role} `}${part.token.split('.').slice(0, 2).join('.')}`);
    });
    const left = Math.max(GUTTER, x(it.from)), right = Math.min(size.w, x(to));
    targets.push({ run, kind: 'instance', it, left, right, top: y, bottom: y + BAR,
      text: `${it.child}, instance ${it.seq}${of(it)} on ${run.lanes[lane].name}: ${it.parts.map((part) => `${part.role} token ${part.token}`).join(', then ')}; ${span(to - it.from)}${it.why ? `; told to stop: ${it.why}` : ''}${it.how ? `; ended: ${it.how}` : ''}` });
  }
  if (hidden && h > 28) grounded(g, size.w - 62, laneTop + h - 7, `+${hidden} more`, colours.soft);
}

function label(g, left, right, y, text) {
  g.save(); g.beginPath(); g.rect(left, y, right - left - 2, BAR); g.clip();
  g.font = SMALL; grounded(g, left + 4, y + BAR / 2, text, colours.ink);
  g.restore();
}

function drawAxis(g) {
  const wide = view.t1 - view.t0, rough = wide / Math.max(2, (size.w - LEFT) / 110);
  const ten = 10 ** Math.floor(Math.log10(Math.max(1, rough))), step = [1, 2, 5, 10].map((n) => n * ten).find((n) => n >= rough);
  const digits = Math.max(0, Math.min(6, 6 - Math.floor(Math.log10(step))));
  const flags = runs[0].pins.map((pin) => x(pin.t));
  g.fillStyle = colours.soft; g.strokeStyle = colours.line;
  for (let t = Math.ceil(view.t0 / step) * step; t <= view.t1; t += step) {
    const at = Math.round(x(t)) + .5, text = whole.began_ms ? timeOfDay(t, Math.max(3, digits)) : `${(t / 1e6).toFixed(digits)} s`;
    g.globalAlpha = .5; g.beginPath(); g.moveTo(at, AXIS - 6); g.lineTo(at, size.h); g.stroke(); g.globalAlpha = 1;
    const right = at + 3 + g.measureText(text).width;
    if (right < size.w && !flags.some((px) => px > at - 16 && px < right + 18)) g.fillText(text, at + 3, 9);
  }
}

function drawPhases(g, run) {
  const { top, height } = run.region, taken = [];
  for (const phase of run.history.phases) {
    if (!visible(phase.t, phase.t)) continue;
    const px = x(phase.t), wide = g.measureText(phase.name).width;
    g.setLineDash([2, 4]); g.strokeStyle = colours.soft; g.beginPath(); g.moveTo(px, top); g.lineTo(px, top + height); g.stroke(); g.setLineDash([]);
    const left = px + 6 + wide < size.w ? px + 5 : px - 5 - wide;
    let row = 0;
    while (taken.some((it) => it.row === row && it.left < left + wide + 6 && left < it.right + 6)) row++;
    taken.push({ row, left, right: left + wide });
    grounded(g, left, top + height - 8 - 12 * row, phase.name, colours.soft);
  }
}

const MARKS = { boot: '●', crash: '✖', request: '◆' };
function drawSteps(g, run) {
  const from = below(run.listed, run.firstAt(view.t0)), to = below(run.listed, run.firstAt(view.t1 + 1));
  const stride = Math.max(1, Math.floor((to - from) / 4000)), many = to - from > 1500;
  for (let index = from; index < to; index++) {
    const at = run.listed[index], step = run.steps[at], mark = many && step.what === 'request' ? undefined : MARKS[step.what];
    if (!mark && index % stride && !run.hits?.[at]) continue;
    const px = x(step.t), py = lineOf(run, step.lane);
    g.fillStyle = step.what === 'crash' ? colours.bad : step.what === 'request' ? colours.accent : colours.ink;
    if (mark) { g.textAlign = 'center'; g.fillText(mark, px, py); g.textAlign = 'left'; }
    else { g.beginPath(); g.arc(px, py, step.acts || step.state ? 2.4 : 1.5, 0, 7); g.fill(); }
    if (run.hits?.[at]) { g.strokeStyle = colours.warn; g.lineWidth = 2; g.beginPath(); g.arc(px, py, 6, 0, 7); g.stroke(); g.lineWidth = 1; }
    targets.push({ run, kind: 'step', at, px, py, text: `${run.lanes[step.lane].name} at ${seconds(step.t)}: ${step.text}` });
  }
}

// Marks the selected step. In the other run, marks only its time.
function drawChosen(g, of) {
  const step = run.steps[run.at], { top, height } = of.region;
  if (!step) return;
  const px = x(step.t), py = lineOf(run, step.lane);
  g.strokeStyle = colours.accent; g.globalAlpha = of === run ? .7 : .35; g.beginPath(); g.moveTo(px, top); g.lineTo(px, top + height); g.stroke(); g.globalAlpha = 1;
  if (of !== run) return;
  g.lineWidth = 2.5; g.fillStyle = colours.back; g.beginPath(); g.arc(px, py, 6, 0, 7); g.fill(); g.stroke(); g.lineWidth = 1;
}

// Draws a flag label at `px`, shifted if needed to stay within the canvas.
function flag(g, px, top, text, colour) {
  g.font = 'bold 11px system-ui, sans-serif';
  const wide = g.measureText(text).width + 12, left = Math.min(Math.max(GUTTER, px - wide / 2), size.w - wide - 2);
  g.fillStyle = colour; g.beginPath(); g.roundRect(left, top, wide, 17, 5); g.moveTo(px - 5, top + 17); g.lineTo(px + 5, top + 17); g.lineTo(px, top + 24); g.fill();
  g.fillStyle = colours.back; g.fillText(text, left + 6, top + 9); g.font = FONT;
}
function dashed(g, px, top, bottom, dash, colour) {
  g.strokeStyle = colour; g.lineWidth = 2; g.setLineDash(dash);
  g.beginPath(); g.moveTo(px, top); g.lineTo(px, bottom); g.stroke(); g.setLineDash([]); g.lineWidth = 1;
}

function drawPins(g, run) {
  const { top, height } = run.region;
  const rules = new Set();
  for (const pin of run.pins) {
    if (!visible(pin.t, pin.t) || rules.has(`${pin.rule} ${pin.t}`)) continue;
    rules.add(`${pin.rule} ${pin.t}`);
    const px = x(pin.t);
    dashed(g, px, top - 6, top + height, [6, 3], colours.bad);
    flag(g, px, top - 24, pin.rule, colours.bad);
    targets.push({ run, kind: 'step', at: pin.at, px, py: top - 16, text: `${pin.rule}: ${pin.text}` });
  }
}

// The time at which the two runs diverge. `drawParting` marks it, and the first differing step of each run.
const partingTime = () => Math.min(...runs.map((it, index) => it.steps[parting[index]]?.t ?? end));
function drawParting(g) {
  if (!beside) return;
  const t = partingTime(), names = ['as it was', 'without it'];
  runs.forEach((run, index) => {
    const { top, height } = run.region, at = parting[index], step = run.steps[at], first = index ? top - BAND : top - 5;
    g.fillStyle = colours.soft; g.fillText(names[index], 10, top - 12);
    if (index) { g.strokeStyle = colours.soft; g.beginPath(); g.moveTo(0, first + 1.5); g.lineTo(size.w, first + 1.5); g.stroke(); }
    if (visible(t, t)) {
      dashed(g, x(t), first + 2, top + height, [9, 3, 2, 3], colours.warn);
      if (index) flag(g, x(t), first + 2, 'they part here', colours.warn);
    }
    if (!step || !visible(step.t, step.t)) return;
    const px = x(step.t), py = lineOf(run, step.lane);
    g.strokeStyle = colours.warn; g.lineWidth = 2; g.strokeRect(px - 6, py - 6, 12, 12); g.lineWidth = 1;
    targets.push({ run, kind: 'step', at, px, py, text: `They part here: ${run.lanes[step.lane].name} at ${seconds(step.t)}: ${step.text}` });
  });
}

function drawName(g, run, lane, index) {
  const { y, h, line, tight } = run.tops[index];
  g.fillStyle = colours.back; g.fillRect(0, y, GUTTER, h);
  g.strokeStyle = colours.line; g.beginPath(); g.moveTo(0, y + .5); g.lineTo(size.w, y + .5); g.stroke();
  g.fillStyle = colours.ink; g.font = '600 13px system-ui, sans-serif';
  g.fillText(lane.name.length > 11 ? `${lane.name.slice(0, 10)}…` : lane.name, 10, line + (tight ? 2 : 0));
  g.font = SMALL; g.fillStyle = colours.soft;
  if (!tight) g.fillText(lane.remote ? 'messages only' : 'hub', 10, line + 11.5);
  g.font = FONT;
}

function drawOverview() {
  const { g, w, h } = fit(overview);
  const ox = (t) => LEFT + (t - start) / Math.max(1, end - start) * (w - LEFT - 8);
  const each = (h - 8 - 4 * (runs.length - 1)) / runs.reduce((sum, run) => sum + run.lanes.length, 0);
  let y = 4;
  for (const run of runs) {
    for (const s of run.spans) {
      const tall = Math.max(1, each - 1);
      g.fillStyle = colours.faint; g.fillRect(LEFT, y, w - LEFT - 8, tall);
      const bars = (list, colour, alpha) => { g.fillStyle = colour; g.globalAlpha = alpha; list.forEach(([a, b]) => g.fillRect(ox(a), y, Math.max(1, ox(b) - ox(a)), tall)); g.globalAlpha = 1; };
      bars(s.quorum.filter((it) => it[2].startsWith('ready')), colours.good, .35);
      bars(s.quorum.filter((it) => it[2].startsWith('locked')), colours.bad, .55);
      bars(s.cut, colours.hatch, .35);
      bars(s.pause, colours.pause, .6);
      bars(s.down, colours.ink, .55);
      y += each;
    }
    y += 4;
  }
  g.fillStyle = colours.warn;
  if (beside) g.fillRect(ox(partingTime()) - 1, 0, 2.5, h);
  g.fillStyle = colours.bad;
  runs[0].pins.forEach((pin) => g.fillRect(ox(pin.t) - 1, 0, 2.5, h));
  g.fillStyle = colours.accent;
  if (run.steps[run.at]) g.fillRect(ox(run.steps[run.at].t) - .75, 0, 1.5, h);
  // Dim the parts of the run outside the visible time range.
  const left = ox(Math.max(start, view.t0)), right = ox(Math.min(end, view.t1));
  g.fillStyle = colours.back; g.globalAlpha = .55; g.fillRect(LEFT - 2, 0, left - LEFT, h); g.fillRect(right, 0, w - right, h); g.globalAlpha = 1;
  g.strokeStyle = colours.accent; g.strokeRect(left + .5, .5, Math.max(3, right - left), h - 1);
  g.fillStyle = colours.soft; g.font = SMALL; g.textBaseline = 'middle'; g.fillText('whole run', 10, h / 2);
}
