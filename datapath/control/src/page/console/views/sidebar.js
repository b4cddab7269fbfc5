// The navigation, with the views that the caller may open.

import { logOutAt } from '../api/openid.js';
import { SETTINGS, forgetSession, session } from '../api/session.js';
import { h } from '../ui/dom.js';
import { icon } from '../ui/icons.js';
import { hrefOf } from '../ui/routes.js';
import { button, nameText } from '../ui/widgets.js';

const SECTIONS = [
  { view: 'overview', title: 'Overview', symbol: 'overview', right: 'monitor' },
  { view: 'activity', title: 'Activity', symbol: 'activity', right: 'show_cluster' },
  { view: 'buckets', title: 'Buckets', symbol: 'bucket' },
  { view: 'jobs', title: 'Jobs', symbol: 'jobs' },
  { view: 'keys', title: 'My keys', symbol: 'key', right: 'own_keys' },
  { view: 'users', title: 'Users', symbol: 'user', right: 'administer' },
];

export const brand = () => h('div', { class: 'brand' }, icon('weir'), 'Weir');

/**
 * @param {import('../api/catalog.js').Caller} caller
 * @param {string} current
 * @param {boolean} isLink Whether a signed link opened the view.
 */
export function sidebar(caller, current, isLink) {
  const open = SECTIONS.filter(({ view, right }) => (isLink ? view === 'overview' : !right || caller.may.includes(right)));
  const links = open.map(({ view, title, symbol }) =>
    h('a', { href: hrefOf(view), 'aria-current': view === current && 'page' }, icon(symbol), title),
  );
  const logOut = async () => {
    const provider = session()?.isOfProvider && SETTINGS.provider;
    history.replaceState(null, '', '/');
    forgetSession();
    if (provider) await logOutAt(provider);
  };
  const account = isLink
    ? h('a', { href: '/' }, 'Log in')
    : session()
      ? [h('span', {}, nameText(caller.name)), button('Log out', logOut, { kind: 'quiet', icon: 'leave' })]
      : SETTINGS.has_login
        ? h('a', { href: hrefOf('login') }, 'Log in')
        : h('span', {}, 'No login needed');
  return h(
    'header',
    { class: 'sidebar' },
    brand(),
    h('nav', { 'aria-label': 'Views' }, links),
    h('div', { class: 'account' }, account),
  );
}
