// The runs of one function, by state and key.
import { cli } from '../../lib/action.js';
import { get } from '../../lib/api.js';
import { h, render } from '../../lib/dom.js';
import { ago, capital, count } from '../../lib/format.js';
import { go, href } from '../../lib/router.js';
import { card, empty, live, pager, table, tabs } from '../../lib/ui.js';
import { printable } from '../../lib/value.js';
import { errorLine, functionUrl, runBadges, STATES, waitText } from './status.js';

/** @param {import('./status.js').Run} run */
function remark(run) {
  if (run.error !== null) return errorLine(run.error);
  if (run.waits_for !== null) return `waits for ${waitText(run)}`;
  return run.progress === null ? '–' : printable(run.progress, 80);
}

/** @param {import('../../lib/router.js').Page} page @param {string} keyspace @param {string} name */
export function showList(page, keyspace, name) {
  const [body, states] = [h('div'), h('div')];
  const pages = pager(() => refresh());
  const filter = () => ({ state: page.params.get('state'), key: page.params.get('key') });
  /** @param {string} id */
  const address = (id) => ({ keyspace, function: name, ...filter(), id });

  function drawStates() {
    const choices = [['', 'All'], ...STATES.map((state) => [state, capital(state)])];
    render(
      states,
      tabs(choices, filter().state ?? '', (state) => narrow({ state })),
    );
  }

  /** @param {import('../../lib/router.js').Params} change */
  function narrow(change) {
    page.set(change);
    pages.reset();
    render(body, h('p.loading', 'Loading…'));
    drawStates();
    refresh();
  }

  const key = h('input', {
    type: 'search',
    placeholder: 'Exact key',
    'aria-label': 'Exact key',
    value: filter().key,
    oninput: (event) => narrow({ key: event.currentTarget.value }),
  });
  const id = h('input', { placeholder: 'ID', 'aria-label': 'ID of a run', required: true });
  const open = (/** @type {Event} */ event) => {
    event.preventDefault();
    go('runs', address(id.value));
  };
  const tools = h('div.row', states, key, h('form.row.grow.end', { onsubmit: open }, id, h('button', 'Open')));
  drawStates();
  page.root.append(card(`Runs of ${name}`, [tools, body]));

  /** @type {import('../../lib/ui.js').Column<import('./status.js').Run>[]} */
  const columns = [
    { title: 'ID', class: 'wrap', cell: (run) => h('a', { href: href('runs', address(run.id)) }, printable(run.id)) },
    { title: 'State', cell: runBadges },
    { title: 'Key', class: 'wrap', cell: (run) => printable(run.key ?? '–', 60) },
    { title: 'Steps', class: 'num', cell: (run) => count(run.steps) },
    { title: 'Started', cell: (run) => ago(run.created_ms) },
    { title: 'Ended', cell: (run) => ago(run.ended_ms) },
    { title: 'Error, wait or progress', class: 'wrap', cell: remark },
  ];
  const refresh = live(page.signal, body, 2000, async () => {
    const [shown, after] = [filter(), pages.cursor];
    const { runs, next } = await get(`${functionUrl(keyspace, name)}/runs`, { ...shown, after });
    // The user has chosen another list meanwhile, whose request follows.
    if (href('', shown) !== href('', filter()) || after !== pages.cursor) return h('p.loading', 'Loading…');
    const which = [shown.state, 'runs', shown.key && 'with this key', (next || after) && 'on this page'];
    const none = empty(`No ${which.filter(Boolean).join(' ')}`, null, cli('runs list', { ...shown, keyspace }, name));
    return [table(columns, runs, { label: 'Runs', key: (run) => run.id, empty: none }), pages.view(next)];
  });
}
