// Nodes, links and sides of `GET /lab/state`, for the drawing.

/** @typedef {{nodes: any[], links: any[], faults: any[], leaders: Record<string, number?>}} State */

/**
 * The link between two nodes, with the faults that cut it.
 * @param {State} state @param {number} a @param {number} b
 * @returns {import('../../lib/drawing.js').DrawnLink & {cuts: number[]}}
 */
export function linkOf({ nodes, links, faults }, a, b) {
  const both = links.filter(({ from, to }) => (from === a && to === b) || (from === b && to === a));
  const cut = both.filter((link) => link.cut);
  const cuts = faults
    .filter(({ id, kind }) => kind.startsWith('cut') && cut.some((link) => link.faults.includes(id)))
    .map(({ id }) => id);
  if (cut.length) {
    const text = cut.length === 1 ? `${cut[0].from} ↛ ${cut[0].to}` : undefined;
    return {
      state: 'cut',
      text,
      label: `Link ${a}–${b} is cut${text ? ` one way, ${text}` : ''}. End the fault`,
      cuts,
    };
  }
  const label = `Cut link ${a}–${b}`;
  if (both.some((link) => link.slow)) return { state: 'slow', text: 'slow', label: `${label}, which is slow`, cuts };
  const isIdle = nodes.some(({ node, process }) => (node === a || node === b) && process !== 'up');
  return { state: isIdle ? 'unknown' : 'ok', label, cuts };
}

/** Sets of nodes that have no working link to each other, smallest first. @param {State} state */
function components(state) {
  /** @type {any[][]} */
  let found = [];
  for (const next of state.nodes) {
    const reached = found.filter((side) => side.some(({ node }) => linkOf(state, node, next.node).state !== 'cut'));
    found = [...found.filter((side) => !reached.includes(side)), [...reached.flat(), next]];
  }
  return found.map((side) => side.sort((a, b) => a.node - b.node)).sort((a, b) => a.length - b.length);
}

/**
 * @param {State} state @param {number | undefined} selected @param {string} keyspace Its leader gets the crown.
 * @returns {import('../../lib/drawing.js').Group[]}
 */
export function sides(state, selected, keyspace) {
  const votes = (/** @type {any} */ { membership }) => membership === 'voter';
  const total = state.nodes.filter(votes).length;
  return components(state).map((side, _, all) => {
    const running = side.filter(votes).filter(({ process }) => process === 'up').length;
    const isMajority = running * 2 > total;
    const nodes = side.map(({ node, process, membership }) => {
      /** The first condition that holds is the state. @type {[boolean, any, string][]} */
      const states = [
        [membership === 'none', process === 'up' ? 'absent' : 'down', 'no member'],
        [process === 'down', 'down', 'killed'],
        [process === 'paused', 'paused', 'paused'],
        [membership === 'standby', isMajority ? 'ok' : 'warn', 'standby'],
        [!isMajority, 'warn', 'no majority'],
        [node === state.leaders[keyspace], 'leader', 'leader'],
        [state.leaders[keyspace] == null, 'ok', 'running'],
      ];
      const [, look, text] = states.find(([holds]) => holds) ?? [true, 'ok', 'follower'];
      return { id: node, state: look, text, label: `Node ${node}: ${text}`, selected: node === selected };
    });
    const share = `${isMajority ? 'Majority' : 'Minority'}: ${running} of ${total}`;
    const label = side.some(votes) ? share : 'No voters';
    return all.length > 1 ? { label, tone: isMajority ? 'ok' : 'warn', nodes } : { nodes };
  });
}
