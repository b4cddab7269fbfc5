// Short messages in a corner of the screen. They outlast a change of the view.

import { h } from './dom.js';
import { messageOf } from './format.js';
import { icon } from './icons.js';

const SHOWN_MS = 6000;
const NOTICES_MAX = 4;

export const NOTICES = h('section', { class: 'notices', 'aria-label': 'Messages', 'aria-live': 'polite' });

/** Dismisses all messages, and cancels the work that some of them show. */
export const closeNotices = () => NOTICES.querySelectorAll('button').forEach(closer => closer.click());

/** Reports a success for a few seconds. @param {string} text */
export function notify(text) {
  const notice = show('good', text, 'Dismiss', () => notice.remove());
  setTimeout(() => notice.remove(), SHOWN_MS);
}

/**
 * Reports a failure until the user dismisses it. An action that the user cancelled has not failed.
 * @param {unknown} error
 */
export function report(error) {
  if (error instanceof DOMException && error.name === 'AbortError') return;
  const notice = show('bad', messageOf(error), 'Dismiss', () => notice.remove());
}

/**
 * Shows the progress of some work that the browser does itself, with a button to cancel it.
 * @template T
 * @param {(say: (text: string) => void, cancelled: AbortSignal) => Promise<T>} work
 */
export async function withProgress(work) {
  const [text, cancel] = [h('span', { 'aria-live': 'off' }, 'Working…'), new AbortController()];
  const notice = show('busy', text, 'Cancel', () => cancel.abort());
  return keepingPage(work(progress => (text.textContent = progress), cancel.signal)).finally(() => notice.remove());
}

/**
 * Lets the browser warn a user who leaves the page before some work has ended.
 * @template T
 * @param {Promise<T>} work
 */
export function keepingPage(work) {
  /** @param {Event} event */
  const warn = event => event.preventDefault();
  addEventListener('beforeunload', warn);
  return work.finally(() => removeEventListener('beforeunload', warn));
}

/** @param {string} tone @param {string | Node} text @param {string} label @param {() => void} onclick */
function show(tone, text, label, onclick) {
  const closer = h(
    'button',
    { type: 'button', class: 'quiet', 'aria-label': label, title: label, onclick },
    icon('close'),
  );
  const notice = h('div', { class: `notice ${tone}` }, h('p', {}, text), closer);
  NOTICES.append(notice);
  [...NOTICES.querySelectorAll(':scope > :not(.busy)')].slice(0, -NOTICES_MAX).forEach(old => old.remove());
  return notice;
}
