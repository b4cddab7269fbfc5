// Walks the members of a plain tar by ranges (ustar, with the long names of PAX and GNU).
//
// It needs neither an index nor a cached copy. So the first samples of a shard cost the same, whatever its size.

/** @typedef {import('./samples.js').Member} Member */
/** @typedef {(start: number, length: number) => Promise<Uint8Array<ArrayBuffer>>} ReadRange */

const BLOCK = 512;
/** A read takes this much, so that it also gets the next headers and the small members between them. */
const AHEAD_BYTES = 1 << 20;
/** After a member above `LARGE_BYTES`, reads take only this much, because most of a long read would be skipped. */
const AHEAD_BYTES_SPARSE = 16 << 10;
const LARGE_BYTES = 256 << 10;
/** The largest header of PAX or GNU. */
const EXTENSION_BYTES_MAX = 1 << 20;
/** So many blocks of zeros end the archive. Fewer may be the padding between two joined tars. */
const ZERO_BLOCKS_MAX = 64;
/** So many headers without a file end a page, so that an archive of directories cannot keep the console reading. */
const SKIPPED_MAX = 1000;

/** Reads ranges through a buffer. */
class Reader {
  start = 0;
  buffer = new Uint8Array();
  ahead = AHEAD_BYTES;

  /** @param {ReadRange} read @param {number} size */
  constructor(read, size) {
    this.read = read;
    this.size = size;
  }

  /**
   * The range, if the buffer has it.
   * @param {number} start
   * @param {number} length
   */
  held(start, length) {
    const at = start - this.start;
    return at >= 0 && at + length <= this.buffer.length ? this.buffer.slice(at, at + length) : null;
  }

  /** @param {number} start @param {number} length */
  async bytes(start, length) {
    const held = this.held(start, length);
    if (held) return held;
    this.buffer = await this.read(start, Math.min(Math.max(length, this.ahead), this.size - start));
    this.start = start;
    return this.buffer.slice(0, length);
  }
}

/**
 * The files of a tar, in its order. A cursor is the offset of a member's first header.
 * @param {ReadRange} read
 * @param {number} size The size of the tar.
 * @param {number} cursor
 * @returns {AsyncGenerator<Member>}
 */
export async function* tarMembers(read, size, cursor = 0) {
  const reader = new Reader(read, size);
  /** The fields that the headers so far state for the next member. @type {{path?: string, size?: string}} */
  let extended = {};
  let [at, zeros, skipped] = [cursor, 0, 0];
  while (at + BLOCK <= size && zeros < ZERO_BLOCKS_MAX) {
    const block = await reader.bytes(at, BLOCK);
    if (block.every(byte => byte === 0)) {
      [at, zeros] = [at + BLOCK, zeros + 1];
      continue;
    }
    const header = parseHeader(block, at);
    const isExtension = 'xLK'.includes(header.type);
    const [start, length] = [at + BLOCK, isExtension ? header.size : Number(extended.size ?? header.size)];
    if (!(length >= 0 && start + length <= size)) throw new Error(`the tar ends within its member at byte ${at}`);
    [at, zeros] = [start + Math.ceil(length / BLOCK) * BLOCK, 0];
    if (length > LARGE_BYTES) reader.ahead = AHEAD_BYTES_SPARSE;
    if ('07'.includes(header.type)) {
      const held = reader.held(start, length);
      const name = extended.path ?? header.name;
      yield {
        name,
        size: length,
        cursor,
        read: async most => held?.slice(0, most) ?? read(start, Math.min(most, length)),
      };
      skipped = 0;
    } else if (++skipped > SKIPPED_MAX) {
      throw new Error(`the tar has no file among the ${SKIPPED_MAX} entries before byte ${at}`);
    }
    if (!isExtension) [extended, cursor] = [{}, at];
    else if (length > EXTENSION_BYTES_MAX) throw new Error(`the tar has a header of ${length} bytes at byte ${start}`);
    else if (header.type === 'L') extended.path = text(await reader.bytes(start, length));
    else if (header.type === 'x') Object.assign(extended, paxFields(await reader.bytes(start, length)));
  }
  if (at < size && !zeros) throw new Error(`the tar ends within a header at byte ${at}`);
}

/** @param {Uint8Array} block @param {number} at The block's offset, for the error. */
function parseHeader(block, at) {
  const sum = block.reduce((total, byte, i) => total + (i >= 148 && i < 156 ? 32 : byte), 0);
  if (sum !== number(block.subarray(148, 156))) throw new Error(`expected a header of a tar at byte ${at}`);
  // GNU's format has other fields in the place of the folder.
  const folder = text(block.subarray(257, 263)) === 'ustar' ? text(block.subarray(345, 500)) : '';
  return {
    name: (folder && `${folder}/`) + text(block.subarray(0, 100)),
    size: number(block.subarray(124, 136)),
    type: text(block.subarray(156, 157)) || '0',
  };
}

/** The path and the size among the records `LENGTH KEY=VALUE\n` of a PAX header. @param {Uint8Array} bytes */
function paxFields(bytes) {
  /** @type {Record<string, string>} */
  const fields = {};
  for (let rest = bytes; ;) {
    const length = parseInt(text(rest.subarray(0, 20)), 10);
    if (!(length > 0)) return fields;
    const record = text(rest.subarray(0, length)).match(/^\d+ (path|size)=(.*)\n$/s);
    if (record) fields[record[1]] = record[2];
    rest = rest.subarray(length);
  }
}

/** @param {Uint8Array} field */
const text = field => new TextDecoder().decode(field).split('\0', 1)[0];

/** A field in octal, or in base 256 if its first bit is set. @param {Uint8Array} field */
const number = field =>
  field[0] & 0x80
    ? field.subarray(1).reduce((value, byte) => value * 256 + byte, 0)
    : parseInt(text(field).trim() || '0', 8);
