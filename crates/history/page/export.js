// Exports the listed steps as text for other tools.

const MOST_MERMAID = 120;

// Exports a ShiViz log. Each event has two lines: `host {vector clock}` and its text. The parser expression for ShiViz
// is (?<host>\S*) (?<clock>{.*})\n(?<event>.*)
function shiviz() {
  const listed = new Uint8Array(run.steps.length);
  run.listed.forEach((at) => { listed[at] = 1; });
  const names = run.lanes.map((lane) => lane.name.replace(/\s/g, '_'));
  const clocks = run.lanes.map(() => ({})), after = new Map(), lines = [];
  run.steps.forEach((step, at) => {
    const clock = clocks[step.lane], cause = run.received[at] >= 0 ? run.messages[run.received[at]].sentStep : -1;
    const seen = after.get(cause);
    if (seen) for (const [name, count] of Object.entries(seen)) clock[name] = Math.max(clock[name] ?? 0, count);
    if (listed[at]) {
      clock[names[step.lane]] = (clock[names[step.lane]] ?? 0) + 1;
      lines.push(`${names[step.lane]} ${JSON.stringify(clock)}`, `${seconds(step.t)} ${summaryText(at)}`);
    }
    if (run.sentIn[at].length) after.set(at, { ...clock });
  });
  return { text: lines.join('\n') + '\n', note: `${run.listed.length} events; the parser's expression is (?<host>\\S*) (?<clock>{.*})\\n(?<event>.*)` };
}
const summaryText = (at) => [run.steps[at].text, ...(run.steps[at].acts ?? []).map(wordsOfAct)].join('; ').replace(/\s+/g, ' ');

// Exports the listed steps as a Mermaid sequence diagram.
function mermaid() {
  const lines = ['sequenceDiagram'], name = (lane) => run.lanes[lane].name.replace(/[^\w]/g, '_');
  const clean = (text) => text.replace(/[;:#\n]/g, ' ').slice(0, 90);
  const used = new Set(run.listed.map((at) => run.steps[at].lane));
  run.lanes.forEach((_, lane) => { if (used.has(lane)) lines.push(`    participant ${name(lane)}`); });
  const take = run.listed.slice(-MOST_MERMAID);
  for (const at of take) {
    const step = run.steps[at], message = run.received[at] >= 0 ? run.messages[run.received[at]] : null;
    if (message) lines.push(`    ${name(message.from)}${message.fate === 'late' ? '-->>' : '->>'}${name(message.to)}: ${clean(message.sort)}${message.fate === 'copy' ? ' (copy)' : message.fate === 'late' ? ' (late)' : ''}`);
    const acts = (step.acts ?? []).filter((act) => act.act !== 'other').map(wordsOfAct);
    const words = message ? acts : [step.text, ...acts];
    if (words.length && step.what !== 'tick' || acts.length) lines.push(`    Note over ${name(step.lane)}: ${clean(words.join(', '))}`);
    for (const sent of run.sentIn[at]) if (run.messages[sent].fate === 'lost' && shows(run, run.messages[sent])) lines.push(`    ${name(run.messages[sent].from)}-x${name(run.messages[sent].to)}: ${clean(run.messages[sent].sort)} (lost)`);
    for (const pin of run.pins.filter((it) => it.at === at)) lines.push(`    Note over ${name(step.lane)}: ${clean(`${pin.rule} ${pin.text}`)}`);
  }
  return { text: lines.join('\n') + '\n', note: take.length < run.listed.length ? `the last ${take.length} of ${run.listed.length} steps: a diagram of more cannot be read` : `${take.length} steps` };
}

function exported(kind) {
  const { text, note } = kind === 'shiviz' ? shiviz() : mermaid();
  $('text').value = text;
  $('exported').textContent = note;
  $('save').href = URL.createObjectURL(new Blob([text], { type: 'text/plain' }));
  $('save').download = `${run.history.key || 'history'}.${kind === 'shiviz' ? 'log' : 'mmd'}`;
}
