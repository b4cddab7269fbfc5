// Exchanges an access key or a token for a session.

import { Refusal, send, xmlField } from './request.js';
import { SETTINGS, keepSession } from './session.js';

/** Twelve hours, the longest session that a node gives. */
const ASSUME_ROLE = { Action: 'AssumeRole', DurationSeconds: '43200', RoleSessionName: 'console' };

/** @param {string} id @param {string} secret */
export const logInByKey = (id, secret) =>
  exchange({ query: ASSUME_ROLE, key: { id, secret } }).catch(error => {
    // If a proxy changes the host, the refusal says so.
    const isWrong = error instanceof Refusal && error.code === 'SignatureDoesNotMatch' && SETTINGS.host === location.host;
    throw isWrong ? new Error('The secret key does not match this access key ID.') : error;
  });

/** @param {string} token */
export const logInByToken = token =>
  exchange({ query: ASSUME_ROLE, key: null, headers: { Authorization: `Bearer ${token}` } });

/** @param {import('./request.js').Options} request */
async function exchange(request) {
  const xml = await (await send('POST', '/', { ...request, isIdempotent: true })).text();
  keepSession({
    id: xmlField(xml, 'AccessKeyId'),
    secret: xmlField(xml, 'SecretAccessKey'),
    token: xmlField(xml, 'SessionToken'),
    ends: Date.parse(xmlField(xml, 'Expiration')),
  });
}
