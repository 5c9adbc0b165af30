// Nodes, links and keyspaces of `GET /v1/cluster`, for the drawing and as tables.
import { healthBadge, isSilent, sizeOf } from '../../lib/cluster.js';
import { h } from '../../lib/dom.js';
import { bytes, compact, count, duration, list, nodeList, plural } from '../../lib/format.js';
import { href } from '../../lib/router.js';
import { badge, table } from '../../lib/ui.js';

/** @typedef {import('../../lib/drawing.js').DrawnNode} DrawnNode */
/**
 * @typedef {object} Cluster
 * @property {any[]} nodes
 * @property {{replicas: any[], [field: string]: any}[]} keyspaces
 * @property {number | null} leader
 * @property {{failures: number | null}} tolerance
 * @property {{state: string, full_nodes: number[]}} health
 * @property {{cause: string, nodes: number[]}[]} problems
 * @property {{node: number?, message: string}[]} warnings
 */

/** A larger cluster shows only the faulty links between responding nodes. */
const ALL_LINKS_NODES = 16;
const TONES = { ok: 'ok', leader: 'ok', warn: 'warn', paused: 'warn', down: 'bad', absent: '' };

/** @param {number | null | undefined} us */
const micros = (us) => duration(us == null ? null : us / 1000);

/** @param {any[]} replicas */
const summary = (replicas) => ({
  leads: replicas.reduce((sum, replica) => sum + replica.leads, 0),
  lagMs: Math.max(0, ...replicas.map((replica) => replica.lag_ms ?? 0)),
  lagEntries: Math.max(0, ...replicas.map((replica) => replica.lag_entries ?? 0)),
  degraded: replicas.some((replica) => replica.degraded),
});

/** @param {Cluster} cluster @param {any} node */
function describe(cluster, node) {
  const work = summary(cluster.keyspaces.flatMap(({ replicas }) => replicas.filter((r) => r.node === node.node)));
  const leadsMeta = node.node === cluster.leader;
  const lags = cluster.problems.some(({ cause, nodes }) => cause === 'lag' && nodes.includes(node.node));
  /** The first condition that holds is the state. @type {[unknown, DrawnNode['state'], string][]} */
  const states = [
    [node.membership === 'invited', 'absent', 'invited'],
    [node.state === 'refused', 'down', 'refused'],
    [isSilent(node) && node.membership === 'standby', 'down', 'silent standby'],
    [isSilent(node), 'down', node.age_ms == null ? 'silent' : `silent ${duration(node.age_ms)}`],
    [!['voter', 'data node', 'standby'].includes(node.membership), 'absent', node.membership],
    [cluster.tolerance.failures === null, 'warn', 'no majority'],
    [work.degraded, 'warn', 'degraded'],
    [cluster.health.full_nodes.includes(node.node), 'warn', 'disk full'],
    [lags, 'warn', work.lagMs ? `lags ${duration(work.lagMs)}` : 'lags'],
    // A stopped shard makes its remaining replicas unready, although they serve their other shards.
    [node.status?.ready === false, 'warn', cluster.health.state === 'outage' ? 'serves some' : 'not ready'],
    [work.leads, 'leader', work.leads > 1 ? `leader ×${work.leads}` : 'leader'],
    [leadsMeta, 'leader', 'meta leader'],
    [node.membership === 'standby', 'ok', 'standby'],
  ];
  const [, state, text] = states.find(([holds]) => holds) ?? [true, 'ok', 'follower'];
  return { ...work, leadsMeta, state, text };
}

/**
 * @param {Cluster} cluster @param {(node: number) => boolean} isSelected
 * @returns {import('../../lib/drawing.js').Group[]}
 */
export function zones(cluster, isSelected) {
  return [...new Set(cluster.nodes.map((node) => node.zone))].map((zone) => ({
    label: zone?.length > 20 ? `${zone.slice(0, 19)}…` : zone,
    nodes: cluster.nodes
      .filter((node) => node.zone === zone)
      .map((node) => {
        const { state, text, leads } = describe(cluster, node);
        const selected = isSelected(node.node);
        const shown = selected ? 'if lost' : text;
        const label = `Node ${node.node}: ${shown}${leads ? `, leads ${plural(leads, 'shard')}` : ''}`;
        return { id: node.node, state: selected ? 'down' : state, text: shown, label, selected };
      }),
  }));
}

/**
 * A link as its responding ends see it.
 * @param {Cluster} cluster @param {number} a @param {number} b @param {boolean} selected
 * @returns {import('../../lib/drawing.js').DrawnLink | null}
 */
