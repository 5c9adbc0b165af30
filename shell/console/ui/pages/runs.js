// Durable functions: a keyspace's functions, the runs of one function, or one run. Each view replaces the last.
import { cli, scopeNote } from '../lib/action.js';
import { get, path } from '../lib/api.js';
import { h } from '../lib/dom.js';
import { capital, count, duration } from '../lib/format.js';
import { href } from '../lib/router.js';
import { badge, button, card, empty, header, keyspacePicker, live, manualLink, pager, table } from '../lib/ui.js';
import { startRun } from './runs/actions.js';
import { showList } from './runs/list.js';
import { showRun } from './runs/run.js';
import { STATES } from './runs/status.js';

/** The node counts each function's runs for a response, so the table is read less often than a run. */
const COUNTS_MS = 5000;

/** @param {import('../lib/router.js').Page} page @param {string} keyspace */
function showFunctions(page, keyspace) {
  const body = h('div');
  const note = scopeNote('The list has only the functions whose runs you may read.');
  const pages = pager(() => refresh());
  page.root.append(card('Functions', body), note);

  /** @param {any} one @param {string | null} state @param {import('../lib/dom.js').Child} text */
  const link = (one, state, text) => h('a', { href: href('runs', { keyspace, function: one.name, state }) }, text);
  /** @type {import('../lib/ui.js').Column<any>[]} */
  const columns = [
    {
      title: 'Function',
      class: 'wrap',
      cell: (one) => [link(one, null, one.name), one.partial && [' ', badge('still counting', 'info')]],
    },
    ...STATES.map((state) => ({
      title: capital(state),
      class: 'num',
      cell: (/** @type {any} */ one) => [
        state === 'waiting' && one.overdue > 0 && [badge(`${count(one.overdue)} overdue`, 'warn'), ' '],
        one[state] ? link(one, state, count(one[state])) : '0',
      ],
    })),
    {
      title: 'Ended runs stay',
      cell: (one) => (one.retention_s === null ? 'until deleted' : duration(one.retention_s * 1000)),
    },
  ];
  const refresh = live(page.signal, body, COUNTS_MS, async () => {
    const { functions } = await get(path`/v1/keyspaces/${keyspace}/functions`);
    const { rows, bar } = pages.slice(functions);
    const none = empty(
      `No functions in ${keyspace}`,
      'A function appears with its first run or worker.',
      cli('runs start', { keyspace }, 'order', '17'),
      manualLink('docs/reference/functions.md', 'Durable functions'),
    );
    return [table(columns, rows, { label: 'Functions', key: (one) => one.name, empty: none }), bar];
  });
}

/** @param {import('../lib/router.js').Page} page */
export default async function show(page) {
  const { name: keyspace, picker } = await keyspacePicker(page, (one) => one.contract.replication === 'raft');
  const [name, id] = [page.params.get('function'), page.params.get('id')];
  const start = button('Start a run', () => startRun(keyspace, name ?? ''), { kind: 'primary', icon: 'plus' });
  page.root.append(header('Runs', 'Durable functions, whose runs continue after a crash.', picker, start));
  scrollTo(0, 0);
  if (!name) return showFunctions(page, keyspace);
  const runs = href('runs', { keyspace, function: name, state: page.params.get('state'), key: page.params.get('key') });
  page.root.append(
    h(
      'nav.row',
      { 'aria-label': 'Path' },
      h('a', { href: href('runs', { keyspace }) }, 'Functions'),
      id && ['›', h('a.wrap', { href: runs }, name)],
      h('span.grow'),
      h('a', { href: href('streams', { keyspace, group: `_runs.${name}` }) }, 'Queue and limits'),
    ),
  );
  return id ? showRun(page, { keyspace, function: name, id }) : showList(page, keyspace, name);
}
