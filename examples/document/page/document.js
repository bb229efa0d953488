// Shows the document that `?name=` names, as the user `?user=`. When its node stops, the page connects to the next one
// before it closes the old socket, so the user never seems to leave.

/** @typedef {{lines?: string[], line?: string, present?: string[], word?: string, answered?: string | null}} Message */

const element = (/** @type {string} */ id) => /** @type {HTMLInputElement} */ (document.getElementById(id));
const query = new URLSearchParams(location.search);
const name = query.get('name') || 'notes';
const user = query.get('user') || `guest${Math.floor(Math.random() * 1000)}`;
/** @type {number[]} */
const ports = JSON.parse(document.documentElement.dataset.ports ?? '[]');
/** The socket that the page shows. @type {WebSocket | undefined} */
let current;
/** The socket that carries an answer. @type {WebSocket | undefined} */
let answering;

/** @param {string} line */
function append(line) {
  element('lines').appendChild(document.createElement('li')).textContent = line;
}

/** @param {WebSocket | undefined} socket */
function setAnswering(socket) {
  const former = answering;
  answering = socket;
  element('ask').disabled = socket !== undefined;
  element('cancel').disabled = socket === undefined;
  if (former !== current) former?.close();
}

/** @param {string | null | undefined} error */
function endAnswer(error) {
  if (error) element('answer').append(`(${error})`);
  setAnswering(undefined);
}

/** @param {number} node */
function connect(node) {
  const path = [name, user].map(encodeURIComponent).join('/');
  const socket = new WebSocket(`ws://${location.hostname}:${ports[node]}/documents/${path}`);
  let hasArrived = false;
  let isReplaced = false;
  const replace = () => {
    if (!isReplaced) setTimeout(connect, 200, (node + 1) % ports.length);
    isReplaced = true;
  };

  socket.onclose = () => {
    if (socket === answering) endAnswer('the connection is lost');
    if (socket === current) element('status').textContent = 'connecting';
    replace();
  };
  socket.onmessage = ({ data }) => {
    const message = /** @type {Message} */ (JSON.parse(data));
    if (message.lines && !hasArrived) {
      hasArrived = true;
      if (current !== answering) current?.close();
      current = socket;
      element('status').textContent = `${user} on n${node + 1}`;
    }

    if ('stopping' in message) replace();
    if (message.word) element('answer').append(`${message.word} `);
    if ('answered' in message) endAnswer(message.answered);
    if (socket !== current) return;

    if (message.lines) element('lines').replaceChildren();
    message.lines?.forEach(append);
    if (message.line) append(message.line);
    if (message.present) element('present').textContent = message.present.join(', ');
  };
}

element('name').textContent = name;
element('cancel').onclick = () => answering?.send('"cancel"');
element('form').onsubmit = (event) => {
  event.preventDefault();
  if (current?.readyState !== WebSocket.OPEN) return;

  const isQuestion = event.submitter?.id === 'ask';
  current.send(JSON.stringify({ [isQuestion ? 'ask' : 'write']: element('text').value }));
  element('text').value = '';
  if (isQuestion) {
    element('answer').replaceChildren();
    setAnswering(current);
  }
};
connect(Math.max(0, ports.indexOf(Number(location.port))));
