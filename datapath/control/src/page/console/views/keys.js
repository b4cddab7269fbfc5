// Creates, replaces and revokes access keys.

import { addKey, listOwnKeys, replaceKey, revokeKey } from '../api/accounts.js';
import { inform, prompt } from '../ui/dialog.js';
import { h, update } from '../ui/dom.js';
import { copyable, field, input } from '../ui/fields.js';
import { date } from '../ui/format.js';
import { table, unseen } from '../ui/table.js';
import { badge, button, empty, heading, nameText } from '../ui/widgets.js';
import { rightsList } from './rights.js';

/** @typedef {import('../api/accounts.js').Key} Key */
/** @typedef {import('../api/accounts.js').NewKey} NewKey */

/** The limit of the API. */
const DAYS_MAX = 3650;

/** The keys that the caller has made for itself. */
export async function ownKeysView() {
  const list = h('section', { class: 'card' });
  /** @returns {Promise<void>} */
  const refresh = async () => update(list, keyTable(await listOwnKeys(), refresh) || empty('You have created no key.'));
  const create = () => {
    const body = h('p', {}, 'The key has your permissions, and expires with your session at the latest.');
    return issue({ title: 'Create a key', body, verb: 'Create' }, () => addKey()).then(refresh);
  };
  await refresh();
  return [heading('My keys', button('Create key', create, { kind: 'primary', icon: 'add' })), list];
}

/** @param {Key[]} keys @param {() => unknown} changed */
export const keyTable = (keys, changed) =>
  keys.length > 0 &&
  table(
    keys,
    [
      {
        title: 'Access key',
        kind: 'main',
        cell: key => [
          h('code', {}, nameText(key.id)),
          key.rights && [h('small', {}, 'Limited to:'), rightsList(key.rights)],
        ],
      },
      { title: 'Created', kind: 'extra soft', cell: key => date(key.created) },
      {
        title: 'Expires',
        kind: 'extra soft',
        cell: key => (key.ended ? badge('ended', 'plain') : date(key.ends) || 'never'),
      },
      {
        title: unseen('Actions'),
        kind: 'buttons',
        cell: key => [
          !key.ended &&
            !key.self_service &&
            button('Replace', () => replace(key).then(changed), { kind: 'quiet', label: `Replace key ${key.id}` }),
          button('Revoke', () => revoke(key).then(changed), { kind: 'quiet', label: `Revoke key ${key.id}` }),
        ],
      },
    ],
    '',
  );

/** @param {{name: string}} user */
export function createKey({ name }) {
  const days = input({ type: 'number', min: 1, max: DAYS_MAX });
  const body = field('Days until it expires', days, 'Empty for a key that never expires.');
  return issue({ title: ['Create a key for ', nameText(name)], body, verb: 'Create' }, () =>
    addKey(name, days.valueAsNumber || undefined),
  );
}

/** @param {Key} key */
function replace({ id }) {
  const days = input({ type: 'number', min: 0, max: DAYS_MAX, value: 7, required: true });
  const body = field('Grace period of the old key, in days', days);
  return issue({ title: ['Replace ', nameText(id)], body, verb: 'Replace' }, () => replaceKey(id, days.valueAsNumber));
}

/** @param {Key} key */
const revoke = ({ id }) =>
  prompt({
    title: ['Revoke ', nameText(id), '?'],
    body: h('p', {}, 'The key is revoked at once, with its sessions and presigned URLs.'),
    verb: 'Revoke',
    isDangerous: true,
    submit: () => revokeKey(id),
  });

/**
 * Asks, makes a key, and shows its secret.
 * @param {Parameters<typeof prompt>[0]} question
 * @param {() => Promise<NewKey>} make
 */
async function issue(question, make) {
  const [id, secret] = [input({}), input({})];
  /** @type {string | undefined} */
  let ends;
  const submit = async () => ({ id: id.value, secret: secret.value, ends } = await make());
  if (!(await prompt({ ...question, submit }))) return;
  const body = [
    h('p', {}, 'Copy the secret before you close this. Weir cannot show it again.'),
    copyable('Access key ID', id),
    copyable('Secret key', secret),
    ends && h('p', { class: 'note' }, `It expires on ${date(ends)}.`),
  ];
  await inform({ title: 'The new key', body });
}
