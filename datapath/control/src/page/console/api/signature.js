// Presigned URLs (AWS Signature Version 4). Both APIs take them, and so does an element that cannot send a header.

import { hex, hmac, sha256, utf8 } from './sha256.js';

/** @typedef {{id: string, secret: string, token?: string}} Key An access key, or a session with its token. */
/** @typedef {Record<string, string | number | boolean | undefined>} Query */

const ALGORITHM = 'AWS4-HMAC-SHA256';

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
 * The query string of a request to this node, with a signature.
 * @param {Key} key
 * @param {{method: string, path: string, query: Query}} request The path is escaped.
 * @param {{region: string, now: number, seconds: number}} validity
 */
export function signedQuery(key, { method, path, query }, { region, now, seconds }) {
  const date = new Date(now).toISOString().replace(/[-:]|\.\d+/g, '');
  const scope = [date.slice(0, 8), region, 's3', 'aws4_request'];
  const text = queryText({
    ...query,
    'X-Amz-Algorithm': ALGORITHM,
    'X-Amz-Credential': [key.id, ...scope].join('/'),
    'X-Amz-Date': date,
    'X-Amz-Expires': seconds,
    'X-Amz-Security-Token': key.token,
    'X-Amz-SignedHeaders': 'host',
  });
  const headers = [`host:${location.host}`, '', 'host'];
  const canonical = [method, path.replaceAll('%2F', '/'), text, ...headers, 'UNSIGNED-PAYLOAD'].join('\n');
  const signed = [ALGORITHM, date, scope.join('/'), hex(sha256(utf8(canonical)))].join('\n');
  return `${text}&X-Amz-Signature=${hex([...scope, signed].reduce(hmac, utf8(`AWS4${key.secret}`)))}`;
}
