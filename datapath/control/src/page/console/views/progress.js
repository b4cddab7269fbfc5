// Follows jobs. The view of a folder or an object shows those that run in its bucket.
//
// The tab stores the IDs of the jobs that it has started, so it reports their outcome in any view and after a reload.

import { listJobs } from '../api/cache.js';
import { h, update } from '../ui/dom.js';
import { messageOf } from '../ui/format.js';
import { notify, report } from '../ui/notices.js';
import { repeat } from '../ui/tasks.js';
import { card, failure } from '../ui/widgets.js';
import { jobTable, jobTitle, workOf } from './jobs.js';

/** @typedef {import('../api/cache.js').Job} Job */

const POLL_MS = 1000;
const ITEM = 'weir.jobs';
/** The polls that may lack a job. Behind a load balancer, a node may not know a new one yet. */
const MISSES_MAX = 10;

/** The jobs without a reported outcome, each with the number of polls that lacked it. @type {Map<string, number>} */
const started = new Map(JSON.parse(sessionStorage.getItem(ITEM) ?? '[]'));
/** @type {Set<JobWatch>} */
const watches = new Set();
/** Polls run one after the other, so that an old answer cannot revive a job. */
let last = Promise.resolve();

const store = () =>
  started.size ? sessionStorage.setItem(ITEM, JSON.stringify([...started])) : sessionStorage.removeItem(ITEM);

/** Polls for as long as the page is open, whenever a job is awaited. */
export function followJobs() {
  const isAwaited = () => started.size || [...watches].some(watch => watch.running.length);
  repeat(POLL_MS, new AbortController().signal, async () => isAwaited() && poll(), report);
}

/** The next user of the tab may not see the jobs of the last one. */
export function forgetJobs() {
  started.clear();
  store();
}

function poll() {
  const ask = async () => {
    const jobs = await listJobs([...started.keys()]);
    const ended = jobs.filter(job => job.state !== 'runs' && started.delete(job.id));
    ended.forEach(tellEnd);
    for (const [id, misses] of started) {
      if (jobs.some(job => job.id === id)) started.set(id, 0);
      else if (misses < MISSES_MAX) started.set(id, misses + 1);
      else if (started.delete(id)) report(`The outcome of job ${id} is unknown: the cluster has no record of it.`);
    }
    store();
    watches.forEach(watch => watch.show(jobs, ended));
  };
  return (last = last.then(ask).catch(error => watches.forEach(watch => watch.fail(error))));
}

export class JobWatch {
  element = h('div');
  /** @type {Job[]} */
  running = [];

  /**
   * @param {string} bucket
   * @param {AbortSignal} signal
   * @param {{progressed?: () => unknown, ended: () => unknown}} hooks
   */
  constructor(bucket, signal, hooks) {
    this.bucket = bucket;
    this.hooks = hooks;
    if (!signal.aborted) watches.add(this);
    signal.addEventListener('abort', () => watches.delete(this));
    poll();
  }

  /** @param {string} id */
  follow = id => {
    started.set(id, 0);
    store();
    poll();
  };

  /** @param {Job[]} jobs @param {Job[]} ended The tab's jobs that have just ended. No poll may have seen them run. */
  show(jobs, ended) {
    const before = [...this.running, ...ended.filter(job => job.buckets === this.bucket)];
    this.running = jobs.filter(job => job.state === 'runs' && job.buckets === this.bucket);
    update(this.element, this.running.length > 0 && card('Running jobs', jobTable(this.running, poll)));
    if (before.some(({ id }) => !this.running.some(job => job.id === id))) this.hooks.ended();
    else if (this.running.length) this.hooks.progressed?.();
  }

  /** @param {unknown} error */
  fail(error) {
    if (started.size || this.running.length)
      update(this.element, failure(`The progress of the jobs is unknown: ${messageOf(error)}`));
  }
}

/** @param {Job} job */
function tellEnd(job) {
  if (job.state === 'done') notify(`${jobTitle(job)} done: ${workOf(job)}.`);
  else report(`${jobTitle(job)} ${job.state} after ${workOf(job)}: ${job.message}`);
}
