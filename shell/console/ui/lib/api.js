// Client of the public HTTP API.
import { pageSignal } from './router.js';
import { fromBase64, hex, toBase64, toBytes } from './value.js';

/** @typedef {Record<string, string | number | boolean | Uint8Array | null | undefined>} Query */
/**
 * @typedef {object} Options
 * @property {Query} [query]
 * @property {unknown} [json]
 * @property {string | Uint8Array} [body]
 * @property {Record<string, string | null | undefined | false>} [headers]
 * @property {AbortSignal} [signal] The default is the signal of the page.
 * @property {number} [waitMs] Time that the request takes on purpose.
 * @property {boolean} [keyless] For a dialog's sender: the route takes no idempotency key.
 * @property {boolean} [raw] Leaves the body unparsed.
 */

const CREDENTIAL = 'quorate.credential';
/** Time that a response may take beyond the request's own deadline. */
const PATIENCE_MS = 8000;
/** Time for which a node tries to confirm the users with a majority. */
const PROOF_MS = 10_000;
/** Wait before a failed read or stream is tried again. */
const RETRY_MS = 2000;
/** An event stream has a heartbeat every 5 s. It counts as broken after this time without a byte. */
const SILENCE_MS = 12_000;

export const isLab = document.documentElement.hasAttribute('data-lab');

/** The console's connection. In the lab, `node` is the node that receives the requests. */
export const connection = { node: 0, lost: false, heardAt: Date.now(), onchange() {} };

/** An error of the API, or a request without a response (`UNREACHABLE`). */
export class Problem extends Error {
  /** @param {any} body */
  constructor(body) {
    super(body.detail);
    this.body = body;
    /** @type {string} */ this.code = body.code;
    /** @type {number} */ this.status = body.status ?? 0;
    /** @type {string} */ this.detail = body.detail ?? '';
    /** @type {string | undefined} */ this.applied = body.applied;
    /** @type {string} */ this.nextStep = body.next_step ?? '';
    this.receipt = body.receipt;
  }
}

/** @param {unknown} error */
export const isAbort = (error) => error instanceof DOMException && error.name === 'AbortError';
/** @param {unknown} error */
export const isUnreachable = (error) => error instanceof Problem && error.code === 'UNREACHABLE';
/** Whether the same read may succeed later. @param {unknown} error */
const isTransient = (error) =>
  isUnreachable(error) || (error instanceof Problem && [429, 503, 504].includes(error.status));

const rereads = new EventTarget();
/** Runs every poll of the page at once, since there is a sign that its content is outdated. */
export const reread = () => rereads.dispatchEvent(new Event('reread'));
addEventListener('online', reread);
document.addEventListener('visibilitychange', reread);

/** @param {string | number | boolean | Uint8Array} part */
const encode = (part) =>
  part instanceof Uint8Array
    ? Array.from(part, (byte) => `%${hex(byte)}`).join('')
    : encodeURIComponent(part);

/**
 * Template tag that percent-encodes.
 * @param {TemplateStringsArray} texts @param {...(string | number | Uint8Array)} parts
 */
export const path = (texts, ...parts) => String.raw(texts, ...parts.map(encode));

