// The sentence on the cluster's health, what to do about it, and the main figures.

import { ctl } from './ctl.js';
import { el } from './dom.js';
import { capital, counted, duration, latency, nodes, number, zones } from './format.js';

/** A certificate is about to expire within this time, and a backup is old after that one. */
const EXPIRY_SECONDS = 14 * 86400;
const BACKUP_SECONDS = 26 * 3600;

/**
 * @param {Status} status
 * @param {(node: NodeStatus) => boolean} isMeant
 */
function idsOf(status, isMeant) {
  return Object.keys(status.nodes).filter((id) => isMeant(status.nodes[id]));
}

/**
 * Such as "zone c (nodes 5 and 6) and node 1", for the nodes that are down.
 * @param {Status} status
 * @param {string[]} down
 */
function outage(status, down) {
  const isDown = (/** @type {number} */ id) => down.includes(String(id));
  const whole = Object.entries(status.zones).filter(([, ids]) => ids.every(isDown));
  const rest = down.filter((id) => !whole.some(([, ids]) => ids.includes(Number(id))));
  const parts = whole.map(([zone, ids]) => `zone ${zone} (${nodes(ids)})`);
  if (rest.length) parts.push(nodes(rest));
  return { text: parts.join(' and '), verb: parts.length > 1 || rest.length > 1 ? 'are' : 'is' };
}

/**
 * A sentence on the zones, if there are any.
 * @param {Status} status
 */
function zoneMargin({ zones_may_fail: count, fatal_zones: fatal }) {
  if (count === null) return '';
  if (fatal.length) return ` ${capital(zones(fatal))} must not fail.`;
  return count ? ` ${counted(count, 'zone')} may fail.` : ' No zone may fail.';
}

/**
 * The most serious fact first.
 * @param {Status} status
 * @param {number} me The node of this console.
 * @returns {['good' | 'warning' | 'bad', string]}
 */
export function sentence(status, me) {
  const { shards, controller } = status;
  const down = idsOf(status, (node) => !node.up);
  const missing = outage(status, down);
  const areDown = down.length ? `${missing.text} ${missing.verb} down` : '';
  const lost = shards.filter((shard) => shard.leader === null);
  if (lost.length) {
    const isMinority = lost.some((shard) => shard.problems.includes('no majority'));
    const need = isMinority ? 'majority' : 'leader';
    const some = `${lost.length} of ${shards.length} shards ${lost.length > 1 ? 'have' : 'has'} no`;
    const fact = `${lost.length < shards.length ? some : 'no shard has a'} ${need}`;
    if (!isMinority) return ['bad', capital(`${areDown && `${areDown}, so `}${fact} yet.`)];
    // This node cannot tell a failure of the others from being cut off, while they serve.
    const whose = lost.length < shards.length ? 'commands on their keys' : 'commands';
    return ['bad', `Node ${me} does not reach ${missing.text}, so ${fact}; ${whose} fail here.`];
  }
  if (status.loading)
    return ['warning', 'A restore or import is under way, and clients are refused.'];
  const moving = shards.filter((shard) => shard.phase).length;
  const ailing = shards.filter((shard) => shard.problems.length).length;
  const more = down.length ? 'more ' : '';
  const margin = status.may_fail ? counted(status.may_fail, `${more}node`) : `no ${more}node`;
  const reserve = `${margin} may fail.${zoneMargin(status)}`;
  if (down.length) return ['warning', capital(`${areDown}; all shards serve, and ${reserve}`)];
  for (const [what, ids] of /** @type {const} */ ([
    ['The disk', status.full_disks],
    ['Memory', status.full_memory],
  ])) {
    if (ids.length) return ['bad', `${what} is full on ${nodes(ids)}, and ${reserve}`];
  }
  if (controller.leader === null)
    return ['warning', 'All shards serve, but the controller has no leader.'];
  if (ailing)
    return ['warning', `All shards serve, but ${ailing} of them are unhealthy, and ${reserve}`];
  const count = Object.keys(status.nodes).length;
  const up = ['The node is up', 'Both nodes are up'][count - 1] ?? `All ${count} nodes are up`;
  const serve = moving
    ? `all shards serve while ${number(moving)} of them move`
    : 'all shards serve';
  // With under three zones, some zone always has a majority.
  const hasBadZones = status.fatal_zones.length > 0 && Object.keys(status.zones).length >= 3;
  const level = hasBadZones || status.nearly_full_disks.length ? 'warning' : 'good';
  return [level, `${up}, ${serve}, and ${reserve}`];
}

/**
 * What is wrong in detail, and the commands that help.
 * @param {Cluster} cluster
 */
