// One keyspace as a grid: a row for each node, a column for each shard, and an arrow for each move.
import { h, s } from '../../lib/dom.js';
import { bytes, plural } from '../../lib/format.js';

/** @typedef {{node: number, state: string, bytes: number?}} Replica */
/** @typedef {{keyspace: string, shard: number, leader: number?, is_pinned: boolean, replicas: Replica[]}} Shard */
/** @typedef {{keyspace: string, shard: number, from: number[], to: number[], reason: string, message: string}} Move */
/** @typedef {{node: number, zone: string?, is_data: boolean, reachable: boolean}} PlacedNode */
/**
 * @typedef {{is_held: boolean, is_settled: boolean, nodes: PlacedNode[], shards: Shard[], moves: Move[],
 *   obstacles: {message: string}[]}} Placer
 */

const [ROW, ZONE, LABELS, TOTALS, TILE] = [32, 26, 130, 170, 22];

/** A leader is round, so that colour is not the only sign. @param {string} state */
const tile = (state) =>
  s('rect', { x: -TILE / 2, y: -TILE / 2, width: TILE, height: TILE, rx: state === 'leader' ? TILE / 2 : 5 });

export const legend = () =>
  ['leader', 'voter', 'joining', 'leaving'].map((state) =>
    h(
      'span.row.muted.small',
      s(
        'svg.shard-map',
        { width: 15, height: 15, viewBox: '-12 -12 24 24', 'aria-hidden': true },
        s('g', { 'data-replica': state }, tile(state)),
      ),
      state,
    ),
  );

/** The middle of each node's row, and the heading of each zone. @param {PlacedNode[]} nodes */
function layOut(nodes) {
  const zones = [...new Set(nodes.map((node) => node.zone))].sort();
  const [middles, headings] = [new Map(), /** @type {Element[]} */ ([])];
  let height = 0;
  for (const zone of zones) {
    if (zones.some(Boolean)) {
      height += ZONE;
      headings.push(s('text.zone', { y: height - 7 }, zone ? `Zone ${zone}` : 'No zone'));
    }
    for (const { node } of nodes.filter((other) => other.zone === zone)) {
      middles.set(node, height + ROW / 2);
      height += ROW;
    }
  }
  return { middles, headings, height };
}

/** The new shards of a reshard have an internal name. @param {string} name */
export const titleOf = (name) => name.replace(/~\d+$/, ' (new shards)');

/** @param {Placer} placer @param {string} name */
export function shardMap({ nodes, shards: all, moves }, name) {
  const shards = all.filter((shard) => shard.keyspace === name);
  const { middles, headings, height } = layOut(nodes);
  const column = Math.max(34, Math.min(64, Math.floor(800 / shards.length)));
  const x = (/** @type {number} */ shard) => LABELS + (shard + 0.5) * column;
  const width = LABELS + shards.length * column + TOTALS;

  /** @param {Shard} shard @param {Replica} replica */
  const drawReplica = ({ shard, leader, is_pinned }, { node, state, bytes: size }) => {
    const shown = state === 'voter' && node === leader ? 'leader' : state;
    const facts = [shown, size !== null && bytes(size), is_pinned && 'pinned', leader === null && 'no leader known'];
    return s(
      'g',
      { key: shard, class: leader === null && 'bad', 'data-replica': shown, transform: `translate(${x(shard)})` },
      s('title', `Shard ${shard} on node ${node}: ${facts.filter(Boolean).join(', ')}`),
      tile(shown),
      s('text', { y: 4 }, shard),
    );
  };
  const drawNode = (/** @type {PlacedNode} */ { node, is_data, reachable }) => {
    const own = shards.flatMap((shard) => shard.replicas.filter((r) => r.node === node).map((r) => ({ shard, r })));
    const size = bytes(reachable ? own.reduce((sum, { r }) => sum + (r.bytes ?? 0), 0) : null);
    const bound = reachable && own.some(({ r }) => r.bytes === null) ? '≥ ' : '';
    return s(
      'g',
      { key: node, class: !reachable && 'bad', 'data-node': node, transform: `translate(0 ${middles.get(node)})` },
      s('rect.band', { y: 1 - ROW / 2, width, height: ROW - 2, rx: 7 }),
      s('text.name', { x: 10, y: 4 }, `Node ${node}`),
      s('text', { x: 76, y: 4 }, reachable ? is_data && 'data' : 'silent'),
      own.map(({ shard, r }) => drawReplica(shard, r)),
      s('text.total', { x: width - 10, y: 4 }, `${plural(own.length, 'replica')}, ${bound}${size}`),
    );
  };
  const drawMove = (/** @type {Move} */ { shard, from, to, message }) => {
    const [start, end] = [middles.get(from[0]), middles.get(to[0])];
    if (start === undefined || end === undefined) return null;
    const [edge, bend] = [x(shard) + TILE / 2 + 1, x(shard) + column - TILE / 2];
    return s(
      'g.flight',
      { key: `move ${shard}` },
      s('title', message),
      s('path.course', { d: `M${edge} ${start}C${bend} ${start} ${bend} ${end} ${edge} ${end}` }),
      s('path', { d: `M${edge + 5} ${end - 4}l-5 4 5 4` }),
    );
  };
  return s(
    'svg.shard-map',
    { width, height, role: 'group', 'aria-label': `Shards of ${titleOf(name)}` },
    headings,
    nodes.map(drawNode),
    moves.filter((move) => move.keyspace === name).map(drawMove),
  );
}
