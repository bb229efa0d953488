// The panel: a description of the selected step, its state changes, and the list of all steps.

const $ = (id) => document.getElementById(id);
const make = (tag, text, cls) => { const it = document.createElement(tag); if (text !== undefined) it.textContent = text; if (cls) it.className = cls; return it; };
const ROW = 22;
// The most characters of a row before the search term.
const LEAD = 12;

function link(text, at) {
  const button = make('button', text, 'go');
  button.addEventListener('click', () => choose(at, true));
  return button;
}

const inputOf = (at) => (run.childOf[at] === undefined ? '' : `${run.childOf[at]}: `) + run.steps[at].text;

function showStep() {
  const step = run.steps[run.at], detail = $('detail');
  detail.replaceChildren();
  if (!step) { $('what').textContent = 'This history has no steps.'; return; }
  $('number').textContent = `Step ${run.firstStep + run.at}${run === runs[0] ? '' : ' of the run beside it'}`;
  $('when').textContent = `${seconds(step.t)} · ${run.lanes[step.lane].name}${whole.began_ms ? ` · ${timeOfDay(step.t)} UTC` : ''}`;
  $('what').textContent = inputOf(run.at);
  for (const pin of run.pins.filter((it) => it.at === run.at)) detail.append(make('p', `${pin.rule}${pin.child ? `, child ${pin.child}` : ''}: ${pin.text}`, 'violation'));
  if (run.received[run.at] >= 0) showMessage(detail, run.messages[run.received[run.at]], 'handles');
  for (const act of step.acts ?? []) detail.append(make('p', wordsOfAct(act)));
  for (const at of run.sentIn[run.at]) showMessage(detail, run.messages[at], 'sends');
  if (run.before[run.at] >= 0) { const p = make('p', undefined, 'small'); p.append('before it here: ', link(`step ${run.firstStep + run.before[run.at]}`, run.before[run.at])); detail.append(p); }
}

// Explains how the comparison run differs from the main run.
function showBeside() {
  const first = (index) => {
    const it = runs[index], at = parting[index], step = it.steps[at];
    // One run may have ended before the step at which they diverge.
    if (!step || it.firstStep + at !== beside.parts) return ['nothing more happens'];
    const go = make('button', `step ${beside.parts}`, 'go');
    go.addEventListener('click', () => { if (it !== run) turn(); choose(at, true); aroundParting(); });
    return [`${it.lanes[step.lane].name} at ${seconds(step.t)}: ${step.text} (`, go, ')'];
  };
  const kept = Math.max(...runs.map((it) => it.firstStep));
  $('beside').append('Below: the same run without ', make('b', beside.without.join(', ')), ', which violates nothing. ');
  if (kept > 0 && beside.parts <= kept) $('beside').append('They part before the first step that is held here: keep more with --history-steps.');
  else $('beside').append('The first step that is not the same: as it was, ', ...first(0), '; without it, ', ...first(1), '.');
}

function showMessage(detail, message, verb) {
  const p = make('p'), other = verb === 'handles' ? message.from : message.to;
  const far = verb === 'handles' ? message.sentStep : message.handledStep;
  p.append(verb === 'handles' ? `← ${message.sort} from ${run.lanes[other].name}, ` : `→ ${message.sort} to ${run.lanes[other].name}, `);
  p.append(`${FATES[message.fate]}${message.until > message.t ? ` after ${span(message.until - message.t)}` : ''}${message.why ? `: ${message.why}` : ''}`);
  if (far >= 0) p.append(' · ', link(`step ${run.firstStep + far}`, far));
  if (message.text) p.append(make('br'), make('code', message.text));
  detail.append(p);
}
function wordsOfAct(act) {
  switch (act.act) {
    case 'start': return `start ${act.child}, instance ${act.seq}${of(act)}, ${act.role}, token ${act.token}`;
    case 'stop': return `stop ${act.child}, instance ${act.seq}${of(act)}: ${act.why}`;
    case 'role': return `${act.child}, instance ${act.seq}${of(act)}, is ${act.role} from here on${act.token ? `, token ${act.token}` : ''}`;
    case 'reply': return `reply to ${act.text}`;
    case 'hook': return `hook ${act.text}`;
    default: return act.text;
  }
}

