// The actions on objects and folders: prefetch, pin, evict and delete. Each button appears only with its right.

import { rulePrefixOf, setRule, startJob } from '../api/cache.js';
import { isFolder, isPinned } from '../api/catalog.js';
import { placeText, prefixText } from '../api/place.js';
import { prompt } from '../ui/dialog.js';
import { h } from '../ui/dom.js';
import { checkbox, field, input, option } from '../ui/fields.js';
import { count, plural } from '../ui/format.js';
import { keepingPage } from '../ui/notices.js';
import { button, nameText } from '../ui/widgets.js';

/** @typedef {import('../api/catalog.js').Entry} Entry */
/**
 * @typedef {object} Scope The view in which an action runs.
 * @property {import('../api/objects.js').Objects} objects
 * @property {import('../api/catalog.js').Rights} rights
 * @property {(id: string) => void} started Gets each job that an action starts.
 * @property {() => void} changed Called after the changes that need no job.
 */

/** The names that a dialog lists. */
const NAMED_MAX = 5;

/** Whether the cluster may lack some of its bytes. @param {Entry} entry */
const mayLack = entry => entry.cached !== 'whole';

/** @param {Entry} entry */
const hasOwnPin = entry => entry.pinned_by === rulePrefixOf(entry);

/** @param {Scope} scope @param {Entry[]} entries */
export function cacheButtons(scope, entries) {
  const { remote, may } = scope.rights;
  if (!remote) return [];
  const [pinned, loose] = [entries.filter(isPinned), entries.filter(entry => !isPinned(entry))];
  const [missing, held] = [entries.filter(mayLack), entries.filter(entry => entry.cached !== 'none')];
  return [
    may.includes('prefetch') &&
      missing.length > 0 &&
      button('Prefetch', () => prefetch(scope, missing), { icon: 'prefetch' }),
    may.includes('set_rules') && loose.length > 0 && button('Pin', () => pin(scope, loose), { icon: 'pin' }),
    may.includes('set_rules') && pinned.length > 0 && button('Unpin', () => unpin(scope, pinned), { icon: 'pin' }),
    may.includes('delete') && held.length > 0 && button('Evict', () => evict(scope, held), { icon: 'evict' }),
  ];
}

/** @param {Scope} scope @param {Entry[]} entries */
export const deleteButton = (scope, entries) =>
  scope.rights.may.includes('delete') &&
  button('Delete', () => destroy(scope, entries), { kind: 'danger', icon: 'delete' });

/** @param {Scope} scope @param {Entry[]} entries */
async function prefetch(scope, entries) {
  const submit = () => start('prefetch', scope, entries);
  if (!entries.some(isFolder)) return submit();
  const body = [
    h('p', {}, 'The cluster reads all these objects from the origin, unless it has them.'),
    named(scope, entries),
  ];
  await prompt({ title: `Prefetch ${subject(entries)}?`, body, verb: 'Prefetch', submit });
}

/** @param {Scope} scope @param {Entry[]} entries */
async function pin(scope, entries) {
  const { bucket } = scope.objects;
  const [loads, size] = [checkbox(scope.rights.may.includes('prefetch')), input({ placeholder: '10TiB' })];
  const body = [
    h('p', {}, 'Cached objects stay, however full the disks get. This pins:'),
    named(scope, entries),
    entries.length === 1 &&
      isFolder(entries[0]) &&
      field('Size', size, 'Optional. Without it, Weir lists the origin to check that the pin fits.'),
    loads.checked && option('Prefetch the objects too', loads),
  ];
  const pinAll = async () => {
    for (const entry of entries)
      await setRule(bucket, rulePrefixOf(entry), { pin: true, size: size.value.trim() || undefined });
    if (loads.checked && entries.some(mayLack)) await start('prefetch', scope, entries.filter(mayLack));
  };
  const submit = () => keepingPage(pinAll()).finally(scope.changed);
  await prompt({ title: `Pin ${subject(entries)}?`, body, verb: 'Pin', submit });
}

/**
 * Removes an entry's own pin. Below the pin of a shorter prefix, it sets an exception.
 * @param {Scope} scope
 * @param {Entry[]} entries
 */
async function unpin(scope, entries) {
  const unpinAll = async () => {
    for (const entry of entries)
      await setRule(scope.objects.bucket, rulePrefixOf(entry), hasOwnPin(entry) ? { unset: ['pin'] } : { pin: false });
  };
  const submit = () => keepingPage(unpinAll()).finally(scope.changed);
  if (entries.every(hasOwnPin)) return submit();
  const body = [
    h('p', {}, 'This adds an exception to the cache rules for:'),
    named(scope, entries),
  ];
  await prompt({ title: `Unpin ${subject(entries)}?`, body, verb: 'Unpin', submit });
}

/** @param {Scope} scope @param {Entry[]} entries */
async function evict(scope, entries) {
  const body = [
    h('p', {}, 'This evicts the objects from the cache, even if they are pinned. The origin keeps them.'),
    entries.some(entry => entry.pending) && h('p', {}, 'Pending objects stay until the origin has them.'),
    named(scope, entries),
  ];
  const submit = () => start('evict', scope, entries);
  await prompt({ title: `Evict ${subject(entries)}?`, body, verb: 'Evict', submit });
}

/** @param {Scope} scope @param {Entry[]} entries */
async function destroy(scope, entries) {
  const hasFolder = entries.some(isFolder);
  const effect = [
    scope.rights.remote && h('strong', {}, 'This also deletes at the origin. '),
    hasFolder && `A folder goes with all objects in it${scope.rights.remote ? ', cached or not' : ''}. `,
    'Weir cannot undo this.',
  ];
  const body = [h('p', {}, effect), named(scope, entries)];
  const word = hasFolder ? 'delete' : undefined;
  const submit = () => start('delete', scope, entries);
  await prompt({ title: `Delete ${subject(entries)}?`, body, verb: 'Delete', isDangerous: true, word, submit });
}

/** @param {'prefetch' | 'evict' | 'delete'} kind @param {Scope} scope @param {Entry[]} entries */
const start = (kind, { objects, started }, entries) =>
  keepingPage(startJob(kind, objects.bucket, entries).then(started));

/** @param {Entry[]} entries */
function subject(entries) {
  if (entries[0].name === '') return 'the whole bucket';
  if (isFolder(entries[0]) && !entries[0].name.endsWith('/')) return 'all keys with this prefix';
  const folders = entries.filter(isFolder).length;
  const objects = entries.length - folders;
  return [folders && plural(folders, 'folder'), objects && plural(objects, 'object')].filter(Boolean).join(' and ');
}

/** @param {Scope} scope @param {Entry[]} entries */
const named = ({ objects: { bucket } }, entries) =>
  h(
    'ul',
    { class: 'named' },
    entries
      .slice(0, NAMED_MAX)
      .map(entry => (isFolder(entry) ? prefixText(entry.name) : entry.name))
      .map(name => h('li', {}, nameText(placeText({ bucket, name })))),
    entries.length > NAMED_MAX && h('li', {}, `and ${count(entries.length - NAMED_MAX)} more`),
  );
