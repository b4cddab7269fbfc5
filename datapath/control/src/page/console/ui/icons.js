// The icons: strokes on a grid of 24 by 24.

import { svg } from './dom.js';

const RING = 'M12 3a9 9 0 1 0 0 18a9 9 0 0 0 0-18';

/** @type {Record<string, string>} */
const PATHS = {
  weir: 'M2 6h7c5 0 3 8 8 8h5M2 12h4c5 0 3 8 8 8h8',
  overview: 'M3 12h4l3-8 4 16 3-8h4',
  activity: 'M5 20v-8M12 20V4M19 20V9',
  bucket: 'M4 6c0-4 16-4 16 0s-16 4-16 0l2 13c.5 3 11.5 3 12 0l2-13',
  cloud: 'M7 19a5 5 0 0 1-.6-10 6 6 0 0 1 11.6 1 4.5 4.5 0 0 1-.5 9z',
  jobs: `${RING}M12 7v5l3 2`,
  user: 'M12 4a4 4 0 1 0 0 8a4 4 0 0 0 0-8M4 21c0-8 16-8 16 0',
  key: 'M8 12a4 4 0 1 0 0 8a4 4 0 0 0 0-8M11 13l9-9M17 7l3 3',
  host: 'M4 4h16v7H4zM4 13h16v7H4zM8 7.5h.01M8 16.5h.01',
  folder: 'M3 5h6l2 3h10v11H3z',
  file: 'M6 3h8l5 5v13H6zM14 3v5h5',
  shard: 'M3 4h18v4H3zM5 8v12h14V8M10 12h4',
  image: 'M4 4h16v16H4zM4 17l5-5 4 4 2-2 5 5M15 9h.01',
  audio: 'M4 10v4M8 7v10M12 4v16M16 8v8M20 11v2',
  video: 'M3 6h12v12H3zM15 10l6-3v10l-6-3',
  prefetch: 'M13 3 5 14h6l-1 7 8-11h-6z',
  pin: 'M8 3h8M9 3v6l-3 5h12l-3-5V3M12 14v7',
  evict: 'M12 5l7 9H5zM5 19h14',
  delete: 'M4 7h16M9 7V4h6v3M6 7l1 13h10l1-13',
  upload: 'M12 16V4M7 9l5-5 5 5M4 20h16',
  download: 'M12 4v12M7 11l5 5 5-5M4 20h16',
  link: 'M9 15l6-6M11 6l1-1a4.9 4.9 0 0 1 7 7l-1 1M13 18l-1 1a4.9 4.9 0 0 1-7-7l1-1',
  add: 'M12 5v14M5 12h14',
  check: 'M5 13l4 4L19 7',
  close: 'M6 6l12 12M18 6 6 18',
  leave: 'M10 4H5v16h5M15 8l4 4-4 4M9 12h10',
};

/** An icon beside a text, which screen readers skip. @param {string} name */
export const icon = name =>
  svg(
    'svg',
    { class: `icon icon-${name}`, viewBox: '0 0 24 24', 'aria-hidden': 'true' },
    svg('path', { d: PATHS[name] }),
  );
