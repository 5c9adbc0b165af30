// The frame around all pages: navigation, theme, login and the banner of a lost node.
import { connection, forever, get, hasCredential, isAbort, isLab, logOut, Problem, poll, whoami } from './lib/api.js';
import { loginDialog } from './lib/dialog.js';
import { h, icon, render } from './lib/dom.js';
import { labEndpoints, problemView } from './lib/explain.js';
import { capital, duration } from './lib/format.js';
import { href, route, startRouter } from './lib/router.js';
import { button, empty, manualLink, notice, select, snapshotNote } from './lib/ui.js';

/** Pages with their icons. The first page is the start page. @type {Record<string, string>} */
const PAGES = {
  ...(isLab && { lab: 'flask' }),
  overview: 'pulse',
  keyspaces: 'layers',
  shards: 'grid',
  keys: 'key',
  streams: 'stream',
  runs: 'play',
  locks: 'lock',
  slow: 'clock',
  top: 'bars',
  attention: 'warn',
  access: 'user',
  api: 'code',
};
const START = Object.keys(PAGES)[0];
const pageTitle = (/** @type {string} */ id) => (id === 'api' ? 'API' : capital(id));
const THEME = 'quorate.theme';

const [top, banner, main] = ['top', 'banner', 'main'].map((id) => document.getElementById(id) ?? h('div'));
const root = document.documentElement;
/** @type {string | null} */
let user = null;
/** @type {{node: number, endpoint: string, process: string}[]} */
let labNodes = [];
/** Mends a page that could not open. @type {(() => void) | null} */
let recover = null;

function switchTheme() {
  const system = matchMedia('(prefers-color-scheme: dark)').matches ? 'dark' : 'light';
  const theme = (root.dataset.theme || system) === 'dark' ? 'light' : 'dark';
  root.dataset.theme = theme === system ? '' : theme;
  localStorage.setItem(THEME, root.dataset.theme);
}

function drawTop() {
  const { name, params } = route();
  const links = Object.entries(PAGES).map(([id, symbol]) => {
    const keyspace = ['keys', 'streams', 'runs', 'locks'].includes(id) ? params.get('keyspace') : null;
    const current = id === (name || START) ? 'page' : null;
    return h('a', { href: href(id, { keyspace }), 'aria-current': current }, icon(symbol), pageTitle(id));
  });
  const running = labNodes.filter((n) => n.process === 'up').map((n) => [String(n.node), `through node ${n.node}`]);
  const useNode = (/** @type {string} */ node) => {
    connection.node = Number(node);
    reopen();
  };
  render(
    top,
    button('Skip to the page', () => main.focus(), { kind: 'skip' }),
    h('a.brand', { href: '#/' }, h('img', { src: '/ui/logo.svg', alt: '', width: 22, height: 22 }), 'Quorate'),
    h('nav', { 'aria-label': 'Pages' }, links),
    h(
      'div.row',
      isLab && (name || START) !== 'lab' && select(running, String(connection.node), useNode, 'Node for requests'),
      manualLink('docs/SUMMARY.md', 'Manual'),
      user && h('span.muted.clip', user),
      hasCredential() && button('Log out', logOut, { kind: 'quiet' }),
      !hasCredential() && !isLab && button('Log in', loginDialog, { kind: 'quiet' }),
      button('', switchTheme, { kind: 'quiet', icon: 'theme', title: 'Switch between light and dark' }),
    ),
  );
}

function drawBanner() {
  const age = duration(Math.round((Date.now() - connection.heardAt) / 1000) * 1000);
  const title = `${isLab ? 'The lab' : `The node at ${location.host}`} does not respond. `;
  const text = h('span', { 'aria-live': 'off' }, `This page shows the state of ${age} ago, and keeps trying.`);
  render(banner, connection.lost && notice('warn', title, text));
  main.classList.toggle('outdated', connection.lost);
}

/** Sends the requests to a node of the lab that runs. */
async function followLab() {
  labNodes = (await get('/lab/state', {}, forever)).nodes;
  for (const { node, endpoint } of labNodes) labEndpoints.set(node, endpoint);
  const running = labNodes.filter((n) => n.process === 'up').map((n) => n.node);
  if (running.length && !running.includes(connection.node)) connection.node = running[0];
  drawTop();
}

/** @param {string} name @param {import('./lib/router.js').Page} page */
async function show(name, page) {
  const id = name || START;
  document.title = `${pageTitle(id)} · Quorate`;
  page.root.className = 'page';
  main.replaceChildren(page.root);
  recover = null;
  drawTop();
  if (!Object.hasOwn(PAGES, id)) {
    page.root.append(empty('This page does not exist', null, h('a', { href: '#/' }, 'Go to the start page')));
    return;
  }
  try {
    if (isLab && id !== 'lab') await followLab();
    const module = await import(`./pages/${id}.js`);
    if (!page.signal.aborted) await module.default(page);
  } catch (error) {
    if (isAbort(error) || page.signal.aborted) return;
    // The browser remembers that a module has failed to load, until the document is loaded anew.
    recover = error instanceof Problem ? reopen : () => location.reload();
    page.root.append(problemView(error), snapshotNote(recover));
  }
}

root.dataset.theme = localStorage.getItem(THEME) ?? '';
const reopen = startRouter(show);
addEventListener('hashchange', drawTop);
connection.onchange = () => {
  drawBanner();
  if (!connection.lost) recover?.();
};
setInterval(() => connection.lost && drawBanner(), 1000);
// A page that does not poll must also notice that its node is lost, or is back.
poll(forever, 2000, () => {
  if (isLab && (route().name || START) !== 'lab') return followLab();
  return Date.now() - connection.heardAt > 3000 && get(isLab ? '/lab/state' : '/healthz', {}, forever);
});
// With TLS, a client certificate may log the user in.
if (hasCredential() || location.protocol === 'https:') {
  whoami().then(
    (identity) => {
      user = identity.user;
      drawTop();
    },
    // The bar then omits the user's name.
    () => {},
  );
}
