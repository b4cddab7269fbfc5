// Shows the start of a content as JSON, as text, or else as bytes.

import { hex } from '../api/sha256.js';
import { h } from '../ui/dom.js';
import { size } from '../ui/format.js';

const TEXT_BYTES_MAX = 128 << 10;
const DUMP_BYTES_MAX = 256;
/** Deeper levels of JSON get no more indentation, whose size would grow with the square of the depth. */
const DEPTH_MAX = 20;
const JSON_TOKEN = /"(?:[^"\\]|\\.)*"(\s*:)?|\{\s*\}|\[\s*\]|[{}[\],]|[^\s{}[\],"]+/g;

/** @param {import('./preview.js').Content} content */
export async function textPreview(content) {
  const bytes = await content.read(Math.min(content.size, TEXT_BYTES_MAX));
  const text = asText(bytes, bytes.length < content.size);
  const shown = text === null ? Math.min(bytes.length, DUMP_BYTES_MAX) : bytes.length;
  const parts = text === null ? dump(bytes.subarray(0, shown)) : isJson(text) ? [...indented(text)] : text;
  return h(
    'div',
    {},
    h('pre', { class: 'content', tabindex: 0, role: 'region', 'aria-label': 'Content' }, parts),
    shown < content.size && h('p', { class: 'note' }, `The first ${size(shown)} of ${size(content.size)}.`),
  );
}

/**
 * The text of some bytes in UTF-8, in UTF-16 with its mark, or in Windows-1252. `null` if they are no text.
 * @param {Uint8Array} bytes
 * @param {boolean} isCut Whether they may end within a character.
 */
export function asText(bytes, isCut) {
  const marked = { fffe: 'utf-16le', feff: 'utf-16be' }[hex([...bytes.subarray(0, 2)])];
  if (!marked && bytes.includes(0)) return null;
  try {
    return new TextDecoder(marked ?? 'utf-8', { fatal: true }).decode(bytes, { stream: isCut });
  } catch {
    const isControl = (/** @type {number} */ byte) => byte < 32 && ![9, 10, 13].includes(byte);
    return bytes.some(isControl) ? null : new TextDecoder('windows-1252').decode(bytes);
  }
}

/** @param {string} text */
function isJson(text) {
  try {
    return typeof JSON.parse(text) === 'object';
  } catch {
    return false;
  }
}

/** Lays out valid JSON token by token. Parsing and printing it would round its large numbers. @param {string} json */
function* indented(json) {
  let depth = 0;
  const newLine = () => `\n${'  '.repeat(Math.min(depth, DEPTH_MAX))}`;
  for (const [token, colon] of json.matchAll(JSON_TOKEN)) {
    const [opens, closes] = [token === '{' || token === '[', token === '}' || token === ']'];
    depth += Number(opens) - Number(closes);
    if (opens || token === ',') yield token + newLine();
    else if (closes) yield newLine() + token;
    else if (colon) yield h('span', { class: 'key' }, `${token.slice(0, -colon.length)}: `);
    else yield token;
  }
}

/** @param {Uint8Array} bytes */
function dump(bytes) {
  const lines = [];
  for (let at = 0; at < bytes.length; at += 16) {
    const row = [...bytes.subarray(at, at + 16)];
    const letters = String.fromCharCode(...row).replace(/[^ -~]/g, '.');
    lines.push(`${at.toString(16).padStart(4, '0')}  ${hex(row).replace(/../g, '$& ').padEnd(48)} ${letters}`);
  }
  return lines.join('\n');
}
