// The nodes and disks of the cluster, with one card for each host.

import { h } from '../ui/dom.js';
import { duration, plural, size, speed } from '../ui/format.js';
import { icon } from '../ui/icons.js';
import { badge, card, meter, nameText } from '../ui/widgets.js';

/**
 * @typedef {{id: string, host: string, address: string, role: string, state: string, leads: boolean} &
 *   Record<'uptime_seconds' | 'memory_bytes' | `${'gets' | 'puts' | 'get_bytes' | 'put_bytes'}_per_second`,
 *   number>} Node
 */
/**
 * @typedef {{node: string, host: string, path: string, state: string, devices: string[]} &
 *   Record<'used_percent' | 'total_bytes' | 'busy_percent' | `${'read' | 'written'}_bytes_per_second`, number>} Disk
 */

const WORDS = new Map(
  Object.entries({ out: 'out of service', high: 'nearly full', away: 'offline', silent: 'unreachable' }),
);

/** @param {string} state */
const toneOf = state => (state === 'ok' ? 'good' : ['away', 'full', 'out', 'stalled'].includes(state) ? 'bad' : 'warn');

/** @param {string} state */
const stateBadge = state => badge(WORDS.get(state) ?? state, toneOf(state));

/** @param {(string | false)[]} parts */
const details = parts => h('small', {}, parts.filter(Boolean).join(' · '));

/** From the best state to the worst. All others are between the first two. */
const RANKS = new Map(Object.entries({ ok: 0, silent: 2, away: 3 }));

/** @param {Node[]} nodes */
const worstState = nodes => nodes.map(node => node.state).sort((a, b) => (RANKS.get(b) ?? 1) - (RANKS.get(a) ?? 1))[0];

/** @template Item @param {Item[]} items @param {(item: Item) => string} keyOf */
function groups(items, keyOf) {
  /** @type {Map<string, Item[]>} */
  const all = new Map();
  for (const item of items) all.get(keyOf(item))?.push(item) ?? all.set(keyOf(item), [item]);
  return all;
}

/** The hosts in the order of their names, each with the nodes of each of its processes. @param {Node[]} nodes */
export const hostsOf = nodes =>
  [...groups(nodes, node => node.host)]
    .sort(([a], [b]) => a.localeCompare(b, 'en', { numeric: true }))
    .map(([name, own]) => {
      const processes = [...groups(own, node => node.address).values()];
      const absent = processes.filter(roles => ['away', 'silent'].includes(worstState(roles))).length;
      return { name, processes, absent, isAbsent: absent === processes.length };
    });

/** @param {Node[]} nodes @param {Disk[]} disks */
export function hostCards(nodes, disks) {
  const disksOf = groups(disks, disk => disk.node);
  /** @param {Node[]} roles */
  const withDisks = roles => [processItem(roles), roles.flatMap(node => disksOf.get(node.id) ?? []).map(diskItem)];
  return h(
    'div',
    { class: 'hosts' },
    hostsOf(nodes).map(host => card([icon('host'), nameText(host.name)], h('ul', {}, host.processes.map(withDisks)))),
  );
}

/** A gateway and a target of one process are one item. @param {Node[]} roles */
function processItem(roles) {
  const node = roles.findLast(one => one.role === 'target') ?? roles[0];
  const title = node.role !== 'target' ? 'Gateway' : roles.length > 1 ? 'Gateway and target' : 'Target';
  const leader = roles.some(one => one.leads) && badge('leader', 'plain');
  return h(
    'li',
    { class: 'node' },
    h('div', {}, h('span', {}, h('strong', {}, title)), leader, stateBadge(worstState(roles))),
    node.memory_bytes > 0 && [
      details([`up ${duration(node.uptime_seconds)}`, `${size(node.memory_bytes)} of memory`]),
      details([
        traffic('reads', node.gets_per_second, node.get_bytes_per_second),
        traffic('writes', node.puts_per_second, node.put_bytes_per_second),
      ]),
    ],
    details([node.address, ...roles.map(one => `${one.role} ${one.id}`)]),
  );
}

/** @param {string} noun @param {number} requests @param {number} bytes Both per second, and rounded down. */
const traffic = (noun, requests, bytes) =>
  requests || bytes ? `${noun} ${speed(bytes)}${requests ? ` in ${plural(requests, 'request')}/s` : ''}` : `no ${noun}`;

/** @param {Disk} disk */
const diskItem = disk =>
  h(
    'li',
    { class: 'disk' },
    h('div', {}, h('code', {}, nameText(disk.path)), disk.state !== 'ok' && stateBadge(disk.state)),
    disk.total_bytes > 0 &&
      meter(
        disk.used_percent / 100,
        `${disk.used_percent} % of ${size(disk.total_bytes)}`,
        disk.state === 'ok' ? 'accent' : toneOf(disk.state),
      ),
    disk.devices.length > 0 &&
      details([
        `${disk.busy_percent} % busy`,
        `reads ${speed(disk.read_bytes_per_second)}`,
        `writes ${speed(disk.written_bytes_per_second)}`,
      ]),
  );
