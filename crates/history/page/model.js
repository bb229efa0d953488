// The data model: steps, messages, time spans, node states and causality. No drawing here.

const seconds = (t) => (t / 1e6).toFixed(t < 1e7 ? 6 : 5) + ' s';
const span = (t) => (t >= 1e6 ? (t / 1e6).toFixed(2) + ' s' : t >= 1e3 ? (t / 1e3).toFixed(1) + ' ms' : t + ' µs');
// The time of day in UTC, as in the node's log. Only a flight record has one.
function timeOfDay(t, digits = 3) {
  const micros = whole.began_ms * 1e3 + t, fraction = String(Math.floor(micros % 1e6)).padStart(6, '0');
  return `${new Date(micros / 1e3).toISOString().slice(11, 19)}.${fraction.slice(0, digits)}`;
}

// Where lowercase `text` has `term`, or -1. A term that ends in a digit must not match a longer number: `c1` does not
// find `c12`.
function find(text, term) {
  const endsInDigit = /\d$/.test(term);
  let at = text.indexOf(term);
  while (at >= 0 && endsInDigit && /\d/.test(text[at + term.length] ?? '')) at = text.indexOf(term, at + 1);
  return at;
}

// Counts the entries of an ascending list that are less than `place`, by binary search.
function below(list, place) {
  let low = 0, high = list.length;
  while (low < high) {
    const middle = (low + high) >> 1;
    if (list[middle] < place) low = middle + 1; else high = middle;
  }
  return low;
}

const KEEP = 200;
function apply(state, step) {
  for (const [name, value] of Object.entries(step.state ?? {})) {
    if (value === null) state.delete(name); else state.set(name, value);
  }
}

// One run: its history, and the user's selection and filters.
class Run {
  // The file numbers steps and messages from the start of the run. This class uses array indexes ("places").
  constructor(history) {
    const { steps, messages, lanes, first_step: firstStep } = history;
    Object.assign(this, { history, steps, messages, lanes, firstStep });
    this.start = steps.length ? steps[0].t : 0;
    this.end = Math.max(history.end, steps.length ? steps[steps.length - 1].t : 0, 1);
    // The selected step, the causal-past filter, the search hits, and the indexes of the listed steps.
    Object.assign(this, { at: 0, past: null, hits: null, listed: [] });
    const placed = (number, first) => (number === undefined ? -1 : number - first);
    this.received = new Int32Array(steps.length).fill(-1);
    this.sentIn = steps.map(() => []);
    messages.forEach((message, at) => {
      const from = placed(message.step, firstStep), to = placed(message.handled, firstStep);
      message.at = at;
      message.sentStep = from >= 0 ? from : -1;
      message.handledStep = to >= 0 ? to : -1;
      if (message.sentStep >= 0 && message.fate !== 'copy') this.sentIn[message.sentStep].push(at);
      if (message.handledStep >= 0) this.received[message.handledStep] = at;
    });
    this.byLane = lanes.map(() => []);
    steps.forEach((step, at) => this.byLane[step.lane].push(at));
    this.pins = history.violations.map((pin) => ({ ...pin, at: this.place(pin.step) }));
    this.spans = spansOf(this);
    this.nameChildren();
    this.keepStates();
    this.findCauses();
  }

  // Converts a step number from the file to an index, clamped to the available steps.
  place(number) { return Math.max(0, Math.min(this.steps.length - 1, number - this.firstStep)); }

  // A step about an instance has only its number. This adds the child's name.
  nameChildren() {
    const names = this.lanes.map((lane) => new Map(lane.instances.map((it) => [instanceOf(it), it.child])));
    this.childOf = this.steps.map((step) => {
      const child = step.seq === undefined ? undefined : names[step.lane].get(instanceOf(step));
      for (const act of step.acts ?? []) if (act.act === 'start') names[step.lane].set(instanceOf(act), act.child);
      return child;
    });
  }

  // ---- states: each node's state after a step, with a checkpoint every `KEEP` steps

  keepStates() {
    this.kept = this.lanes.map((lane) => [new Map(Object.entries(lane.state))]);
    this.byLane.forEach((list, lane) => {
      const state = new Map(this.kept[lane][0]);
      list.forEach((at, index) => {
        apply(state, this.steps[at]);
        if ((index + 1) % KEEP === 0) this.kept[lane].push(new Map(state));
      });
    });
  }
  // The state of a lane before the step at index `place`. Pass `place + 1` for the state after it.
  stateBefore(lane, place) {
    const list = this.byLane[lane], count = below(list, place);
    const state = new Map(this.kept[lane][Math.floor(count / KEEP)]);
    for (let index = count - (count % KEEP); index < count; index++) apply(state, this.steps[list[index]]);
    return state;
  }