function showState() {
  const step = run.steps[run.at], body = document.querySelector('#state tbody');
  body.replaceChildren();
  if (!step) return;
  const whole = $('whole').checked, was = run.stateBefore(step.lane, run.at), is = run.stateBefore(step.lane, run.at + 1);
  $('statename').textContent = whole ? `State of ${run.lanes[step.lane].name} after this step` : `What this step changed in ${run.lanes[step.lane].name}`;
  const names = [...new Set([...was.keys(), ...is.keys()])].filter((name) => whole || was.get(name) !== is.get(name)).sort(inOrder);
  for (const name of names) {
    const row = make('tr'), cell = make('td');
    row.append(make('td', name), cell);
    if (was.get(name) === is.get(name)) cell.textContent = is.get(name);
    else {
      row.className = 'changed';
      if (was.has(name)) cell.append(make('del', was.get(name)), ' ');
      if (is.has(name)) cell.append(make('ins', is.get(name)));
    }
    body.append(row);
  }
  if (!names.length) { const row = make('tr'), cell = make('td', 'nothing', 'none'); cell.colSpan = 2; row.append(cell); body.append(row); }
}
const inOrder = (a, b) => a.startsWith('child ') - b.startsWith('child ') || a.localeCompare(b, 'en', { numeric: true });

// ---- the step list: only the visible rows are in the DOM

function showList() {
  const list = $('list'), rows = $('rows');
  rows.style.height = `${run.listed.length * ROW}px`;
  const from = Math.max(0, Math.floor(list.scrollTop / ROW) - 4), to = Math.min(run.listed.length, from + Math.ceil(list.clientHeight / ROW) + 8);
  const fresh = [];
  for (let index = from; index < to; index++) {
    const at = run.listed[index], step = run.steps[at], row = make('div', undefined, 'row');
    row.style.top = `${index * ROW}px`;
    row.dataset.step = run.firstStep + at;
    row.setAttribute('role', 'option');
    row.setAttribute('aria-selected', at === run.at);
    if (run.pins.some((pin) => pin.at === at)) row.classList.add('bad');
    row.append(make('span', whole.began_ms ? timeOfDay(step.t) : seconds(step.t), 't'), make('span', run.lanes[step.lane].name, 'n'), summary(at));
    row.addEventListener('click', () => choose(at, true));
    fresh.push(row);
  }
  rows.replaceChildren(...fresh);
  $('shown').textContent = run.listed.length === run.steps.length ? `${run.steps.length}` : `${run.listed.length} of ${run.steps.length}`;
}
// A one-line summary of a step. A row is short, so it begins with the children, or just before the search term.
function summary(at) {
  const step = run.steps[at], acts = (step.acts ?? []).filter((act) => act.act !== 'other');
  const pinned = new Set(run.pins.filter((pin) => pin.at === at).map((pin) => `${pin.rule}!`));
  const input = inputOf(at);
  const ofChildren = acts.filter((act) => act.child).map(wordsOfAct), others = acts.filter((act) => !act.child).map(wordsOfAct);
  const text = [...pinned, ...(run.childOf[at] === undefined ? [...ofChildren, input] : [input, ...ofChildren]), ...others].join(' · ');

  const cell = make('span', undefined, 'x'), term = run.mainTerm;
  const matching = term && [text, run.wordsOf(at)].find((it) => find(it.toLowerCase(), term) >= 0);
  if (!matching) {
    cell.textContent = text;
    return cell;
  }

  const found = find(matching.toLowerCase(), term), end = found + term.length;
  const lead = found > LEAD ? `…${matching.slice(found - LEAD, found)}` : matching.slice(0, found);
  cell.append(lead, make('mark', matching.slice(found, end)), matching.slice(end));
  return cell;
}
function reveal() {
  const list = $('list'), index = below(run.listed, run.at), top = index * ROW;
  if (top < list.scrollTop || top + ROW > list.scrollTop + list.clientHeight) list.scrollTop = top - list.clientHeight / 2;
  showList();
}
