// The key inspector. It reads only when asked to.

import { messageOf, request } from './api.js';
import { byId, el, show, table } from './dom.js';
import { counted, duration, number, size } from './format.js';

/**
 * For each type: what its length counts, and the columns of its rows.
 * @type {Record<string, [string, string[]]>}
 */
const TYPES = {
  string: ['byte', []],
  list: ['element', ['Index.number', 'Element.text']],
  hash: ['field', ['Field.text', 'Value.text']],
  set: ['member', ['Member.text']],
  zset: ['member', ['Member.text', 'Score.number']],
  stream: ['entry', ['Id', 'Fields.text']],
};

const form = /** @type {HTMLFormElement} */ (byId('search'));
/** The parameters of the list that is shown, and the id of the key that is. */
let search = new URLSearchParams();
let chosen = '';
/** Count the requests for each part, so that a late answer replaces no newer one. */
const asked = { found: 0, value: 0 };

/**
 * Shows the answer to a request, or why there is none.
 * @template T
 * @param {'found' | 'value'} part
 * @param {string} path
 * @param {(answer: T) => Child} view
 */
async function load(part, path, view) {
  const own = ++asked[part];
  byId(part).ariaBusy = 'true';
  const content = await request(path).then(
    (answer) => view(/** @type {T} */ (answer)),
    (error) => el('p.error', { role: 'alert' }, messageOf(error)),
  );
  if (own !== asked[part]) return;
  show(part, content);
  byId(part).ariaBusy = 'false';
}

/** Lists keys if none are listed yet. */
export function openKeys() {
  const found = byId('found');
  if (!found.hasChildNodes() && found.ariaBusy !== 'true') form.requestSubmit();
}

/** Removes what a user has seen who has logged out. */
export function forgetKeys() {
  asked.found++;
  asked.value++;
  byId('found').ariaBusy = byId('value').ariaBusy = 'false';
  show('found');
  show('value', el('p.empty', {}, 'Choose a key to see its value.'));
}

/** @param {string} from */
function list(from) {
  return load(
    'found',
    `keys?${search}&${new URLSearchParams({ from })}`,
    (/** @type {KeyList} */ { keys, next }) => {
      const rows = keys.map(({ id, name, type, length }) => [
        id === null
          ? name
          : el('button.link', { type: 'button', 'data-key': id }, name || '(empty name)'),
        type ?? '–',
        number(length),
      ]);
      const none = next
        ? 'No key matches so far.'
        : from
          ? 'No more keys match.'
          : 'No key matches.';
      return [
        rows.length ? table(['Key.text', 'Type', 'Length.number'], rows) : el('p.empty', {}, none),
        pager(from, next),
      ];
    },
  );
}

/** @param {string} from */
function inspect(from) {
  const query = new URLSearchParams({ db: search.get('db') ?? '', id: chosen, from });
  return load('value', `key?${query}`, (/** @type {KeyPage} */ key) => {
    const [unit, columns] = TYPES[key.type];
    const life =
      key.ttl_ms === null ? 'never expires' : `expires in ${duration(key.ttl_ms / 1000)}`;
    const facts = [
      key.type,
      counted(key.length, unit),
      key.bytes !== null && `takes ${size(key.bytes)}`,
      life,
    ];
    return [
      el('h2.text', {}, key.name),
      el('p.quiet', {}, facts.filter(Boolean).join(' · ')),
      key.groups.length > 0 &&
        table(['Group.text', 'Consumers.number', 'Pending.number', 'Unread.number'], key.groups),
      columns.length ? table(columns, key.rows) : el('pre.text', {}, key.rows.flat().join('')),
      pager(from, key.next),
    ];
  });
}

/**
 * @param {string} from
 * @param {string | null} next
 */
function pager(from, next) {
  /** @type {(label: string, to: string | null) => Element} */
  const button = (label, to) =>
    el('button', { type: 'button', 'data-from': to, disabled: to === null && '' }, label);
  return el(
    'p.pager',
    {},
    button(from ? 'First page' : 'Refresh', ''),
    (next !== null || from !== '') && button('Next page', next),
  );
}

form.addEventListener('submit', (event) => {
  event.preventDefault();
  search = new URLSearchParams(
    [...new FormData(form)].map(([name, value]) => [name, String(value)]),
  );
  forgetKeys();
  list('');
});

byId('found').addEventListener('click', ({ target }) => {
  const { key, from } = target instanceof HTMLElement ? target.dataset : {};
  if (from !== undefined) list(from);
  if (key === undefined) return;
  chosen = key;
  inspect('').then(() => byId('value').focus());
});

byId('value').addEventListener('click', ({ target }) => {
  if (target instanceof HTMLElement && target.dataset.from !== undefined)
    inspect(target.dataset.from);
});
