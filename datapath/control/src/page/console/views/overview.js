// The cluster at a glance: its problems, the cache, the load of the last hour, and the hosts.

import { Refusal, ask } from '../api/request.js';
import { session } from '../api/session.js';
import { Chart } from '../ui/chart.js';
import { h, update } from '../ui/dom.js';
import { select } from '../ui/fields.js';
import { count, date, duration, latency, messageOf, percent, plural, rate, size, speed } from '../ui/format.js';
import { hrefOf } from '../ui/routes.js';
import { table } from '../ui/table.js';
import { repeat } from '../ui/tasks.js';
import { badge, card, heading, meter, tiles } from '../ui/widgets.js';
import { hostCards, hostsOf } from './hosts.js';
import { pendingTable } from './pending.js';
import { waitsCard } from './waits.js';

/** @typedef {import('../ui/chart.js').Values} Values */
/** @typedef {{severity: string, problem: string, action: string}} Problem */
/**
 * @typedef {object} Live The answer of `/metrics/live`.
 * @property {{uuid: string, version: string, buckets: number}} cluster
 * @property {import('./hosts.js').Node[]} nodes
 * @property {import('./hosts.js').Disk[]} disks
 * @property {({bucket: string} & import('../api/cache.js').Figures)[]} cache
 * @property {import('../api/cache.js').Waits[]} [waits]
 * @property {import('../api/cache.js').WriteBack[]} write_back
 * @property {{step_seconds: number} & Record<string, Values>} history
 * @property {Problem[]} problems
 */

const REFRESH_MS = 5000;
/** A node that takes longer counts as silent. It waits 3 s for the other nodes. */
const ANSWER_MS_MAX = 10000;
/** The periods of the charts and of the hit rate, by their seconds. */
const PERIODS = { 300: 'Last 5 minutes', 900: 'Last 15 minutes', 3600: 'Last hour' };

/** Whether the address is a link from `weir top --url`, whose signature also opens the state. */
export const isSignedLink = () => !session() && new URLSearchParams(location.search).has('X-Amz-Signature');

/** @param {import('../ui/routes.js').Visit} visit */
export async function overview({ signal }) {
  const [status, above, plots, below] = [
    h('span', { role: 'status' }),
    h('div'),
    h('div', { class: 'charts' }),
    h('div'),
  ];
  const drawCharts = charts(plots);
  const period = select(PERIODS, '3600');
  period.ariaLabel = 'Period';
  const refresh = async () => {
    const live = await fetchState();
    const drawPeriod = () => {
      const history = lastOf(live.history, Number(period.value));
      update(above, problemList(live.problems), summary({ ...live, history }));
      drawCharts({ ...live, history });
    };
    update(status, health(live.problems));
    period.onchange = drawPeriod;
    drawPeriod();
    update(
      below,
      live.cache.length > 0 &&
        card('Cache by bucket', cacheTable(live.cache), h('small', {}, 'since each node started')),
      waitsCard(live.waits),
      live.write_back.length > 0 && card('Write-back', pendingTable(live.write_back)),
      h('h2', {}, 'Hosts'),
      hostCards(live.nodes, live.disks),
      h('p', { class: 'note' }, `Cluster ${live.cluster.uuid} · version ${live.cluster.version}`),
    );
  };
  await refresh();
  repeat(REFRESH_MS, signal, refresh, error => update(status, badge(`Out of date: ${messageOf(error)}`, 'bad')));
  return [heading('Overview', [status, period]), above, plots, below];
}

/** @returns {Promise<Live>} */
async function fetchState() {
  const options = { headers: { Accept: 'application/json' }, signal: AbortSignal.timeout(ANSWER_MS_MAX) };
  if (!isSignedLink()) return ask('GET', '/metrics/live', options);
  return ask('GET', location.pathname + location.search, { ...options, key: null }).catch(error => {
    throw error instanceof Refusal && error.status < 404
      ? new Error('the link has expired: log in, or open a new one')
      : error;
  });
}

/** @param {Live['history']} history @param {number} seconds @returns {Live['history']} */
function lastOf(history, seconds) {
  const steps = Math.ceil(seconds / history.step_seconds);
  const series = Object.entries(history).filter(([, values]) => Array.isArray(values));
  return Object.assign({}, history, Object.fromEntries(series.map(([name]) => [name, history[name].slice(-steps)])));
}

/** @param {Problem[]} problems */
function health(problems) {
  const critical = problems.filter(({ severity }) => severity === 'critical').length;
  if (critical) return badge(plural(critical, 'critical problem'), 'bad');
  return problems.length ? badge(plural(problems.length, 'warning'), 'warn') : badge('All well', 'good', 'check');
}

