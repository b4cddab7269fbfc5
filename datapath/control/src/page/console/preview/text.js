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
  const text = asText(bytes);
  const shown = text === null ? Math.min(bytes.length, DUMP_BYTES_MAX) : bytes.length;
  const parts = text === null ? dump(bytes.subarray(0, shown)) : isJson(text) ? [...indented(text)] : text;
  return h(
    'div',
    {},
    h('pre', { class: 'content', tabindex: 0, role: 'region', 'aria-label': 'Content' }, parts),
    shown < content.size && h('p', { class: 'note' }, `The first ${size(shown)} of ${size(content.size)}.`),
  );
}

/** The text of some bytes, which may end within a character. `null` if they are no text. @param {Uint8Array} bytes */
export function asText(bytes) {
  try {
    return bytes.includes(0) ? null : new TextDecoder('utf-8', { fatal: true }).decode(bytes, { stream: true });
  } catch {
    return null;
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
