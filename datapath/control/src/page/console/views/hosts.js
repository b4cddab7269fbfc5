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

/** @param {Node[]} nodes @param {Disk[]} disks */
export function hostCards(nodes, disks) {
  const hosts = [...new Set(nodes.map(node => node.host))].sort((a, b) => a.localeCompare(b, 'en', { numeric: true }));
  /** @param {Node} node */
  const withDisks = node => [nodeItem(node), disks.filter(disk => disk.node === node.id).map(diskItem)];
  return h(
    'div',
    { class: 'hosts' },
    hosts.map(host =>
      card([icon('host'), nameText(host)], h('ul', {}, nodes.filter(node => node.host === host).map(withDisks))),
    ),
  );
}

/** @param {Node} node */
function nodeItem(node) {
  const isTarget = node.role === 'target';
  const name = h('span', {}, h('strong', {}, isTarget ? 'Target ' : 'Gateway '), h('code', {}, node.id));
  return h(
    'li',
    { class: 'node' },
    h('div', {}, name, node.leads && badge('leader', 'plain'), stateBadge(node.state)),
    details([
      node.address,
      node.uptime_seconds > 0 && `up ${duration(node.uptime_seconds)}`,
      node.memory_bytes > 0 && `${size(node.memory_bytes)} of memory`,
    ]),
    isTarget &&
      details([
        traffic('reads', node.gets_per_second, node.get_bytes_per_second),
        traffic('writes', node.puts_per_second, node.put_bytes_per_second),
      ]),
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
