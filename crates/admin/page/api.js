// The client of the admin API. The token travels only in a header, and is kept only for this tab.

export const ROOT = new URL('..', location.href);
const TOKEN = `process-hub token ${ROOT.pathname}`;
const SOURCE = `${TOKEN} source`;
/** The node sends a keep-alive every five seconds. */
export const LONGEST_SILENCE = 15_000;

/** An error of the API, or the lack of an answer (`unreachable`). */
export class ApiError extends Error {
  /** @param {{code: string, message: string, hint?: string}} error */
  constructor({ code, message, hint }) {
    super(hint ? `${message}: ${hint}` : message);
    this.code = code;
  }
}

/** @param {unknown} error */
export const messageOf = (error) => (error instanceof Error ? error.message : String(error));

/**
 * @param {unknown} error
 * @param {string} code
 */
export const hasCode = (error, code) => error instanceof ApiError && error.code === code;

/**
 * Uses the browser's storage, which its user may have turned off.
 * @template T
 * @param {() => T} access
 */
export function stored(access) {
  try {
    return access();
  } catch {
    return undefined;
  }
}

let token = stored(() => sessionStorage.getItem(TOKEN)) ?? '';

/** Where the token came from: `form`, `link`, or `accepted link` once the node has taken a link's pass. */
let source = stored(() => sessionStorage.getItem(SOURCE)) ?? 'form';

export const hasToken = () => token !== '';

export const tokenSource = () => (token ? source : '');

/**
 * @param {string} text The token, or nothing to forget it.
 * @param {'form' | 'link' | 'accepted link'} from
 */
export function setToken(text, from = 'form') {
  token = text;
  source = from;
  stored(() => (text ? sessionStorage.setItem(TOKEN, text) : sessionStorage.removeItem(TOKEN)));
  stored(() => sessionStorage.setItem(SOURCE, from));
}

/** Notes that the node has accepted the token. */
export function confirmToken() {
  if (source === 'link') setToken(token, 'accepted link');
}

/** @typedef {{method?: string, query?: Record<string, string | number | boolean | undefined>, body?: unknown,
 *   boot?: string, signal?: AbortSignal, timeout?: number}} Options */

/**
 * @param {string[]} path
 * @param {Options} options
 */
async function send(path, { method = 'GET', query = {}, body, boot, signal }) {
  const dots = path.find((name) => name === '.' || name === '..');
  if (dots) {
    // Browsers resolve these names even if they are percent-encoded, so the request would reach another route.
    throw new ApiError({ code: 'bad_id', message: `a browser cannot put \`${dots}\` in a path`, hint: 'use `process-hub`' });
  }
  const url = new URL(path.map(encodeURIComponent).join('/'), ROOT);
  for (const [name, value] of Object.entries(query)) if (value !== undefined) url.searchParams.set(name, String(value));
  const headers = new Headers();
  if (token) headers.set('authorization', `Bearer ${token}`);
  if (boot) headers.set('process-hub-boot', boot);
  if (body) headers.set('content-type', 'application/json');
  const answer = await fetch(url, { method, headers, body: body ? JSON.stringify(body) : null, signal, cache: 'no-store' });
  if (answer.ok) return answer;
  const { error } = await answer.json().catch(() => ({}));
  throw new ApiError(error?.code ? error : { code: 'unreachable', message: `the answer has status ${answer.status}` });
}

/**
 * Keeps the digits of integers that a JavaScript number would round, where the browser can.
 * @param {string} _key
 * @param {unknown} value
 * @param {{source?: string}} [context]
 */
function exactly(_key, value, context) {
  const { rawJSON } = /** @type {{rawJSON?: (text: string) => unknown}} */ (/** @type {unknown} */ (JSON));
  const isRounded = Number.isInteger(value) && !Number.isSafeInteger(value);
  return isRounded && rawJSON && context?.source ? rawJSON(context.source) : value;
}

/** @param {string} json */
export const parse = (json) => JSON.parse(json, exactly);

/**
 * Sends a request to the route under `/v1` that `path` names, and returns the JSON of its answer.
 * @param {string[]} path
 * @param {Options} [options]
 * @returns {Promise<any>}
 */
export async function request(path, options = {}) {
  const timeout = AbortSignal.timeout(options.timeout ?? 20_000);
  const signal = AbortSignal.any(options.signal ? [options.signal, timeout] : [timeout]);
  try {
    return parse(await (await send(path, { ...options, signal })).text());
  } catch (error) {
    if (error instanceof ApiError) throw error;
    const hint = options.method ? 'the request may still take effect' : '';
    throw new ApiError({ code: 'unreachable', message: 'the node does not answer', hint });
  }
}

/**
 * Passes the data of a stream's events to `receive` until it ends, and none for a keep-alive. `EventSource` cannot be
 * used, since it sends no token.
 * @param {string[]} path
 * @param {AbortSignal} signal
 * @param {(data: string[]) => void} receive
 */
export async function follow(path, signal, receive) {
  const silent = new AbortController();
  let watchdog = setTimeout(() => silent.abort(), LONGEST_SILENCE);
  const answer = await send(path, { signal: AbortSignal.any([signal, silent.signal]) });
  const reader = answer.body?.pipeThrough(new TextDecoderStream()).getReader();
  let rest = '';
  for (let piece = await reader?.read(); piece && !piece.done; piece = await reader?.read()) {
    clearTimeout(watchdog);
    watchdog = setTimeout(() => silent.abort(), LONGEST_SILENCE);
    const lines = (rest + piece.value).split('\n');
    rest = lines.pop() ?? '';
    receive(lines.filter((line) => line.startsWith('data:')).map((line) => line.slice(5)));
  }
}
