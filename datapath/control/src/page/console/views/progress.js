// Follows the running jobs of one bucket, within the view of a folder or an object.

import { listJobs } from '../api/cache.js';
import { h, update } from '../ui/dom.js';
import { notify, report } from '../ui/notices.js';
import { repeat } from '../ui/tasks.js';
import { card } from '../ui/widgets.js';
import { jobTable, jobTitle, workOf } from './jobs.js';

/** @typedef {import('../api/cache.js').Job} Job */

const POLL_MS = 1000;

export class JobWatch {
  element = h('div');
  /**
   * The jobs whose end the view awaits, by ID. The value says whether this view started the job.
   * @type {Map<string, boolean>}
   */
  #awaited = new Map();
  /** Polls run one after the other, so that an old answer cannot revive a job. */
  #last = Promise.resolve();

  /**
   * @param {string} bucket
   * @param {AbortSignal} signal
   * @param {{progressed?: () => unknown, ended: () => unknown}} hooks
   */
  constructor(bucket, signal, hooks) {
    this.bucket = bucket;
    this.hooks = hooks;
    this.#poll();
    repeat(POLL_MS, signal, async () => this.#awaited.size && this.#poll(), report);
  }

  /** @param {string} id */
  follow = id => {
    this.#last = this.#last.then(() => void this.#awaited.set(id, true));
    this.#poll();
  };

  /** The next poll makes up for one that fails. */
  #poll() {
    return (this.#last = this.#last.then(listJobs).then(
      jobs => this.#show(jobs),
      () => {},
    ));
  }

  /** @param {Job[]} jobs */
  #show(jobs) {
    const running = jobs.filter(job => job.state === 'runs' && job.buckets === this.bucket);
    const ended = [...this.#awaited.keys()].filter(id => !running.some(job => job.id === id));
    jobs.filter(job => ended.includes(job.id) && this.#awaited.get(job.id)).forEach(tellEnd);
    this.#awaited = new Map(running.map(({ id }) => [id, this.#awaited.get(id) ?? false]));
    update(
      this.element,
      running.length > 0 &&
        card(
          'Running jobs',
          jobTable(running, () => this.#poll()),
        ),
    );
    if (ended.length) this.hooks.ended();
    else if (running.length) this.hooks.progressed?.();
  }
}

/** @param {Job} job */
function tellEnd(job) {
  if (job.state === 'failed') report(`${jobTitle(job)} failed: ${job.message}`);
  else notify(`${jobTitle(job)} ${job.state}: ${workOf(job)}.`);
}
