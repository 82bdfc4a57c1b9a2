// The page of clients and users. It reads only when asked to.

import { messageOf, request } from './api.js';
import { byId, el, show, table } from './dom.js';
import { counted, duration, number, size } from './format.js';

/** The flags of `CLIENT LIST` that say what a client is doing. */
const STATES = { b: 'blocked', P: 'subscribed', x: 'in MULTI', O: 'monitor', t: 'caching' };

const form = /** @type {HTMLFormElement} */ (byId('filter'));
/** Counts the requests, so that a late answer replaces no newer one. */
let asked = 0;
let isOpen = false;

/**
 * Reads the lists when the page opens, and forgets them when it closes.
 * @param {boolean} isShown
 */
export function showClients(isShown) {
  if (isShown === isOpen) return;
  isOpen = isShown;
  asked++;
  show('connections');
  show('users');
  if (isShown) form.requestSubmit();
}

form.addEventListener('submit', async (event) => {
  event.preventDefault();
  const own = ++asked;
  const query = new URLSearchParams({ match: String(new FormData(form).get('match')).trim() });
  const [clients, users] = await request(`clients?${query}`).then(
    (answer) => [clientTable, userTable].map((view) => view(/** @type {ClientList} */ (answer))),
    (error) => [0, 1].map(() => el('p.error', { role: 'alert' }, messageOf(error))),
  );
  if (own !== asked) return;
  show('connections', clients);
  show('users', users);
});

/** @param {ClientList} list */
function clientTable({ clients, client_count: count, clients_error: error }) {
  if (error) return el('p.empty', {}, error);
  if (!count) return el('p.empty', {}, 'No client matches.');
  const rows = clients.map((it) => {
    const states = Object.entries(STATES).filter(([flag]) => it.flags.includes(flag));
    const library = `${it['lib-name']} ${it['lib-ver']}`;
    return [
      it.addr,
      el('span.line', { title: `${it.name} ${library}` }, it.name, ' ', el('small', {}, library)),
      it.user,
      it.laddr,
      it.db,
      [el('code', {}, it.cmd), ' ', el('small', {}, states.map(([, word]) => word).join(', '))],
      number(Number(it['tot-cmds'])),
      size(Number(it['tot-mem'])),
      duration(Number(it.age)),
      duration(Number(it.idle)),
    ];
  });
  const names = ['Client', 'Name.wide', 'User', 'Connected to', 'DB.number', 'Last command'];
  const numbers = ['Commands', 'Memory', 'Age', 'Idle'].map((name) => `${name}.number`);
  const part = count > rows.length ? `; these ${rows.length} have sent the most commands` : '';
  const sum = el('p.detail', {}, `${counted(count, 'client')}${part}.`);
  return [table([...names, ...numbers], rows), sum];
}

/** @param {ClientList} list */
function userTable({ users, users_error: error }) {
  if (error) return el('p.empty', {}, error);
  const rows = users.map((it) => [
    it.name,
    el(it.is_on ? 'span.state.good' : 'span.state.plain', {}, it.is_on ? 'on' : 'off'),
    it.passwords === null ? 'none needed' : counted(it.passwords, 'password'),
    number(it.clients),
    it.rules,
  ]);
  return table(['User', 'State', 'Password', 'Clients.number', 'Rules.text'], rows);
}
