// Pages through the samples of a shard.

import { baseName } from '../api/place.js';
import { inform } from '../ui/dialog.js';
import { h, save } from '../ui/dom.js';
import { size } from '../ui/format.js';
import { icon } from '../ui/icons.js';
import { Pager } from '../ui/pager.js';
import { eachAtOnce } from '../ui/tasks.js';
import { button, empty, failure, nameText } from '../ui/widgets.js';
import { HELD_BYTES_MAX, localUrl, mediumOf, preview } from './preview.js';
import { samplesOf } from './samples.js';
import { asText } from './text.js';

/** @typedef {import('./samples.js').Member} Member */
/** @typedef {import('./samples.js').Sample} Sample */

/** A larger image appears only when the user opens it. */
const THUMBNAIL_BYTES_MAX = 2 << 20;
const CAPTION = /\.(cls|txt|text|caption|label)$/i;
const CAPTION_BYTES_MAX = 200;

/**
 * @param {import('../api/objects.js').Objects} objects
 * @param {{name: string, size: number}} shard
 * @param {AbortSignal} leaves
 */
export async function gallery(objects, shard, leaves) {
  const body = h('div');
  let turn = new AbortController();
  const pager = new Pager([], async cursor => {
    turn.abort();
    turn = new AbortController();
    const signal = AbortSignal.any([leaves, turn.signal]);
    const { samples, next, problem } = await samplesOf(objects, shard, cursor, signal);
    const tiles = samples.map(tile);
    body.replaceChildren(
      tiles.length
        ? h(
            'ul',
            { class: 'gallery' },
            tiles.map(({ element }) => element),
          )
        : empty('It has no files.'),
    );
    if (problem) body.prepend(failure(problem));
    // A tile without its picture still has the buttons of its members, which report their errors.
    eachAtOnce(tiles, ({ fill }) => fill(signal).catch(() => {}));
    return next;
  });
  await pager.show();
  return h('div', {}, body, pager.element);
}

/** @param {Sample} sample */
function tile({ key, members }) {
  const media = members.map(member => mediumOf(member.name));
  const image = members.find((member, i) => media[i] === 'image' && member.size <= THUMBNAIL_BYTES_MAX);
  const label = members.find(member => CAPTION.test(member.name));
  const picture = h('div', { class: 'picture' }, icon(media.find(Boolean) ?? 'file'));
  const caption = h('p', { class: 'caption' });
  /** @param {Member} member */
  const opener = member =>
    button(nameText(member.name.slice(key.length) || 'Open'), () => open(member), {
      kind: 'chip',
      label: `Open ${member.name}`,
    });
  return {
    element: h(
      'li',
      {},
      picture,
      h('strong', {}, nameText(key)),
      caption,
      h('div', { class: 'chips' }, members.map(opener)),
    ),
    /** @param {AbortSignal} signal */
    async fill(signal) {
      if (label) caption.textContent = asText(await label.read(CAPTION_BYTES_MAX), label.size > CAPTION_BYTES_MAX);
      if (image)
        picture.replaceChildren(h('img', { src: await localUrl(image, signal), alt: '', onclick: () => open(image) }));
    },
  };
}

/** @param {Member} member */
async function open(member) {
  const closed = new AbortController();
  const download = async () => save(await localUrl(member, closed.signal), baseName(member.name));
  const body = h('div', {}, empty('Loading…'));
  preview(member, closed.signal)
    .catch(failure)
    .then(shown => body.replaceChildren(shown));
  await inform({
    title: nameText(member.name),
    body,
    actions: member.size <= HELD_BYTES_MAX && button(`Download ${size(member.size)}`, download, { icon: 'download' }),
    isWide: true,
  });
  closed.abort();
}
