// Who loads the cluster and what their requests wait for, and the daily totals with the cache's savings.

import { ask } from '../api/request.js';
import { Chart } from '../ui/chart.js';
import { h, update } from '../ui/dom.js';
import { count, latency, messageOf, percent, plural, rate, size, speed } from '../ui/format.js';
import { table } from '../ui/table.js';
import { repeat } from '../ui/tasks.js';
import { badge, card, failure, heading, nameText } from '../ui/widgets.js';

/** @typedef {{name: string} & Record<string, number>} Row The totals of a user, a bucket, a client or a day. */
/** @typedef {{name: string, host: string, peer_host?: string, requests: number, micros: number}} Wait */
/** @typedef {{node: string, host: string, why: string}} Missing */

const REFRESH_MS = 5000;
/** Rows of a table. The node adds one with the sum of the rest. */
const ROWS = '20';
const DAYS = '30';
const DAY_SECONDS = 86400;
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
    dayCharts(daily.days),
    card('Totals by day', totalsTable('Day (UTC)', daily.days.reverse())),
    card('Totals by user', totalsTable('User', daily.users)),
    card('Totals by bucket', totalsTable('Bucket', daily.buckets)),
  );
  return [heading('Activity', status), now, totals];
}

/** @param {Row[]} days Those with requests. */
function dayCharts(days) {
  const rows = new Map(days.map(day => [day.name, day]));
  /** @param {string} figure */
  const values = figure =>
    Array.from({ length: Number(DAYS) }, (_, at) => {
      const day = new Date(Date.now() - (Number(DAYS) - 1 - at) * DAY_SECONDS * 1000).toISOString().slice(0, 10);
      return rows.get(day)?.[figure] ?? 0;
    });
  const [bytes, requests] = [new Chart('Bytes per day', size, { base: 1024 }), new Chart('Requests per day', count)];
  bytes.show(DAY_SECONDS, {
    Read: values('sent_bytes'),
    Written: values('received_bytes'),
    'From origins': values('origin_bytes'),
  });
  requests.show(DAY_SECONDS, { All: values('requests'), Failed: values('errors') });
  return h('div', { class: 'charts' }, bytes.element, requests.element);
}

/** @param {Missing[]} missing */
function gaps(missing) {
  const named = missing.slice(0, NAMED_MAX).map(({ node, host, why }) => `${node} on ${host} (${why})`);
  return missing.length > 0 && failure(`No report from ${plural(missing.length, 'node')}: ${named.join(', ')}`);
}

/** @param {Row} row */
const hits = row => (row.hit_bytes + row.missed_bytes ? percent(row.hit_bytes / (row.hit_bytes + row.missed_bytes)) : '–');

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

/** A narrow screen has no room for these two columns. @param {Row} row */
const nameAndOutcome = row => [
  nameAndThrottling(row),
  h('small', { class: 'narrow' }, `hit rate ${hits(row)} · ${plural(row.errors, 'error')}`),
];

/** @param {string} title @param {Row[]} rows @param {number} seconds */
const loadTable = (title, rows, seconds) =>
  table(
    rows,
    [
      { title, kind: 'main', cell: nameAndOutcome },
      { title: 'Requests', kind: 'number', cell: row => rate(row.requests / seconds) },
      { title: 'Read', kind: 'number', cell: row => speed(row.sent_bytes / seconds) },
      { title: 'Written', kind: 'number extra', cell: row => speed(row.received_bytes / seconds) },
      { title: 'Errors', kind: 'number extra', cell: row => count(row.errors) },
      { title: 'Hit rate', kind: 'number extra', cell: hits },
      { title: 'Mean time', kind: 'number extra', cell: row => mean(row.micros, row.requests) },
      { title: 'Waiting for', kind: 'number extra', cell: mainWaits },
    ],
    'No requests',
  );

/** @param {Wait} wait */
const subjectOf = ({ name, peer_host: host }) => (host ? `${name} on ${host}` : name);

/** @param {Record<string, Wait[]>} kinds */
const waitTable = kinds =>
  table(
    Object.entries(kinds).flatMap(([kind, waits]) => waits.slice(0, NAMED_MAX).map(wait => ({ kind, ...wait }))),
    [
      { title: 'Waiting for', kind: 'main', cell: wait => [wait.kind, ' ', nameText(subjectOf(wait))] },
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
      { title: 'From origin, without prefetch', kind: 'number extra', cell: row => size(row.origin_bytes) },
      { title: 'Saved requests', kind: 'number extra', cell: row => count(row.hits) },
      { title: 'Saved bytes', kind: 'number', cell: row => size(row.hit_bytes) },
    ],
    'No requests',
  );
