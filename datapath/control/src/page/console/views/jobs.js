// The jobs that the caller may watch: its own, or all.

import { listJobs, stopJob } from '../api/cache.js';
import { placeText } from '../api/place.js';
import { h, update } from '../ui/dom.js';
import { count, date, plural, size } from '../ui/format.js';
import { table, unseen } from '../ui/table.js';
import { repeat } from '../ui/tasks.js';
import { badge, button, failure, heading, nameText } from '../ui/widgets.js';

/** @typedef {import('../api/cache.js').Job} Job */

const REFRESH_MS = 2000;
const TITLES = new Map(
  Object.entries({
    'prefetch-listrange': 'Prefetch',
    'evict-listrange': 'Eviction',
    'delete-listrange': 'Deletion',
    'copy-listrange': 'Copy',
    'copy-bck': 'Copy',
    'move-bck': 'Rename',
  }),
);
/** @type {Record<Job['state'], import('../ui/widgets.js').Tone>} */
const TONES = { runs: 'accent', done: 'good', stopped: 'plain', failed: 'bad' };

/** @param {import('../ui/routes.js').Visit} visit */
export async function jobsView({ signal }) {
  const list = h('section', { class: 'card' });
  /** @returns {Promise<void>} */
  const refresh = async () => update(list, jobTable(await listJobs(), refresh));
  await refresh();
  repeat(REFRESH_MS, signal, refresh, error => update(list, failure(error)));
  return [heading('Jobs'), list];
}

/** @param {Job} job */
export const jobTitle = job => TITLES.get(job.kind) ?? job.kind;

/** A removal does not know the size of each object, so its sum may be too low. @param {Job} job */
const hasSize = job => job.bytes > 0 && !['delete-listrange', 'evict-listrange'].includes(job.kind);

/** @param {Job} job */
export const workOf = job => plural(job.objects, 'object') + (hasSize(job) ? `, ${size(job.bytes)}` : '');

/** @param {Job[]} jobs @param {() => unknown} stopped */
export const jobTable = (jobs, stopped) =>
  table(
    jobs,
    [
      {
        title: 'Job',
        kind: 'main',
        cell: job => [
          h('strong', {}, jobTitle(job), ' '),
          nameText(placeText({ bucket: job.buckets, name: job.prefix ?? '' })),
          job.more > 0 && ` and ${count(job.more)} more`,
          h('small', {}, h('code', { class: 'extra' }, job.id, ' '), job.message),
        ],
      },
      {
        title: 'Progress',
        kind: 'number',
        cell: job => [plural(job.objects, 'object'), hasSize(job) && h('small', {}, size(job.bytes))],
      },
      { title: 'Started', kind: 'number extra soft', cell: job => date(job.started) },
      { title: 'State', cell: job => badge(job.state === 'runs' ? 'running' : job.state, TONES[job.state]) },
      jobs.some(job => job.may_stop) && {
        title: unseen('Actions'),
        cell: job =>
          job.may_stop && button('Stop', () => stopJob(job.id).then(stopped), { label: `Stop job ${job.id}` }),
      },
    ],
    'No job has run lately.',
  );
