// The slow requests of all nodes, and the phases that took their time.
import { cli } from '../lib/action.js';
import { get } from '../lib/api.js';
import { h, render } from '../lib/dom.js';
import { capital, count, duration, nodeList, plural, time } from '../lib/format.js';
import {
  badge, card, empty, facts, header, live, manualLink, meter, notice, pager, staleNote, table,
} from '../lib/ui.js';
import { printable } from '../lib/value.js';

/** The usual reason why a phase is the longest. @type {Record<string, string>} */
const REASONS = {
  admission: 'The node is overloaded or was paused, or a rate limit applies.',
  leader: 'The shard had no leader, because of an election or a lost majority.',
  forward: 'The link to the leader is slow, or the leader does not respond.',
  sync: 'The disk of the leader is slow.',
  quorum: 'A needed replica is paused, down, or behind a slow link. With ack = all, each replica is needed.',
  apply: 'The request, or one before it, is much work: a long script, or many keys.',
  unknown: 'The client left before the node had ended the request.',
};

const micros = (/** @type {number} */ us) => duration(us / 1000);
const causeOf = (/** @type {any} */ request) => request.cause ?? 'unknown';
const keyOf = (/** @type {any} */ request) =>
  request.key == null ? '–' : printable(request.key, 512) + (request.key_truncated ? '…' : '');

/** The slow links of requests that waited for other nodes, and the usual reason. @param {any[]} group */
function reasonOf(group) {
  const cause = causeOf(group[0]);
  const links = group.flatMap((r) => r.slow_links.map((/** @type {any} */ { peer }) => `${r.node}–${peer}`));
  const isRemote = ['forward', 'quorum', 'leader'].includes(cause);
  return (isRemote && links.length ? `Slow links: ${[...new Set(links)].join(', ')}. ` : '') + REASONS[cause];
}

/** One row for each longest phase, the most recent first. @param {any[]} requests */
function causes(requests) {
  const groups = [...new Set(requests.map(causeOf))].map((cause) => requests.filter((r) => causeOf(r) === cause));
  return table(
    [
      { title: 'Longest phase', cell: ([newest]) => h('strong', causeOf(newest)) },
      { title: 'Requests', class: 'num', cell: (group) => count(group.length) },
      { title: 'Slowest', class: 'num', cell: (group) => micros(Math.max(...group.map((r) => r.took_us))) },
      { title: 'Last', cell: ([newest]) => time(newest.time_ms) },
      { title: 'Sent to', cell: (group) => nodeList([...new Set(group.map((r) => r.node))].sort((a, b) => a - b)) },
      { title: 'Usual reason', class: 'wrap long', cell: reasonOf },
    ],
    groups,
    { label: 'Causes' },
  );
}

/** The longest phase, which opens to all phases and the trace. @param {any} request */
function phases(request) {
  const entered = Object.entries(request.phases_us).filter(([, us]) => us > 0);
  entered.sort(([, a], [, b]) => b - a);
  const share = request.cause ? ` ${Math.round((100 * request.phases_us[request.cause]) / request.took_us)} %` : '';
  return h(
    'details',
    h('summary', causeOf(request) + share),
    facts([
      ...entered.map(([name, us]) => [name, h('span.remaining', meter(us / request.took_us, name), micros(us))]),
      request.shard !== null && ['shard', `${request.shard}`],
      request.peer !== null && ['peer', `node ${request.peer}`],
      ...request.slow_links.map((/** @type {any} */ link) => [`link to ${link.peer}`, duration(link.round_trip_ms)]),
      request.address && ['client', request.address],
      request.trace_id && ['trace', h('code', request.trace_id)],
    ]),
  );
}

/** @type {import('../lib/ui.js').Column<any>[]} */
const COLUMNS = [
  { title: 'Time', cell: (request) => time(request.time_ms) },
  { title: 'Took', class: 'num', cell: (request) => micros(request.took_us) },
  { title: 'Phases', cell: phases },
  { title: 'Result', cell: ({ error }) => badge(error ?? 'ok', error ? 'bad' : 'ok') },
  { title: 'Node', class: 'num', cell: (request) => String(request.node) },
  { title: 'User', cell: (request) => printable(request.user ?? '–') },
  { title: 'Request', cell: (request) => `${request.api} ${request.operation}` },
  { title: 'Keyspace', cell: (request) => printable(request.keyspace) },
  { title: 'Key', class: 'wrap long', cell: keyOf },
];

/** @param {import('../lib/router.js').Page} page */
export default function show(page) {
  /** @type {{requests: any[], nodes: any[], unanswered: number[], readMs: number}} */
  let slow;
  const body = h('div.stack');
  const draw = () => slow && !body.querySelector('[data-problem]') && render(body, view());
  const pages = pager(draw);
  // New requests must not move a row that the user reads.
  const isHeld = () => Boolean(body.querySelector('td details[open]'));
  const search = h('input', {
    type: 'search',
    'aria-label': 'Filter',
    placeholder: 'Key, user, phase, trace…',
    value: page.params.get('filter') ?? '',
    oninput: () => {
      page.set({ filter: search.value });
      pages.reset();
      draw();
    },
  });

  function view() {
    const { nodes, unanswered } = slow;
    const requests = slow.requests.filter((r) =>
      [r.keyspace, keyOf(r), r.user, `${r.api} ${r.operation}`, r.error, causeOf(r), r.trace_id].some((text) =>
        text?.includes(search.value),
      ),
    );
    const threshold = duration(Math.max(...nodes.map((node) => node.threshold_ms)));
    const total = nodes.reduce((sum, node) => sum + node.total, 0);
    const counts = `${plural(total, 'request')} took ${threshold} or more, ${count(slow.requests.length)} kept`;
    const { rows, bar } = pages.slice(requests);
    const none = empty(search.value ? 'No slow request matches' : 'No slow requests');
    const key = (/** @type {any} */ r) => `${r.node} ${r.time_ms} ${r.took_us} ${r.address}`;
    const list = table(COLUMNS, rows, { label: 'Slow requests', key, empty: none });
    return [
      unanswered.length > 0 &&
        notice('warn', `${capital(nodeList(unanswered))} did not answer. `, 'Requests sent there are missing.'),
      requests.length > 0 && card('Causes', causes(requests)),
      card('Requests', [list, bar], isHeld() && staleNote(slow.readMs), h('span.muted.small', counts)),
    ];
  }

  const subtitle = ['Recent slow requests, and ', manualLink('docs/operating/slow.md', 'where their time went'), '.'];
  page.root.append(header('Slow', subtitle, search), body, h('div', cli('slow', {})));
  live(page.signal, body, 3000, async () => {
    const loaded = await get('/v1/slow', {}, page.signal);
    if (!isHeld()) slow = { ...loaded, readMs: Date.now() };
    return view();
  });
}
