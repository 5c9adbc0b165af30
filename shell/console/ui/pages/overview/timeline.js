// The events of `GET /v1/events`: a lane for each node, and a list.
import { get } from '../../lib/api.js';
import { h, render, s, slot } from '../../lib/dom.js';
import { command } from '../../lib/explain.js';
import { capital, duration, nodeList, plural, time } from '../../lib/format.js';
import { badge, card, live, pager, select, table, tabs } from '../../lib/ui.js';

/**
 * @typedef {{at_ms: number, last_ms: number, node: number, kind: string, problem: boolean, peer: number | null,
 *   count: number, message: string}} NodeEvent
 * @typedef {{event: NodeEvent, end: number}} Span
 */

/** Periods with their names and lengths. @type {Record<string, [string, number]>} */
const PERIODS = {
  '10m': ['Last 10 minutes', 600e3],
  '1h': ['Last hour', 3600e3],
  '24h': ['Last 24 hours', 86400e3],
  '7d': ['Last 7 days', 7 * 86400e3],
  all: ['All events', Infinity],
};
/** The kinds that end a state, each with the kind that begins it. @type {Record<string, string>} */
const BEGINNINGS = { heard: 'silent', restored: 'degraded', disk_free: 'disk_full' };
/** The bars, each with its name, its top and its height. @type {Record<string, [string, number, number]>} */
const BARS = {
  silent: ['not heard', 2, 14],
  paused: ['paused', 2, 14],
  degraded: ['degraded', 17, 4],
  disk_full: ['disk full', 22, 4],
};
/** The marks, each with its outline and its kinds. @type {Record<string, [string, string[]]>} */
const MARKS = {
  elected: ['M0 4l5 5-5 5-5-5z', ['elected']],
  start: ['M-3 4l8 5-8 5z', ['started']],
  stop: ['M-4 5h8v8h-8z', ['stopped']],
  'move or upgrade': ['M0 5a4 4 0 1 0 .01 0z', ['membership', 'moved', 'snapshot', 'upgraded']],
  'other problem': ['M0 4l5 10h-10z', ['no_leader', 'slow_log', 'slow_link', 'damaged', 'history_lost']],
};

/** Pairs the beginnings of states with their ends. @param {NodeEvent[]} events @param {number} now */
function spansOf(events, now) {
  /** @type {Span[]} */
  const spans = [];
  /** The states that last, with the number of their shards. @type {Map<string, Span & {shards: number}>} */
  const open = new Map();
  for (const event of events) {
    const id = [event.node, BEGINNINGS[event.kind] ?? event.kind, event.peer].join();
    const span = open.get(id);
    if (event.kind === 'paused') spans.push({ event, end: event.last_ms });
    else if (event.kind in BARS) {
      if (!span) open.set(id, { event, end: now, shards: event.count });
      else if (event.kind === 'degraded') span.shards += event.count;
    } else if (span) span.shards -= event.count;
    // A new run records its states again.
    const endsRun = event.kind === 'started' || event.kind === 'stopped';
    for (const [key, state] of open) {
      if (state.shards > 0 && !(endsRun && state.event.node === event.node)) continue;
      spans.push({ ...state, end: event.last_ms });
      open.delete(key);
    }
  }
  return [...spans, ...open.values()];
}

/** @param {string} name @param {string | number} x @param {string} [title] */
const mark = (name, x, title) =>
  s('svg', { x, 'data-mark': name }, s('path', { d: MARKS[name][0] }, title && s('title', title)));

