// Messages, as arrows from lane to lane.

const shows = (run, message) => (view.chatter || !message.chatter)
  && (view.only < 0 || message.from === view.only || message.to === view.only)
  && (!run.past || (message.sentStep >= 0 && run.past[message.sentStep] && (message.handledStep < 0 || run.past[message.handledStep])));

// Selects the messages to draw, with lost and duplicate ones in a separate list. If there are too many, samples them
// evenly, and omits normally delivered messages first.
function messagesIn(run) {
  const usual = [], odd = [], most = MOST_DRAWN / runs.length;
  for (const message of run.messages) {
    if (!visible(message.t, message.until ?? run.end) || !shows(run, message)) continue;
    (message.fate === 'arrived' || message.fate === 'unknown' ? usual : odd).push(message);
  }
  const thin = (all, count) => (all.length <= count ? all : all.filter((_, index) => Math.floor((index + 1) * count / all.length) > Math.floor(index * count / all.length)));
  const few = [...thin(usual, Math.max(most / 5, most - odd.length)), ...thin(odd, most)];
  drawn.messages += few.length;
  drawn.left += usual.length + odd.length - few.length;
  const came = (message) => message.fate !== 'lost' && message.fate !== 'copy';
  return { came: few.filter(came), others: few.filter((message) => !came(message)) };
}
function drawMessages(g, run, list) {
  const chosen = chosenMessages(run), alpha = Math.max(.15, Math.min(.85, 200 / list.length));
  for (const message of list) if (!chosen.has(message.at)) arrow(g, run, message, message.fate === 'arrived' ? alpha : Math.min(.85, 2 * alpha), 1.1, colours.message);
}
// Draws the messages of the selected step, and the one under the mouse, on top of the others.
function drawChosenMessages(g, run) {
  const { messages } = run;
  for (const at of chosenMessages(run)) if (visible(messages[at].t, messages[at].until ?? run.end)) arrow(g, run, messages[at], 1, 2.2, colours.accent);
  if (view.hover?.run === run) arrow(g, run, messages[view.hover.message], 1, 2.6, colours.accent);
}
function chosenMessages(of) {
  const set = new Set(of === run ? run.sentIn[run.at] : []);
  if (of === run && run.received[run.at] >= 0) set.add(run.received[run.at]);
  return set;
}

// The arrow's shape shows the message's fate. Arrived: a filled head. Late: a curve with a hollow head. Lost: a line
// that ends in a cross. Duplicate: a double head. In flight: dots without a head. Unknown: a ring.
function arrow(g, run, message, alpha, width, colour) {
  const { fate } = message, until = message.until ?? run.end;
  const x1 = x(message.t), y1 = lineOf(run, message.from);
  let x2 = x(until), y2 = lineOf(run, message.to);
  if (fate === 'lost') { const part = .45; x2 = x1 + Math.min((x2 - x1) * part, 60); y2 = y1 + (y2 - y1) * part; }
  if (fate === 'under_way') { x2 = Math.min(x2, x1 + 120); y2 = y1 + (y2 - y1) * .6; }
  g.globalAlpha = alpha; g.lineWidth = width;
  g.strokeStyle = g.fillStyle = fate === 'lost' ? colours.bad : colour;
  g.setLineDash(fate === 'lost' ? [5, 3] : fate === 'under_way' ? [1.5, 4] : fate === 'copy' ? [7, 2, 2, 2] : []);
  const bend = fate === 'late' ? Math.max(14, Math.min(60, Math.abs(x2 - x1) * .35)) : 0;
  const cx = (x1 + x2) / 2 + bend, cy = y1 + (y2 - y1) * .18;
  g.beginPath(); g.moveTo(x1, y1);
  if (bend) g.quadraticCurveTo(Math.min(cx, Math.max(x1, x2)), cy, x2, y2); else g.lineTo(x2, y2);
  g.stroke(); g.setLineDash([]);
  const angle = bend ? Math.atan2(y2 - cy, x2 - Math.min(cx, Math.max(x1, x2))) : Math.atan2(y2 - y1, x2 - x1), s = width > 2 ? 8 : 6;
  const head = (px, py, full) => {
    g.beginPath(); g.moveTo(px, py);
    g.lineTo(px - s * Math.cos(angle - .42), py - s * Math.sin(angle - .42));
    g.lineTo(px - s * Math.cos(angle + .42), py - s * Math.sin(angle + .42));
    g.closePath();
    if (full) g.fill(); else { g.save(); g.fillStyle = colours.back; g.fill(); g.restore(); g.stroke(); }
  };
  if (fate === 'arrived') head(x2, y2, true);
  if (fate === 'unknown') { g.beginPath(); g.arc(x2, y2 - Math.sign(y2 - y1) * 3, 3, 0, 7); g.stroke(); }
  if (fate === 'late') head(x2, y2, false);
  if (fate === 'copy') { head(x2, y2, true); head(x2 - 6 * Math.cos(angle), y2 - 6 * Math.sin(angle), true); }
  if (fate === 'lost') { g.lineWidth = Math.max(1.6, width); g.beginPath(); g.moveTo(x2 - 4, y2 - 4); g.lineTo(x2 + 4, y2 + 4); g.moveTo(x2 + 4, y2 - 4); g.lineTo(x2 - 4, y2 + 4); g.stroke(); }
  g.globalAlpha = 1; g.lineWidth = 1;
  targets.push({ run, kind: 'message', message: message.at, x1, y1, x2, y2, text: wordsOfMessage(run, message) });
}
const FATES = { arrived: 'arrived', late: 'arrived late', lost: 'lost', copy: 'a copy, handled again', under_way: 'still on its way at the end', unknown: 'what became of it is not known here' };
function wordsOfMessage(run, message) {
  const took = message.until > message.t ? ` after ${span(message.until - message.t)}` : '';
  return `${message.sort} from ${run.lanes[message.from].name} to ${run.lanes[message.to].name}: ${FATES[message.fate]}${took}${message.why ? `: ${message.why}` : ''}`;
}

