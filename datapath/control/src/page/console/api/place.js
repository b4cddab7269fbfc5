// The names of buckets, prefixes and objects, as `weir` writes them.

import { escaped } from './signature.js';

/** @typedef {{bucket: string, name: string}} Place A bucket such as `s3://data`, with a prefix or an object's name. */

const PLACE = /^((\w+):\/\/(?:([@#][^/]*)\/)?([^/]+))(?:\/(.*))?$/s;
const SCHEMES = new Map(Object.entries({ aws: 's3', gcp: 'gs', azure: 'az', oci: 'oc' }));

/** @param {string} text @returns {Place | null} */
export function parsePlace(text) {
  const match = text.match(PLACE);
  return match && { bucket: match[1], name: match[5] ?? '' };
}

/** @param {Place} place */
export const placeText = ({ bucket, name }) => (name ? `${bucket}/${name}` : bucket);

/** A literal prefix as a user writes it: a raw one ends with a star. @param {string} prefix */
export const prefixText = prefix =>
  prefix.endsWith('\0') ? `${prefix.slice(0, -1)} (only this key)` : /[^/]$/.test(prefix) ? `${prefix}*` : prefix;

/** The literal prefix that a user means: a name without a star at its end is a folder. @param {string} text */
export const prefixMeant = text => (text.endsWith('*') ? text.slice(0, -1) : /[^/]$/.test(text) ? `${text}/` : text);

/** The folder of a name, with its slash. @param {string} name */
export const folderOf = name => name.slice(0, name.lastIndexOf('/') + 1);

/** A name without its folder. @param {string} name */
export const baseName = name => name.slice(folderOf(name).length);

/** The parts of a bucket's name. The namespace is empty for most buckets. @param {string} bucket */
export function bucketParts(bucket) {
  const [, , provider, namespace = '', name] = bucket.match(PLACE) ?? [];
  return { provider, namespace, name };
}

/** @param {{name: string, provider: string, namespace: {uuid: string, name: string}}} bucket A bucket in AIS's JSON. */
export function bucketText({ name, provider, namespace }) {
  const space = (namespace.uuid && `@${namespace.uuid}`) + (namespace.name && `#${namespace.name}`);
  return `${SCHEMES.get(provider) ?? provider}://${space && `${space}/`}${name}`;
}

/**
 * The path and the query that name a bucket below `/v1/LEVEL`.
 * @param {string} level
 * @param {string} bucket
 */
export function aisAddress(level, bucket) {
  const { provider, namespace, name } = bucketParts(bucket);
  return { path: `/v1/${level}/${escaped(name)}`, query: { provider, namespace: namespace || undefined } };
}

/** A name as the end of a path. @param {string} name */
export function namePath(name) {
  if (name === '.' || name === '..') throw new Error('a browser cannot request this object key: use the weir command');
  // A browser would resolve the dots between slashes.
  const hasDots = name.split('/').some(part => part === '.' || part === '..');
  return hasDots ? escaped(name) : escaped(name).replaceAll('%2F', '/');
}
