// The login at an OpenID provider: the authorization code flow, with PKCE (RFC 7636).
//
// The browser only visits the provider's pages. The node exchanges the code, so no ID token reaches the browser.

import { ask } from './request.js';
import { keepSession } from './session.js';
import { random, sha256, utf8 } from './sha256.js';

/** @typedef {import('./session.js').Provider} Provider */

/** The item of this tab's storage that has the secrets of a login in progress. */
const ITEM = 'weir.login';
/** The item that marks a logout. The provider may still have its own session, so the next login must not use that. */
const LOGGED_OUT = 'weir.logged-out';
const REDIRECT_URI = `${location.origin}/`;

/** @param {number[]} bytes */
const base64url = bytes =>
  btoa(String.fromCharCode(...bytes))
    .replaceAll('+', '-')
    .replaceAll('/', '_')
    .replaceAll('=', '');

/** Leaves the console for the provider's form. @param {Provider} provider */
export async function beginLogin(provider) {
  const { authorization_endpoint } = await endpoints();
  const attempt = { state: random(), nonce: random(), verifier: random(), hash: location.hash };
  sessionStorage.setItem(ITEM, JSON.stringify(attempt));
  leaveFor(authorization_endpoint, {
    response_type: 'code',
    client_id: provider.client_id,
    redirect_uri: REDIRECT_URI,
    scope: provider.scopes,
    state: attempt.state,
    nonce: attempt.nonce,
    code_challenge: base64url(sha256(utf8(attempt.verifier))),
    code_challenge_method: 'S256',
    ...(localStorage.getItem(LOGGED_OUT) && { prompt: 'login' }),
  });
}

/** Completes the login if the address has a provider's answer, and removes that answer. */
export async function finishLogin() {
  const answer = new URLSearchParams(location.search);
  if (!answer.has('code') && !answer.has('error')) return;
  const attempt = JSON.parse(sessionStorage.getItem(ITEM) ?? 'null');
  sessionStorage.removeItem(ITEM);
  history.replaceState(null, '', `/${attempt?.hash ?? ''}`);
  if (!attempt || attempt.state !== answer.get('state'))
    throw new Error('this tab did not begin that login: try again');
  if (answer.has('error'))
    throw new Error(`the provider refused: ${answer.get('error_description') ?? answer.get('error')}`);
  const { verifier, nonce } = attempt;
  const json = { code: answer.get('code'), code_verifier: verifier, redirect_uri: REDIRECT_URI, nonce };
  keepSession({ ...(await ask('POST', '/v1/login', { json, key: null })), isOfProvider: true });
  localStorage.removeItem(LOGGED_OUT);
}

/** Ends the session at the provider, if that offers RP-Initiated Logout. @param {Provider} provider */
export async function logOutAt({ client_id }) {
  localStorage.setItem(LOGGED_OUT, 'true');
  const { end_session_endpoint } = await endpoints().catch(error => {
    throw new Error(`You are still logged in at the provider: ${error.message}`);
  });
  if (end_session_endpoint) leaveFor(end_session_endpoint, { client_id, post_logout_redirect_uri: REDIRECT_URI });
}

/** @returns {Promise<{authorization_endpoint: string, end_session_endpoint: string | null}>} */
const endpoints = () => ask('GET', '/v1/login', { key: null });

/** @param {string} endpoint @param {Record<string, string>} parameters */
function leaveFor(endpoint, parameters) {
  const url = new URL(endpoint);
  for (const [name, value] of Object.entries(parameters)) url.searchParams.set(name, value);
  location.assign(url);
}
