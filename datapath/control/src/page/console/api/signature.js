// AWS Signature Version 4, which both APIs take: in headers, or in the URL for an element that cannot send a header.

import { hex, hmac, sha256, utf8 } from './sha256.js';

/** @typedef {{id: string, secret: string, token?: string}} Key An access key, or a session with its token. */
/** @typedef {Record<string, string | number | boolean | undefined>} Query */
/** @typedef {{method: string, path: string, query: Query}} Target A request to this node. The path is escaped. */
/** @typedef {{region: string, now: number}} Signing */

const ALGORITHM = 'AWS4-HMAC-SHA256';
const UNSIGNED = 'UNSIGNED-PAYLOAD';

/** Escapes all but the unreserved characters of RFC 3986. @param {string} text */
export const escaped = text =>
  encodeURIComponent(text).replace(/[!'()*]/g, c => `%${c.charCodeAt(0).toString(16).toUpperCase()}`);

/** A query string in the canonical order, without its undefined parameters. @param {Query} query */
export const queryText = query =>
  Object.keys(query)
    .filter(name => query[name] !== undefined)
    .sort()
    .map(name => `${escaped(name)}=${escaped(String(query[name]))}`)
    .join('&');

/**
 * The headers that sign a request. Proxies log URLs, but not these.
 * @param {Key} key
 * @param {Target} target
 * @param {Signing} signing
 * @param {string | null} bodyHash
 * @returns {Record<string, string>}
 */
export function signedHeaders(key, target, signing, bodyHash) {
  const payload = bodyHash ?? UNSIGNED;
  const headers = {
    'x-amz-content-sha256': payload,
    'x-amz-date': dateOf(signing),
    ...(key.token && { 'x-amz-security-token': key.token }),
  };
  const parts = [
    `Credential=${[key.id, ...scopeOf(signing)].join('/')}`,
    `SignedHeaders=${['host', ...Object.keys(headers)].join(';')}`,
    `Signature=${signatureOf(key, target, signing, headers, payload)}`,
  ];
  return { ...headers, Authorization: `${ALGORITHM} ${parts.join(', ')}` };
}

/**
 * The query string of a presigned URL. Anybody who sees the URL can repeat the request.
 * @param {Key} key
 * @param {Target} target
 * @param {Signing} signing
 * @param {number} seconds Its lifetime.
 */
export function signedQuery(key, target, signing, seconds) {
  const query = {
    ...target.query,
    'X-Amz-Algorithm': ALGORITHM,
    'X-Amz-Credential': [key.id, ...scopeOf(signing)].join('/'),
    'X-Amz-Date': dateOf(signing),
    'X-Amz-Expires': seconds,
    'X-Amz-Security-Token': key.token,
    'X-Amz-SignedHeaders': 'host',
  };
  return `${queryText(query)}&X-Amz-Signature=${signatureOf(key, { ...target, query }, signing, {}, UNSIGNED)}`;
}

/** @param {Signing} signing */
const dateOf = ({ now }) => new Date(now).toISOString().replace(/[-:]|\.\d+/g, '');

/** @param {Signing} signing */
const scopeOf = signing => [dateOf(signing).slice(0, 8), signing.region, 's3', 'aws4_request'];

/**
 * @param {Key} key
 * @param {Target} target
 * @param {Signing} signing
 * @param {Record<string, string>} headers Those after `host`, in lower case and in order.
 * @param {string} payload
 */
function signatureOf(key, { method, path, query }, signing, headers, payload) {
  const [all, scope] = [{ host: location.host, ...headers }, scopeOf(signing)];
  const lines = [...Object.entries(all).map(header => header.join(':')), '', Object.keys(all).join(';')];
  const canonical = [method, path.replaceAll('%2F', '/'), queryText(query), ...lines, payload].join('\n');
  const signed = [ALGORITHM, dateOf(signing), scope.join('/'), hex(sha256(utf8(canonical)))].join('\n');
  return hex([...scope, signed].reduce(hmac, utf8(`AWS4${key.secret}`)));
}