  // ---- causes: a step depends on the previous step of its incarnation, and on the step that sent its message

  findCauses() {
    this.before = new Int32Array(this.steps.length).fill(-1);
    this.byLane.forEach((list) => {
      let last = -1;
      for (const at of list) {
        if (this.steps[at].what !== 'boot') this.before[at] = last;
        last = at;
      }
    });
  }
  pastOf(place) {
    const past = new Uint8Array(this.steps.length);
    const todo = [place];
    past[place] = 1;
    while (todo.length) {
      const at = todo.pop();
      const causes = [this.before[at], this.received[at] >= 0 ? this.messages[this.received[at]].sentStep : -1];
      for (const cause of causes) if (cause >= 0 && !past[cause]) { past[cause] = 1; todo.push(cause); }
    }
    return past;
  }

  // ---- search

  // All searchable text of a step.
  wordsOf(at) {
    const step = this.steps[at];
    const parts = [this.lanes[step.lane].name, this.childOf[at] ?? '', step.what, step.text];
    for (const act of step.acts ?? []) parts.push(Object.values(act).join(' '));
    for (const [name, value] of Object.entries(step.state ?? {})) parts.push(name, value ?? '');
    if (this.received[at] >= 0) parts.push(this.messages[this.received[at]].sort, this.messages[this.received[at]].text);
    for (const message of this.sentIn[at]) parts.push(this.messages[message].sort);
    return parts.join(' ');
  }
  // Keeps the steps that have all `terms`, and the instances of the children that fit them best.
  search(terms) {
    const hasAll = (words) => terms.every((term) => find(words, term) >= 0);
    this.hits = terms.length ? Uint8Array.from(this.steps, (_, at) => hasAll(this.wordsOf(at).toLowerCase())) : null;

    const fit = ({ child }) => {
      const name = child.toLowerCase();
      return terms.includes(name) ? Infinity : terms.filter((term) => find(name, term) >= 0).length;
    };
    const best = this.spans.flatMap((lane) => lane.instances).reduce((most, it) => Math.max(most, fit(it)), 0);
    for (const lane of this.spans) {
      lane.shown = lane.instances.filter((it) => fit(it) === best);
      stack(lane.shown);
    }

    // The term that the rows of the list must show: a child's name, if there is one.
    const child = this.spans.flatMap((lane) => lane.shown)[0]?.child.toLowerCase() ?? '';
    this.mainTerm = terms.find((term) => term === child) ?? terms.find((term) => find(child, term) >= 0) ?? terms[0];
  }
  // Whether a step only keeps links and membership alive, or answers a question, as the live page asks them all the time.
  isChatter(at) {
    const step = this.steps[at], handled = this.received[at];
    const isQuestion = step.what === 'request' && /^request \d+: (explain|plan) /.test(step.text);
    if (isQuestion) return !step.state && !this.sentIn[at].length && (step.acts ?? []).every(({ act }) => act === 'reply');
    return (handled >= 0 ? this.messages[handled].chatter : step.what === 'tick') && !step.acts && !step.state
      && this.sentIn[at].every((message) => this.messages[message].chatter);
  }
  // The index of the first step at or after time `t`.
  firstAt(t) {
    let low = 0, high = this.steps.length;
    while (low < high) { const middle = (low + high) >> 1; if (this.steps[middle].t < t) low = middle + 1; else high = middle; }
    return low;
  }
}

// Sequence numbers are per hub, so an instance's key includes its hub.
const instanceOf = (it) => `${it.hub ?? ''} ${it.seq}`;
const of = (it) => (it.hub ? ` of hub ${it.hub}` : '');

// ---- spans: the intervals of downtime, pauses, cut links, quorum states and instances

