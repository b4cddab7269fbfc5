// The heading of every view within a bucket: the path to the place, and the bucket's tabs.

import { h } from '../ui/dom.js';
import { hrefOf } from '../ui/routes.js';
import { heading, nameText } from '../ui/widgets.js';

/** @typedef {import('../api/place.js').Place} Place */

/** @param {Place} place @param {import('../ui/dom.js').Child} [actions] */
export function placeHeading({ bucket, name }, actions) {
  const parts = name.match(/[^/]*\/|[^/]+/g) ?? [];
  const titles = [bucket, ...parts.map(part => part.replace(/\/$/, '') || '(empty)')];
  const above = titles
    .slice(0, -1)
    .map((title, i) =>
      h('a', { href: hrefOf('folder', { bucket, name: parts.slice(0, i).join('') }) }, nameText(title)),
    );
  const links = [h('a', { href: hrefOf('buckets') }, 'Buckets'), ...above];
  return [
    h(
      'nav',
      { class: 'crumbs', 'aria-label': 'Path' },
      h(
        'ol',
        {},
        links.map(link => h('li', {}, link)),
      ),
    ),
    heading(nameText(titles.at(-1) ?? bucket), actions),
  ];
}

/**
 * The tabs that have something for the caller.
 * @param {Place} place
 * @param {import('../api/catalog.js').Rights} rights
 * @param {string} current
 */
export function bucketTabs(place, { remote, may, documents }, current) {
  const tabs = Object.entries({
    folder: 'Objects',
    rules: remote && (may.includes('list') || may.includes('set_rules')) && 'Cache rules',
    settings: (documents.write.length > 0 || may.includes('destroy')) && 'Bucket settings',
  }).filter(([, title]) => title);
  const links = tabs.map(([view, title]) =>
    h('a', { href: hrefOf(view, place), 'aria-current': view === current && 'page' }, title),
  );
  return links.length > 1 && h('nav', { class: 'tabs', 'aria-label': 'Bucket' }, links);
}
