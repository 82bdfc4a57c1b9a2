// Numbers, sizes and times as short text.

const WHOLE = new Intl.NumberFormat('en');
const SHORT = new Intl.NumberFormat('en', { maximumSignificantDigits: 3 });
const COMPACT = new Intl.NumberFormat('en', { notation: 'compact', maximumSignificantDigits: 3 });
const LIST = new Intl.ListFormat('en-GB');
const UNKNOWN = '–';

/** @param {number | null | undefined} value */
export function number(value) {
  return typeof value === 'number' ? WHOLE.format(value) : UNKNOWN;
}

/**
 * A count that fits beside a chart.
 * @param {number} value
 */
export function short(value) {
  return value < 1e6 ? number(value) : COMPACT.format(value);
}

/**
 * @param {number} count
 * @param {string} noun
 */
export function counted(count, noun) {
  return `${number(count)} ${count === 1 ? noun : noun.replace(/ry$/, 'rie') + 's'}`;
}

/**
 * Such as "nodes 1, 2 and 3".
 * @param {(number | string)[]} ids
 */
export function nodes(ids) {
  return `${ids.length === 1 ? 'node' : 'nodes'} ${LIST.format(ids.map(String))}`;
}

/**
 * Such as "zones a and b".
 * @param {string[]} names
 */
export function zones(names) {
  return `${names.length === 1 ? 'zone' : 'zones'} ${LIST.format(names)}`;
}

/** @param {string} text */
export function capital(text) {
  return text.charAt(0).toUpperCase() + text.slice(1);
}

/** @param {number | null} bytes */
export function size(bytes) {
  if (bytes === null) return UNKNOWN;
  const units = ['B', 'KiB', 'MiB', 'GiB', 'TiB', 'PiB'];
  let [value, unit] = [bytes, 0];
  while (value >= 1000 && unit < units.length - 1) [value, unit] = [value / 1024, unit + 1];
  return `${SHORT.format(value)} ${units[unit]}`;
}

/** @param {number} usec */
export function latency(usec) {
  if (usec < 1000) return `${SHORT.format(usec)} µs`;
  return usec < 1e6 ? `${SHORT.format(usec / 1e3)} ms` : `${SHORT.format(usec / 1e6)} s`;
}

/** @param {number | null} seconds */
export function duration(seconds) {
  if (seconds === null) return UNKNOWN;
  if (seconds >= 2 * 86400) return `${number(Math.floor(seconds / 86400))} days`;
  if (seconds >= 2 * 3600) return `${Math.floor(seconds / 3600)} h`;
  return seconds >= 120
    ? `${Math.floor(seconds / 60)} min`
    : `${Math.max(0, Math.floor(seconds))} s`;
}

/**
 * The local time of day, with the date unless that is today's.
 * @param {number} unixMs
 * @param {number} precisionMs From a minute on, the seconds are left out.
 */
export function time(unixMs, precisionMs = 1000) {
  const date = new Date(unixMs);
  const isToday = date.toDateString() === new Date().toDateString();
  const day = isToday
    ? ''
    : `${date.toLocaleDateString('en-GB', { day: 'numeric', month: 'short' })} `;
  return day + date.toLocaleTimeString('en-GB').slice(0, precisionMs < 60e3 ? 8 : 5);
}
