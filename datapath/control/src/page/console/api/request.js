// Sends requests to the node that served the console, in the name of the session.

import { Retries } from './retry.js';
import { SETTINGS, forgetSession, session } from './session.js';
import { blobHash, hex, sha256, utf8 } from './sha256.js';
import { queryText, signedHeaders, signedQuery } from './signature.js';

/**
 * @typedef {object} Options
 * @property {import('./signature.js').Query} [query]
 * @property {Record<string, string>} [headers]
 * @property {string | Blob} [body]
 * @property {unknown} [json] A value to send as the body.
 * @property {import('./signature.js').Key | null} [key] Signs in place of the session. `null` leaves the request
 *   unsigned.
 * @property {AbortSignal} [signal]
 * @property {boolean} [isIdempotent] Whether a change does no harm if it arrives twice.
 * @property {boolean} [keepalive] Whether the request outlives the page.
 * @property {(bytes: number) => void} [progress] Gets the bytes of the body that were sent so far.
 */

/** The lifetime of a link that is used at once. */
const LINK_SECONDS = 300;
/** A difference between the clocks below this counts as none, because the header `Date` has whole seconds. */
const SKEW_MS_MIN = 5000;
/** Repeats with a corrected clock. Behind a load balancer, each node may have another time. */
const REDATINGS_MAX = 2;
const ENTITIES = new Map(Object.entries({ amp: '&', lt: '<', gt: '>', quot: '"', apos: "'" }));
/** The messages for errors that have none of a node. */
const PLAIN = new Map([
  [0, 'the node is unreachable'],
  [403, 'access denied'],
  [404, 'it does not exist'],
  [413, 'a proxy refused the size of the request: raise its limit (nginx: client_max_body_size)'],
  [502, 'the proxy got no response from the node'],
  [504, 'the proxy timed out waiting for the node'],
]);
const HOST_CHANGED =
  `A proxy changes the Host header from ${location.host} to ${SETTINGS.host}, so no signature matches. ` +
  'It must pass the header unchanged, with its port (nginx: proxy_set_header Host $http_host).';

/** The node's clock minus the browser's. A signature is valid by the node's clock only. */
let skewMs = 0;

/** The node's time, in milliseconds since 1970. */
export const now = () => Date.now() + skewMs;

/** An answer with an error, in the node's own words. */
export class Refusal extends Error {
  /** Whether the request may have changed something nevertheless. */
  mayHaveEffect = false;

  /** @param {number} status 0 without a response. @param {string} body An error of S3, STS or AIS. */
  constructor(status, body) {
    const plain = PLAIN.get(status) ?? `the node returned ${status}`;
    super((body.startsWith('{') ? JSON.parse(body).message : xmlField(body, 'Message')) || plain);
    this.status = status;
    this.code = xmlField(body, 'Code');
    this.endsSession = status === 401 || ['ExpiredToken', 'InvalidToken'].includes(this.code);
    const isMisaddressed = SETTINGS.host !== location.host && status < 404 && this.message.includes('signature');
    if (isMisaddressed) this.message = HOST_CHANGED;
  }
}

/** A handler for `catch` that takes an absent object as `null`. @param {unknown} error */
export function unlessAbsent(error) {
  if (error instanceof Refusal && error.status === 404) return null;
  throw error;
}

/**
 * The text of the first element with this name, or an empty text.
 * @param {string} xml
 * @param {string} name
 */