export function linkOf({ nodes, warnings }, a, b, selected) {
  const ends = nodes.filter(({ node }) => node === a || node === b);
  const isSparse = nodes.length > ALL_LINKS_NODES && !selected;
  if (ends.some((end) => end.membership === 'invited' || (isSparse && (end.silent || !end.status)))) return null;
  const views = ends
    .flatMap((end) =>
      end.silent ? [] : (end.status?.links ?? []).filter((/** @type {any} */ l) => l.node !== end.node),
    )
    .filter(({ node }) => node === a || node === b);
  const label = (/** @type {string} */ text) => `Link ${a}–${b}: ${text}`;
  if (!views.length) return { state: 'unknown', label: label('state unknown'), selected };
  if (views.some((view) => !view.connected || view.suspected))
    return { state: 'cut', label: label('silent'), selected };
  const us = Math.max(...views.map((view) => view.round_trip_us ?? 0));
  const isSlow = warnings.some(
    ({ node, message }) => (node === a || node === b) && message.match(`slow link to .*node ${a + b - node} `),
  );
  const state = isSlow ? 'slow' : 'ok';
  if (isSparse && state === 'ok') return null;
  const text = us && !selected && (nodes.length <= 5 || state === 'slow') ? micros(us) : undefined;
  return { state, text, label: label(us ? `round trip ${micros(us)}` : 'connected'), selected };
}

/** @param {{lagMs: number, lagEntries: number}} work */
const lag = ({ lagMs, lagEntries }) => (lagEntries ? plural(lagEntries, 'entry', 'entries') : duration(lagMs || null));

/** @param {Cluster} cluster */
export function nodeTable(cluster) {
  const rows = cluster.nodes.map((node) => ({
    ...describe(cluster, node),
    node,
    // The last status of a silent node no longer holds.
    status: isSilent(node) ? null : node.status,
  }));
  return table(
    [
      { title: 'Node', cell: ({ node }) => h('strong', node.node) },
      {
        title: 'State',
        cell: ({ node, state, text }) => [
          badge(TONES[state] === 'ok' ? node.membership : text, TONES[state]),
          node.reason && h('p.wrap.muted.small', node.reason),
        ],
      },
      { title: 'Zone', cell: ({ node }) => node.zone ?? '–' },
      { title: 'Address', class: 'mono', cell: ({ node }) => node.http ?? node.peer ?? '–' },
      { title: 'Release', cell: ({ node }) => node.release ?? '–' },
      {
        title: 'Leads',
        cell: ({ leads, leadsMeta, status }) =>
          (status && list([leads ? plural(leads, 'shard') : '', leadsMeta ? 'metadata' : ''].filter(Boolean))) || '–',
      },
      { title: 'Lag', class: 'num', cell: lag },
      { title: 'Log sync', class: 'num', cell: ({ status }) => micros(status?.log_sync_us) },
      { title: 'Free disk', class: 'num', cell: ({ status }) => bytes(status?.disk?.free_bytes) },
      { title: 'Uptime', class: 'num', cell: ({ status }) => duration(status?.uptime_ms) },
    ],
    rows,
    { key: ({ node }) => node.node, label: 'Nodes' },
  );
}

/** @param {Cluster} cluster @param {ReturnType<typeof import('../../lib/ui.js').pager>} pager */
export function keyspaceTable({ keyspaces }, pager) {
  const { rows, bar } = pager.slice(keyspaces, 10);
  const leaders = (/** @type {Cluster['keyspaces'][0]} */ { replicas }) => {
    const ids = replicas.filter((replica) => replica.leads).map((replica) => replica.node);
    return ids.length ? nodeList(ids) : '–';
  };
  const view = table(
    [
      { title: 'Keyspace', cell: ({ name }) => h('a', { href: href('keyspaces', { keyspace: name }) }, name) },
      { title: 'State', cell: ({ health }) => healthBadge(health) },
      { title: 'Replication', cell: ({ contract }) => contract.replication },
      { title: 'In a partition', cell: ({ contract }) => contract.on_partition },
      { title: 'Leader', cell: leaders },
      { title: 'Term', class: 'num', cell: ({ term }) => count(term) },
      { title: 'Lag', class: 'num', cell: ({ replicas }) => lag(summary(replicas)) },
      { title: 'Keys', class: 'num', cell: ({ keys }) => compact(keys) },
      { title: 'Size', class: 'num', cell: sizeOf },
    ],
    rows,
    { key: ({ name }) => name, label: 'Keyspaces', empty: 'The cluster has no keyspaces' },
  );
  return [view, bar];
}
