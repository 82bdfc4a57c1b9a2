// The sentence on the cluster's health, what to do about it, and the main figures.

import { ctl } from './ctl.js';
import { el } from './dom.js';
import { capital, counted, duration, latency, nodes, number } from './format.js';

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
 * The most serious fact first.
 * @param {Status} status
 * @param {number} me The node of this console.
 * @returns {['good' | 'warning' | 'bad', string]}
 */
export function sentence(status, me) {
  const { shards, controller } = status;
  const down = idsOf(status, (node) => !node.up);
  const areDown = down.length ? `${nodes(down)} ${down.length > 1 ? 'are' : 'is'} down` : '';
  const lost = shards.filter((shard) => shard.leader === null);
  if (lost.length) {
    const isMinority = lost.some((shard) => shard.problems.includes('no majority'));
    const need = isMinority ? 'majority' : 'leader';
    const some = `${lost.length} of ${shards.length} shards ${lost.length > 1 ? 'have' : 'has'} no`;
    const fact = `${lost.length < shards.length ? some : 'no shard has a'} ${need}`;
    if (!isMinority) return ['bad', capital(`${areDown && `${areDown}, so `}${fact} yet.`)];
    // This node cannot tell a failure of the others from being cut off, while they serve.
    const whose = lost.length < shards.length ? 'commands on their keys' : 'commands';
    return ['bad', `Node ${me} does not reach ${nodes(down)}, so ${fact}; ${whose} fail here.`];
  }
  if (status.loading)
    return ['warning', 'A restore or import is under way, and clients are refused.'];
  const moving = shards.filter((shard) => shard.phase).length;
  const ailing = shards.filter((shard) => shard.problems.length).length;
  const more = down.length ? 'more ' : '';
  const reserve = status.may_fail
    ? `${counted(status.may_fail, `${more}node`)} may fail`
    : `no ${more}node may fail`;
  if (down.length) return ['warning', capital(`${areDown}; all shards serve, and ${reserve}.`)];
  if (controller.leader === null)
    return ['warning', 'All shards serve, but the controller has no leader.'];
  if (ailing)
    return ['warning', `All shards serve, but ${ailing} of them are unhealthy, and ${reserve}.`];
  const count = Object.keys(status.nodes).length;
  const up = ['The node is up', 'Both nodes are up'][count - 1] ?? `All ${count} nodes are up`;
  const serve = moving
    ? `all shards serve while ${number(moving)} of them move`
    : 'all shards serve';
  return ['good', `${up}, ${serve}, and ${reserve}.`];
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
  const failed = down.find((id) => status.nodes[id].state === 'active');
  for (const [id, node] of Object.entries(status.nodes)) {
    if (node.error) items.push(`Node ${id}: ${node.error}`);
  }
  for (const [a, b] of status.broken_links) {
    items.push(`The link between nodes ${a} and ${b} is broken; their logs say why.`);
  }
  const problems = [...status.shards, status.controller].flatMap((shard) => shard.problems);
  for (const problem of new Set(problems)) {
    if (!/^no (leader|majority|link)|is down$/.test(problem)) items.push(`${capital(problem)}.`);
  }
  if (problems.includes('no majority')) {
    items.push(
      `Start ${nodes(down)} again. If they run, look at their consoles and at the network.`,
      'Only if their disks are lost, recover from a backup or from a survivor.',
    );
  } else if (failed && spares.length) {
    items.push([
      `Start node ${failed} again, or replace it: `,
      ctl(cluster, `node replace ${failed} ${spares[0]} --wait`),
    ]);
  } else if (down.length) {
    items.push([
      `Start ${nodes(down)} again, and follow the recovery: `,
      ctl(cluster, 'status --watch'),
    ]);
  } else if (spares.length) {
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
