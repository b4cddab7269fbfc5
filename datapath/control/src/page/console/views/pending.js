// The changes that origins do not have yet, for each rule with write-back.

import { placeText, prefixText } from '../api/place.js';
import { h } from '../ui/dom.js';
import { count, duration, size } from '../ui/format.js';
import { table, unseen } from '../ui/table.js';
import { badge, button, meter, nameText } from '../ui/widgets.js';

/** @typedef {import('../api/cache.js').WriteBack} WriteBack */

/** @param {WriteBack[]} rules @param {(rule: WriteBack) => unknown} [retry] Sends the failed changes again. */
export const pendingTable = (rules, retry) =>
  table(
    rules,
    [
      {
        title: 'Prefix',
        kind: 'main',
        cell: ({ bucket, prefix, pending }) => [
          nameText(placeText({ bucket, name: prefixText(prefix) })),
          pending?.stuck && h('small', {}, pending.stuck.problem),
        ],
      },
      { title: 'State', cell: stateOf },
      {
        title: 'Pending',
        kind: 'extra',
        cell: ({ pending, max_pending }) =>
          pending && meter(pending.bytes / max_pending, `${size(pending.bytes)} of ${size(max_pending)}`, 'warn'),
      },
      { title: 'Changes', kind: 'number', cell: ({ pending }) => pending && count(pending.changes) },
      {
        title: 'Oldest',
        kind: 'number extra',
        cell: ({ pending }) => (pending?.changes ? duration(pending.oldest_seconds) : ''),
      },
      retry !== undefined && {
        title: unseen('Actions'),
        cell: rule => !rule.loss && rule.pending?.stuck && button('Retry', () => retry(rule), { kind: 'quiet' }),
      },
    ],
    '',
  );

/** @param {WriteBack} rule */
function stateOf({ pending, ending, loss }) {
  if (loss) return badge('possible loss', 'bad');
  if (!pending) return badge('unknown', 'bad');
  if (pending.stuck) return pending.stuck.lasting ? badge('blocked', 'bad') : badge('retrying', 'warn');
  if (ending) return badge('ending', 'plain');
  return pending.changes ? badge('sending', 'accent') : badge('in sync', 'good');
}
