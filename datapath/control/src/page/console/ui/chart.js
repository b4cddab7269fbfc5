// A chart of lines over time, with a scale on each axis. The pointer or the arrow keys choose the moment of the legend.

import { h, svg, update } from './dom.js';
import { duration } from './format.js';

/** @typedef {(number | null)[]} Values One value for each step, the newest last. `null` is a gap. */

/** The shortest time axis, in steps. */
const STEPS_MIN = 30;
const HEIGHT = 100;

export class Chart {
  /** @type {[string, Values][]} */
  #lines = [];
  #stepSeconds = 1;
  #steps = STEPS_MIN;
  /** The chosen moment, in steps before the newest one. */
  #back = 0;
  #legend = h('div', { class: 'legend' });
  #scale = h('div', { class: 'scale' });
  #times = h('div', { class: 'times' });
  #plot = svg('svg', { preserveAspectRatio: 'none', role: 'img', tabindex: 0 });

  /**
   * @param {string} title
   * @param {(value: number) => string} format
   * @param {{base?: number, top?: number}} scale `base` is the factor between two units. `top` fixes the end of the
   *   scale.
   */
  constructor(title, format, { base = 1000, top } = {}) {
    this.format = format;
    this.base = base;
    this.top = top;
    this.element = h(
      'section',
      { class: 'card chart' },
      h('h2', {}, title),
      this.#legend,
      this.#scale,
      this.#plot,
      this.#times,
    );
    this.#plot.ariaLabel = `${title} over time. The arrow keys choose a moment.`;
    this.#plot.onpointermove = ({ clientX }) => {
      const { right, width } = this.#plot.getBoundingClientRect();
      this.#choose(Math.round(((right - clientX) / width) * this.#steps));
    };
    this.#plot.onkeydown = ({ key }) =>
      this.#choose(this.#back + Number(key === 'ArrowLeft') - Number(key === 'ArrowRight'));
    this.#plot.onpointerleave = this.#plot.onblur = () => this.#choose(0);
  }

  /** @param {number} stepSeconds @param {Record<string, Values>} lines */
  show(stepSeconds, lines) {
    [this.#stepSeconds, this.#lines] = [stepSeconds, Object.entries(lines)];
    const known = Math.max(...this.#lines.map(([, values]) => values.length - 1));
    // The axis grows by whole multiples of its shortest length, so that its labels stay round.
    this.#steps = STEPS_MIN * Math.max(1, Math.ceil(known / STEPS_MIN));
    this.#draw();
  }

  /** @param {number} back */
  #choose(back) {
    this.#back = Math.max(0, Math.min(this.#steps, back));
    this.#draw();
  }

  #draw() {
    const [steps, back] = [this.#steps, this.#back];
    const highest = Math.max(0, ...this.#lines.flatMap(([, values]) => values.map(Number)));
    const top = this.top ?? 2 * roundedUp(highest / 2, this.base);
    /** @param {number} count */
    const ago = count => (count ? `${duration(count * this.#stepSeconds)} ago` : 'now');
    this.#plot.setAttribute('viewBox', `0 0 ${steps} ${HEIGHT}`);
    update(
      this.#plot,
      [0, HEIGHT / 2, HEIGHT].map(y => svg('line', { x1: 0, x2: steps, y1: y, y2: y })),
      this.#lines.map(([, values], i) => svg('g', { class: `series-${i}` }, runsOf(values, steps, top).map(drawRun))),
      back > 0 && svg('line', { class: 'cursor', x1: steps - back, x2: steps - back, y1: 0, y2: HEIGHT }),
    );
    update(
      this.#scale,
      [top, top / 2, 0].map(value => h('span', {}, value ? this.format(value) : 0)),
    );
    update(
      this.#times,
      [steps, 0].map(count => h('span', {}, ago(count))),
    );
    const figures = this.#lines.map(([name, values], i) => {
      const value = values.at(-1 - back) ?? null;
      return h(
        'span',
        { class: `series-${i}` },
        `${name} `,
        h('strong', {}, value === null ? '–' : this.format(value)),
      );
    });
    update(this.#legend, figures, back > 0 && h('span', {}, ago(back)));
  }
}

/**
 * The next 1, 2 or 5 times a power of ten, in the unit of the value.
 * @param {number} value
 * @param {number} base
 */
function roundedUp(value, base) {
  if (value <= 1) return 1;
  const unit = base ** Math.floor(Math.log(value) / Math.log(base));
  const power = unit * 10 ** Math.floor(Math.log10(value / unit));
  return Math.min(unit * base, power * ([1, 2, 5].find(factor => factor * power >= value) ?? 10));
}

/**
 * The points between the gaps of a line.
 * @param {Values} values
 * @param {number} steps
 * @param {number} top
 */
function runsOf(values, steps, top) {
  /** @type {number[][][]} */
  const runs = [[]];
  values.forEach((value, i) => {
    if (value === null) runs.push([]);
    else runs.at(-1)?.push([steps + 1 - values.length + i, Number((HEIGHT * (1 - value / top)).toFixed(1))]);
  });
  return runs.filter(run => run.length);
}

/** A line with the area below it. The closing `h0` makes a single point visible. @param {number[][]} points */
function drawRun(points) {
  const line = `M${points.join('L')}h0`;
  return [
    svg('path', { class: 'area', d: `${line}V${HEIGHT}H${points[0][0]}z` }),
    svg('path', { class: points.length > 1 ? 'line' : 'line point', d: line }),
  ];
}
