// Shows the room that `?room=` names. When its node goes away, the page connects to the next one, which sends
// the lines that it has missed.

/** @typedef {{name: string, text: string}} Line */
/** @typedef {{lines?: [number, Line][], closed?: boolean, stored?: string}} Update */

const element = (/** @type {string} */ id) => /** @type {HTMLInputElement} */ (document.getElementById(id));
const room = new URLSearchParams(location.search).get('room') || 'lobby';
/** @type {number[]} */
const ports = JSON.parse(document.documentElement.dataset.ports ?? '[]');
/** The lines that no node has acknowledged, by their keys. @type {Map<string, Line>} */
const unsent = new Map();
/** @type {WebSocket} */
let socket;
/** The number of the last line on the page. @type {number | undefined} */
let shown;

/** @param {[number, Line]} line */
function show([number, { name, text }]) {
  if (number <= (shown ?? 0)) return;
  shown = number;
  const item = element('lines').appendChild(document.createElement('li'));
  item.appendChild(document.createElement('b')).textContent = `${name}: `;
  item.append(text);
  item.scrollIntoView();
}

/** @param {number} node */
function connect(node) {
  const after = shown === undefined ? '' : `?after=${shown}`;
  socket = new WebSocket(`ws://${location.hostname}:${ports[node]}/rooms/${encodeURIComponent(room)}${after}`);
  socket.onopen = () => unsent.forEach((line, key) => socket.send(JSON.stringify([key, line])));
  socket.onclose = () => {
    element('status').textContent = 'connecting';
    setTimeout(connect, 200, (node + 1) % ports.length);
  };
  socket.onmessage = ({ data }) => {
    const { lines, closed, stored } = /** @type {Update} */ (JSON.parse(data));
    if (stored) unsent.delete(stored);
    lines?.forEach(show);
    if (lines) shown ??= 0;
    element('text').disabled ||= closed ?? false;
    element('status').textContent = element('text').disabled ? 'closed' : `on n${node + 1}`;
  };
}

element('room').textContent = room;
element('say').onsubmit = (event) => {
  event.preventDefault();
  const [key, line] = [crypto.randomUUID(), { name: element('name').value, text: element('text').value }];
  unsent.set(key, line);
  if (socket.readyState === WebSocket.OPEN) socket.send(JSON.stringify([key, line]));
  element('text').value = '';
};
connect(Math.max(0, ports.indexOf(Number(location.port))));
