// The calls about users and their access keys.

import { ask, send } from './request.js';
import { escaped } from './signature.js';

/** @typedef {{allow: string[], on: string}} Right `on` is a bucket with an optional prefix, or `*`. */
/**
 * @typedef {{id: string, created: string, ends?: string, ended: boolean, rights?: Right[], self_service?: boolean}} Key
 */
/** @typedef {{name: string, rights: Right[], keys: Key[]}} User */
/** @typedef {{id: string, secret: string, ends?: string}} NewKey */

/** @param {string} name */
function userPath(name) {
  // A browser would resolve it as a part of the path.
  if (/^\.\.?$/.test(name)) throw new Error('A URL cannot have the name "." or "..": choose another one.');
  return `/v1/users/${escaped(name)}`;
}

/** @returns {Promise<User[]>} */
export const listUsers = () => ask('GET', '/v1/users');

/** @param {string} name @param {Right[]} rights */
export const addUser = (name, rights) => send('POST', userPath(name), { json: { rights } });

/** @param {string} name @param {Right[]} rights */
export const setRights = (name, rights) => send('PUT', userPath(name), { json: { rights } });

/** @param {string} name */
export const removeUser = name => send('DELETE', userPath(name));

/** The keys that the caller has made for itself. @returns {Promise<Key[]>} */
export const listOwnKeys = () => ask('GET', '/v1/keys');

/** @param {string} [user] The caller if absent. @param {number} [days] @returns {Promise<NewKey>} */
export const addKey = (user, days) => ask('POST', '/v1/keys', { json: { user, days } });

/** @param {string} id @param {number} keptDays How long the old key goes on working. @returns {Promise<NewKey>} */
export const replaceKey = (id, keptDays) => ask('POST', `/v1/keys/${escaped(id)}`, { json: { kept_days: keptDays } });

/** @param {string} id */
export const revokeKey = id => send('DELETE', `/v1/keys/${escaped(id)}`);
