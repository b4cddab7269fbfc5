// The calls about the caller, buckets and listings. docs/internals/admin-api.md has their answers.

import { aisAddress, bucketText, namePath } from './place.js';
import { ask, send } from './request.js';

/** @typedef {import('./place.js').Place} Place */
/** @typedef {{name: string, may: string[], places: {bucket: string, prefix: string}[]}} Caller */
/** @typedef {{bucket: string, remote: boolean, may: string[], documents: {read: string[], write: string[]}}} Rights */
/** @typedef {{objects: number, bytes: number}} Sum */
/**
 * @typedef {{cluster: Sum | null, age_seconds: number | null, origin: (Sum & {complete: boolean}) | null}}
 *   Usage
 */
/**
 * @typedef {object} Entry An object, or a folder.
 * @property {string} name
 * @property {number} [size] A folder has none.
 * @property {string} [modified]
 * @property {'whole' | 'partial' | 'none' | 'unknown'} [cached]
 * @property {string | null} [pinned_by] The prefix of the rule that pins it.
 * @property {boolean} [pending]
 */

/** How long a view waits for an origin. The node would wait for minutes. */
const ORIGIN_MS_MAX = 8000;

/** @param {Entry} entry */
export const isFolder = entry => entry.size === undefined;

/** @param {Entry} entry */
export const isPinned = entry => typeof entry.pinned_by === 'string';

/** @returns {Promise<Caller>} */
export const whoAmI = () => ask('GET', '/v1/caller');

/** @param {Place} place @returns {Promise<Rights>} */
export const rightsBelow = ({ bucket, name }) => ask('GET', '/v1/rights', { query: { bucket, prefix: name } });

/** @param {Place} place @returns {Promise<Rights>} */
export const rightsOn = ({ bucket, name }) => ask('GET', '/v1/rights', { query: { bucket, name } });

/**
 * @param {Place} place
 * @param {{after?: string, limit?: number, cached?: boolean, recursive?: boolean}} options
 * @returns {Promise<{entries: Entry[], next: string | null, pinned_by: string | null}>}
 */
export const listEntries = ({ bucket, name }, options) =>
  ask('GET', '/v1/entries', { query: { bucket, prefix: name, ...options } });

/**
 * Gives up on a question that needs an origin, if that hangs.
 * @template Answer
 * @param {Promise<Answer>} answer
 * @returns {Promise<Answer>}
 */
export const ofOrigin = answer =>
  new Promise((resolve, reject) => {
    const late = new Error(`the origin has not responded for ${ORIGIN_MS_MAX / 1000} s`);
    const timer = setTimeout(reject, ORIGIN_MS_MAX, late);
    answer.then(resolve, reject).finally(() => clearTimeout(timer));
  });

/** @param {Place} place @param {boolean} origin Whether to ask the origin too. @returns {Promise<Usage>} */
export const usageOf = ({ bucket, name }, origin) =>
  ask('GET', '/v1/usage', { query: { bucket, prefix: name, origin } });

/**
 * All buckets, or only those that the cluster has used.
 * @param {{known: boolean}} which
 * @returns {Promise<string[]>}
 */
export async function listBuckets({ known }) {
  const buckets = await ask('GET', '/v1/buckets', { query: { presence: known ? 2 : 0 } });
  return (buckets ?? []).map(bucketText);
}

/**
 * The properties of a bucket that say how its objects are protected.
 * @param {string} bucket
 * @returns {Promise<{ec: {enabled: boolean, data_slices: number, parity_slices: number, objsize_limit: number},
 *   mirror: {enabled: boolean, copies: number}, backend_bck?: {name: string}}>}
 */
export async function protectionOf(bucket) {
  const { path, query } = aisAddress('buckets', bucket);
  return JSON.parse((await send('HEAD', path, { query })).headers.get('Ais-Bucket-Props') ?? '');
}

/**
 * Sends an action message of AIS.
 * @param {string} method
 * @param {string} bucket
 * @param {string} action
 * @param {unknown} [value]
 */
export function actOnBucket(method, bucket, action, value) {
  const { path, query } = aisAddress('buckets', bucket);
  return send(method, path, { query, json: { action, value } });
}

/**
 * Begins to count a prefix at its origin, however many names it has.
 * @param {Place} place
 * @returns {Promise<() => Promise<Sum | null>>} A function that asks for the result, which is `null` until the count
 *   ends.
 */
export async function countAtOrigin({ bucket, name }) {
  const { path, query } = aisAddress('buckets', bucket);
  /** @param {string} [uuid] */
  const head = async uuid =>
    (await send('HEAD', `${path}/${namePath(name)}`, { query: { ...query, bsumm_remote: true, uuid } })).headers;
  const job = (await head()).get('Ais-Xaction-Id') ?? '';
  return async () => {
    const summary = JSON.parse((await head(job)).get('Ais-Bucket-Summ') ?? 'null');
    if (!summary) return null;
    const { ObjCount: count, TotalSize: size } = summary;
    return {
      objects: Number(count.obj_count_present) + Number(count.obj_count_remote),
      bytes: Number(size.size_all_present_objs) + Number(size.size_all_remote_objs),
    };
  };
}

/**
 * Reads, replaces or removes a document.
 * @param {string} method
 * @param {string} bucket
 * @param {string} kind
 * @param {string} [body]
 */
export function sendDocument(method, bucket, kind, body) {
  const { path, query } = aisAddress('documents', bucket);
  return send(method, `${path}/${kind}`, { query, body });
}
