// The summary of a failed run: the broken promise, the violation, and the events that led to it.

const story = JSON.parse($('story').dataset.story);
const FAULTS = new Set(['crash', 'pause', 'cut']), RECOVERIES = new Set(['boot', 'resume', 'heal']);
const DERIVED_LINES = 40;
const sentence = (text) => `${text.charAt(0).toUpperCase()}${text.slice(1)}.`;

// Simplifies a step's text for the summary: removes boots, request numbers and, except for OUTRANK, fencing tokens.
function plain(text, rule) {
  const named = text.replace(/\b(\w+)\/\d+\/(\d+)\b/g, 'instance $2 on $1').replace(/boots as \S+/, 'starts');
  const cuts = named.replace(/frames to (\S+) are held/, 'can no longer reach $1').replace(/frames to (\S+) flow/, 'reaches $1 again');
  const short = cuts.replace(/: request \d+:/, ': a caller asks:');
  return rule === 'OUTRANK' ? short : short.replace(/, token \S+/, '');
}

// Derives a story for a history that has none, from the last faults before the violation and the events of the affected
// child.
function deriveLines(pin) {
  const { steps, lanes, firstStep } = runs[0], lines = [], children = new Map(), unanswered = new Map();
  const concerns = (child) => !pin.child || child === pin.child;
  steps.slice(0, pin.at + 1).forEach((step, at) => {
    const say = (text) => lines.push({ t: step.t, step: firstStep + at, text: plain(`${lanes[step.lane].name}: ${text}`, pin.rule), fault: FAULTS.has(step.what) });
    const child = children.get(`${step.lane} ${instanceOf(step)}`);
    if (step.what === 'started' || step.what === 'ended') unanswered.delete(`${step.lane} ${instanceOf(step)}`);
    if (FAULTS.has(step.what) || RECOVERIES.has(step.what)) say(step.text);
    else if (step.what === 'request' && step.text.split(' ').some((word) => concerns(word) || word === 'drain' || word === 'leave')) say(step.text);
    else if (child && ['started', 'ended', 'child'].includes(step.what)) say(`${child}, ${step.text}`);
    for (const act of step.acts ?? []) {
      if (act.act === 'start') children.set(`${step.lane} ${instanceOf(act)}`, concerns(act.child) && act.child);
      if (!act.child || !concerns(act.child)) continue;
      say(wordsOfAct(act));
      if (at < pin.at && (act.act === 'start' || act.act === 'stop')) unanswered.set(`${step.lane} ${instanceOf(act)}`, lines.at(-1));
    }
  });
  for (const line of unanswered.values()) Object.assign(line, { text: `${line.text} (this never finishes)`, fault: true });
  return lines.slice(-DERIVED_LINES);
}

function showStory() {
  const [pin] = runs[0].pins, { repeat } = runs[0].history;
  if (!pin) return;
  $('story').hidden = false;
  for (const rule of new Set(runs[0].pins.map((it) => it.rule))) {
    const promise = story.promise || PROMISES.get(rule), seen = runs[0].pins.find((it) => it.rule === rule);
    if (promise) $('broken').append(make('h3', `Broken promise (${rule})`), make('p', sentence(promise)));
    $('broken').append(make('h3', `What went wrong${seen.child ? ` with ${seen.child}` : ''}`), make('p', story.promise ? seen.text : sentence(plain(seen.text, rule)).replace(/^N(?=\d)/, 'n')));
  }
  if (repeat) $('broken').append(make('h3', 'To repeat it'), make('code', repeat));
  for (const line of story.lines.length ? story.lines : deriveLines(pin)) {
    const item = make('li'), button = make('button');
    button.append(make('span', `${(line.t / 1e6).toFixed(3)} s`, 't'), make('span', line.text, line.fault ? 'fault' : ''));
    button.addEventListener('click', () => { if (run !== runs[0]) turn(); choose(run.place(line.step), true); around(run.at); });
    if (line.cause) button.append(make('span', 'likely cause', 'cause'));
    item.append(button);
    $('lines').append(item);
  }
  $('lines').querySelector('.cause')?.scrollIntoView({ block: 'nearest' });
}

// A test usually finds the damage long after the fault, so the page opens at the first fault.
function aroundStory() {
  const first = story.lines.find((line) => line.fault) ?? story.lines[0], to = story.lines.at(-1).t;
  const margin = Math.max((to - first.t) * .2, 5e4);
  choose(run.place(first.step), false);
  look(first.t - margin, to + margin);
}
