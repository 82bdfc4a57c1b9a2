// Logs in, asks the node for the overview every two seconds, and shows the page that is chosen.

import { eventList, slowCommands } from './activity.js';
import { Refusal, logIn, messageOf, request } from './api.js';
import { showClients } from './clients.js';
import { connectAs } from './ctl.js';
import { byId, el, show } from './dom.js';
import { time } from './format.js';
import { advice, figures, sentence } from './health.js';
import { drawHistory, showHistory } from './history.js';
import { forgetKeys, openKeys } from './keys.js';
import { consoleOf, nodeTable } from './nodes.js';
import { showShards } from './shards.js';
import { forgetWorkload, showWorkload } from './workload.js';

const PAUSE_MS = 2000;
/** A poll of nodes that hang takes some seconds. An older result means that polling is stuck. */
const STALE_MS = 20e3;

const login = /** @type {HTMLFormElement} */ (byId('login'));
/** @type {Overview | null} */
let last = null;
/** Counts the refreshes, so that only the newest one shows its answer and goes on. */
let round = 0;

async function refresh() {
  const own = ++round;
  // A hidden tab costs the cluster nothing.
  if (document.hidden) return;
  const answer = await request('overview').catch((error) => error);
  if (own !== round) return;
  if (answer instanceof Refusal && answer.status === 401) return showLogin();
  if (answer instanceof Error) showSilence(answer);
  else showOverview((last = /** @type {Overview} */ (answer)));
  setTimeout(() => own === round && refresh(), PAUSE_MS);
}

/** @param {boolean} isLoggedIn */
function enter(isLoggedIn) {
  login.hidden = isLoggedIn;
  byId('console').hidden = byId('tabs').hidden = !isLoggedIn;
  const page = ['keys', 'clients'].find((name) => location.hash === `#${name}`) ?? 'overview';
  for (const link of byId('tabs').querySelectorAll('a')) {
    link.ariaCurrent = link.hash === `#${page}` ? 'page' : null;
  }
  byId('overview').hidden = page !== 'overview' || !last?.cluster;
  byId('keys').hidden = page !== 'keys';
  if (isLoggedIn && page === 'keys') openKeys();
  byId('clients').hidden = page !== 'clients';
  showClients(isLoggedIn && page === 'clients');
  if (isLoggedIn && !byId('overview').hidden) showWorkload();
}

function showLogin() {
  round++;
  last = null;
  forgetKeys();
  forgetWorkload();
  for (const id of ['visitor', 'name', 'slow']) show(id);
  byId('logout').hidden = true;
  byId('login-warning').hidden = isSecureContext;
  document.title = 'Coracle';
  enter(false);
  /** @type {HTMLElement} */ (login.elements.namedItem('password')).focus();
}

/**
 * @param {string} level
 * @param {string} text
 * @param {Child} details
 */
function showHealth(level, text, details) {
  byId('health').className = `card ${level}`;
  show('sentence', text);
  show('advice', details);
  const title = [last && nameOf(last.visit), 'Coracle'].filter(Boolean).join(' · ');
  document.title = level === 'bad' || level === 'warning' ? `(!) ${title}` : title;
}

/**
 * The cluster's name, unless that is the default, which would only repeat the product's.
 * @param {Visit} visit
 */
function nameOf({ name }) {
  return name === 'coracle' ? '' : name;
}

/** @param {Overview} overview */
function showOverview(overview) {
  const { visit, cluster } = overview;
  connectAs(visit);
  enter(true);
  show('name', nameOf(visit));
  show(
    'visitor',
    visit.user === null ? `node ${visit.node}` : `${visit.user} on node ${visit.node}`,
  );
  byId('logout').hidden = false;
  show('logout', visit.user === null ? 'Log in' : 'Log out');
  byId('overview').classList.remove('stale');
  if (visit.denials.cluster) {
    const why = `${visit.denials.cluster}. The rule +@role-monitoring allows it.`;
    return showHealth('plain', 'This user may not see the state of the cluster.', el('p', {}, why));
  }
  if (!cluster) return showHealth('plain', 'Waiting for the nodes to report…', null);
  if (visit.now_ms - cluster.time_ms > STALE_MS)
    return showSilence(new Error('Its last poll of the nodes has not ended.'));
  showHealth(...sentence(cluster.status, visit.node), advice(cluster));
  show('figures', figures(cluster));
  showHistory(cluster);
  show('nodes', nodeTable(cluster));
  showShards(cluster);
  show('slow', slowCommands(overview));
  show('events', eventList(overview));
}

/**
 * This node has failed, or the way to it. Its last state stays, and other nodes may know more.
 * @param {Error} error
 */
function showSilence(error) {
  enter(true);
  byId('overview').classList.add('stale');
  if (!last?.cluster) return showHealth('bad', error.message, null);
  const { visit, cluster } = last;
  const links = Object.entries(cluster.nodes).flatMap(([id, node]) => {
    const href = consoleOf(node);
    return href && Number(id) !== visit.node ? [' ', el('a', { href }, `node ${id}`)] : [];
  });
  const text = `Node ${visit.node} has not reported since ${time(cluster.time_ms)}, so this page is out of date.`;
  showHealth(
    'bad',
    text,
    el('p', {}, error.message, links.length > 0 && [' Try the console of', links]),
  );
}

login.addEventListener('submit', async (event) => {
  event.preventDefault();
  const fields = new FormData(login);
  try {
    await logIn(String(fields.get('user')), String(fields.get('password')));
    login.reset();
    show('login-error');
    await refresh();
  } catch (error) {
    show('login-error', messageOf(error));
  }
});

byId('logout').addEventListener('click', () => {
  request('logout', { method: 'POST' }).then(showLogin, showSilence);
});
addEventListener('hashchange', () => {
  if (login.hidden) enter(true);
  drawHistory();
});
addEventListener('resize', drawHistory);
document.addEventListener('visibilitychange', () => {
  if (!login.hidden) return;
  byId('overview').classList.add('stale');
  showHealth('plain', 'Asking the node…', null);
  refresh();
});
refresh();
