// Shows the content of an object or of a member. Content reaches the document only as text, or through an element that
// runs no script.

import { h } from '../ui/dom.js';
import { size } from '../ui/format.js';
import { empty } from '../ui/widgets.js';
import { textPreview } from './text.js';

/**
 * @typedef {object} Content
 * @property {string} name
 * @property {number} size
 * @property {(most: number) => Promise<Uint8Array<ArrayBuffer>>} read Reads at most so many bytes from its start.
 * @property {string} [url] An address at this node from which a player can stream it.
 */

/** The most bytes of one content that the browser holds in memory. */
export const HELD_BYTES_MAX = 64 << 20;
const SVG = 'image/svg+xml';

/** The name decides the type, and never the object's own header: a blob of type HTML would run in this origin. */
const TYPES = new Map(
  Object.entries({
    avif: 'image/avif',
    bmp: 'image/bmp',
    gif: 'image/gif',
    jpeg: 'image/jpeg',
    jpg: 'image/jpeg',
    png: 'image/png',
    svg: SVG,
    webp: 'image/webp',
    flac: 'audio/flac',
    m4a: 'audio/mp4',
    mp3: 'audio/mpeg',
    ogg: 'audio/ogg',
    opus: 'audio/ogg',
    wav: 'audio/wav',
    mkv: 'video/x-matroska',
    mov: 'video/mp4',
    mp4: 'video/mp4',
    webm: 'video/webm',
  }),
);

/** @param {string} name */
const typeOf = name => TYPES.get(name.slice(name.lastIndexOf('.') + 1).toLowerCase());

/** `image`, `audio` or `video`, if the name has such an extension. @param {string} name */
export const mediumOf = name => typeOf(name)?.split('/')[0];

/** @param {Content} content @param {AbortSignal} signal Frees the memory. @returns {Promise<HTMLElement>} */
export async function preview(content, signal) {
  const medium = mediumOf(content.name);
  if (content.size === 0) return empty('It is empty.');
  if (!medium) return textPreview(content);
  const streamed = medium === 'image' ? undefined : content.url;
  if (!streamed && content.size > HELD_BYTES_MAX) return empty(`A preview has at most ${size(HELD_BYTES_MAX)}.`);
  const src = streamed ?? (await localUrl(content, signal));
  const element =
    medium === 'image'
      ? h('img', { src, alt: `Preview of ${content.name}` })
      : h(medium === 'audio' ? 'audio' : 'video', {
          src,
          controls: true,
          preload: 'metadata',
          'aria-label': content.name,
        });
  element.onerror = () => element.replaceWith(empty(`This browser cannot read it as ${medium}.`));
  return h('div', { class: 'medium' }, element);
}

/**
 * Reads a whole content, and returns its URL in the browser's memory.
 * @param {Content} content
 * @param {AbortSignal} signal
 */
export async function localUrl(content, signal) {
  const type = typeOf(content.name) ?? 'application/octet-stream';
  const blob = new Blob([await content.read(content.size)], { type });
  // An SVG runs its scripts if the user opens it in a tab. A blob has this page's origin, but a data URL has none.
  if (type === SVG) return dataUrl(blob);
  signal.throwIfAborted();
  const url = URL.createObjectURL(blob);
  signal.addEventListener('abort', () => URL.revokeObjectURL(url));
  return url;
}

/** @param {Blob} blob @returns {Promise<string>} */
const dataUrl = blob =>
  new Promise((resolve, reject) => {
    const reader = new FileReader();
    reader.onload = () => resolve(String(reader.result));
    reader.onerror = () => reject(reader.error);
    reader.readAsDataURL(blob);
  });
