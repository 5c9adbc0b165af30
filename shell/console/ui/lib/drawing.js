// The drawing of a cluster: nodes on an ellipse, the links between them, and an outline around each group.
import { ICONS, pressable, s } from './dom.js';

/**
 * @typedef {object} DrawnNode
 * @property {number} id
 * @property {string} text State in a word or two.
 * @property {string} label Description for the tooltip and for screen readers.
 * @property {'ok' | 'leader' | 'warn' | 'paused' | 'down' | 'absent'} state
 * @property {boolean} [selected]
 */
/**
 * @typedef {object} DrawnLink
 * @property {'ok' | 'slow' | 'cut' | 'unknown'} state
 * @property {string} label
 * @property {string} [text]
 * @property {boolean} [severed] Whether the link crosses a partition.
 * @property {boolean} [selected]
 */
/** @typedef {{label?: string, tone?: string, nodes: DrawnNode[]}} Group A zone, or a side of a partition. */
/** @typedef {number[]} Point */

const [CARD_WIDTH, CARD_HEIGHT] = [116, 44];
/** Space between two groups, as a part of the space between two nodes. */
const GROUP_GAP = 0.6;
const SYMBOLS = {
  ok: ICONS.check,
  leader: 'm2.5 5 3 2.5L8 3l2.5 4.5 3-2.5-1 7.5h-9z',
  warn: 'M8 3.5v5.5m0 3.2v.1',
  paused: ICONS.pause,
  down: ICONS.cross,
  absent: ICONS.clock,
};

/** Centres of the nodes. The first of several groups is on the left. @param {Group[]} groups @param {Point} size */
function place(groups, [width, height]) {
  const total = groups.flatMap((group) => group.nodes).length;
  const gap = groups.length > 1 ? GROUP_GAP : 0;
  const step = (2 * Math.PI) / (total + gap * groups.length);
  let angle = total === 2 ? Math.PI : -Math.PI / 2;
  if (gap) angle = Math.PI - (step * (groups[0].nodes.length - 1)) / 2;
  const points = groups.flatMap(({ nodes }, group) => {
    // The left group reads from top to bottom, as the others do.
    const arc = (gap && !group ? nodes.toReversed() : nodes).map((node, index) => ({ node, at: angle + index * step }));
    angle += (nodes.length + gap) * step;
    return arc.map(({ node, at }) => ({ node, x: Math.cos(at), y: Math.sin(at) }));
  });
  /** Stretches one coordinate over the available space. @param {'x' | 'y'} axis @param {number} space */
  const fit = (axis, space) => {
    const values = points.map((point) => point[axis]);
    const [low, high] = [Math.min(...values), Math.max(...values)];
    return (/** @type {number} */ v) => (high - low < 0.01 ? 0 : Math.round(((v - low) / (high - low) - 0.5) * space));
  };
  const x = fit('x', Math.min(width - CARD_WIDTH - 40, height * (gap ? 2.3 : 1.5)));
  const y = fit('y', height - CARD_HEIGHT - (groups.some((group) => group.label) ? 88 : 36));
  // Two groups have both labels above them.
  const shift = groups.length === 2 ? 8 : 0;
  return new Map(points.map((point) => [point.node.id, [x(point.x), y(point.y) + shift]]));
}

/** Convex hull. @param {Point[]} points */
function hull(points) {
  const half = (/** @type {Point[]} */ sorted) => {
    /** @type {Point[]} */
    const chain = [];
    for (const [x, y] of sorted) {
      while (chain.length > 1) {
        const [[ax, ay], [bx, by]] = chain.slice(-2);
        if ((bx - ax) * (y - ay) > (by - ay) * (x - ax)) break;
        chain.pop();
      }
      chain.push([x, y]);
    }
    return chain.slice(0, -1);
  };
  const sorted = [...points].sort((a, b) => a[0] - b[0] || a[1] - b[1]);
  return [...half(sorted), ...half(sorted.reverse())];
}

/** @param {Group} group @param {Point[]} centres */
function drawGroup({ label, tone }, centres) {
  const [dx, dy] = [CARD_WIDTH / 2 - 6, CARD_HEIGHT / 2 - 6];
  const corners = centres.flatMap(([x, y]) => [-dx, dx].flatMap((a) => [-dy, dy].map((b) => [x + a, y + b])));
  const isBelow = centres.every(([, y]) => y > 10);
  const [x, y] = [...centres].sort((a, b) => (isBelow ? b[1] - a[1] : a[1] - b[1]))[0];
  return s(
    'g.group',
    { class: tone },
    s('polygon', { points: hull(corners).join(' ') }),
    s('text', { x, y: y + (isBelow ? 50 : -42) }, label),
  );
}

/**
 * Chooses the place of each link's mark: near the middle, and clear of nodes, other marks and other links.
 * @param {Point[][]} lines @param {Point[]} centres
 */
