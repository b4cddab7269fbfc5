// One object: its content, its facts, and the actions on it.

import { listEntries, rightsOn } from '../api/catalog.js';
import { Objects } from '../api/objects.js';
import { baseName, folderOf } from '../api/place.js';
import { unlessAbsent } from '../api/request.js';
import { gallery } from '../preview/gallery.js';
import { preview } from '../preview/preview.js';
import { isPlainTar, isShard } from '../preview/samples.js';
import { h, save, update } from '../ui/dom.js';
import { count, date, size } from '../ui/format.js';
import { report } from '../ui/notices.js';
import { go } from '../ui/routes.js';
import { button, card, empty, facts, failure } from '../ui/widgets.js';
import { cacheButtons, deleteButton } from './actions.js';
import { placeHeading } from './crumbs.js';
import { marks } from './listing.js';
import { JobWatch } from './progress.js';
import { share } from './share.js';

/** @typedef {import('../api/catalog.js').Entry & {size: number}} Described */
/** @typedef {import('../api/catalog.js').Rights} Rights */

/** A player reads while the user watches, so its URL lasts as long as the longest session. */
const PLAYER_SECONDS = 12 * 3600;
const HEADERS = {
  Type: 'Content-Type',
  ETag: 'ETag',
  Version: 'x-amz-version-id',
  'Storage class': 'x-amz-storage-class',
};
const METADATA = 'x-amz-meta-';

/** @param {import('../ui/routes.js').Visit} visit */
export async function objectView({ place, signal }) {
  const rights = await rightsOn(place);
  const [objects, { name }] = [new Objects(place.bucket, rights.bucket), place];
  const [content, details] = [h('div', {}, empty('Loading…')), h('div')];
  let awaitsCopy = false;

  /** @param {Described} entry */
  const showContent = async entry => {
    awaitsCopy = isShard(name) && !isPlainTar(name) && rights.remote && entry.cached !== 'whole';
    if (!rights.may.includes('read')) return update(content, empty('You may not read this object.'));
    if (awaitsCopy) return update(content, empty('The node must unpack this archive. Prefetch it to see its samples.'));
    update(content, await contentOf(objects, entry, signal).catch(failure));
  };
  const refresh = async () => {
    const found = await describe(objects, name, rights);
    if (signal.aborted) return;
    if (!found) return go('folder', { bucket: place.bucket, name: folderOf(name) });
    showDetails(found);
    if (awaitsCopy) await showContent(found.entry);
  };
  const changed = () => refresh().catch(report);
  const jobs = new JobWatch(rights.bucket, signal, { ended: changed });
  const scope = { objects, rights, changed, started: jobs.follow };
  /** @param {{entry: Described, headers: Headers}} found */
  const showDetails = ({ entry, headers }) =>
    update(
      details,
      factsOf(entry, headers),
      h('footer', { class: 'actions' }, cacheButtons(scope, [entry]), deleteButton(scope, [entry])),
    );

  const found = await describe(objects, name, rights);
  if (!found) return [placeHeading(place), failure('This object does not exist.')];
  showDetails(found);
  // A preview reads the object, and so changes its state in the cache.
  showContent(found.entry).then(() => (rights.remote && !awaitsCopy ? changed() : null));
  const file = baseName(name) || 'object';
  const download = async () => save(await objects.link(name, { saveAs: file }), file);
  const reads = [
    button('Share', () => share(objects, name), { icon: 'link' }),
    button('Download', download, { kind: 'primary', icon: 'download' }),
  ];
  return [
    placeHeading(place, rights.may.includes('read') && reads),
    jobs.element,
    h('div', { class: 'object' }, card(isShard(name) ? 'Samples' : 'Preview', content), card('Details', details)),
  ];
}

/**
 * The object by its headers and its entry, as far as the caller may see each.
 * @param {Objects} objects
 * @param {string} name
 * @param {Rights} rights
 */
async function describe(objects, name, { may, remote }) {
  const [lists, reads] = [may.includes('list'), may.includes('read')];
  // A reader learns the rest from the headers, so its view opens while the origin is away.
  const asked = { limit: 1, recursive: true, cached: reads };
  const page = lists && (remote || !reads) ? await listEntries({ bucket: objects.bucket, name }, asked) : null;
  const listed = page?.entries.find(entry => entry.name === name);
  const headers = reads || !lists ? await objects.head(name).catch(unlessAbsent) : new Headers();
  if (!headers || (!reads && !listed)) return null;
  const [size, held] = [
    Number(headers.get('Content-Length') ?? listed?.size),
    Number(headers.get('Weir-Cached-Bytes')),
  ];
  const cached = remote ? (held >= size ? 'whole' : held ? 'partial' : 'none') : undefined;
  /** @type {Described} */
  const entry = { name, cached, pinned_by: page?.pinned_by, ...listed, size };
  entry.modified = headers.get('Last-Modified') ?? entry.modified;
  return { entry, headers };
}

/** @param {Objects} objects @param {Described} entry @param {AbortSignal} signal */
async function contentOf(objects, { name, size }, signal) {
  if (isShard(name)) return gallery(objects, { name, size }, signal);
  const url = (await objects.isInS3()) ? await objects.link(name, { seconds: PLAYER_SECONDS }) : undefined;
  return preview({ name, size, url, read: most => objects.read(name, 0, Math.min(most, size), { signal }) }, signal);
}

/** @param {Described} entry @param {Headers} headers */
function factsOf(entry, headers) {
  const held = entry.cached === 'partial' && Number(headers.get('Weir-Cached-Bytes'));
  const metadata = [...headers].filter(([header]) => header.startsWith(METADATA));
  /** @type {(name: string, value: string | null) => [string, string | null]} */
  const pair = (name, value) => [name, value];
  return facts([
    ['Cache', entry.cached && h('span', { class: 'badges' }, marks(entry), held ? size(held) : null)],
    ['Size', [size(entry.size), entry.size >= 1024 && h('small', {}, `${count(entry.size)} bytes`)]],
    ['Changed', date(entry.modified)],
    ['Expires', date(headers.get('x-amz-expiration')?.match(/expiry-date="([^"]*)"/)?.[1])],
    ...Object.entries(HEADERS).map(([fact, header]) => pair(fact, headers.get(header))),
    ...metadata.map(([header, value]) => pair(header.slice(METADATA.length), value)),
  ]);
}