export function xmlField(xml, name) {
  const text = xml.match(new RegExp(`<${name}>([^<]*)<`))?.[1] ?? '';
  return text.replace(/&(#?)(\w+);/g, (whole, isNumber, word) =>
    isNumber ? String.fromCodePoint(Number(`0${word}`)) : (ENTITIES.get(word) ?? whole),
  );
}

/** @param {string} path @param {string} query */
const urlOf = (path, query) => location.origin + path + (query && `?${query}`);

const signingNow = () => ({ region: SETTINGS.region, now: now() });

/**
 * A URL that reads one object without a header.
 * @param {string} path
 * @param {import('./signature.js').Query} query
 */
export function readLink(path, query, seconds = LINK_SECONDS) {
  const key = session();
  return urlOf(path, key ? signedQuery(key, { method: 'GET', path, query }, signingNow(), seconds) : queryText(query));
}

/**
 * Returns the answer, or throws a {@link Refusal}. A refusal of the session itself logs the user out.
 * @param {string} method
 * @param {string} path An escaped path.
 * @param {Options} options
 * @returns {Promise<Response>}
 */
export async function send(method, path, options = {}) {
  // A retry keeps its caller, even if the user logs out meanwhile.
  const { key = session(), json, body = json === undefined ? undefined : JSON.stringify(json) } = options;
  const bodyHash = body instanceof Blob ? await blobHash(body) : hex(sha256(utf8(body ?? '')));
  const [target, retries] = [{ method, path, query: options.query ?? {} }, new Retries(method, options)];
  for (let redatings = 0; ; ) {
    const skewBefore = skewMs;
    const headers = { ...options.headers, ...(key && signedHeaders(key, target, signingNow(), bodyHash)) };
    const answer = await fetchOnce(method, urlOf(path, queryText(target.query)), { ...options, headers, body });
    if (answer.ok) return answer;
    const refusal = new Refusal(answer.status, answer.headers.get('Hdr-Error') ?? (await answer.text()));
    const wasMisdated = [400, 401, 403].includes(refusal.status) && Math.abs(skewMs - skewBefore) > SKEW_MS_MIN;
    if (wasMisdated && redatings++ < REDATINGS_MAX) continue;
    if (await retries.wait(refusal, Number(answer.headers.get('Retry-After')) || 0)) continue;
    if (refusal.endsSession && key && key.id === session()?.id)
      forgetSession(refusal.message === HOST_CHANGED ? HOST_CHANGED : 'Your session has expired. Log in again.');
    refusal.mayHaveEffect = retries.mayHaveEffect;
    if (refusal.mayHaveEffect) refusal.message += '; the request may have taken effect, so check before you repeat it';
    throw refusal;
  }
}

/**
 * The JSON of an answer.
 * @param {string} method
 * @param {string} path
 * @param {Options} [options]
 * @returns {Promise<any>}
 */
export const ask = async (method, path, options) => (await send(method, path, options)).json();

/** @param {string} method @param {string} url @param {Options} options */
async function fetchOnce(method, url, options) {
  const { headers, body, signal, keepalive, progress } = options;
  const sent = progress
    ? fetchWithProgress(method, url, options)
    : fetch(url, { method, headers, body, signal, keepalive, cache: 'no-store' });
  return sent.then(received).catch(() => {
    if (signal?.reason?.name === 'TimeoutError') throw new Error('the node does not respond');
    signal?.throwIfAborted();
    return Response.error();
  });
}

/** Notes the node's time, and awaits the body: a connection can break within it. @param {Response} answer */
async function received(answer) {
  const skew = Date.parse(answer.headers.get('Date') ?? '') - Date.now();
  if (!Number.isNaN(skew)) skewMs = Math.abs(skew) > SKEW_MS_MIN ? skew : 0;
  await answer.clone().arrayBuffer();
  return answer;
}

/**
 * Unlike `fetch`, `XMLHttpRequest` reports the progress of a body.
 * @param {string} method
 * @param {string} url
 * @param {Options} options
 */
async function fetchWithProgress(method, url, { headers = {}, body, signal, progress }) {
  signal?.throwIfAborted();
  const request = new XMLHttpRequest();
  const abort = () => request.abort();
  request.open(method, url);
  for (const [name, value] of Object.entries(headers)) request.setRequestHeader(name, value);
  request.upload.onprogress = ({ loaded }) => progress?.(loaded);
  signal?.addEventListener('abort', abort);
  request.send(body);
  await new Promise(ended => (request.onloadend = ended));
  signal?.removeEventListener('abort', abort);
  if (!request.status) throw new Error('no response');
  const fields = ['Date', 'ETag', 'Retry-After'].map(name => [name, request.getResponseHeader(name) ?? '']);
  return new Response(request.responseText || null, { status: request.status, headers: Object.fromEntries(fields) });
}
