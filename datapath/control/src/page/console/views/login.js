// The form to log in: by the team's OpenID provider, by an access key, or by a token.

import { beginLogin } from '../api/openid.js';
import { SETTINGS } from '../api/session.js';
import { logInByKey, logInByToken } from '../api/sts.js';
import { h, replace } from '../ui/dom.js';
import { field, input } from '../ui/fields.js';
import { button, failure, whileBusy } from '../ui/widgets.js';
import { brand } from './sidebar.js';

/**
 * @param {string | undefined} reason Why the user must log in.
 * @param {boolean} isOptional Whether the node also admits this browser without a login.
 * @param {() => void} loggedIn
 */
export function loginView(reason, isOptional, loggedIn) {
  const { provider } = SETTINGS;
  const problem = h('div', {}, reason && failure(reason));
  /** @param {unknown} error */
  const refused = error => problem.replaceChildren(failure(error));
  const [id, secret, token] = [
    input({ required: true, autocomplete: 'username' }),
    input({ required: true, type: 'password', autocomplete: 'current-password' }),
    input({ required: true, type: 'password' }),
  ];
  const submit = h('button', { class: !provider && 'primary' }, 'Log in');
  const form = h('form');
  /** @param {boolean} byToken */
  const offer = byToken => {
    const other = () => {
      offer(!byToken);
      form.querySelector('input')?.focus();
    };
    const fields = byToken
      ? field('Token', token, 'The command “weir token” makes one.')
      : [field('Access key ID', id), field('Secret key', secret)];
    replace(form, fields, submit, button(byToken ? 'Use an access key' : 'Use a token', other, { kind: 'quiet' }));
    const logIn = () => (byToken ? logInByToken(token.value.trim()) : logInByKey(id.value.trim(), secret.value.trim()));
    form.onsubmit = event => {
      event.preventDefault();
      whileBusy(submit, () => logIn().then(loggedIn, refused));
    };
  };
  offer(false);
  const byProvider = provider && [
    button(`Continue with ${new URL(provider.issuer).hostname}`, () => beginLogin(provider).catch(refused), {
      kind: 'primary',
    }),
    h('p', { class: 'divider' }, 'or'),
  ];
  return h(
    'main',
    { class: 'login' },
    brand(),
    h('div', { class: 'card' }, h('h1', { tabindex: -1 }, 'Log in'), problem, byProvider, form),
    isOptional && h('a', { href: '/' }, 'Continue without logging in'),
  );
}
