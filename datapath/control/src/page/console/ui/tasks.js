// Work in the background of a view. A view's signal ends its work.

/** Requests at a time. A browser opens six connections to a node, and the user's next click needs one. */
const AT_ONCE = 4;

/**
 * Resolves after some time, and rejects at once if the signal ends.
 * @param {number} ms
 * @param {AbortSignal} signal
 * @returns {Promise<void>}
 */
export const pause = (ms, signal) =>
  new Promise((resolve, reject) => {
    signal.throwIfAborted();
    const end = () => reject(signal.reason);
    signal.addEventListener('abort', end);
    setTimeout(() => {
      signal.removeEventListener('abort', end);
      resolve();
    }, ms);
  });

/**
 * Runs `work` after each pause, except in a hidden tab. It goes on after a failure.
 * @param {number} ms
 * @param {AbortSignal} signal
 * @param {() => Promise<unknown>} work
 * @param {(error: unknown) => void} failed
 */
export function repeat(ms, signal, work, failed) {
  setTimeout(async () => {
    if (signal.aborted) return;
    if (!document.hidden) await work().catch(failed);
    repeat(ms, signal, work, failed);
  }, ms);
}

/**
 * Runs `work` on all items, a few at a time. It begins none after a failure.
 * @template T
 * @param {T[]} items
 * @param {(item: T) => Promise<unknown>} work
 */
export async function eachAtOnce(items, work) {
  // All workers take from one generator, which the first failure closes.
  const queue = (function* () {
    yield* items;
  })();
  const worker = async () => {
    for (const item of queue) await work(item);
  };
  await Promise.all(Array.from({ length: AT_ONCE }, worker));
}

/**
 * Returns a function that puts off the work for an element until the element is on the screen. Such work runs one
 * after the other, and must report its own errors.
 * @param {AbortSignal} signal
 * @returns {(element: Element, work: () => Promise<unknown>) => void}
 */
export function whenSeen(signal) {
  const waiting = new WeakMap();
  let last = Promise.resolve();
  const observer = new IntersectionObserver(changes => {
    for (const { target } of changes.filter(change => change.isIntersecting)) {
      observer.unobserve(target);
      last = last.then(() => target.isConnected && waiting.get(target)());
    }
  });
  signal.addEventListener('abort', () => observer.disconnect());
  return (element, work) => {
    waiting.set(element, work);
    observer.observe(element);
  };
}