export function advice(cluster) {
  const { status } = cluster;
  /** @type {Child[]} */
  const items = [];
  const down = idsOf(status, (node) => !node.up);
  const spares = idsOf(status, (node) => node.up && node.state === 'spare');
  const [failed, spare] = status.replacements.at(0) ?? [];
  for (const [id, node] of Object.entries(status.nodes)) {
    if (node.error) items.push(`Node ${id}: ${node.error}`);
  }
  for (const [a, b] of status.broken_links) {
    items.push(`The link between nodes ${a} and ${b} is broken; their logs say why.`);
  }
  const problems = [...status.shards, status.controller].flatMap((shard) => shard.problems);
  for (const problem of new Set(problems)) {
    const isTold = /^no (leader|majority|link)|(is down|has a full disk|has full memory)$/;
    if (!isTold.test(problem)) items.push(`${capital(problem)}.`);
  }
  items.push(...precautions(cluster));
  if (problems.includes('no majority')) {
    items.push(
      `Start ${nodes(down)} again. If they run, look at their consoles and at the network.`,
      'Only if their disks are lost, recover from a backup or from a survivor.',
    );
  } else if (status.policy_decision) {
    items.push(`If this lasts, the auto policy ${status.policy_decision}.`);
  } else if (failed) {
    items.push([
      `Start node ${failed} again, or replace it: `,
      ctl(cluster, `node replace ${failed} ${spare} --wait`),
    ]);
  } else if (down.length) {
    items.push([
      `Start ${nodes(down)} again, and follow the recovery: `,
      ctl(cluster, 'status --watch'),
    ]);
  } else if (spares.length > status.spares_kept) {
    items.push([
      `To give ${nodes(spares)} a share of the shards: `,
      ctl(cluster, `node add ${spares.join(' ')} --wait`),
    ]);
  }
  return (
    items.length > 0 &&
    el(
      'ul',
      {},
      items.map((item) => el('li', {}, item)),
    )
  );
}

/**
 * What to do about room, zones and an open upgrade.
 * @param {Cluster} cluster
 * @returns {Child[]}
 */
function precautions(cluster) {
  const { status } = cluster;
  /** @type {(ids: number[], text: (names: string) => string) => Child} */
  const about = (ids, text) => ids.length > 0 && text(nodes(ids));
  const { upgrade, zone_repair: repair } = status;
  const canFinish = upgrade?.held_by.length && !upgrade.blockers.length;
  /** @type {Child[]} */
  const items = [
    about(status.full_disks, (it) => `Free disk space on ${it}, or raise maxdisk.`),
    about(status.nearly_full_disks, (it) => `The disk is nearly full on ${it}.`),
    about(status.full_memory, (it) => `Delete keys, raise maxmemory on ${it}, or add nodes.`),
    about(
      status.unguarded_founders,
      (it) => `Set allow_founding = false on ${it}, or an empty volume starts a second cluster.`,
    ),
    about(status.nodes_without_zone, (it) => `No zone is set for ${it}.`),
    repair && ['To spread the replicas over the zones: ', ctl(cluster, `${repair} --wait`)],
    upgrade && [
      `An upgrade to feature level ${upgrade.available} is open, and nodes can still go back. `,
      canFinish ? ['To finish it: ', ctl(cluster, 'upgrade finish')] : null,
    ],
  ];
  return items.filter(Boolean);
}

/** @param {Cluster} cluster */
export function figures({ status, nodes: details, load, time_ms: now }) {
  /** @type {(name: string, value: string, note: string, isBad?: boolean) => Element} */
  const figure = (name, value, note, isBad) =>
    el(
      'div.card',
      {},
      el('dt', {}, name),
      el(isBad ? 'dd.error' : 'dd', {}, value, el('small', {}, note)),
    );
  const kinds = load.at(-1)?.kinds;
  const rate = kinds && Object.values(kinds).reduce((sum, kind) => sum + (kind?.rate ?? 0), 0);
  const write = kinds?.write;
  const age = status.last_backup_ms === null ? null : (now - status.last_backup_ms) / 1000;
  const expiries = Object.entries(details).flatMap(([id, { certificate_expiry: expiry }]) =>
    expiry === null ? [] : [{ id, left: expiry - now / 1000 }],
  );
  const first = expiries.sort((a, b) => a.left - b.left).at(0);
  return [
    figure('Commands', number(rate), 'per second'),
    figure(
      'Write latency',
      write ? latency(write.p99_usec) : '–',
      write ? `P99; median ${latency(write.p50_usec)}` : 'no writes',
    ),
    figure(
      'Shards',
      number(status.shards.length),
      `with ${counted(Math.min(...status.shards.map((it) => it.target.length)), 'replica')} each`,
    ),
    age === null
      ? figure('Last backup', 'None', 'is known')
      : figure('Last backup', duration(age), 'ago', age > BACKUP_SECONDS),
    first
      ? figure(
          'Certificates',
          first.left > 0 ? duration(first.left) : 'Expired',
          `${first.left > 0 ? 'left ' : ''}on node ${first.id}`,
          first.left < EXPIRY_SECONDS,
        )
      : figure('Certificates', 'None', 'TLS is off'),
  ];
}
