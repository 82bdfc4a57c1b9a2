// The table of nodes and their cores.

import { el, table } from './dom.js';
import { counted, duration, number, size } from './format.js';

/** The style sheet has this many colours for nodes. */
const COLOUR_COUNT = 8;

/**
 * The class with a node's colour. Neighbouring ids differ, and no colour changes with the cluster.
 * @param {number | string} id
 */
export function colour(id) {
  return `colour${(Number(id) - 1) % COLOUR_COUNT}`;
}

/**
 * The address of a node's console, if it has one that this browser may reach.
 * @param {NodeDetails} node
 */
export function consoleOf({ host, admin_port: port, has_tls: hasTls }) {
  if (port === null || !/^[\w.:-]+$/.test(host)) return null;
  const scheme = hasTls && location.protocol === 'https:' ? 'https' : 'http';
  return `${scheme}://${host.includes(':') ? `[${host}]` : host}:${port}/`;
}

/** @param {Cluster} cluster */
export function nodeTable({ status, nodes }) {
  const rows = Object.entries(status.nodes).map(([id, node]) => {
    const details = nodes[id];
    const health = node.up ? (node.health ?? 'ok') : 'down';
    const level = health === 'ok' ? 'good' : node.up ? 'warning' : 'bad';
    const state = health === 'ok' ? node.state : health.replace('_', ' ');
    const loads = details.cores.flatMap((core) => core.busy_percent ?? []);
    const notes = [
      details.zone && `zone ${details.zone}`,
      node.version,
      node.up && `up ${duration(details.uptime_seconds)}`,
    ];
    return [
      [
        el(`span.chip.${colour(id)}`, {}, id),
        el('span', {}, node.address, el('small', {}, notes.filter(Boolean).join(' · '))),
      ],
      el(`span.state.${level}`, {}, state),
      el(
        'span.cores',
        {},
        details.cores.map((core, index) => coreBar(id, core, index)),
        loads.length > 0 && el('small', { title: 'The busiest core' }, `${Math.max(...loads)} %`),
      ),
      node.up ? `${number(node.leads.length)} of ${number(node.replicas)}` : '–',
      number(node.keys),
      size(node.bytes),
      usage(details.memory_bytes, details.maxmemory_bytes),
      usage(
        details.disk_bytes,
        node.disk_free_bytes === null ? null : node.disk_free_bytes + (details.disk_bytes ?? 0),
      ),
      number(details.clients),
    ];
  });
  const columns = [
    'Node.node',
    'State',
    'Cores',
    'Leads.number',
    'Keys.number',
    'Data.number',
    'Memory',
    'Disk',
    'Clients.number',
  ];
  return table(columns, rows);
}

/**
 * A core as a bar: the part of the time in which it runs.
 * @param {string} id
 * @param {NodeDetails['cores'][number]} core
 * @param {number} index
 */
function coreBar(id, { replicas, leads, busy_percent: busy }, index) {
  const load = busy === null ? '' : ` is ${busy} % busy, and`;
  const label = `Core ${index}${load} leads ${leads} of ${counted(replicas, 'replica')}`;
  const height = busy ? Math.max(busy / 5, 1) : 0;
  const bar = el('rect', { y: 20 - height, width: 10, height });
  return el(
    `svg.${colour(id)}`,
    { viewBox: '0 0 10 20', role: 'img' },
    el('title', {}, label),
    bar,
  );
}

/**
 * @param {number | null} used
 * @param {number | null} limit
 */
function usage(used, limit) {
  if (used === null || !limit) return size(used);
  const meter = el('progress', { value: used, max: limit, 'aria-hidden': 'true' });
  return el(
    used > 0.9 * limit ? 'span.usage.error' : 'span.usage',
    {},
    `${size(used)} of ${size(limit)}`,
    meter,
  );
}
