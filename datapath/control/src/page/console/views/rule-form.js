// The dialogs that change a rule of the cache. They send only the settings that the user has changed.

import { setRule } from '../api/cache.js';
import { placeText, prefixMeant, prefixText } from '../api/place.js';
import { prompt } from '../ui/dialog.js';
import { h } from '../ui/dom.js';
import { field, input, select } from '../ui/fields.js';
import { nameText } from '../ui/widgets.js';

/** @typedef {import('../api/cache.js').Rule & {write_back?: boolean, metadata_ttl?: string}} Settings */

const INHERITED = { '': 'Inherited' };

/**
 * Each setting as the text of its field. An empty text stands for an absent setting.
 * @param {Partial<Settings>} rule
 * @returns {Record<string, string>}
 */
const textsOf = rule => ({
  pin: String(rule.pin ?? ''),
  no_cache: String(rule.no_cache ?? ''),
  budget: rule.budget === undefined ? '' : exactSize(rule.budget),
  max_age: rule.immutable ? 'immutable' : (rule.max_age ?? ''),
  write_back: String(rule.write_back ?? ''),
  metadata_ttl: rule.metadata_ttl ?? '',
});

/**
 * @param {string} bucket
 * @param {Settings | null} rule `null` adds a rule.
 * @param {Settings[]} others All rules of the bucket.
 * @param {string} [suggested] The prefix of a new rule.
 */
export function editRule(bucket, rule, others, suggested) {
  const before = textsOf(rule ?? {});
  const place = input({ value: prefixText(rule?.prefix ?? suggested ?? ''), readonly: Boolean(rule) });
  const controls = {
    pin: select({ ...INHERITED, true: 'Pinned', false: 'Not pinned' }, before.pin),
    no_cache: select({ ...INHERITED, false: 'Cache', true: 'Bypass the cache' }, before.no_cache),
    budget: input({ value: before.budget, placeholder: '10TiB' }),
    max_age: input({ value: before.max_age, placeholder: '5m' }),
    write_back: select({ '': 'Write-through', true: 'Write-back' }, before.write_back),
    metadata_ttl: input({ value: before.metadata_ttl, placeholder: '1m' }),
  };
  const body = [
    field('Prefix', place, 'A folder, or empty for the whole bucket. End it with * for all keys that begin with it.'),
    h(
      'div',
      { class: 'columns' },
      field('Pin', controls.pin),
      field('Caching', controls.no_cache),
      field('Budget', controls.budget, 'The maximum cache space.'),
      field('Object TTL', controls.max_age, 'A time, or “immutable”.'),
      field('Writes', controls.write_back, 'With write-back, a write is acknowledged before it reaches the origin.'),
      !rule?.prefix && field('Metadata TTL', controls.metadata_ttl, 'Only for the whole bucket.'),
    ),
  ];
  const submit = async () => {
    const prefix = rule?.prefix ?? prefixMeant(place.value);
    if (!rule && others.some(other => other.prefix === prefix)) throw new Error('This prefix has a rule: edit that one.');
    const after = Object.fromEntries(Object.entries(controls).map(([name, control]) => [name, control.value.trim()]));
    if (Object.keys(after).some(name => after[name] !== before[name]))
      await setRule(bucket, prefix, changeOf(before, after));
    else if (!rule) throw new Error('Choose at least one setting.');
  };
  return prompt({ title: rule ? 'Edit the rule' : 'Add a rule', body, verb: 'Save', submit });
}

/** @param {string} bucket @param {Settings} rule */
export const removeRule = (bucket, rule) =>
  prompt({
    title: 'Remove the rule?',
    body: h(
      'p',
      {},
      'The rules of shorter prefixes then apply to ',
      nameText(placeText({ bucket, name: prefixText(rule.prefix) })),
      '.',
    ),
    verb: 'Remove',
    isDangerous: true,
    submit: () => setRule(bucket, rule.prefix, changeOf(textsOf(rule), textsOf({}))),
  });

/**
 * The body of `PUT /v1/cache`.
 * @param {Record<string, string>} before
 * @param {Record<string, string>} after
 */
function changeOf(before, after) {
  const changed = Object.entries(after).filter(([name, text]) => text !== before[name]);
  const stated = changed
    .filter(([, text]) => text)
    .map(([name, text]) =>
      name === 'max_age' && text === 'immutable'
        ? [text, true]
        : [name, ['true', 'false'].includes(text) ? text === 'true' : text],
    );
  return { ...Object.fromEntries(stated), unset: changed.filter(([, text]) => !text).map(([name]) => name) };
}

/** A size in the largest unit that loses nothing. @param {number} bytes */
function exactSize(bytes) {
  const units = ['', 'KiB', 'MiB', 'GiB', 'TiB'];
  const power = units.findLastIndex((_, i) => bytes % 1024 ** i === 0);
  return `${bytes / 1024 ** power}${units[power]}`;
}
