// Shows the room that `?room=` names. When its node goes away, the page connects to the next one.

/** @typedef {{name: string, text: string}} Line */
/** @typedef {{room?: {lines: Line[], closed: boolean}, event?: {line: Line} | 'closed', stored?: string}} Update */

const element = (/** @type {string} */ id) => /** @type {HTMLInputElement} */ (document.getElementById(id));
const room = new URLSearchParams(location.search).get('room') || 'lobby';
/** @type {number[]} */
const ports = JSON.parse(document.documentElement.dataset.ports ?? '[]');
/** The lines that no node has acknowledged, by their keys. @type {Map<string, Line>} */
const unsent = new Map();
/** @type {WebSocket} */
let socket;

/** @param {Line} line */
function show({ name, text }) {
  const item = element('lines').appendChild(document.createElement('li'));
  item.appendChild(document.createElement('b')).textContent = `${name}: `;
  item.append(text);
  item.scrollIntoView();
}

/** @param {number} node */
function connect(node) {
  socket = new WebSocket(`ws://${location.hostname}:${ports[node]}/rooms/${encodeURIComponent(room)}`);
  socket.onopen = () => unsent.forEach((line, key) => socket.send(JSON.stringify([key, line])));
  socket.onclose = () => {
    element('status').textContent = 'connecting';
    setTimeout(connect, 200, (node + 1) % ports.length);
  };
  socket.onmessage = ({ data }) => {
    const { room, event, stored } = /** @type {Update} */ (JSON.parse(data));
    if (stored) unsent.delete(stored);
    if (room) element('lines').replaceChildren();
    (room?.lines ?? (typeof event === 'object' ? [event.line] : [])).forEach(show);
    element('text').disabled ||= room?.closed || event === 'closed';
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
