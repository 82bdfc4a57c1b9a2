// The `coracle ctl` commands that the page offers to copy.

import { command } from './dom.js';

/** @type {Visit | null} */
let visit = null;

/**
 * From now on, commands connect as this visitor.
 * @param {Visit} current
 */
export function connectAs(current) {
  visit = current;
}

/**
 * `coracle ctl` for a node that answers.
 * @param {Cluster} cluster
 * @param {string} words
 */
export function ctl(cluster, words) {
  const address = Object.values(cluster.status.nodes).find((node) => node.up)?.address;
  const flags = [...(address ? ['--endpoints', address] : []), ...(visit?.flags ?? [])];
  const element = command(['coracle ctl', words, ...flags.map(quoted)].join(' '));
  if (visit?.user) element.setAttribute('title', 'Give the password in CORACLE_REQUIREPASS.');
  return element;
}

/**
 * Hosts, paths and users are any text, and this goes to a shell.
 * @param {string} word
 */
function quoted(word) {
  return /^[\w./:-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`;
}
