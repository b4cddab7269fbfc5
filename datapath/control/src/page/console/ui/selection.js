// The checkboxes that choose rows of a table. A click with Shift chooses all rows since the last click.

import { h } from './dom.js';

/** @template Row */
export class Selection {
  /** The checkbox for all rows. */
  all = h('input', { type: 'checkbox', 'aria-label': 'Select all on this page' });
  /** @type {number | undefined} */
  #last;

  /** @param {Row[]} rows @param {(row: Row) => boolean} isChosen @param {(chosen: Row[]) => void} changed */
  constructor(rows, isChosen, changed) {
    this.rows = rows;
    this.changed = changed;
    this.boxes = rows.map((row, i) =>
      h('input', { type: 'checkbox', checked: isChosen(row), onclick: event => this.#clicked(i, event.shiftKey) }),
    );
    this.all.onchange = () => this.#set(0, rows.length, this.all.checked);
    this.#announce();
  }

  /** @param {Row} row @param {string} label */
  box(row, label) {
    return Object.assign(this.boxes[this.rows.indexOf(row)], { ariaLabel: label });
  }

  clear() {
    this.#set(0, this.rows.length, false);
  }

  chosen() {
    return this.rows.filter((_, i) => this.boxes[i].checked);
  }

  /** @param {number} index @param {boolean} isRange */
  #clicked(index, isRange) {
    const other = isRange ? (this.#last ?? index) : index;
    this.#last = index;
    this.#set(Math.min(index, other), Math.max(index, other) + 1, this.boxes[index].checked);
  }

  /** @param {number} start @param {number} end @param {boolean} checked */
  #set(start, end, checked) {
    for (const box of this.boxes.slice(start, end)) box.checked = checked;
    this.#announce();
  }

  #announce() {
    const chosen = this.chosen();
    this.all.checked = chosen.length > 0 && chosen.length === this.rows.length;
    this.all.indeterminate = chosen.length > 0 && !this.all.checked;
    this.changed(chosen);
  }
}
