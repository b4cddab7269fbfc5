// Decides whether a failed request is sent again, and when.
//
// | failure | effect of the request | retried |
// |---|---|---|
// | throttled | none | always |
// | no response, 502, 503, 504 | unknown | only a read or an idempotent request |

import { pause } from '../ui/tasks.js';

const [BACKOFF_MS_MIN, BACKOFF_MS_MAX] = [250, 5000];
/** The time for retries, from the first failure on. It outlasts a failover. */
const BUDGET_MS = 60_000;
/** The same for a read that was not throttled. Its view shows nothing meanwhile. */
const READ_BUDGET_MS = 8000;

/** The retries of one request. */
export class Retries {
  /** Whether a failed attempt may have changed something. */
  mayHaveEffect = false;
  #backoffMs = BACKOFF_MS_MIN;
  /** @type {number | undefined} */
  #began;

  /** @param {string} method @param {{isIdempotent?: boolean, signal?: AbortSignal}} options */
  constructor(method, { isIdempotent, signal }) {
    this.isRead = method === 'GET' || method === 'HEAD';
    this.isIdempotent = this.isRead || isIdempotent;
    this.signal = signal ?? new AbortController().signal;
  }

  /**
   * Waits for the next attempt. Returns `false` at once if there is none.
   * @param {import('./request.js').Refusal} refusal
   * @param {number} afterSeconds The response's `Retry-After`.
   */
  async wait({ status, code }, afterSeconds) {
    const isThrottled = status === 429 || code === 'SlowDown';
    const isUnclear = !isThrottled && [0, 502, 503, 504].includes(status);
    this.mayHaveEffect ||= isUnclear && !this.isRead;
    if (!isThrottled && !(isUnclear && this.isIdempotent)) return false;
    const ms = 1000 * afterSeconds + this.#backoffMs * (0.5 + Math.random() / 2);
    this.#backoffMs = Math.min(2 * this.#backoffMs, BACKOFF_MS_MAX);
    this.#began ??= performance.now();
    if (performance.now() + ms - this.#began > (isUnclear && this.isRead ? READ_BUDGET_MS : BUDGET_MS)) return false;
    await pause(ms, this.signal);
    return true;
  }
}
