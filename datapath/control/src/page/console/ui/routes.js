// The address of a view: `#VIEW`, or `#VIEW/PLACE` as in `#folder/s3://data/train/`.

import { parsePlace, placeText } from '../api/place.js';

/** @typedef {import('../api/place.js').Place} Place */
/**
 * @typedef {object} Visit The input of a view.
 * @property {import('../api/catalog.js').Caller} caller
 * @property {Place} place Empty for a view of the whole cluster.
 * @property {AbortSignal} signal Ends when the user leaves the view.
 */

/** @param {string} view @param {Place} [place] */
export const hrefOf = (view, place) =>
  `#${view}${place ? `/${encodeURIComponent(placeText(place)).replace(/%2F|%3A|%40/g, decodeURIComponent)}` : ''}`;

/** @returns {{view: string, place: Place | null}} */
export function currentRoute() {
  const [view, ...rest] = location.hash.slice(1).split('/');
  try {
    return { view, place: parsePlace(decodeURIComponent(rest.join('/'))) };
  } catch {
    return { view, place: null };
  }
}

/** @param {string} view @param {Place} [place] */
export const go = (view, place) => location.assign(hrefOf(view, place));
