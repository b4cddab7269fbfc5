// The login that the browser keeps: a session from STS, and never the key or the token that it came from.
//
// The session is in the storage of this origin, and in no cookie. So no request of another site carries it.

/**
 * @typedef {{id: string, secret: string, token: string, ends: number, isOfProvider?: boolean}} Session
 *   `ends` is in milliseconds since 1970.
 */
/** @typedef {{issuer: string, client_id: string, scopes: string}} Provider */

const ITEM = 'weir.session';

/**
 * The node's part of the document. `host` is the header `Host` as the node got it.
 * @type {{region: string, host: string, has_login: boolean, provider: Provider | null}}
 */
export const SETTINGS = JSON.parse(document.documentElement.dataset.settings ?? '');

/** @type {(reason?: string) => void} */
let listener = () => {};

/** @returns {Session | null} */
export const session = () => JSON.parse(localStorage.getItem(ITEM) ?? 'null');

/** @param {Session} next */
export const keepSession = next => localStorage.setItem(ITEM, JSON.stringify(next));

/** Logs out all tabs. @param {string} [reason] The text for the form to log in. */
export function forgetSession(reason) {
  localStorage.removeItem(ITEM);
  listener(reason);
}

/** Calls `changed` after a logout in any tab, and after a login in another one. @param {typeof listener} changed */
export function watchSession(changed) {
  listener = changed;
  addEventListener('storage', ({ key }) => (key === ITEM || key === null) && changed());
}
