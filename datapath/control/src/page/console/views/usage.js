// Shows how much of a prefix the cluster has.
//
// The origin's total comes from one page of its listing. The console counts a larger prefix only if the user asks.

import { countAtOrigin, ofOrigin, usageOf } from '../api/catalog.js';
import { h, update } from '../ui/dom.js';
import { count, duration, messageOf, percent, plural, size } from '../ui/format.js';
import { pause } from '../ui/tasks.js';
import { button, meter } from '../ui/widgets.js';

/** @typedef {import('../api/place.js').Place} Place */
/** @typedef {import('../api/catalog.js').Sum} Sum */
/** @typedef {import('../api/catalog.js').Usage['origin']} AtOrigin */

const [POLL_MS, POLL_MS_MAX] = [1000, 16000];
/** The summary mentions the age of an older count. */
const FRESH_SECONDS = 5;

/**
 * Yields the usage of a prefix. The node may answer with an earlier count, so this goes on until it has a new one.
 * @param {Place} place
 * @param {boolean} asksOrigin
 * @param {AbortSignal} signal
 */
async function* counts(place, asksOrigin, signal) {
  const since = performance.now();
  // The cluster knows its part while the origin is away.
  let usage = (asksOrigin && (await ofOrigin(usageOf(place, true)).catch(() => null))) || (await usageOf(place, false));
  const { origin } = usage;
  for (let [waitedMs, pauseMs] = [0, POLL_MS]; ; pauseMs = Math.min(2 * pauseMs, POLL_MS_MAX)) {
    const { cluster, age_seconds: ageSeconds } = usage;
    yield { cluster, origin, ageSeconds: ageSeconds ?? 0 };
    if (ageSeconds !== null && 1000 * ageSeconds <= waitedMs) return;
    await pause(pauseMs, signal);
    waitedMs = performance.now() - since;
    usage = await usageOf(place, false);
  }
}

/** @param {Sum} cluster @param {Sum} origin */
const shareOf = (cluster, origin) =>
  Math.min(1, origin.bytes ? cluster.bytes / origin.bytes : cluster.objects / (origin.objects || 1));

/**
 * The cell of a folder in a table. It asks when it comes into view.
 * @param {Place} place
 * @param {{isRemote: boolean, lazily: ReturnType<typeof import('../ui/tasks.js').whenSeen>, signal: AbortSignal,
 *   asksOrigin?: boolean}} options
 */
export function usageCell(place, { isRemote, lazily, signal, asksOrigin = isRemote }) {
  const cell = h('span', { class: 'soft' }, '…');
  /** @param {Sum} cluster @param {AtOrigin} origin */
  const show = (cluster, origin) => {
    cell.title = plural(cluster.objects, isRemote ? 'cached object' : 'object');
    if (!origin?.complete) return update(cell, size(cluster.bytes), isRemote && ' cached');
    const share = shareOf(cluster, origin);
    update(cell, meter(share, `${percent(share)} of ${size(origin.bytes)}`));
  };
  /** @param {(value?: unknown) => void} answered Lets the next cell ask. */
  const follow = async answered => {
    try {
      for await (const { cluster, origin } of counts(place, asksOrigin, signal)) {
        if (cluster) show(cluster, origin);
        answered();
      }
    } catch (error) {
      [cell.textContent, cell.title] = ['–', messageOf(error)];
      answered();
    }
  };
  lazily(cell, () => new Promise(follow));
  return cell;
}

/** The summary above a listing. */
export class UsageSummary {
  element = h('div', { class: 'usage' }, h('p', {}, h('strong', {}, '…')), h('small', {}, 'Counting'));
  /** @type {AtOrigin} */
  #origin = null;
  /** @type {Sum | null} */
  #cluster = null;
  #turn = new AbortController();

  /** @param {Place} place @param {boolean} isRemote @param {AbortSignal} signal */
  constructor(place, isRemote, signal) {
    this.place = place;
    this.isRemote = isRemote;
    this.signal = signal;
  }

  /** @param {{asksOrigin: boolean}} options Without `asksOrigin`, the origin's last total stays. */
  async refresh({ asksOrigin }) {
    this.#turn.abort();
    this.#turn = new AbortController();
    const signal = AbortSignal.any([this.signal, this.#turn.signal]);
    try {
      for await (const { cluster, origin, ageSeconds } of counts(this.place, asksOrigin && this.isRemote, signal)) {
        if (origin && (origin.complete || !this.#origin?.complete)) this.#origin = origin;
        // An overtaken answer still brings the origin's total, but its count is the older one.
        if (cluster && !(signal.aborted && this.#cluster)) this.#cluster = cluster;
        const age = ageSeconds > FRESH_SECONDS && ` · counted ${duration(ageSeconds)} ago`;
        if (this.#cluster) update(this.element, this.#figures(this.#cluster, age));
      }
    } catch (error) {
      if (!signal.aborted) update(this.element, h('p', {}, h('strong', {}, '–')), h('small', {}, messageOf(error)));
    }
  }

  /** @param {Sum} cluster @param {string | false} age */
  #figures(cluster, age) {
    const [origin, bytes] = [this.#origin, h('strong', {}, size(cluster.bytes))];
    if (origin?.complete) {
      const share = shareOf(cluster, origin);
      return [
        h('p', {}, bytes, ` of ${size(origin.bytes)} cached`),
        meter(share, percent(share)),
        h('small', {}, `${count(cluster.objects)} of ${plural(origin.objects, 'object')}`, age),
      ];
    }
    const total = origin
      ? `${count(cluster.objects)} of more than ${plural(origin.objects, 'object')}`
      : plural(cluster.objects, 'object');
    return [
      h('p', {}, bytes, this.isRemote ? ' cached' : ' stored'),
      h('small', {}, total, age),
      origin && button('Count all at the origin', () => this.#countAll(), { kind: 'chip' }),
    ];
  }

  async #countAll() {
    const result = await countAtOrigin(this.place);
    let total;
    while (!(total = await result())) await pause(POLL_MS, this.signal);
    this.#origin = { ...total, complete: true };
    this.refresh({ asksOrigin: false });
  }
}
