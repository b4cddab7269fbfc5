// The calls about the rules of the cache, and about jobs.

import { isFolder } from './catalog.js';
import { aisAddress } from './place.js';
import { ask, send } from './request.js';
import { random } from './sha256.js';

/**
 * @typedef {object} Rule
 * @property {string} prefix
 * @property {boolean} [pin]
 * @property {number} [pinned_bytes]
 * @property {number} [cached_bytes]
 * @property {number} [budget]
 * @property {boolean} [no_cache]
 * @property {string} [max_age]
 * @property {boolean} [immutable]
 */
/**
 * @typedef {object} WriteBack
 * @property {string} bucket
 * @property {string} prefix
 * @property {number} max_pending
 * @property {boolean} ending
 * @property {{problem: string} | null} loss
 * @property {{changes: number, bytes: number, oldest_seconds: number, stuck: {problem: string, lasting: boolean} |
 *   null} | null} pending
 */
/**
 * @typedef {object} Figures
 * @property {number} cached_bytes
 * @property {number} cached_objects
 * @property {number} hit_bytes
 * @property {number} missed_bytes
 * @property {number} origin_bytes
 * @property {number} evicted_bytes
 * @property {number | null} hit_rate
 * @property {number} hit_requests
 * @property {number} origin_requests
 * @property {number} revalidation_reads
 * @property {number} revalidation_lists
 * @property {{spent_usd: number, revalidation_usd: number, saved_usd: number, advice: string | null}} [fees]
 */
/**
 * @typedef {{bucket: string, metadata_ttl: string | null, rules: Rule[], write_back?: WriteBack[]} & Partial<Figures>}
 *   BucketCache
 */
/**
 * @typedef {object} Waits The cache hits in a directory that have waited for revalidation.
 * @property {string} uri
 * @property {number} hits
 * @property {number} wait_micros
 * @property {boolean} has_changes
 * @property {string | null} command It marks the directory immutable.
 */
/**
 * @typedef {object} Job
 * @property {string} id
 * @property {string} kind
 * @property {string} buckets
 * @property {string} [prefix] Its first prefix or key.
 * @property {number} more The number of the others.
 * @property {'runs' | 'done' | 'stopped' | 'failed'} state
 * @property {string | null} message
 * @property {string} started
 * @property {string | null} ended
 * @property {number} objects
 * @property {number} bytes
 * @property {boolean} may_stop
 */

/**
 * @param {string} [bucket]
 * @returns {Promise<{buckets: BucketCache[], default_max_age: string | null, pointer_files?: string[],
 *   waits?: Waits[]}>}
 */
export const showCache = bucket => ask('GET', '/v1/cache', { query: { bucket } });

/** Ends the prefix of a rule that covers one key. */
export const KEY_END = '\0';

/** The prefix of the rule for exactly this folder or object. @param {import('./catalog.js').Entry} entry */
export const rulePrefixOf = entry => (isFolder(entry) ? entry.name : entry.name + KEY_END);

/** @param {string} bucket @param {string} prefix @param {object} settings */
export const setRule = (bucket, prefix, settings) =>
  send('PUT', '/v1/cache', { json: { bucket, prefix, ...settings } });

/** @param {string} bucket @param {string} prefix */
export const retryPending = (bucket, prefix) =>
  send('POST', '/v1/cache/pending', { json: { bucket, prefix, action: 'retry' } });

/** @param {string[]} [ids] Jobs to include, however long ago they ended. @returns {Promise<Job[]>} */
export const listJobs = async ids => (await ask('GET', '/v1/jobs', { query: { include: ids?.join() } })).jobs;

/** @param {string} id */
export const stopJob = id =>
  send('PUT', '/v1/cluster', { json: { action: 'stop', value: { id } }, isIdempotent: true });

/**
 * Starts one job for all entries, and returns its ID. By the token, a retry finds the job of an earlier attempt.
 * @param {'prefetch' | 'evict' | 'delete'} kind
 * @param {string} bucket
 * @param {import('./catalog.js').Entry[]} entries
 */
export async function startJob(kind, bucket, entries) {
  const objnames = entries.filter(entry => !isFolder(entry)).map(entry => entry.name);
  const prefixes = entries.filter(isFolder).map(entry => entry.name);
  const json = { action: `${kind}-selection`, value: { id: random(), objnames, prefixes } };
  const { path, query } = aisAddress('buckets', bucket);
  return (await send('POST', path, { query, json, isIdempotent: true })).text();
}