function spansOf({ history, steps, lanes, start, end }) {
  const all = lanes.map((lane) => ({
    down: [], pause: [], cut: [], quorum: [], instances: [],
    downSince: lane.up || lane.remote ? -1 : start, pauseSince: lane.paused ? start : -1,
    cutSince: new Map(), open: new Map(), quorumNow: null, quorumSince: start,
  }));
  const quorumOf = (state) => {
    let held = null, size = '', phase = '', epoch = '';
    for (const [name, value] of state) {
      if (name.endsWith('quorum')) held = held === 'lost' ? held : value;
      else if (name.endsWith('view size')) size = value;
      else if (name.endsWith('phase')) phase = value;
      else if (name.endsWith('epoch')) epoch = value;
    }
    return held === null ? null : `${held === 'lost' ? 'locked' : phase}|${size}|${epoch}`;
  };
  history.cuts.forEach(([from, to]) => all[from].cutSince.set(to, start));
  lanes.forEach((lane, index) => {
    all[index].quorumNow = quorumOf(Object.entries(lane.state));
    lane.instances.forEach((it) => all[index].open.set(instanceOf(it), {
      ...it, lane: index, from: it.since, to: null, parts: [{ t: it.since, role: it.role, token: it.token }], upAt: it.up ? it.since : null, stopAt: null,
    }));
  });
  const states = lanes.map((lane) => new Map(Object.entries(lane.state)));
  const close = (lane, key, t, how) => {
    const it = all[lane].open.get(key);
    if (!it) return;
    it.to = t; it.how = how;
    all[lane].open.delete(key);
    all[lane].instances.push(it);
  };
  steps.forEach((step) => {
    const lane = all[step.lane], t = step.t;
    if (step.what === 'boot' && lane.downSince >= 0) { lane.down.push([lane.downSince, t]); lane.downSince = -1; }
    if (step.what === 'crash') {
      lane.downSince = t;
      if (lane.pauseSince >= 0) { lane.pause.push([lane.pauseSince, t]); lane.pauseSince = -1; }
      [...lane.open.keys()].forEach((key) => close(step.lane, key, t, 'with its node'));
    }
    if (step.what === 'pause' && lane.pauseSince < 0) lane.pauseSince = t;
    if (step.what === 'resume' && lane.pauseSince >= 0) { lane.pause.push([lane.pauseSince, t]); lane.pauseSince = -1; }
    if (step.what === 'cut') lane.cutSince.set(step.peer, t);
    if (step.what === 'heal' && lane.cutSince.has(step.peer)) {
      lane.cut.push([lane.cutSince.get(step.peer), t, step.peer]); lane.cutSince.delete(step.peer);
    }
    if (step.what === 'up' || step.what === 'started') { const it = lane.open.get(instanceOf(step)); if (it) it.upAt ??= t; }
    if (step.what === 'down' || step.what === 'ended') close(step.lane, instanceOf(step), t, step.text);
    for (const act of step.acts ?? []) {
      if (act.act === 'start') {
        lane.open.set(instanceOf(act), { hub: act.hub, seq: act.seq, child: act.child, lane: step.lane, from: t, to: null, upAt: null, stopAt: null,
          parts: [{ t, role: act.role, token: act.token }] });
      }
      const it = lane.open.get(instanceOf(act));
      if (it && act.act === 'role') it.parts.push({ t, role: act.role, token: act.token || it.parts.at(-1).token });
      if (it && act.act === 'stop') { it.stopAt ??= t; it.why = act.why; }
    }
    if (step.state) {
      apply(states[step.lane], step);
      const now = quorumOf(states[step.lane]);
      if (now !== lane.quorumNow) {
        if (lane.quorumNow) lane.quorum.push([lane.quorumSince, t, lane.quorumNow]);
        lane.quorumNow = now; lane.quorumSince = t;
      }
    }
  });
  all.forEach((lane, index) => {
    if (lane.downSince >= 0) lane.down.push([lane.downSince, end]);
    if (lane.pauseSince >= 0) lane.pause.push([lane.pauseSince, end]);
    lane.cutSince.forEach((since, peer) => lane.cut.push([since, end, peer]));
    if (lane.quorumNow) lane.quorum.push([lane.quorumSince, end, lane.quorumNow]);
    [...lane.open.keys()].forEach((key) => close(index, key, null, ''));
    lane.instances.sort((a, b) => a.from - b.from);
    lane.shown = lane.instances;
    stack(lane.shown);
  });
  return all;
}
// Instances that overlap in time go to different rows.
function stack(instances) {
  const free = [];
  for (const it of instances) {
    let row = free.findIndex((until) => until <= it.from);
    if (row < 0) row = free.length;
    free[row] = it.to ?? Infinity;
    it.row = row;
  }
}

// ---- the main run and the optional comparison run

const whole = JSON.parse(document.getElementById('history').textContent);
const beside = whole.beside;
const runs = [new Run(whole), ...(beside ? [new Run(beside.history)] : [])];
const start = Math.min(...runs.map((it) => it.start)), end = Math.max(...runs.map((it) => it.end));
// The active run: the panel shows it, and the keys navigate in it.
let run = runs[0];
// For each run, the index of the step at which the runs diverge.
const parting = beside ? runs.map((it) => it.place(beside.parts)) : [];
