// The charts of the last minutes or hours, and the list of what has happened in that time.

import { request } from './api.js';
import { chart, linear, logarithmic, timeAt } from './charts.js';
import { byId, el, show } from './dom.js';
import { counted, number, short, size, time } from './format.js';
import { colour } from './nodes.js';

const [RECENT_MS, RECENT_STEP_MS] = [300e3, 2e3];
const [DAY_MS, DAY_STEP_MS] = [86400e3, 60e3];
/** In a new cluster the time axis is shorter, so that the first points are not lost in a corner. */
const SHORT_SPANS_MS = [30e3, 60e3, 120e3];
const KINDS = ['read', 'write', 'transaction', 'script'];
const LISTED_MAX = 100;

let wantedSpan = RECENT_MS;
/** @type {Cluster | null} */
let cluster = null;
/** @type {Point[]} */
let day = [];
/** The nodes that were up when `day` was read. One that comes back brings its past along. */
let dayNodes = '';
/**
 * The time under the pointer.
 * @type {number | null}
 */
let pointed = null;

/** @param {Cluster} current */
export async function showHistory(current) {
  cluster = current;
  drawHistory();
  if (wantedSpan === RECENT_MS) return;
  const nodes = JSON.stringify(Object.values(current.status.nodes).map((node) => node.up));
  const from = nodes === dayNodes ? (day.at(-2)?.time_ms ?? 0) : 0;
  // The overview tells why a node does not answer.
  const news = await request(`history?from=${from}`).catch(() => null);
  if (!news) return;
  const kept = day.filter(({ time_ms: at }) => at < from && at > current.time_ms - DAY_MS);
  [day, dayNodes] = [kept.concat(/** @type {Point[]} */ (news)), nodes];
  drawHistory();
}

export function drawHistory() {
  if (!cluster) return;
  const period = periodOf(cluster);
  const { points, marks, chosen, step } = period;
  const used = KINDS.filter((kind, index) => index < 2 || points.some((it) => it.kinds[kind]));
  /** @type {(figure: keyof Figures, otherwise?: number) => Line[]} */
  const ofKinds = (figure, otherwise) =>
    used.map((name) => ({
      name,
      classes: `series${KINDS.indexOf(name)}`,
      value: (point) => point.kinds[name]?.[figure] ?? otherwise,
    }));
  const ids = [...new Set(points.flatMap((point) => Object.keys(point.nodes)))];
  ids.sort((a, b) => Number(a) - Number(b));
  /** @type {(figure: keyof Usage) => Line[]} */
  const ofNodes = (figure) =>
    ids.map((id) => ({
      name: `node ${id}`,
      classes: colour(id),
      // A node that still reads its log has no sizes yet.
      value: (point) => {
        const value = point.nodes[id]?.[figure] ?? undefined;
        return value === 0 && ['memory', 'disk'].includes(figure) ? undefined : value;
      },
    }));
  /** @type {(values: number[]) => number} */
  const highest = (values) => values.reduce((a, b) => Math.max(a, b), 0);
  /** @type {(values: number[]) => Axis} */
  const percents = (values) => linear(highest([20, ...values]), (value) => `${number(value)} %`);
  /** @type {(values: number[]) => Axis} */
  const sizes = (values) => {
    const most = highest([4, ...values]);
    return linear(most, size, 1024 ** Math.floor(Math.log2(most / 4) / 10));
  };
  /** @type {(values: number[]) => Axis} */
  const counts = (values) => linear(highest(values), short);
  /** @type {Line} */
  const errors = { name: 'errors', classes: 'errors', value: (point) => point.errors };
  // On top, because its line is that of the writes while all of them are refused.
  draw('rate', period, counts, [...ofKinds('rate', 0), errors]);
  draw('key-count', period, counts, ofNodes('keys'));
  draw('latency', period, logarithmic, ofKinds('p99_usec'), ofKinds('p50_usec'));
  draw('cpu', period, percents, ofNodes('cpu'), ofNodes('busiest_core'));
  draw('memory', period, sizes, ofNodes('memory'));
  draw('disk', period, sizes, ofNodes('disk'));

  const missing = Object.keys(cluster.nodes).filter((id) => points.length && !ids.includes(id));
  const note = missing.length > 0 && `No history of node ${missing.join(', ')}.`;
  show('moment', chosen ? `Values at ${time(chosen.time_ms, step)}` : note);
  const items = marks.slice(-LISTED_MAX).map((mark) => {
    const until = mark.kind === 'lost' ? `–${time(mark.to, step)}` : '';
    const text =
      mark.kind === 'flushes'
        ? `keys flushed through node ${mark.node}, whose log says by whom`
        : mark.node
          ? `node ${mark.node} ${mark.kind}`
          : counted(mark.count, 'election');
    return el(`li.${mark.kind}`, {}, el('time', {}, time(mark.from, step), until), ` ${text}`);
  });
  show('marks', items.length ? items.reverse() : el('li.quiet', {}, 'No elections or lost nodes.'));
}