/** @param {{events: NodeEvent[], summary: NodeEvent[], nodes: any[], now_ms: number}} timeline @param {number} since */
function picture({ events, nodes, now_ms: now }, since) {
  const from = Math.min(Math.max(since, events[0]?.at_ms ?? now), now - 10e3);
  const share = (/** @type {number} */ ms) => Math.min(Math.max((ms - from) / (now - from), 0), 1) * 100;
  const spans = spansOf(events, now).filter(({ end }) => end >= from);
  const lanes = nodes.map(({ node }) => {
    const witnesses = nodes.filter((other) => other.answered && other.node !== node).map((other) => other.node);
    const bars = spans
      .filter(({ event }) => (event.peer ?? event.node) === node)
      .map(({ event, end }) => {
        const [, top, full] = BARS[event.kind];
        // Each other node has its own stripe, so a full bar means that none of them heard this node.
        const height = event.kind === 'silent' ? full / witnesses.length : full;
        const y = top + Math.max(witnesses.indexOf(event.node), 0) * height;
        const [x, width] = [share(event.at_ms), Math.max(share(end) - share(event.at_ms), 0.3)];
        const title = `${time(event.at_ms)}, for ${duration(end - event.at_ms)}: ${event.message}`;
        return s('rect', { 'data-bar': event.kind, x: `${x}%`, width: `${width}%`, y, height }, s('title', title));
      });
    const marks = Object.entries(MARKS).map(([name, [, kinds]]) =>
      events
        .filter((event) => event.node === node && event.last_ms >= from && kinds.includes(event.kind))
        .map((event) => mark(name, `${share(event.at_ms)}%`, `${time(event.at_ms)}: ${event.message}`)),
    );
    const line = s('line', { x2: '100%', y1: 9, y2: 9 });
    return [h('span.muted', `node ${node}`), s('svg', { 'data-lane': node, 'aria-hidden': true }, line, bars, marks)];
  });
  const ticks = [time(from), time((from + now) / 2), 'now'].map((text) => h('span', text));
  return h('div.history', lanes, h('span'), h('div.ticks.muted', ticks));
}

function legend() {
  const item = (/** @type {string} */ name, /** @type {Node} */ shape) =>
    h('span.check', s('svg', { width: 16, height: 18, 'aria-hidden': true }, shape), name);
  const bars = Object.entries(BARS).map(([kind, [name, , height]]) =>
    item(name, s('rect', { 'data-bar': kind, x: 1, width: 14, y: 9 - height / 2, height })),
  );
  const marks = Object.keys(MARKS).map((name) => item(name, mark(name, 8)));
  return h('div.row.legend.small.muted', bars, marks);
}

/** Sentences about the events that the period lacks. @param {any[]} nodes @param {number} since */
function gaps(nodes, since) {
  const missing = nodes.filter(({ answered }) => !answered).map(({ node }) => node);
  const texts = missing.length ? [`The events of ${nodeList(missing)} are missing: no answer arrived.`] : [];
  for (const { node, dropped, save_error: error } of nodes) {
    for (const { topic, count, until_ms: until } of dropped) {
      const text = `Node ${node} has dropped ${plural(count, 'event')} about ${topic}, up to ${time(until)}.`;
      if (until >= since) texts.push(text);
    }
    if (error) texts.push(`Node ${node} has its newest events only in memory: ${error}.`);
  }
  return texts.map((text) => h('p.small', badge('incomplete', 'warn'), ' ', text));
}

/** Starts to poll, and returns the element that shows the events. @param {import('../../lib/router.js').Page} page */
export function timeline(page) {
  /** All events, since a state in the period may have begun before it. @type {Parameters<typeof picture>[0]} */
  let data;
  const element = slot('div.timeline');
  const pages = pager(() => render(element, view()));
  const choose = (/** @type {string} */ name) => (/** @type {string} */ value) => {
    page.set({ [name]: value });
    pages.reset();
    render(element, view());
  };

  function view() {
    const period = Object.keys(PERIODS).find((id) => id === page.params.get('period')) ?? '24h';
    const [since, onlyProblems] = [data.now_ms - PERIODS[period][1], page.params.get('events') === 'problems'];
    const listed = data.summary.filter((event) => event.last_ms >= since && (event.problem || !onlyProblems));
    const { rows, bar } = pages.slice(listed.reverse(), 6);
    const list = table(
      [
        { title: 'Time', cell: (event) => time(event.at_ms) },
        { title: 'Kind', cell: (event) => badge(event.kind.replace('_', ' '), event.problem ? 'warn' : '') },
        { title: 'Event', class: 'wrap', cell: (event) => capital(event.message) },
      ],
      rows,
      { label: 'Events', empty: `No ${onlyProblems ? 'problems' : 'events'} in this period` },
    );
    const periods = Object.entries(PERIODS).map(([id, [name]]) => [id, name]);
    const line = command('events', period !== 'all' && ['--since', period], onlyProblems && '--problems');
    return card(
      'Timeline',
      [picture(data, since), legend(), gaps(data.nodes, since), h('div', list, bar), line],
      tabs(Object.entries({ all: 'All', problems: 'Problems' }), onlyProblems ? 'problems' : 'all', choose('events')),
      select(periods, period, choose('period'), 'Period of the timeline'),
    );
  }

  live(page.signal, element, 4000, async () => {
    data = await get('/v1/events');
    return view();
  });
  return element;
}
