// SHA-256 (FIPS 180-4) and HMAC (RFC 2104). Browsers offer theirs only to pages that come over HTTPS or from loopback.

/** @param {number} count */
const upTo = count => [...Array(count).keys()];
const PRIMES = upTo(312).filter(n => n > 1 && !upTo(n).some(divisor => divisor > 1 && n % divisor === 0));
/** @param {number} root */
const fractionBits = root => ((root % 1) * 2 ** 32) | 0;
const INITIAL = PRIMES.slice(0, 8).map(prime => fractionBits(Math.sqrt(prime)));
const ROUNDS = PRIMES.map(prime => fractionBits(Math.cbrt(prime)));
const BLOCK_BYTES = 64;

/** @type {(word: number, bits: number) => number} */
const rotate = (word, bits) => (word >>> bits) | (word << (32 - bits));

/** @param {string} text */
export const utf8 = text => [...new TextEncoder().encode(text)];

/** @param {number[]} bytes */
export const hex = bytes => bytes.map(byte => byte.toString(16).padStart(2, '0')).join('');

/** 256 random bits. */
export const random = () => hex([...crypto.getRandomValues(new Uint8Array(32))]);

/** The hash of a file's part, where the browser offers it. `sha256` would take too long. @param {Blob} blob */
export const blobHash = async blob =>
  isSecureContext ? hex([...new Uint8Array(await crypto.subtle.digest('SHA-256', await blob.arrayBuffer()))]) : null;

/** @param {number[]} bytes */
export function sha256(bytes) {
  const padded = new Uint8Array((bytes.length + 72) & -BLOCK_BYTES);
  const view = new DataView(padded.buffer);
  padded.set([...bytes, 0x80]);
  view.setUint32(padded.length - 4, bytes.length * 8);
  let state = INITIAL;
  for (let start = 0; start < padded.length; start += BLOCK_BYTES) {
    const words = upTo(16).map(i => view.getInt32(start + 4 * i));
    state = compress(state, words);
  }
  return state.flatMap(word => [24, 16, 8, 0].map(shift => (word >>> shift) & 255));
}

/** @param {number[]} key @param {string} text */
export function hmac(key, text) {
  const short = key.length > BLOCK_BYTES ? sha256(key) : key;
  /** @param {number} mask */
  const pad = mask => upTo(BLOCK_BYTES).map(i => (short[i] ?? 0) ^ mask);
  return sha256([...pad(0x5c), ...sha256([...pad(0x36), ...utf8(text)])]);
}

/** @param {number[]} state @param {number[]} w The 16 words of a block. */
function compress(state, w) {
  for (let i = 16; i < 64; i += 1) {
    const [x, y] = [w[i - 15], w[i - 2]];
    const [s0, s1] = [rotate(x, 7) ^ rotate(x, 18) ^ (x >>> 3), rotate(y, 17) ^ rotate(y, 19) ^ (y >>> 10)];
    w[i] = (w[i - 16] + s0 + w[i - 7] + s1) | 0;
  }
  let [a, b, c, d, e, f, g, h] = state;
  for (let i = 0; i < 64; i += 1) {
    const t1 = h + (rotate(e, 6) ^ rotate(e, 11) ^ rotate(e, 25)) + ((e & f) ^ (~e & g)) + ROUNDS[i] + w[i];
    const t2 = (rotate(a, 2) ^ rotate(a, 13) ^ rotate(a, 22)) + ((a & b) ^ (a & c) ^ (b & c));
    [a, b, c, d, e, f, g, h] = [(t1 + t2) | 0, a, b, c, (d + t1) | 0, e, f, g];
  }
  return [a, b, c, d, e, f, g, h].map((word, i) => (word + state[i]) | 0);
}
