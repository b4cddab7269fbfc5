// The fields of forms, each with its label.

import { h } from './dom.js';
import { notify } from './notices.js';
import { button } from './widgets.js';

/** @typedef {import('./dom.js').Attributes} Attributes */

/** @param {Attributes} attributes */
export const input = attributes =>
  h('input', { autocomplete: 'off', autocapitalize: 'off', spellcheck: 'false', ...attributes });

/** @param {Record<string, string>} options The text of each value. @param {string} chosen */
export const select = (options, chosen) =>
  h(
    'select',
    {},
    Object.entries(options).map(([value, text]) => h('option', { value, selected: value === chosen }, text)),
  );

/** @param {string} label @param {HTMLElement} control @param {string} [hint] */
export function field(label, control, hint) {
  if (hint) control.setAttribute('aria-description', hint);
  return h('div', { class: 'field' }, h('label', {}, h('span', {}, label), control), hint && h('small', {}, hint));
}

/** @param {boolean} [checked] */
export const checkbox = checked => h('input', { type: 'checkbox', checked });

/** @param {string} label @param {HTMLInputElement} box */
export const option = (label, box) => h('label', { class: 'option' }, box, label);

/** @param {string} label @param {(text: string) => void} changed @param {string} [value] */
export function search(label, changed, value) {
  const element = input({ type: 'search', 'aria-label': label, placeholder: label, value });
  element.oninput = () => changed(element.value);
  return element;
}

/**
 * A text to copy. Without HTTPS a page has no clipboard, so the button then only selects it.
 * @param {string} label
 * @param {HTMLInputElement} text
 */
export function copyable(label, text) {
  text.readOnly = true;
  const copy = async () => {
    text.select();
    await navigator.clipboard?.writeText(text.value).then(() => notify('Copied.'));
  };
  return h('div', { class: 'copyable' }, field(label, text), button('Copy', copy, { label: `Copy: ${label}` }));
}
