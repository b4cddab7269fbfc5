// The buckets that the caller may see, each with its size or its part of the cache.

import { showCache } from '../api/cache.js';
import { actOnBucket, listBuckets, protectionOf } from '../api/catalog.js';
import { parsePlace, placeText } from '../api/place.js';
import { prompt } from '../ui/dialog.js';
import { h, replace } from '../ui/dom.js';
import { field, input, search } from '../ui/fields.js';
import { count, messageOf, percent, plural, size } from '../ui/format.js';
import { icon } from '../ui/icons.js';
import { go, hrefOf } from '../ui/routes.js';
import { table } from '../ui/table.js';
import { whenSeen } from '../ui/tasks.js';
import { badge, button, heading, meter, nameText } from '../ui/widgets.js';
import { usageCell } from './usage.js';

/** @typedef {import('../api/place.js').Place} Place */

/** The filter finds the others. */
const ROWS_MAX = 200;

/** @param {string} bucket */
const isRemote = bucket => !/^ais:\/\/[^@]/.test(bucket);

/** @param {import('../ui/routes.js').Visit} visit */
export async function bucketsView({ caller, signal }) {
  const [all, known, cache] = caller.may.includes('list_buckets')
    ? await Promise.all([listBuckets({ known: false }), listBuckets({ known: true }), showCache()])
    : [[], /** @type {string[]} */ ([]), null];
  // A caller who has only some prefixes of a bucket gets those in the place of the bucket.
  const own = caller.places.map(({ bucket, prefix }) => ({ bucket, name: prefix }));
  const others = all
    .filter(bucket => !own.some(place => place.bucket === bucket))
    .map(bucket => ({ bucket, name: '' }));
  const places = [...own, ...others].sort((a, b) => (placeText(a) < placeText(b) ? -1 : 1));
  const [list, lazily] = [h('div'), whenSeen(signal)];
  const hasCache = places.some(place => !place.name && isRemote(place.bucket));
  const hasLocal = places.some(place => !isRemote(place.bucket));
  /** @param {Place} place */
  const cacheOf = ({ bucket, name }) => (name ? undefined : cache?.buckets.find(row => row.bucket === bucket));
  /** @param {Place} place */
  const stored = place => {
    const { cached_bytes } = cacheOf(place) ?? {};
    if (cached_bytes !== undefined) return `${size(cached_bytes)} cached`;
    // A question about a remote bucket would add it to the cluster.
    if (!known.includes(place.bucket)) return h('span', { class: 'soft' }, 'Not cached');
    return usageCell(place, { isRemote: isRemote(place.bucket), lazily, signal });
  };
  /** @param {string} text */
  const filter = text => {
    const found = places.filter(place => placeText(place).toLowerCase().includes(text.toLowerCase()));
    const rows = table(
      found.slice(0, ROWS_MAX),
      [
        { title: 'Name', kind: 'main', cell: placeLink },
        hasCache && { title: 'Rules', kind: 'extra', cell: place => ruleBadges(cacheOf(place)) },
        hasCache && { title: 'Hit rate', kind: 'extra', cell: place => hitRate(cacheOf(place)?.hit_rate) },
        hasLocal && { title: 'Redundancy', kind: 'extra', cell: place => redundancyCell(place.bucket, lazily) },
        { title: 'In the cluster', kind: 'number', cell: stored },
      ],
      text ? 'No bucket has this in its name.' : 'You have no permissions on any bucket.',
    );
    replace(
      list,
      rows,
      found.length > ROWS_MAX && h('p', { class: 'note' }, `The first ${ROWS_MAX} of ${count(found.length)}.`),
    );
  };
  filter('');
  const create =
    caller.may.includes('create_buckets') && button('Create bucket', createBucket, { kind: 'primary', icon: 'add' });
  return [
    heading('Buckets', [button('Go to…', askForPlace), create]),
    h('section', { class: 'card' }, h('div', { class: 'toolbar' }, search('Filter by name', filter)), list),
  ];
}

/** @param {Place} place */
export const placeLink = place =>
  h(
    'a',
    { class: 'entry', href: hrefOf('folder', place) },
    icon(place.name ? 'folder' : isRemote(place.bucket) ? 'cloud' : 'bucket'),
    nameText(placeText(place)),
  );

/** @param {string} bucket @param {ReturnType<typeof whenSeen>} lazily */
function redundancyCell(bucket, lazily) {
  if (isRemote(bucket)) return h('span', { class: 'soft' }, 'At the origin');
  const cell = h('span', { class: 'soft' }, '…');
  lazily(cell, async () => {
    try {
      cell.textContent = redundancy(await protectionOf(bucket));
    } catch (error) {
      [cell.textContent, cell.title] = ['–', messageOf(error)];
    }
  });
  return cell;
}

/** @param {Awaited<ReturnType<typeof protectionOf>>} props */
function redundancy({ ec, mirror, backend_bck: backend }) {
  if (backend?.name) return 'At the origin';
  const { data_slices: data, parity_slices: parity } = ec;
  // The cluster replicates under a scheme that saves no space.
  const isSliced = ec.objsize_limit >= 0 && data + parity < data * parity;
  const acrossTargets = ec.enabled && (isSliced ? `Erasure coding ${data}+${parity}` : `${parity + 1} replicas`);
  const acrossDisks = mirror.enabled && mirror.copies > 1 && `${mirror.copies} copies on each host`;
  return [acrossTargets, acrossDisks].filter(Boolean).join(', ') || 'None';
}

/** @param {number | null | undefined} share */
const hitRate = share => typeof share === 'number' && meter(share, percent(share));

/** @param {import('../api/cache.js').BucketCache} [cache] */
function ruleBadges(cache) {
  const pins = cache?.rules.filter(rule => rule.pin).length ?? 0;
  return h(
    'span',
    { class: 'badges' },
    pins > 0 && badge(plural(pins, 'pin'), 'accent', 'pin'),
    cache?.write_back && badge('write-back', 'plain'),
  );
}

async function createBucket() {
  const name = input({ required: true, maxlength: 64, pattern: '(?!\\.)[A-Za-z0-9_.\\-]+' });
  const bucket = () => `ais://${name.value}`;
  const created = await prompt({
    title: 'Create a bucket',
    body: field(
      'Name',
      name,
      'Letters, digits, dashes, underscores, and dots except at the beginning. This creates a local bucket, without an origin. If a remote bucket has this name, S3 clients keep getting that one.',
    ),
    verb: 'Create',
    submit: () => actOnBucket('POST', bucket(), 'create-bck'),
  });
  if (created) go('folder', { bucket: bucket(), name: '' });
}

/** Opens a place that no list has, such as a bucket that a policy shares. */
function askForPlace() {
  const address = input({ required: true, placeholder: 's3://data/train/' });
  const submit = () => {
    const place = parsePlace(address.value);
    if (!place) throw new Error('Expected a bucket as in s3://data or ais://data/train/.');
    go('folder', place);
  };
  return prompt({ title: 'Go to a bucket or a prefix', body: field('Address', address), verb: 'Go', submit });
}