function placeMarks(lines, centres) {
  /** Centres with half of their width and height. */
  const taken = centres.map(([x, y]) => [x, y, CARD_WIDTH / 2, CARD_HEIGHT / 2]);
  return lines.map((line) => {
    const [[x1, y1], [x2, y2]] = line;
    const cost = (/** @type {Point} */ [x, y]) => {
      const covered = taken.filter(([a, b, dx, dy]) => Math.abs(x - a) < dx + 26 && Math.abs(y - b) < dy + 11);
      const crossed = lines.filter(
        ([[a, b], [c, d]]) => Math.abs((c - a) * (y - b) - (d - b) * (x - a)) < 14 * Math.hypot(c - a, d - b),
      );
      return covered.length * 10 + crossed.length;
    };
    const best = [0.5, 0.43, 0.57, 0.36, 0.64, 0.29, 0.71, 0.22, 0.78]
      .map((part) => [Math.round(x1 + (x2 - x1) * part), Math.round(y1 + (y2 - y1) * part)])
      .reduce((a, b) => (cost(b) < cost(a) ? b : a));
    taken.push([...best, 26, 9]);
    return best;
  });
}

/**
 * @param {DrawnLink} link @param {Point[]} line @param {Point} mark @param {string} key
 * @param {() => unknown} action
 */
function drawLink({ state, label, text, selected, severed }, line, mark, key, action) {
  const d = `M${line.join('L')}`;
  const half = text ? text.length * 3.1 + 7 : 9;
  return s(
    'g.link',
    { key, class: state, 'data-link': key, 'aria-label': label, 'aria-pressed': selected, ...pressable(action) },
    s('title', label),
    s('path.reach', { d }),
    s('path.wire', { d }),
    s(
      'g.mark',
      { class: !text && !selected && (state !== 'cut' || severed) && 'hint', transform: `translate(${mark})` },
      s('rect', { x: -half, y: -9, width: 2 * half, height: 18, rx: 9 }),
      text ? s('text', { y: 3.7 }, text) : s('path', { d: 'm-3-3 6 6m0-6-6 6' }),
    ),
  );
}

/** @param {DrawnNode} node @param {Point} centre @param {() => unknown} action */
function drawNode({ id, state, text, label, selected }, [x, y], action) {
  const transform = `translate(${x - CARD_WIDTH / 2} ${y - CARD_HEIGHT / 2})`;
  const attributes = { key: id, class: state, 'data-node': id, 'aria-label': label, 'aria-pressed': !!selected };
  return s(
    'g.node',
    { ...attributes, transform, ...pressable(action) },
    s('title', label),
    s('rect', { width: CARD_WIDTH, height: CARD_HEIGHT, rx: 10 }),
    s('circle', { cx: 21, cy: 22, r: 12 }),
    s('path', { d: SYMBOLS[state], transform: 'translate(14 15) scale(.875)' }),
    s('text.name', { x: 40, y: 19.5 }, `Node ${id} `),
    s('text', { x: 40, y: 33.5 }, text),
  );
}

/** A crack between two sides. @param {Point[]} left @param {Point[]} right @param {number} height */
function drawRift(left, right, height) {
  const x = (Math.max(...left.map(([a]) => a)) + Math.min(...right.map(([a]) => a))) / 2;
  const top = 36 - height / 2;
  const bends = [0, -6, 7, -8, 6, -7, 8, -5, 0].map((dx, index) => [x + dx, top + (index * (height - 52)) / 8]);
  const d = `M${bends.join('L')}`;
  return s('g.group.rift.bad', s('path', { d }), s('path', { d }), s('text', { x, y: top - 9 }, 'Partition'));
}

/**
 * @param {object} cluster
 * @param {Group[]} cluster.groups
 * @param {boolean} [cluster.partitioned] Whether the groups are the sides of a partition.
 * @param {number} cluster.width Available width in pixels.
 * @param {number} cluster.height Height for up to five nodes.
 * @param {(a: number, b: number) => DrawnLink | null} cluster.link
 * @param {(node: number) => unknown} cluster.onnode
 * @param {(a: number, b: number) => unknown} cluster.onlink
 */
export function drawing({ groups, width, height, link, onnode, onlink, partitioned = false }) {
  const nodes = groups.flatMap((group) => group.nodes).sort((a, b) => a.id - b.id);
  const extra = Math.max(nodes.length - 5, 0);
  const size = [Math.max(width, nodes.length > 3 ? 420 + extra * 50 : 340), height + extra * 36];
  const centres = place(groups, size);
  const at = (/** @type {DrawnNode} */ node) => centres.get(node.id) ?? [0, 0];
  const [left, right] = groups.map((group) => group.nodes);
  const isSplit = partitioned && groups.length === 2;
  const pairs = nodes.flatMap((a, n) => nodes.slice(n + 1).flatMap((b) => (link(a.id, b.id) ? [[a, b]] : [])));
  const lines = pairs.map((pair) => pair.map(at));
  const marks = placeMarks(lines, [...centres.values()]);
  const links = pairs.map(([from, to], index) => {
    const [a, b] = [from.id, to.id];
    const drawn = link(a, b);
    return (
      drawn &&
      drawLink(
        { ...drawn, severed: isSplit && left.includes(from) !== left.includes(to) },
        lines[index],
        marks[index],
        `${a}-${b}`,
        () => onlink(a, b),
      )
    );
  });
  const outlines = groups.map((group) => group.label && drawGroup(group, group.nodes.map(at)));
  const cards = nodes.map((node) => drawNode(node, at(node), () => onnode(node.id)));
  const viewBox = [-size[0] / 2, -size[1] / 2, ...size].join(' ');
  return s(
    'svg.drawing',
    { viewBox, role: 'group', 'aria-label': 'Nodes and links', class: extra && 'dense' },
    s('g', outlines),
    links,
    isSplit && drawRift(left.map(at), right.map(at), size[1]),
    cards,
  );
}
