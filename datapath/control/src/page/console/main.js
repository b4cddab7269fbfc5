// Starts the console: finds out who the user is, and shows the view that the address names.
//
// | folder | its part |
// |---|---|
// | `api` | the session, and the calls to the node. It touches no element |
// | `ui` | elements and their behaviour. It sends no request |
// | `preview` | the contents of objects and shards |
// | `views` | one file for each view, and the parts that views share |

import { whoAmI } from './api/catalog.js';
import { finishLogin } from './api/openid.js';
import { Refusal } from './api/request.js';
import { SETTINGS, session, watchSession } from './api/session.js';
import { closeDialogs } from './ui/dialog.js';
import { h, replace } from './ui/dom.js';
import { messageOf } from './ui/format.js';
import { NOTICES, closeNotices } from './ui/notices.js';
import { currentRoute, hrefOf } from './ui/routes.js';
import { button, failure, heading } from './ui/widgets.js';
import { activityView } from './views/activity.js';
import { bucketsView } from './views/buckets.js';
import { folderView } from './views/folder.js';
import { jobsView } from './views/jobs.js';
import { ownKeysView } from './views/keys.js';
import { loginView } from './views/login.js';
import { objectView } from './views/object.js';
import { isSignedLink, overview } from './views/overview.js';
import { followJobs, forgetJobs } from './views/progress.js';
import { rulesView } from './views/rules.js';
import { settingsView } from './views/settings.js';
import { sidebar } from './views/sidebar.js';
import { usersView } from './views/users.js';

/** @typedef {import('./api/catalog.js').Caller} Caller */
/** @typedef {(visit: import('./ui/routes.js').Visit) => Promise<import('./ui/dom.js').Child>} View */

/** @type {Map<string, View>} */
const OF_CLUSTER = new Map(
  Object.entries({ overview, activity: activityView, buckets: bucketsView, jobs: jobsView, keys: ownKeysView, users: usersView }),
);
/** @type {Map<string, View>} */
const OF_PLACE = new Map(
  Object.entries({ folder: folderView, object: objectView, rules: rulesView, settings: settingsView }),
);
/** The link of `weir top --url` opens the overview and nothing else. @type {Caller} */
const LINK_HOLDER = { name: '', may: ['monitor'], places: [] };

const root = h('div', { class: 'console' });
let visit = new AbortController();

/** Shows the view of the address, or the form to log in. @param {string} [problem] The reason why a login is needed. */
async function show(problem) {
  visit.abort();
  closeDialogs();
  const { signal } = (visit = new AbortController());
  root.ariaBusy = 'true';
  const content = await contentOf(signal, problem).catch(error => h('main', {}, trouble(error)));
  if (signal.aborted) return;
  root.ariaBusy = null;
  replace(root, content);
  const title = root.querySelector('h1');
  document.title = [title?.textContent, 'Weir'].filter(Boolean).join(' · ');
  title?.focus();
}

/** @param {AbortSignal} signal @param {string} [problem] */
async function contentOf(signal, problem) {
  const { view: name, place } = currentRoute();
  const caller = isSignedLink() && ['', 'overview'].includes(name) ? LINK_HOLDER : await identify();
  // In a trusted network, a browser without a login is a caller too.
  if (!caller || (!session() && (problem || name === 'login'))) return loginView(problem, Boolean(caller), () => show());
  const view = (place ? OF_PLACE : OF_CLUSTER).get(name);
  signal.throwIfAborted();
  if (!view) {
    history.replaceState(null, '', homeOf(caller));
    return contentOf(signal);
  }
  const content = await view({ caller, place: place ?? { bucket: '', name: '' }, signal }).catch(trouble);
  return [sidebar(caller, place ? 'buckets' : name, caller === LINK_HOLDER), h('main', {}, content)];
}

/** The caller, or `null` if the node needs a login. Each view asks again, because rights can change. */
async function identify() {
  try {
    return await whoAmI();
  } catch (error) {
    if (error instanceof Refusal && error.status === 401 && !session()) return null;
    throw error;
  }
}

/** The first view after a login. @param {Caller} caller */
function homeOf({ may, places }) {
  if (may.includes('monitor')) return hrefOf('overview');
  return places.length === 1
    ? hrefOf('folder', { bucket: places[0].bucket, name: places[0].prefix })
    : hrefOf('buckets');
}

/** @param {unknown} error */
const trouble = error => [
  heading(
    'This view did not open',
    button('Try again', () => show()),
  ),
  failure(error),
];

async function start() {
  document.body.append(root, NOTICES);
  const problem = SETTINGS.provider && (await finishLogin().catch(messageOf));
  watchSession(reason => {
    closeNotices();
    forgetJobs();
    show(reason);
  });
  addEventListener('hashchange', () => show());
  followJobs();
  await show(problem || undefined);
}

start();
