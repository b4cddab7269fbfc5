// Modal dialogs. The browser's own element keeps the focus inside, and closes with Escape.

import { h } from './dom.js';
import { field, input } from './fields.js';
import { report } from './notices.js';
import { button, failure, whileBusy } from './widgets.js';

/** @typedef {import('./dom.js').Child} Child */

/**
 * Asks for a decision or for input. If `submit` fails, the dialog shows the error and stays open. Nothing can cancel a
 * request that was sent, so its result counts even if the browser closes the dialog meanwhile.
 * @param {object} dialog
 * @param {Child} dialog.title
 * @param {Child} dialog.body
 * @param {string} dialog.verb The text of the button that submits.
 * @param {() => unknown} [dialog.submit]
 * @param {boolean} [dialog.isDangerous] The focus then begins on the button that cancels, unless there is a field.
 * @param {string} [dialog.word] A text that the user must type first.
 * @returns {Promise<boolean>} Whether the user has submitted it with success.
 */
export async function prompt({ title, body, verb, submit, isDangerous, word }) {
  const [problem, typed] = [h('div'), input({ required: true })];
  const confirm = h('button', { class: isDangerous ? 'primary danger' : 'primary' }, verb);
  const cancel = button('Cancel', () => dialog.close());
  const form = h(
    'form',
    {},
    body,
    word && field(`Type “${word}” to confirm`, typed),
    problem,
    h('footer', {}, cancel, confirm),
  );
  let outcome = Promise.resolve(false);
  const attempt = async () => {
    cancel.disabled = true;
    try {
      if (word && typed.value !== word) throw new Error(`Expected “${word}”.`);
      await submit?.();
      dialog.close();
      return true;
    } catch (error) {
      if (dialog.open) problem.replaceChildren(failure(error));
      else report(error);
      return false;
    } finally {
      cancel.disabled = false;
    }
  };
  form.onsubmit = event => {
    event.preventDefault();
    whileBusy(confirm, () => (outcome = attempt()));
  };
  const dialog = frame(title, form);
  dialog.addEventListener('cancel', event => cancel.disabled && event.preventDefault());
  await run(dialog);
  return outcome;
}

/**
 * Shows something until the user closes it.
 * @param {{title: Child, body: Child, actions?: Child, isWide?: boolean}} dialog
 */
export async function inform({ title, body, actions, isWide }) {
  const dialog = frame(title, [
    body,
    h(
      'footer',
      {},
      actions,
      button('Close', () => dialog.close(), { kind: 'primary' }),
    ),
  ]);
  dialog.classList.toggle('wide', Boolean(isWide));
  await run(dialog);
}

/**
 * Fails if somebody else has changed the subject of an open dialog. Saving would undo that change.
 * @param {unknown} before
 * @param {unknown} now
 */
export function expectUnchanged(before, now) {
  if (JSON.stringify(before) !== JSON.stringify(now))
    throw new Error('Somebody has changed this meanwhile. Cancel, and look at it again.');
}

export const closeDialogs = () => document.querySelectorAll('dialog').forEach(dialog => dialog.close());

/** @param {Child} title @param {Child} content */
const frame = (title, content) =>
  h('dialog', { 'aria-labelledby': 'dialog-title' }, h('h2', { id: 'dialog-title' }, title), content);

/** @param {HTMLDialogElement} dialog */
async function run(dialog) {
  document.body.append(dialog);
  dialog.showModal();
  await new Promise(closed => dialog.addEventListener('close', closed));
  dialog.remove();
}
