// Who loads the cluster and what their requests wait for, and the daily totals with the cache's savings.

import { ask } from '../api/request.js';
import { h, update } from '../ui/dom.js';
import { count, latency, messageOf, percent, plural, rate, size, speed } from '../ui/format.js';
import { table } from '../ui/table.js';
import { repeat } from '../ui/tasks.js';
import { badge, card, failure, heading, nameText } from '../ui/widgets.js';

/** @typedef {{name: string} & Record<string, number>} Row The totals of a user, a bucket, a client or a day. */
/** @typedef {{name: string, host: string, requests: number, micros: number}} Wait */
/** @typedef {{node: string, host: string, why: string}} Missing */

const REFRESH_MS = 5000;
/** Rows of a table. The node adds one with the sum of the rest. */
const ROWS = '20';
const DAYS = '30';
/** Origins, disks, peers or missing nodes that are named. */
const NAMED_MAX = 5;
const WAITS = ['limit', 'disk', 'peer', 'origin'];

/** @param {import('../ui/routes.js').Visit} visit */
export async function activityView({ signal }) {
  const [status, now] = [h('span', { role: 'status' }), h('div')];
  const refresh = async () => {
    const recent = await ask('GET', '/v1/activity', { query: { rows: ROWS }, signal });
    const seconds = Math.max(recent.millis / 1000, 1);
    update(status, `The last ${Math.round(seconds)} s`);
    update(
      now,
      gaps(recent.missing),
      card('Load by user', loadTable('User', recent.users, seconds)),
      card('Load by bucket', loadTable('Bucket', recent.buckets, seconds)),
      card('Load by client', loadTable('Client', recent.clients, seconds)),
      card('Longest waits', waitTable({ 'Origin of': recent.origins, Disk: recent.disks, Peer: recent.peers })),
    );
  };
  const query = { days: DAYS, rows: ROWS };
  const [daily] = await Promise.all([ask('GET', '/v1/activity/days', { query, signal }), refresh()]);
  repeat(REFRESH_MS, signal, refresh, error => update(status, badge(`Out of date: ${messageOf(error)}`, 'bad')));
  const totals = h(
    'div',
    {},
    h('h2', {}, `The last ${DAYS} days`),
    gaps(daily.missing),
    card('Totals by day', totalsTable('Day (UTC)', daily.days.reverse())),
    card('Totals by user', totalsTable('User', daily.users)),
    card('Totals by bucket', totalsTable('Bucket', daily.buckets)),
  );
  return [heading('Activity', status), now, totals];
}

/** @param {Missing[]} missing */
function gaps(missing) {
  const named = missing.slice(0, NAMED_MAX).map(({ node, host, why }) => `${node} on ${host} (${why})`);
  return missing.length > 0 && failure(`No report from ${plural(missing.length, 'node')}: ${named.join(', ')}`);
}

/** @param {Row} row */
const hits = row => (row.hits + row.misses ? percent(row.hits / (row.hits + row.misses)) : '–');

/** @param {number} micros @param {number} requests */
const mean = (micros, requests) => (requests ? latency(micros / requests) : '–');

/** The waits that take at least a tenth of the time. @param {Row} row */
const mainWaits = row =>
  WAITS.filter(wait => row[`${wait}_micros`] * 10 > row.micros).map(wait =>
    h('div', {}, `${wait} ${mean(row[`${wait}_micros`], row.requests)}`),
  );

/** @param {Row} row */
const nameAndThrottling = row => [
  nameText(row.name),
  row.throttled > 0 && [' ', badge(`${count(row.throttled)} throttled`, 'warn')],
];

/** @param {string} title @param {Row[]} rows @param {number} seconds */
const loadTable = (title, rows, seconds) =>
  table(
    rows,
    [
      { title, kind: 'main', cell: nameAndThrottling },
      { title: 'Requests', kind: 'number', cell: row => rate(row.requests / seconds) },
      { title: 'Read', kind: 'number', cell: row => speed(row.sent_bytes / seconds) },
      { title: 'Written', kind: 'number extra', cell: row => speed(row.received_bytes / seconds) },
      { title: 'Errors', kind: 'number extra', cell: row => count(row.errors) },
      { title: 'Hits', kind: 'number extra', cell: hits },
      { title: 'Mean time', kind: 'number extra', cell: row => mean(row.micros, row.requests) },
      { title: 'Waiting for', kind: 'number extra', cell: mainWaits },
    ],
    'No requests',
  );

/** @param {Record<string, Wait[]>} kinds */
const waitTable = kinds =>
  table(
    Object.entries(kinds).flatMap(([kind, waits]) => waits.slice(0, NAMED_MAX).map(wait => ({ kind, ...wait }))),
    [
      { title: 'Waiting for', kind: 'main', cell: wait => [wait.kind, ' ', nameText(wait.name)] },
      { title: 'Host', cell: wait => wait.host },
      { title: 'Requests', kind: 'number extra', cell: wait => count(wait.requests) },
      { title: 'Mean wait', kind: 'number', cell: wait => mean(wait.micros, wait.requests) },
    ],
    'No waits',
  );

/** @param {string} title @param {Row[]} rows */
const totalsTable = (title, rows) =>
  table(
    rows,
    [
      { title, kind: 'main', cell: nameAndThrottling },
      { title: 'Requests', kind: 'number extra', cell: row => count(row.requests) },
      { title: 'Read', kind: 'number', cell: row => size(row.sent_bytes) },
      { title: 'Written', kind: 'number extra', cell: row => size(row.received_bytes) },
      { title: 'From origin', kind: 'number extra', cell: row => size(row.origin_bytes) },
      { title: 'Saved requests', kind: 'number extra', cell: row => count(row.hits) },
      { title: 'Saved bytes', kind: 'number', cell: row => size(row.hit_bytes) },
    ],
    'No requests',
  );
