// Hot keys and queues. They are read with the visitor's own rights, and so apart from the overview.

import { messageOf, request } from './api.js';
import { el, show, table } from './dom.js';
import { duration, number } from './format.js';

const PAUSE_MS = 3000;

/** No request begins before this time. */
let dueAt = 0;
/** Counts the logins, so that no visitor gets the answer for the one before. */
let login = 0;

export async function showWorkload() {
  if (performance.now() < dueAt) return;
  const own = login;
  dueAt = Infinity;
  const [hot, queues] = await request('workload').then(
    (answer) => [hotKeyTable, queueTable].map((view) => view(/** @type {Workload} */ (answer))),
    (error) => [0, 1].map(() => el('p.empty', {}, explain(messageOf(error)))),
  );
  if (own !== login) return;
  dueAt = performance.now() + PAUSE_MS;
  show('hot', hot);
  show('queues', queues);
}

export function forgetWorkload() {
  [login, dueAt] = [login + 1, 0];
  show('hot');
  show('queues');
}

/** @param {string} error */
function explain(error) {
  return error.startsWith('NOPERM') ? `${error}. The rules +@read %R~* allow it.` : error;
}

/** @param {Workload} workload */
function hotKeyTable({ hot_keys: keys }) {
  if (!keys.length) return el('p.empty', {}, 'No key was used lately.');
  const rows = keys.map((it) => [
    name(it.key, it.database),
    String(it.shard),
    number(it.reads_per_second),
    number(it.writes_per_second),
  ]);
  return table(['Key.wide', 'Shard.number', 'Reads.number', 'Writes.number'], rows);
}

/** @param {Workload} workload */
function queueTable({ queues, queue_count: count }) {
  if (!count) return el('p.empty', {}, 'No worker has sent a blocking command lately.');
  const rows = queues.map((it) => [
    name(it.name, it.database),
    number(it.length),
    it.waiting ? `${number(it.waiting)} waiting` : `asked ${duration(it.idle_seconds)} ago`,
  ]);
  const more = count > rows.length && el('p.detail', {}, `And ${number(count - rows.length)} more.`);
  return [table(['Queue.wide', 'Length.number', 'Workers.number'], rows), more];
}

/**
 * @param {string} key
 * @param {number} database
 */
function name(key, database) {
  return el('code.line', { title: key }, database > 0 && el('small', {}, `db ${database} `), key);
}
