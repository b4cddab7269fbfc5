// Shows and edits the rights of a user.

import { h } from '../ui/dom.js';
import { checkbox, field, input, option } from '../ui/fields.js';
import { badge, button, nameText } from '../ui/widgets.js';

/** @typedef {import('../api/accounts.js').Right} Right */

const WORDS = ['read', 'list', 'write', 'delete', 'admin', 'monitor'];

/** @param {Right[]} rights */
export const rightsList = rights =>
  h(
    'ul',
    { class: 'rights' },
    rights.map(({ allow, on }) =>
      h(
        'li',
        { class: 'badges' },
        on !== '*' ? nameText(on) : allow.join() === 'monitor' ? 'Metrics and overview' : 'Everything',
        allow.map(word => badge(word, word === 'admin' ? 'accent' : 'plain')),
      ),
    ),
    !rights.length && h('li', { class: 'soft' }, 'No permissions'),
  );

export class RightsEditor {
  /** The rows, each with a function that reads it. @type {Set<() => Right>} */
  #rows = new Set();
  #list = h('div', { class: 'stack' });
  #more = button('Add a permission', () => this.#add({ allow: ['read', 'list'], on: '' }).focus(), { icon: 'add' });
  element = h('div', { class: 'stack' }, this.#list, h('div', {}, this.#more));

  /** @param {Right[]} rights */
  constructor(rights) {
    rights.forEach(right => this.#add(right));
  }

  value() {
    return [...this.#rows].map(read => read());
  }

  /** Returns the row's first field. @param {Right} right */
  #add({ allow, on }) {
    const place = input({ value: on, required: true, placeholder: 's3://data/train/' });
    const boxes = WORDS.map(word => checkbox(allow.includes(word)));
    // A field drops line breaks, which a prefix may have.
    const shown = place.value;
    const read = () => ({
      on: place.value === shown ? on : place.value,
      allow: WORDS.filter((_, i) => boxes[i].checked),
    });
    const monitor = boxes[WORDS.indexOf('monitor')];
    // Monitoring is a permission on the cluster. In an empty row it must not bring the preset reading of all buckets.
    monitor.addEventListener('change', () => {
      if (!monitor.checked || place.value) return;
      place.value = '*';
      boxes.forEach(box => (box.checked = box === monitor));
    });
    const drop = () => {
      this.#rows.delete(read);
      row.remove();
      this.#more.focus();
    };
    const row = h(
      'fieldset',
      { 'aria-label': 'Permission' },
      field('Bucket or folder, or * for everything', place, 'End it with * for all keys that begin with it.'),
      h(
        'div',
        { class: 'actions' },
        WORDS.map((word, i) => option(word, boxes[i])),
        button(null, drop, { kind: 'quiet', icon: 'delete', label: 'Remove this permission' }),
      ),
    );
    this.#rows.add(read);
    this.#list.append(row);
    return place;
  }
}
