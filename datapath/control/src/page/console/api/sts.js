// Exchanges each kind of login for a session.

import { send, xmlField } from './request.js';
import { keepSession } from './session.js';

/** Twelve hours, the longest session that a node gives. */
const SESSION = { DurationSeconds: '43200', RoleSessionName: 'console' };
const ASSUME_ROLE = { Action: 'AssumeRole', ...SESSION };

/** @param {string} id @param {string} secret */
export const logInByKey = (id, secret) => exchange({ query: ASSUME_ROLE, key: { id, secret } });

/** @param {string} token */
export const logInByToken = token =>
  exchange({ query: ASSUME_ROLE, key: null, headers: { Authorization: `Bearer ${token}` } });

/** @param {string} token The ID token from an OpenID provider. */
export const logInByIdentity = token =>
  exchange({
    key: null,
    body: new URLSearchParams({ Action: 'AssumeRoleWithWebIdentity', WebIdentityToken: token, ...SESSION }),
  });

/** @param {import('./request.js').Options} request */
async function exchange(request) {
  const xml = await (await send('POST', '/', request)).text();
  keepSession({
    id: xmlField(xml, 'AccessKeyId'),
    secret: xmlField(xml, 'SecretAccessKey'),
    token: xmlField(xml, 'SessionToken'),
    ends: Date.parse(xmlField(xml, 'Expiration')),
  });
}
