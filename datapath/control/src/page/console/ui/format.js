// Numbers, times and errors as text.

/** @param {number} value @param {number} base @param {string[]} units */
function scaled(value, base, units) {
  let unit = 0;
  for (; value >= base * 0.9995 && unit + 1 < units.length; unit += 1) value /= base;
  return `${Number(value.toFixed(unit && value < 100 ? 1 : 0))} ${units[unit]}`;
}

/** @param {number} bytes */
export const size = bytes => scaled(bytes, 1024, ['B', 'KiB', 'MiB', 'GiB', 'TiB', 'PiB']);

/** @param {number} bytes Per second. */
export const speed = bytes => `${size(bytes)}/s`;

/** @param {number} value */
export const count = value => value.toLocaleString('en', { maximumFractionDigits: value < 10 ? 1 : 0 });

/** @param {number} value Per second. */
export const rate = value => `${count(value)}/s`;

/** @param {number} micros */
export const latency = micros => scaled(micros, 1000, ['µs', 'ms', 's']);

/** Rounds down, so that only the whole is 100 %. @param {number} share From 0 to 1. */
export const percent = share => `${Math.floor(share * 100 + 1e-9)} %`;

/** @param {number} usd */
export const dollars = usd => `${usd <= -0.00005 ? '-' : ''}$${Math.abs(usd).toFixed(Math.abs(usd) < 1 ? 4 : 2)}`;

/** @param {number} number @param {string} noun */
export const plural = (number, noun) => `${count(number)} ${noun}${number === 1 ? '' : 's'}`;

/** @param {number} seconds */
export function duration(seconds) {
  const [unit, length] = Object.entries({ d: 86400, h: 3600, min: 60 }).find(([, least]) => seconds >= least) ?? [
    's',
    1,
  ];
  return `${Math.floor(seconds / length)} ${unit}`;
}

/** @param {string | number | null | undefined} time */
export const date = time =>
  time ? new Date(time).toLocaleString([], { dateStyle: 'medium', timeStyle: 'short' }) : '';

/** The message of an error. It keeps its case, because it may begin with a name. @param {unknown} error */
export const messageOf = error => (error instanceof Error ? error.message : String(error));
