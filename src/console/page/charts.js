// Draws a chart: axes, lines, and marks for what has happened.

import { byId, el } from './dom.js';
import { latency, time } from './format.js';

const HEIGHT = 150;
const [LEFT, TOP, RIGHT, BOTTOM] = [58, 10, 2, 20];
/** A narrower chart has no room for a time in its middle. */
const NARROW = 420;
/** The marks above a chart, as paths from their lowest point. */
const SHAPES = { started: 'v-8', elections: 'l-4 -7h8z', flushes: 'l-4 -4l4 -4l4 4z' };

/**
 * @param {number} highest
 * @param {Axis['label']} label
 * @param {number} unit Ticks are round multiples of it.
 * @returns {Axis}
 */
export function linear(highest, label, unit = 1) {
  const least = Math.max(highest / unit, 4) / 4;
  const power = 10 ** Math.floor(Math.log10(least));
  const step = power * ([1, 2, 5].find((factor) => factor * power >= least) ?? 10);
  const count = Math.ceil((4 * least) / step);
  const ticks = Array.from({ length: count + 1 }, (_, index) => index * step * unit);
  return { ticks, share: (value) => value / (count * step * unit), label };
}

/**
 * One failover is a thousand times slower than a write, and would flatten a linear axis.
 * @param {number[]} usec
 * @returns {Axis}
 */
export function logarithmic(usec) {
  const powers = usec.map((value) => Math.log10(Math.max(value, 10)));
  const low = Math.floor(Math.min(...powers, 3));
  const high = Math.ceil(Math.max(...powers, low + 2));
  const ticks = Array.from({ length: high - low + 1 }, (_, index) => 10 ** (low + index));
  return {
    ticks,
    share: (value) => Math.max(0, Math.log10(value || 1) - low) / (high - low),
    label: latency,
  };
}

/**
 * The time at a distance from the left edge of a chart.
 * @param {Period} period
 * @param {number} x
 * @param {number} width
 */
export function timeAt({ end, span }, x, width) {
  return end - (span * (width - RIGHT - x)) / (width - RIGHT - LEFT);
}

/**
 * @param {string} id The element that it must fit.
 * @param {Period} period
 * @param {Axis} axis
 * @param {Line[]} lines
 */
export function chart(id, { points, marks, chosen, end, span, step }, axis, lines) {
  const width = Math.max(byId(id).clientWidth, 2 * LEFT);
  const [scale, height] = [(width - RIGHT - LEFT) / span, HEIGHT - BOTTOM - TOP];
  /** @param {number} unixMs */
  const x = (unixMs) => (width - RIGHT - (end - unixMs) * scale).toFixed(1);
  /** @param {number} value */
  const y = (value) => (HEIGHT - BOTTOM - axis.share(value) * height).toFixed(1);
  /** @param {Line} line */
  const path = ({ classes, value }) => {
    let last = -Infinity;
    const steps = points.map((point) => {
      const figure = value(point);
      // A longer gap is a time in which no node has run.
      const isJoined = point.time_ms - last <= 2 * step;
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
  const times = ['start', width >= NARROW && 'middle', 'end'].map((anchor, index) => {
    const at = end - span + (index * span) / 2;
    const attributes = { x: x(at), y: HEIGHT - 3, 'text-anchor': anchor };
    return anchor && el('text', attributes, time(at, step));
  });
  const shapes = marks.map(({ kind, from, to }) =>
    kind === 'lost'
      ? el('rect.lost', { x: x(from), y: TOP, width: Math.max((to - from) * scale, 2), height })
      : el(`path.${kind}`, { d: `M${x(from)} 8${SHAPES[kind]}` }),
  );
  const at = chosen && x(chosen.time_ms);
  const cursor = at && el('line.cursor', { x1: at, x2: at, y1: TOP, y2: HEIGHT - BOTTOM });
  const attributes = {
    viewBox: `0 0 ${width} ${HEIGHT}`,
    role: 'img',
    'aria-label': `Chart of the ${id.replace('-', ' ')}`,
  };
  const tag = points.length > width / 2 ? 'svg.chart.dense' : 'svg.chart';
  return el(tag, attributes, grid, times, shapes, lines.map(path), cursor);
}
