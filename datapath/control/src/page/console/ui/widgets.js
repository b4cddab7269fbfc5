// The small parts from which views are made.

import { h } from './dom.js';
import { messageOf } from './format.js';
import { icon } from './icons.js';
import { report } from './notices.js';

/** @typedef {import('./dom.js').Child} Child */
/** @typedef {'good' | 'warn' | 'bad' | 'accent' | 'plain'} Tone */

/** Characters that have no glyph, or that turn the direction of the text. A name could pose as another with them. */
const INVISIBLE = /[\p{Cc}\u061c\u200b\u200e\u200f\u2028-\u202e\u2066-\u2069\ufeff]/gu;

/** A name that somebody else chose. @param {string} name */
export const nameText = name =>
  h(
    'bdi',
    {},
    name.replace(INVISIBLE, c => `\\u${c.charCodeAt(0).toString(16).padStart(4, '0')}`),
  );

/**
 * A button. It ignores clicks while its action runs, and reports the action's error.
 * @param {Child} text
 * @param {() => unknown} action
 * @param {{kind?: 'primary' | 'danger' | 'quiet' | 'chip', icon?: string, label?: string}} options
 */
export function button(text, action, { kind, icon: name, label } = {}) {
  const element = h('button', { type: 'button', class: kind, 'aria-label': label }, name && icon(name), text);
  element.onclick = () => whileBusy(element, action).catch(report);
  return element;
}

/**
 * Runs an action unless the element is busy. Unlike `disabled`, that keeps the focus.
 * @param {Element} element
 * @param {() => unknown} action
 */
export async function whileBusy(element, action) {
  if (element.ariaBusy) return;
  element.ariaBusy = 'true';
  try {
    await action();
  } finally {
    element.ariaBusy = null;
  }
}

/** @param {Child} text @param {Tone} tone @param {string} [name] An icon. */
export const badge = (text, tone, name) => h('span', { class: `badge ${tone}` }, name && icon(name), text);

/**
 * A bar beside the text that has its figures.
 * @param {number} share From 0 to 1.
 * @param {Child} text
 * @param {Tone} tone
 */
export function meter(share, text, tone = 'accent') {
  const fill = h('span');
  fill.style.width = `${Math.min(100, 100 * share || 0).toFixed(1)}%`;
  return h('span', { class: 'meter' }, h('span', { class: `bar ${tone}` }, fill), h('span', {}, text));
}

/** @param {Child} title @param {Child} body @param {Child} [actions] */
export const card = (title, body, actions) =>
  h('section', { class: 'card' }, h('header', {}, h('h2', {}, title), h('div', { class: 'actions' }, actions)), body);

/**
 * The heading of a view.
 * @param {Child} title
 * @param {Child} [actions]
 */
export const heading = (title, actions) =>
  h('header', { class: 'heading' }, h('h1', { tabindex: -1 }, title), h('div', { class: 'actions' }, actions));

/** Figures with their names, side by side. @param {[string, Child, Child?][]} figures Name, value and note. */
export const tiles = figures =>
  h(
    'dl',
    { class: 'tiles' },
    figures.map(([name, value, note]) => h('div', {}, h('dt', {}, name), h('dd', {}, value, h('small', {}, note)))),
  );

/** Pairs of a name and a value, without the empty values. @param {[string, Child][]} pairs */
export const facts = pairs =>
  h(
    'dl',
    { class: 'facts' },
    pairs.filter(([, value]) => value).map(([name, value]) => [h('dt', {}, name), h('dd', {}, value)]),
  );

/** @param {Child} text */
export const empty = text => h('p', { class: 'empty' }, text);

/** @param {unknown} error */
export const failure = error => h('p', { class: 'failure', role: 'alert' }, messageOf(error));
