// The directories whose cache hits have waited longest for revalidation, and the commands that avoid the waits.

import { h } from '../ui/dom.js';
import { count, latency } from '../ui/format.js';
import { table } from '../ui/table.js';
import { card, nameText } from '../ui/widgets.js';

/** @typedef {import('../api/cache.js').Waits} Waits */

/** @param {Waits[]} rows */
export const waitsCard = (rows = []) =>
  rows.length > 0 &&
  card(
    'Waits for revalidation',
    table(
      rows,
      [
        { title: 'Directory', kind: 'main', cell: row => [nameText(row.uri), remedyOf(row)] },
        { title: 'Hits', kind: 'number extra', cell: row => count(row.hits) },
        { title: 'Mean wait', kind: 'number extra', cell: row => latency(row.wait_micros / row.hits) },
        { title: 'Total wait', kind: 'number', cell: row => latency(row.wait_micros) },
      ],
      '',
    ),
    h('small', {}, 'since each node started'),
  );

/** @param {Waits} row */
const remedyOf = ({ command, has_changes }) =>
  command
    ? h('small', {}, 'If its objects never change: ', h('code', {}, nameText(command)))
    : has_changes && h('small', {}, 'Some of its objects have changed.');
