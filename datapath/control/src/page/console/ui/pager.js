// Turns the pages of a list that can only be read forward. One page is in memory, with the cursors of the earlier ones.

import { h } from './dom.js';
import { button } from './widgets.js';

export class Pager {
  /** The cursor of the next page, or `null`. @type {any} */
  #next = null;
  #number = h('span', { 'aria-live': 'polite' });
  #back = button('Previous', () => this.cursors.length && this.show(this.cursors.slice(0, -1)));
  #forward = button('Next', () => this.#next !== null && this.show([...this.cursors, this.#next]));
  element = h('nav', { class: 'pager', 'aria-label': 'Pages', hidden: true }, this.#number, this.#back, this.#forward);

  /**
   * @param {any[]} cursors The cursors of the pages from the second to the present one.
   * @param {(cursor: any, cursors: any[]) => Promise<any>} load Shows a page, and returns the cursor of the next one or
   *   `null`.
   */
  constructor(cursors, load) {
    this.cursors = cursors;
    this.load = load;
  }

  /** Shows the present page again, or another one. */
  async show(cursors = this.cursors) {
    const turns = cursors.length !== this.cursors.length;
    this.#next = await this.load(cursors.at(-1), cursors);
    this.cursors = cursors;
    this.#number.textContent = `Page ${cursors.length + 1}`;
    this.#back.ariaDisabled = String(!cursors.length);
    this.#forward.ariaDisabled = String(this.#next === null);
    this.element.hidden = !cursors.length && this.#next === null;
    if (turns) this.element.parentElement?.scrollIntoView({ block: 'start' });
  }
}
