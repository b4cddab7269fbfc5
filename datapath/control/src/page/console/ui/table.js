// Tables.

import { h } from './dom.js';
import { empty } from './widgets.js';

/**
 * @template Row
 * @typedef {object} Column
 * @property {import('./dom.js').Child} title
 * @property {(row: Row) => import('./dom.js').Child} cell
 * @property {string} [kind] Classes: `main` takes the free width, `number` aligns right, and a narrow screen hides
 *   `extra`.
 */

/** The title of a column that needs none for those who see it. @param {string} text */
export const unseen = text => h('span', { class: 'unseen' }, text);

/**
 * @template Row
 * @param {Row[]} rows
 * @param {(Column<Row> | false)[]} columns
 * @param {string} whenEmpty
 */
export function table(rows, columns, whenEmpty) {
  if (!rows.length) return empty(whenEmpty);
  const shown = columns.filter(column => column !== false);
  const titles = shown.map(({ title, kind }) => h('th', { scope: 'col', class: kind }, title));
  const lines = rows.map(row =>
    h(
      'tr',
      {},
      shown.map(({ cell, kind }) => h('td', { class: kind }, cell(row))),
    ),
  );
  return h('table', {}, h('thead', {}, h('tr', {}, titles)), h('tbody', {}, lines));
}