/** @param {string} problem */
const inLocalTime = problem => problem.replace(/(?<=since )\d{4}-\d\d-\d\dT[\d:]{8}Z/, date);

/** @param {Problem[]} problems */
const problemList = problems =>
  problems.length > 0 &&
  h(
    'ul',
    { class: 'problems', 'aria-label': 'Problems' },
    problems.map(({ severity, problem, action }) =>
      h('li', { class: severity === 'critical' ? 'bad' : 'warn' }, h('p', {}, inLocalTime(problem)), h('code', {}, action)),
    ),
  );

/** @param {Live} live */
function summary({ cache, disks, nodes, cluster, history }) {
  /** @type {<Row>(rows: Row[], figure: (row: Row) => number) => number} */
  const sum = (rows, figure) => rows.reduce((total, row) => total + figure(row), 0);
  const [hits, misses] = [history.hit_bytes, history.missed_bytes].map(values => sum(values, Number));
  const [bytes, objects] = [sum(cache, row => row.cached_bytes), sum(cache, row => row.cached_objects)];
  const fullest = Math.max(0, ...disks.map(disk => disk.used_percent));
  const hosts = hostsOf(nodes);
  const absent = hosts.filter(host => host.isAbsent).length;
  const degraded = hosts.filter(host => host.absent && !host.isAbsent).length;
  const lacking = absent + degraded ? `, without ${plural(sum(hosts, host => host.absent), 'node')}` : '';
  const badges = [
    absent > 0 && badge(`${count(absent)} not responding`, 'bad'),
    degraded > 0 && badge(`${count(degraded)} degraded`, 'warn'),
  ];
  const read = `of ${size(hits + misses)} read in ${duration(history.hit_bytes.length * history.step_seconds)}`;
  const online = absent ? `${count(hosts.length - absent)} of ${count(hosts.length)}` : count(hosts.length);
  return tiles([
    ['Hit rate', hits + misses ? percent(hits / (hits + misses)) : '–', hits + misses ? read : 'no remote reads'],
    ['Cached', size(bytes), plural(objects, 'whole object') + lacking],
    ['Fullest disk', `${fullest} %`, `of ${plural(disks.length, 'disk')}${lacking}`],
    ['Hosts online', online, absent + degraded ? badges : plural(cluster.buckets, 'bucket')],
  ]);
}

/** Returns a function that draws the charts in `parent`. @param {Element} parent */
function charts(parent) {
  const hits = new Chart('Hit rate', value => `${value} %`, { top: 100 });
  const bytes = new Chart('Throughput', speed, { base: 1024 });
  const [requests, times] = [new Chart('Requests', rate), new Chart('Mean latency', latency)];
  const [errors, slowest] = [new Chart('Errors', rate), new Chart('99th percentile latency', latency)];
  parent.append(...[hits, bytes, requests, errors, times, slowest].map(chart => chart.element));
  /** @param {Live} live */
  return ({ history, cache }) => {
    const step = history.step_seconds;
    /** @param {Values} values */
    const perSecond = values => values.map(value => (value === null ? null : value / step));
    const origin = cache.length > 0 && { 'From origins': perSecond(history.origin_bytes) };
    hits.element.hidden = !cache.length;
    hits.show(step, { 'Bytes from the cache': history.hit_percent });
    bytes.show(step, { Reads: perSecond(history.get_bytes), Writes: perSecond(history.put_bytes), ...origin });
    requests.show(step, { Reads: perSecond(history.gets), Writes: perSecond(history.puts) });
    errors.show(step, { 'Failed requests': perSecond(history.errors) });
    times.show(step, { Reads: history.get_micros, Writes: history.put_micros });
    slowest.show(step, { Reads: history.get_p99_micros, Writes: history.put_p99_micros });
  };
}

/** @param {Live['cache']} rows */
const cacheTable = rows =>
  table(
    rows,
    [
      {
        title: 'Bucket',
        kind: 'main',
        cell: ({ bucket }) => h('a', { href: hrefOf('folder', { bucket, name: '' }) }, bucket),
      },
      { title: 'Hit rate', cell: row => row.hit_rate !== null && meter(row.hit_rate, percent(row.hit_rate)) },
      { title: 'Cached', kind: 'number', cell: row => size(row.cached_bytes) },
      { title: 'Read', kind: 'number extra', cell: row => size(row.hit_bytes + row.missed_bytes) },
      { title: 'From origin', kind: 'number extra', cell: row => size(row.origin_bytes) },
      { title: 'Evicted for space', kind: 'number extra', cell: row => size(row.evicted_bytes) },
    ],
    '',
  );