/**
 * @param {Cluster} cluster
 * @returns {Period}
 */
function periodOf({ load, time_ms: end }) {
  const isRecent = wantedSpan === RECENT_MS;
  const points = (isRecent ? load : day).filter((point) => point.time_ms >= end - wantedSpan);
  const age = end - (points.at(0)?.time_ms ?? end);
  const span = SHORT_SPANS_MS.find((it) => isRecent && it >= age) ?? wantedSpan;
  const step = isRecent ? RECENT_STEP_MS : DAY_STEP_MS;
  const chosen = points.find((it) => pointed && Math.abs(it.time_ms - pointed) <= step / 2) ?? null;
  return { points, marks: marksOf(points, step), chosen, end, span, step };
}

/**
 * What goes on from one step to the next is one mark.
 * @param {Point[]} points
 * @param {number} step
 */
function marksOf(points, step) {
  /** @type {Mark[]} */
  const marks = [];
  for (const { time_ms: from, lost, started, flushed, elections } of points) {
    /** @type {(kind: Mark['kind'], node: number, count: number) => void} */
    const add = (kind, node, count) => {
      const last = marks.filter((it) => it.kind === kind && it.node === node).at(-1);
      if (last?.to === from && kind !== 'started') {
        [last.to, last.count] = [from + step, last.count + count];
      } else {
        marks.push({ kind, node, count, from, to: from + step });
      }
    };
    lost.forEach((node) => add('lost', node, 1));
    started.forEach((node) => add('started', node, 1));
    flushed.forEach((node) => add('flushes', node, 1));
    if (elections) add('elections', 0, elections);
  }
  return marks;
}

/**
 * @param {string} id
 * @param {Period} period
 * @param {(values: number[]) => Axis} axisOf
 * @param {Line[]} solid The legend has their values.
 * @param {Line[]} dashed
 */
function draw(id, period, axisOf, solid, dashed = []) {
  const lines = [...dashed.map((it) => ({ ...it, classes: `${it.classes}.dashed` })), ...solid];
  const axis = axisOf(lines.flatMap((line) => period.points.flatMap((it) => line.value(it) ?? [])));
  const point = period.chosen ?? period.points.at(-1);
  const legend = solid.map(({ name, classes, value }) => {
    const figure = point && value(point);
    const text = figure === undefined ? '–' : axis.label(figure);
    return el(`span.${classes}`, {}, `${name} `, el('b', {}, text));
  });
  show(id, chart(id, period, axis, lines), el('p.legend', {}, legend));
}

byId('spans').addEventListener('click', ({ target }) => {
  if (!(target instanceof HTMLButtonElement) || !cluster) return;
  for (const button of byId('spans').children) button.ariaPressed = String(button === target);
  wantedSpan = Number(target.value) * 60e3;
  showHistory(cluster);
});

for (const name of /** @type {const} */ (['pointermove', 'pointerleave'])) {
  byId('history').addEventListener(name, ({ target, clientX }) => {
    const box = target instanceof Element && target.closest('.chart')?.getBoundingClientRect();
    const before = pointed;
    pointed = box && cluster ? timeAt(periodOf(cluster), clientX - box.left, box.width) : null;
    if (pointed !== before) drawHistory();
  });
}
