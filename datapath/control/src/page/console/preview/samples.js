// Groups the members of a shard into samples, as WebDataset does, one page at a time.

import { baseName, folderOf } from '../api/place.js';
import { packedMembers } from './packed.js';
import { tarMembers } from './tar.js';

/** @typedef {import('./preview.js').Content & {cursor: any}} Member Its cursor begins a walk at this member. */
/** @typedef {{key: string, members: Member[]}} Sample */

const PAGE_SAMPLES = 24;
/** Ends a page whose samples have very many members. */
const PAGE_MEMBERS_MAX = 240;

/** @param {string} name */
export const isPlainTar = name => /\.tar$/i.test(name);

/** @param {string} name */
export const isShard = name => isPlainTar(name) || /\.(tgz|tzst|zip|tar\.(gz|lz4|zst|zstd))$/.test(name);

/**
 * One page of samples, and the cursor of the next page if there is one. `problem` is the error that ends the page.
 * @param {import('../api/objects.js').Objects} objects
 * @param {{name: string, size: number}} shard
 * @param {any} cursor `undefined` for the first page.
 * @param {AbortSignal} signal
 */
export async function samplesOf(objects, { name, size }, cursor, signal) {
  const members = isPlainTar(name)
    ? tarMembers((start, length) => objects.read(name, start, length, { signal }), size, cursor)
    : packedMembers(objects, name, signal, cursor);
  /** @type {Sample[]} */
  const samples = [];
  let count = 0;
  try {
    for await (const member of members) {
      const key = folderOf(member.name) + baseName(member.name).split('.', 1)[0];
      const isNew = key !== samples.at(-1)?.key;
      if ((isNew && samples.length === PAGE_SAMPLES) || ++count > PAGE_MEMBERS_MAX)
        return { samples, next: member.cursor };
      if (isNew) samples.push({ key, members: [] });
      samples.at(-1)?.members.push(member);
    }
  } catch (problem) {
    if (!samples.length || signal.aborted) throw problem;
    return { samples, next: null, problem };
  }
  return { samples, next: null };
}
