// Slow commands and recent events.

import { el, table } from './dom.js';
import { latency, time } from './format.js';

/** @param {Overview} overview */
export function slowCommands({ slow, visit }) {
  if (visit.denials.slow) return el('p.empty', {}, visit.denials.slow);
  if (!slow.length) return el('p.empty', {}, 'No command was slow.');
  const rows = slow.map((entry) => [
    time(entry.unix_seconds * 1000),
    latency(entry.usec),
    el('span', { title: `From ${entry.client}` }, String(entry.node)),
    el('code.line', { title: entry.command }, entry.command),
  ]);
  return table(['Time', 'Took.number', 'Node.number', 'Command.wide'], rows);
}

/** @param {Overview} overview */
export function eventList({ events }) {
  const items = events.map(({ time_ms: at, level, text }) =>
    el('li', {}, el('time', {}, time(at)), el(`span.state.${level}`, {}, text)),
  );
  return el('ol.events', { tabindex: 0, 'aria-label': 'Events' }, items);
}