/** Parses JSON. An integer that a number cannot hold becomes a string. @param {string} text @returns {any} */
function parse(text) {
  if (!/\d{16}/.test(text)) return JSON.parse(text);
  const isLarge = (/** @type {string} */ token) => /^-?\d+$/.test(token) && !Number.isSafeInteger(Number(token));
  return JSON.parse(text.replace(/"[^"\\]*(?:\\.[^"\\]*)*"|-?\d[\d.eE+-]*/g, (t) => (isLarge(t) ? `"${t}"` : t)));
}

let restoredAt = 0;
/** @param {boolean} lost */
function setLost(lost) {
  if (!lost) connection.heardAt = Date.now();
  if (connection.lost === lost) return;
  connection.lost = lost;
  connection.onchange();
  // One failing request beside a working one would otherwise cause reads without a pause.
  if (lost || Date.now() - restoredAt < RETRY_MS) return;
  restoredAt = Date.now();
  reread();
}

/** @param {unknown} error @param {string} method */
function failure(error, method) {
  if (error instanceof Problem || isAbort(error)) return error;
  setLost(true);
  return new Problem({
    code: 'UNREACHABLE',
    detail: 'the node did not respond',
    applied: method === 'GET' ? 'not_applied' : 'unknown',
    next_step: 'check that the node runs, or open the console of another node',
  });
}

/**
 * A `fetch` for a path with the name `.` or `..`, which the browser would resolve. A batch carries the path as it is.
 * @param {string} base @param {string} path
 * @param {{method: string, headers: Headers, body?: string | Uint8Array, signal: AbortSignal}} init
 */
async function fetchInBatch(base, path, { method, headers, body, signal }) {
  const own = Object.fromEntries([...headers].filter(([name]) => name !== 'authorization'));
  const requests = [{ method, path, headers: own, base64: toBase64(toBytes(body ?? '')) }];
  const shared = [...headers].filter(([name]) => ['authorization', 'quorate-timeout-ms'].includes(name));
  const init = { method: 'POST', headers: shared, body: JSON.stringify({ requests }), signal };
  const response = await fetch(`${base}/v1/batch`, init);
  if (!response.ok) return response;
  const [{ json, text, base64, receipt, ...head }] = parse(await response.text()).answers;
  const content = json ? JSON.stringify({ receipt, ...json }) : base64 ? fromBase64(base64) : text || null;
  if (receipt && !json) head.headers['quorate-receipt'] = JSON.stringify(receipt);
  return new Response(/** @type {BodyInit | null} */ (content), head);
}

/** @param {string} method @param {string} target @param {Options} options @param {AbortSignal} signal */
async function send(method, target, { query = {}, json, body, headers = {} }, signal) {
  const sent = new Headers();
  const credential = sessionStorage.getItem(CREDENTIAL);
  if (credential) sent.set('Authorization', credential);
  if (json !== undefined) sent.set('Content-Type', 'application/json');
  try {
    for (const [name, value] of Object.entries(headers)) if (value) sent.set(name, value);
  } catch {
    throw new Problem({ code: 'INVALID_ARGUMENT', detail: 'a header of the request has an unsupported character' });
  }
  const search = Object.entries(query).flatMap(([name, value]) => (value == null ? [] : `${name}=${encode(value)}`));
  const base = isLab && !target.startsWith('/lab/') ? `/nodes/${connection.node}` : '';
  const whole = target + (search.length ? `?${search.join('&')}` : '');
  const init = { method, headers: sent, body: json === undefined ? body : JSON.stringify(json), signal };
  const response = /\/(\.|%2e){1,2}(\/|$)/i.test(target)
    ? await fetchInBatch(base, whole, init)
    : await fetch(base + whole, /** @type {RequestInit} */ ({ ...init, cache: 'no-store' }));
  const isProblem = !response.ok && response.headers.get('Content-Type')?.includes('json');
  // A proxy answers in this way for a node that is down.
  if (response.status > 501 && !isProblem) throw new Error(response.statusText);
  setLost(false);
  if (response.ok) return response;
  const { status } = response;
  const text = await response.text();
  throw new Problem({ code: `HTTP ${status}`, status, ...(isProblem && text ? parse(text) : { detail: text }) });
}

/** @param {string} method @param {string} target @param {Options} [options] */
export async function request(method, target, options = {}) {
  const waitMs = Number(options.waitMs ?? options.query?.wait_ms ?? options.headers?.['Quorate-Timeout-Ms'] ?? 0);
  const signal = AbortSignal.any([options.signal ?? pageSignal(), AbortSignal.timeout(waitMs + PATIENCE_MS)]);
  try {
    const response = await send(method, target, options, signal);
    const { status, headers } = response;
    const bytes = new Uint8Array(await response.arrayBuffer());
    const isJson = !options.raw && bytes.length > 0 && headers.get('Content-Type')?.includes('json');
    const data = isJson ? parse(new TextDecoder().decode(bytes)) : undefined;
    return { status, headers, bytes, data, receipt: data?.receipt ?? parse(headers.get('Quorate-Receipt') ?? 'null') };
  } catch (error) {
    throw failure(error, method);
  }
}

/** @param {string} target @param {Query} [query] @param {AbortSignal} [signal] @returns {Promise<any>} */
export const get = async (target, query, signal) => (await request('GET', target, { query, signal })).data;

/** @typedef {(event: {event: string, id: string, data: any}) => unknown} Listener */

/**
 * Reads server-sent events until the stream ends. `EventSource` cannot send a credential.
 * @param {string} target @param {Options} options @param {Listener} listener
 */
async function events(target, options, listener) {
  const done = new AbortController();
  const signal = AbortSignal.any([options.signal ?? pageSignal(), done.signal]);
  let timer = 0;
  /** A cut network closes no connection. @template T @param {Promise<T>} step */
  const patiently = (step) => {
    clearTimeout(timer);
    timer = setTimeout(() => done.abort(new DOMException('the stream is silent', 'TimeoutError')), SILENCE_MS);
    return step.catch((error) => Promise.reject(failure(signal.aborted ? signal.reason : error, 'GET')));
  };
  try {
    const headers = { ...options.headers, Accept: 'text/event-stream' };
    const response = await patiently(send('GET', target, { ...options, headers }, signal));
    const reader = response.body?.pipeThrough(new TextDecoderStream()).getReader();
    let rest = '';
    while (reader) {
      const chunk = await patiently(reader.read());
      if (chunk.done) return;
      const blocks = (rest + chunk.value).split('\n\n');
      rest = blocks.pop() ?? '';
      for (const block of blocks) {
        const fields = Object.fromEntries(block.split('\n').map((line) => line.split(/: ?(.*)/s, 2)));
        if (!fields.data) continue;
        if (fields.event === 'error') throw new Problem(parse(fields.data));
        listener({ event: fields.event, id: fields.id, data: parse(fields.data) });
      }
    }
  } finally {
    clearTimeout(timer);
    done.abort();
  }
}

/**
 * Follows an event stream until `signal` aborts. After a break, it connects again and continues behind the last event.
 * It rejects with an error that a new attempt cannot mend.
 * @param {AbortSignal} signal @param {string} target @param {Query} query @param {Listener} listener
 * @param {(sinceMs: number) => void} onBreak Called for each failed attempt, with the time of the last event.
 */
export async function subscribe(signal, target, query, listener, onBreak) {
  let [after, heardAt] = [query.after, Date.now()];
  while (!signal.aborted) {
    try {
      await events(target, { query: { ...query, after }, signal }, (event) => {
        [after, heardAt] = [event.id || after, Date.now()];
        listener(event);
      });
    } catch (error) {
      if (signal.aborted) return;
      if (!isTransient(error)) throw error;
    }
    onBreak(heardAt);
    await new Promise((resolve) => setTimeout(resolve, RETRY_MS));
  }
}

/**
 * Runs `task` now, at each `reread`, and `ms` after each run, but only while the tab is visible. If `ms` is 0, only a
 * transient failure is repeated. Runs do not overlap. A denial ends the repetition. Returns a function that requests a
 * run at once.
 * @param {AbortSignal} signal @param {number} ms @param {() => unknown} task
 * @param {(error: unknown) => void} [onError]
 */
export function poll(signal, ms, task, onError) {
  let timer = 0;
  let last = Promise.resolve();
  let isQueued = false;
  const refreshVisible = () => document.hidden || refresh();
  const run = async () => {
    isQueued = false;
    clearTimeout(timer);
    if (signal.aborted) return;
    let waitMs = ms;
    try {
      await task();
    } catch (error) {
      if (signal.aborted) return;
      if (!isAbort(error)) onError?.(error);
      if (!isAbort(error) && !(error instanceof Problem)) reportError(error);
      // Repeated denials would fill the audit log.
      if (error instanceof Problem && [401, 403].includes(error.status)) return;
      if (isTransient(error)) waitMs ||= RETRY_MS;
    }
    if (waitMs) timer = setTimeout(refreshVisible, waitMs);
  };
  const refresh = () => {
    if (!isQueued) last = last.then(run);
    isQueued = true;
    return last;
  };
  rereads.addEventListener('reread', refreshVisible, { signal });
  refresh();
  return refresh;
}

/** Signal of requests that outlive the page. */
export const forever = new AbortController().signal;

/** @type {Promise<any> | undefined} */
let identity;
/** The user and the grants. The request fails on a node that reaches no majority. */
export function whoami() {
  identity ??= request('GET', '/v1/whoami', { signal: forever, waitMs: PROOF_MS }).then(
    ({ data }) => data,
    (error) => {
      identity = undefined;
      throw error;
    },
  );
  return identity;
}

export const hasCredential = () => sessionStorage.getItem(CREDENTIAL) !== null;

/**
 * Checks a password, or a token without a user, and keeps it for this tab. A success loads the document anew, so the
 * promise never resolves.
 * @param {string} user @param {string} secret
 */
export async function logIn(user, secret) {
  if (user.includes(':')) throw new Error('A user whose name has a colon can log in only with a token.');
  const credential = user ? `Basic ${toBase64(toBytes(`${user}:${secret}`))}` : `Bearer ${secret.trim()}`;
  // This request needs a valid credential, but neither a permission nor a majority.
  await request('GET', '/v1/keyspaces', { query: { read: 'eventual' }, headers: { Authorization: credential } });
  sessionStorage.setItem(CREDENTIAL, credential);
  location.reload();
  await new Promise(() => {});
}

export function logOut() {
  sessionStorage.removeItem(CREDENTIAL);
  location.reload();
}
