// The cache of one remote bucket: its figures, its rules, and its pending changes.

import { KEY_END, retryPending, showCache } from '../api/cache.js';
import { rightsBelow } from '../api/catalog.js';
import { prefixText } from '../api/place.js';
import { h, update } from '../ui/dom.js';
import { dollars, percent, plural, size } from '../ui/format.js';
import { hrefOf } from '../ui/routes.js';
import { table, unseen } from '../ui/table.js';
import { repeat } from '../ui/tasks.js';
import { badge, button, card, meter, nameText, tiles } from '../ui/widgets.js';
import { bucketTabs, placeHeading } from './crumbs.js';
import { pendingTable } from './pending.js';
import { editRule, removeRule } from './rule-form.js';
import { waitsCard } from './waits.js';

/** @typedef {import('../api/cache.js').BucketCache} BucketCache */
/** @typedef {import('./rule-form.js').Settings} Settings */

/** Pending changes and the figures change by themselves. */
const REFRESH_MS = 5000;

/** @param {import('../ui/routes.js').Visit} visit */
export async function rulesView({ place, signal }) {
  const [rights, { bucket }, body] = [await rightsBelow(place), place, h('div')];
  const maySet = rights.may.includes('set_rules');
  /** @type {Settings[]} */
  let rules = [];
  const refresh = async () => {
    const {
      buckets: [cache],
      default_max_age,
      pointer_files,
      waits,
    } = await showCache(bucket);
    rules = settingsOf(cache);
    /** @param {Settings} rule */
    const actions = rule => [
      button('Edit', () => editRule(bucket, rule, rules).then(refresh), {
        kind: 'quiet',
        label: `Edit the rule for ${prefixText(rule.prefix) || bucket}`,
      }),
      button('Remove', () => removeRule(bucket, rule).then(refresh), {
        kind: 'quiet',
        label: `Remove the rule for ${prefixText(rule.prefix) || bucket}`,
      }),
    ];
    update(
      body,
      figures(cache),
      waitsCard(waits),
      requestFees(cache),
      card('Rules', [
        ruleTable(bucket, rules, maySet && actions),
        h(
          'p',
          { class: 'note' },
          'For each setting, the longest matching prefix wins. ',
          defaultTtlText(default_max_age, pointer_files),
        ),
      ]),
      cache.write_back &&
        card(
          'Write-back',
          pendingTable(cache.write_back, ({ prefix }) => retryPending(bucket, prefix).then(refresh)),
        ),
    );
  };
  await refresh();
  // A dialog returns the focus to its button, which a refresh would replace.
  repeat(
    REFRESH_MS,
    signal,
    async () => document.querySelector('dialog') ?? refresh(),
    () => {},
  );
  const add = () => editRule(bucket, null, rules, place.name).then(refresh);
  return [
    placeHeading(place, maySet && button('Add rule', add, { kind: 'primary', icon: 'add' })),
    bucketTabs(place, rights, 'rules'),
    body,
  ];
}

/** @param {string | null} ttl @param {string[]} [pointerFiles] */
function defaultTtlText(ttl, pointerFiles) {
  if (ttl === '0s') return 'Without a rule, every read revalidates its cached object.';
  const files = pointerFiles ? ` Every read revalidates these files, unless a rule sets a TTL: ${pointerFiles.join(', ')}` : '';
  return `Without a rule, cached objects are ${ttl ? `revalidated after a TTL of ${ttl}` : 'never revalidated'}.${files}`;
}

/** Joins the three places in which the API keeps the settings of a prefix. @param {BucketCache} cache */
function settingsOf({ rules, write_back = [], metadata_ttl }) {
  /** @type {Settings[]} */
  const parts = [
    ...rules,
    ...write_back.filter(rule => !rule.ending).map(({ prefix }) => ({ prefix, write_back: true })),
    ...(metadata_ttl ? [{ prefix: '', metadata_ttl }] : []),
  ];
  const prefixes = [...new Set(parts.map(part => part.prefix))].sort();
  return prefixes.map(
    prefix => /** @type {Settings} */ (Object.assign({}, ...parts.filter(part => part.prefix === prefix))),
  );
}

/** Only a caller who may list the whole bucket gets figures. @param {BucketCache} cache */
const figures = ({ cached_bytes, cached_objects = 0, hit_rate, hit_bytes = 0, origin_bytes = 0, evicted_bytes = 0 }) =>
  cached_bytes !== undefined &&
  tiles([
    ['Cached of the bucket', size(cached_bytes), plural(cached_objects, 'whole object')],
    ['Hit rate', typeof hit_rate === 'number' ? percent(hit_rate) : '–', `${size(hit_bytes)} from the cache since each node started`],
    ['From the origin', size(origin_bytes), 'since each node started'],
    ['Evicted', size(evicted_bytes), 'since each node started'],
  ]);

/** @param {BucketCache} cache */
const requestFees = ({ fees, origin_requests = 0, hit_requests = 0, revalidation_reads = 0, revalidation_lists = 0 }) =>
  fees && [
    tiles([
      ['Estimated request fees', dollars(fees.spent_usd), `${plural(origin_requests, 'request')} at cloud list prices`],
      [
        'Spent on revalidation',
        dollars(fees.revalidation_usd),
        `${plural(revalidation_reads, 'HEAD')}, ${plural(revalidation_lists, 'LIST page')}`,
      ],
      ['Fees saved', dollars(fees.saved_usd), `${plural(hit_requests, 'cache hit')}, less revalidation`],
    ]),
    fees.advice &&
      card(
        'Lower the fees',
        h(
          'p',
          { class: 'note' },
          fees.advice.split('`').map((part, at) => (at % 2 ? h('code', {}, part) : part)),
        ),
      ),
  ];

/**
 * @param {string} bucket
 * @param {Settings[]} rules
 * @param {false | ((rule: Settings) => import('../ui/dom.js').Child)} actions
 */
const ruleTable = (bucket, rules, actions) =>
  table(
    rules,
    [
      {
        title: 'Prefix',
        kind: 'name',
        cell: ({ prefix }) =>
          h(
            'a',
            { href: hrefOf('folder', { bucket, name: prefix.replace(KEY_END, '') }) },
            prefix ? nameText(prefixText(prefix)) : 'The whole bucket',
          ),
      },
      { title: 'Settings', kind: 'main', cell: rule => h('span', { class: 'badges' }, badgesOf(rule)) },
      {
        title: 'Cached of the pin',
        kind: 'extra',
        cell: ({ pin, pinned_bytes = 0, cached_bytes = 0 }) =>
          pin && meter(cached_bytes / pinned_bytes, `${size(cached_bytes)} of ${size(pinned_bytes)}`),
      },
      actions && { title: unseen('Actions'), kind: 'buttons', cell: actions },
    ],
    'This bucket has no rules.',
  );

/** @param {Settings} rule */
const badgesOf = rule => [
  rule.pin && badge('Pinned', 'accent', 'pin'),
  [
    rule.pin === false && 'Not pinned',
    rule.no_cache !== undefined && (rule.no_cache ? 'Never cached' : 'May be cached'),
    rule.budget !== undefined && `Budget ${size(rule.budget)}`,
    rule.max_age && `TTL ${rule.max_age}`,
    rule.immutable && 'Immutable',
    rule.metadata_ttl && `Metadata TTL ${rule.metadata_ttl}`,
    rule.write_back && 'Write-back',
  ].map(text => text && badge(text, 'plain')),
];
