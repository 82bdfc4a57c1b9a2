// The map of shards, the shard that is chosen on it, and the moves that run.

import { ctl } from './ctl.js';
import { byId, el, show, table } from './dom.js';
import { counted, duration, nodes, size } from './format.js';
import { colour } from './nodes.js';

const MOVES_SHOWN = 6;

let chosen = 0;
/** @type {Cluster | null} */
let shown = null;

/** @param {Cluster} cluster */
export function showShards(cluster) {
  shown = cluster;
  const { shards } = cluster.status;
  chosen = Math.min(chosen, shards.length - 1);
  const map = el('div.map', { role: 'listbox', 'aria-label': 'Shards' }, shards.map(cell));
  const detail = el('p.detail', {}, describe(shards[chosen]), ' ', ctl(cluster, 'status'));
  show('shards', map, detail, moves(cluster.status));
}

/** @param {Shard} shard */
function cell(shard) {
  const { leader, phase, problems } = shard;
  const classes = [
    leader === null ? 'lost' : colour(leader),
    phase && 'moving',
    problems.length > 0 && 'ailing',
  ];
  const attributes = {
    role: 'option',
    // The map is one stop of the tab key, and the arrow keys move within it.
    tabindex: shard.shard === chosen ? 0 : -1,
    'aria-selected': String(shard.shard === chosen),
    'aria-label': describe(shard),
    title: describe(shard),
    'data-shard': shard.shard,
  };
  return el(
    ['div.cell', ...classes.filter(Boolean)].join('.'),
    attributes,
    leader === null ? '×' : String(leader),
  );
}

/** @param {Shard} shard */
function describe({ shard, leader, voters, target, phase, problems }) {
  const place = `Shard ${shard} is on ${nodes(voters.length ? voters : target)}`;
  const facts = [
    leader !== null && `led by node ${leader}`,
    phase && `moving to ${nodes(target)} (${phase})`,
  ];
  return `${[place, ...facts.filter(Boolean)].join(', ')}${problems.length ? `: ${problems.join(', ')}` : ''}.`;
}

/** @param {Status} status */
function moves({ shards, remaining_bytes: bytes, remaining_seconds: seconds }) {
  const moving = shards.filter((shard) => shard.phase);
  if (!moving.length) return null;
  const running = moving.filter((shard) => shard.phase !== 'queued').slice(0, MOVES_SHOWN);
  const rows = running.map((shard) => [
    String(shard.shard),
    shard.target.join(', '),
    shard.phase,
    shard.total_bytes > 0 &&
      el(
        'span.usage',
        {},
        `${size(shard.copied_bytes)} of ${size(shard.total_bytes)}`,
        el('progress', {
          value: shard.copied_bytes,
          max: shard.total_bytes,
          'aria-hidden': 'true',
        }),
      ),
  ]);
  const rest = `${size(bytes)} to copy${seconds === null ? '' : `, ${duration(seconds)} left`}`;
  return el(
    'div',
    { id: 'moves' },
    el('h3', {}, `${counted(moving.length, 'shard')} moving`, el('small', {}, rest)),
    rows.length > 0 && table(['Shard', 'To nodes', 'Phase', 'Copied'], rows),
  );
}

/** @param {number} shard */
function choose(shard) {
  if (!shown || shard < 0 || shard >= shown.status.shards.length) return;
  chosen = shard;
  showShards(shown);
  /** @type {HTMLElement} */ (byId('shards').querySelector('[aria-selected=true]')).focus();
}

byId('shards').addEventListener('click', ({ target }) => {
  if (target instanceof HTMLElement && target.dataset.shard) choose(Number(target.dataset.shard));
});

byId('shards').addEventListener('keydown', (event) => {
  const map = event.target instanceof Element && event.target.closest('.map');
  if (!map) return;
  const row = getComputedStyle(map).gridTemplateColumns.split(' ').length;
  const last = map.children.length - 1;
  /** @type {Record<string, number | undefined>} */
  const steps = {
    ArrowLeft: -1,
    ArrowRight: 1,
    ArrowUp: -row,
    ArrowDown: row,
    Home: -chosen,
    End: last - chosen,
  };
  const step = steps[event.key];
  if (step === undefined) return;
  event.preventDefault();
  choose(chosen + step);
});
