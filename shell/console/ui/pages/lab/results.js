// The load's results by keyspace, node and second, and the checkers' verdict.
import { h, s } from '../../lib/dom.js';
import { count, duration, sentence } from '../../lib/format.js';
import { badge, card, table } from '../../lib/ui.js';

const SECONDS = 60;
/** Longest gap within a bar of stale reads. */
const GAP_S = 5;
/** Outcomes with their names. A second shows the first outcome that occurred in it. @type {Record<string, string>} */
const OUTCOMES = {
  provisional: 'provisional',
  refused: 'refused',
  unknown: 'no response',
  stale: 'stale reads',
  ok: 'served',
};
/** The choice that each keyspace makes. @type {Record<string, string>} */
const CHOICES = { reject: 'CP: consistent', degrade: 'CP, then AP', accept: 'AP: available' };
/** @type {Record<string, string>} */
const VERDICTS = { valid: 'ok', invalid: 'bad', unknown: 'warn' };

/** @param {any} second */
const outcomeOf = (second) => Object.keys(OUTCOMES).find((outcome) => second?.[outcome] > 0);
/** @param {number} seconds */
const percent = (seconds) => `${((seconds / SECONDS) * 100).toFixed(2)}%`;

/**
 * The outcome of each second. Only some reads of a partition are stale, so short gaps between them are closed.
 * @param {any[]} seconds @param {boolean} hasFault A fault lasts, so a gap at the end is closed too.
 */
function outcomes(seconds, hasFault) {
  return seconds.map(outcomeOf).map((outcome, at, all) => {
    const [before, after] = [all.lastIndexOf('stale', at), all.indexOf('stale', at)];
    const end = after < 0 ? (hasFault ? all.length : Infinity) : after;
    return outcome === 'ok' && before >= 0 && end - before - 1 <= GAP_S ? 'stale' : outcome;
  });
}

/**
 * A bar for each run of seconds with the same outcome.
 * @param {{node: number, seconds: any[]}} results @param {boolean} hasFault
 */
function lane({ node, seconds }, hasFault) {
  /** @type {{outcome: string | undefined, from: number, length: number}[]} */
  const runs = [];
  for (const [index, outcome] of outcomes(seconds, hasFault).entries()) {
    const last = runs.at(-1);
    if (last && last.outcome === outcome) last.length += 1;
    else runs.push({ outcome, from: SECONDS - seconds.length + index, length: 1 });
  }
  const bars = runs.map(({ outcome, from, length }) => {
    if (!outcome) return null;
    const isThin = outcome === 'ok';
    return s(
      'g.run',
      { 'data-outcome': outcome },
      s('title', `${OUTCOMES[outcome]} for ${length} s`),
      s('rect', { x: percent(from), width: percent(length), y: isThin ? 5 : 1, height: isThin ? 5 : 13, rx: 2.5 }),
      !isThin && length > 9 && s('text', { x: percent(from + length / 2), y: 11 }, OUTCOMES[outcome]),
    );
  });
  const now = runs.at(-1)?.outcome;
  return h(
    'div.lane',
    { key: node, 'data-node': node },
    h('span.muted', `node ${node}`),
    s('svg', { 'aria-hidden': true }, s('line', { x2: '100%', y1: 7.5, y2: 7.5 }), bars),
    h('span', { 'data-outcome': now }, now ? OUTCOMES[now] : '–'),
  );
}

/** @param {{keyspaces: any[], reconciled: {keyspaces: any[]} | null, faults: any[], now_ms: number}} state */
export function rows({ keyspaces, reconciled, faults, now_ms: now }) {
  const row = (/** @type {any} */ { name, about, nodes }) => {
    const healed = !faults.length && reconciled?.keyspaces.find((keyspace) => keyspace.name === name);
    const lanes = nodes.map((/** @type {any} */ results) => lane(results, faults.length > 0));
    return h(
      'div.contract',
      { 'data-keyspace': name },
      h('div', h('h3.row', h('code', name), badge(CHOICES[name])), h('p.muted.small', sentence(about))),
      h('div', lanes, healed && h('p.small.healed', h('strong', 'After the heal: '), healed.text)),
    );
  };
  const latest = faults.at(-1);
  const at = latest ? SECONDS - Math.floor(now / 1000) + Math.floor(latest.since_ms / 1000) : 0;
  const ticks = s(
    'svg.axis',
    { 'aria-hidden': true },
    s('text', { y: 11 }, `${SECONDS} s ago`),
    at > 8 && at < 50 && s('text.bad', { x: percent(at), dx: -4, y: 11 }, `▲ ${latest.kind.split('_')[0]}`),
    s('text', { x: '100%', y: 11, 'text-anchor': 'end' }, 'now'),
  );
  const axis = h('div.lane', h('span'), ticks);
  return h('div.contracts', keyspaces.map(row), h('div.contract', h('div'), axis));
}

export function legend() {
  const item = (/** @type {string} */ outcome) => {
    const [y, height] = outcome === 'ok' ? [4, 5] : [1, 11];
    const bar = s('g.run', { 'data-outcome': outcome }, s('rect', { x: 1, width: 14, y, height, rx: 2.5 }));
    return h('span.check', s('svg', { width: 16, height: 13, 'aria-hidden': true }, bar), OUTCOMES[outcome]);
  };
  return h('div.row.legend.small.muted', ['ok', 'refused', 'provisional', 'stale', 'unknown'].map(item));
}

/** @param {{check: any, now_ms: number}} state */
export function verdict({ check, now_ms: now }) {
  const mark = (/** @type {any} */ result) => badge(result.verdict, VERDICTS[result.verdict]);
  /** @type {import('../../lib/ui.js').Column<any>[]} */
  const columns = [
    { title: 'Checker', cell: ({ checker }) => checker },
    { title: 'Of', cell: ({ of }) => of },
    { title: 'Question', class: 'wrap', cell: ({ asks, reason }) => [asks, reason && h('p.muted', reason)] },
    { title: 'Verdict', cell: mark },
  ];
  return card(
    h('span.row', 'Verdict ', mark(check)),
    table(columns, check.checkers, { label: 'Checkers' }),
    h('span.muted.small', `${count(check.operations)} operations, ${duration(Math.max(now - check.at_ms, 0))} ago`),
    h('a.button', { href: '/lab/report', target: '_blank' }, 'Open the report'),
  );
}
