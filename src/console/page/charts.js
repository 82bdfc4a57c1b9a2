// The charts of rate and latency.

import { byId, el, show } from './dom.js';
import { latency, number, time } from './format.js';

const HEIGHT = 150;
const [LEFT, TOP, BOTTOM] = [52, 8, 20];
/** The time axis grows with the history, so that the first points are not lost in a corner. */
const SPANS_MS = [30e3, 60e3, 120e3, 300e3];
/** Points that are further apart are not joined: nobody has watched in between. */
const GAP_MS = 15e3;

/**
 * @typedef {object} Axis
 * @property {number[]} ticks
 * @property {(value: number) => number} share From 0 at the bottom to 1 at the top.
 * @property {(value: number) => string} label
 *
 * @typedef {object} Line
 * @property {string} classes
 * @property {(point: Point) => number | undefined} value
 */

/** @param {Cluster} cluster */
export function showCharts({ load, time_ms: now }) {
  const kinds = [
    ...new Set(['read', 'write', ...load.flatMap((point) => Object.keys(point.kinds))]),
  ];
  const all = load.flatMap((point) => kinds.flatMap((kind) => point.kinds[kind] ?? []));
  /** @param {(figures: Figures | undefined) => string} text */
  const legend = (text) =>
    el(
      'p.legend',
      {},
      kinds.map((kind, index) =>
        el(`span.series${index}`, {}, `${kind} `, el('b', {}, text(load.at(-1)?.kinds[kind]))),
      ),
    );

  /** @type {Line[]} */
  const rates = kinds.map((kind, index) => ({
    classes: `series${index}`,
    value: (point) => point.kinds[kind]?.rate ?? 0,
  }));
  const highest = Math.max(...all.map((figures) => figures.rate));
  show(
    'rate',
    chart('rate', load, now, linear(highest), rates),
    legend((figures) => number(figures?.rate ?? 0)),
  );

  /** @type {Line[]} */
  const latencies = kinds.flatMap((kind, index) => [
    { classes: `series${index}.dashed`, value: (point) => point.kinds[kind]?.p50_usec },
    { classes: `series${index}`, value: (point) => point.kinds[kind]?.p99_usec },
  ]);
  const axis = logarithmic(all.flatMap((figures) => [figures.p50_usec, figures.p99_usec]));
  show(
    'latency',
    chart('latency', load, now, axis, latencies),
    legend((figures) => (figures ? latency(figures.p99_usec) : '–')),
  );
}

/**
 * @param {number} highest
 * @returns {Axis}
 */
function linear(highest) {
  const least = Math.max(highest, 4) / 4;
  const power = 10 ** Math.floor(Math.log10(least));
  const step = power * ([1, 2, 5].find((factor) => factor * power >= least) ?? 10);
  const count = Math.ceil((4 * least) / step);
  const ticks = Array.from({ length: count + 1 }, (_, index) => index * step);
  return { ticks, share: (value) => value / (count * step), label: number };
}

/**
 * One failover is a thousand times slower than a write, and would flatten a linear axis.
 * @param {number[]} usec
 * @returns {Axis}
 */
function logarithmic(usec) {
  const powers = usec.map((value) => Math.log10(Math.max(value, 10)));
  const low = Math.floor(Math.min(...powers, 3));
  const high = Math.ceil(Math.max(...powers, low + 2));
  const ticks = Array.from({ length: high - low + 1 }, (_, index) => 10 ** (low + index));
  return {
    ticks,
    share: (value) => Math.max(0, Math.log10(value) - low) / (high - low),
    label: latency,
  };
}

/**
 * @param {string} id The element that it must fit.
 * @param {Point[]} points
 * @param {number} now
 * @param {Axis} axis
 * @param {Line[]} lines
 */
function chart(id, points, now, axis, lines) {
  const width = Math.max(byId(id).clientWidth, 2 * LEFT);
  const span =
    SPANS_MS.find((it) => it >= now - (points.at(0)?.time_ms ?? now)) ?? Math.max(...SPANS_MS);
  /** @param {number} unixMs */
  const x = (unixMs) => (width - 2 - ((now - unixMs) / span) * (width - 2 - LEFT)).toFixed(1);
  /** @param {number} value */
  const y = (value) => (HEIGHT - BOTTOM - axis.share(value) * (HEIGHT - BOTTOM - TOP)).toFixed(1);
  /** @param {Line} line */
  const path = ({ classes, value }) => {
    let last = -Infinity;
    const steps = points.map((point) => {
      const figure = value(point);
      const isJoined = point.time_ms - last < GAP_MS;
      last = figure === undefined ? -Infinity : point.time_ms;
      // A line of no length shows a lone point as a dot.
      return figure === undefined
        ? ''
        : `${isJoined ? 'L' : 'M'}${x(point.time_ms)} ${y(figure)}h0`;
    });
    return el(`path.${classes}`, { d: steps.join('') });
  };
  const grid = axis.ticks.map((tick) => [
    el('line', { x1: LEFT, x2: width, y1: y(tick), y2: y(tick) }),
    el('text', { x: LEFT - 8, y: y(tick), dy: '0.33em', 'text-anchor': 'end' }, axis.label(tick)),
  ]);
  const times = ['start', 'middle', 'end'].map((anchor, index) => {
    const at = now - span + (index * span) / 2;
    return el('text', { x: x(at), y: HEIGHT - 3, 'text-anchor': anchor }, time(at));
  });
  const attributes = {
    viewBox: `0 0 ${width} ${HEIGHT}`,
    role: 'img',
    'aria-label': `Chart of the ${id}`,
  };
  return el('svg.chart', attributes, grid, times, lines.map(path));
}
