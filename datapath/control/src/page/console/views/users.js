// The users of the cluster, with their rights and keys.

import { addUser, listUsers, removeUser, setRights } from '../api/accounts.js';
import { expectUnchanged, prompt } from '../ui/dialog.js';
import { h, update } from '../ui/dom.js';
import { field, input, search } from '../ui/fields.js';
import { count, plural } from '../ui/format.js';
import { icon } from '../ui/icons.js';
import { button, card, empty, heading, nameText } from '../ui/widgets.js';
import { createKey, keyTable } from './keys.js';
import { RightsEditor, rightsList } from './rights.js';

/** @typedef {import('../api/accounts.js').User} User */

/** The filter finds the others. */
const CARDS_MAX = 50;

/** @param {import('../ui/routes.js').Visit} visit */
export async function usersView({ caller }) {
  let users = await listUsers();
  const [list, filter] = [h('div'), search('Filter by name or key', () => draw())];
  const refresh = async () => {
    users = await listUsers();
    draw();
  };
  const draw = () => {
    const text = filter.value.toLowerCase();
    const found = users.filter(user =>
      [user.name, ...user.keys.map(key => key.id)].some(name => name.toLowerCase().includes(text)),
    );
    update(
      list,
      found.slice(0, CARDS_MAX).map(user => userCard(user, user.name === caller.name, refresh)),
      !found.length && empty(text ? 'No user has this name or key.' : 'The cluster has no users.'),
      found.length > CARDS_MAX && h('p', { class: 'note' }, `The first ${CARDS_MAX} of ${count(found.length)}.`),
    );
  };
  draw();
  return [
    heading('Users', [filter, button('Add user', () => create().then(refresh), { kind: 'primary', icon: 'add' })]),
    list,
  ];
}

/** @param {User} user @param {boolean} isCaller @param {() => Promise<void>} refresh */
function userCard(user, isCaller, refresh) {
  /** @param {string} text @param {(user: User) => Promise<unknown>} act @param {'quiet'} [kind] */
  const action = (text, act, kind) =>
    button(text, () => act(user).then(refresh), { kind, label: `${text}: ${user.name}` });
  return card(
    [icon('user'), nameText(user.name)],
    [rightsList(user.rights), keyTable(user.keys, refresh)],
    [action('Remove', () => remove(user, isCaller), 'quiet'), action('Edit permissions', edit), action('Create key', createKey)],
  );
}

function create() {
  const [name, rights] = [input({ required: true }), new RightsEditor([{ allow: ['read', 'list'], on: '' }])];
  const submit = () => addUser(name.value.trim(), rights.value());
  return prompt({ title: 'Add a user', body: [field('Name', name), rights.element], verb: 'Add', submit });
}

/** @param {User} user */
async function edit({ name }) {
  const present = async () => (await listUsers()).find(user => user.name === name)?.rights;
  const rights = await present();
  const editor = new RightsEditor(rights ?? []);
  const submit = async () => {
    expectUnchanged(rights, await present());
    await setRights(name, editor.value());
  };
  return prompt({ title: ['Permissions of ', nameText(name)], body: editor.element, verb: 'Save', submit });
}

/** @param {User} user @param {boolean} isCaller */
const remove = ({ name, keys }, isCaller) =>
  prompt({
    title: ['Remove ', nameText(name), '?'],
    body: [
      isCaller && h('p', {}, h('strong', {}, 'You are logged in as this user, and will be logged out.')),
      h('p', {}, `The user's ${plural(keys.length, 'key')} and sessions are revoked at once. The objects stay.`),
    ],
    verb: 'Remove',
    isDangerous: true,
    submit: () => removeUser(name),
  });
