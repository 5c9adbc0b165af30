// The planner's prediction for the selected nodes and links.
import { h } from '../../lib/dom.js';
import { command, withCode } from '../../lib/explain.js';
import { capital, list, nodeList, plural } from '../../lib/format.js';
import { notice, toneIcon } from '../../lib/ui.js';

/**
 * Items with the same signature, in the order of their first appearance.
 * @param {any[]} items @param {(item: any) => unknown} sign
 */
function grouped(items, sign) {
  /** @type {Map<string, any[]>} */
  const groups = new Map();
  for (const item of items) {
    const signature = JSON.stringify(sign(item));
    if (!groups.get(signature)?.push(item)) groups.set(signature, [item]);
  }
  return [...groups.values()];
}

/** @param {string[]} names */
const few = (names) => list(names.length > 4 ? [...names.slice(0, 3), plural(names.length - 3, 'other')] : names);

/** @param {any[]} nodes Nodes that respond alike. */
function responses(nodes) {
  const outcomes = grouped(nodes[0].answers, ({ outcome, degraded }) => [outcome, degraded]).map((same) => {
    const { served, outcome, degraded } = same[0];
    const tone = degraded ? 'warn' : served ? 'ok' : 'bad';
    const operations = same.length === nodes[0].answers.length ? '' : `${list(same.map((a) => a.operation))}: `;
    const text = degraded ? `${outcome}, then ${degraded}` : outcome;
    return h('li', { class: tone }, toneIcon(tone), h('span', h('span.muted', operations), text));
  });
  return [h('dt', capital(nodeList(nodes.map(({ node }) => node)))), h('dd', h('ul.findings', outcomes))];
}

/** The effects on a keyspace, the worst first. Each has a tone, and the words before the keyspaces' names. */
const EFFECTS = [
  ['bad', 'Requests fail without a majority in'],
  ['bad', 'Requests may fail on every node in'],
  ['warn', 'Requests may fail on some of the remaining nodes in'],
  ['warn', 'Nodes without a majority serve only degraded in'],
  ['ok', 'The remaining nodes serve'],
];

/**
 * The index in `EFFECTS`.
 * @param {{sides: number[][], nodes: {node: number, answers: any[]}[], failures_tolerated: number?}} keyspace
 */
function effectOf({ sides, nodes, failures_tolerated: spare }) {
  const running = nodes.filter(({ node }) => sides.flat().includes(node));
  const failing = running.filter(({ answers }) => answers.some(({ served, degraded }) => !served && !degraded));
  if (failing.length === running.length) return spare === null ? 0 : 1;
  if (failing.length) return 2;
  return running.some(({ answers }) => answers.some(({ degraded }) => degraded)) ? 3 : 4;
}

/** @param {any} plan @param {number[]} lose @param {number[][]} cut */
export function prediction(plan, lose, cut) {
  const linkName = (/** @type {number[]} */ link) => `link ${link.join('–')}`;
  const faults = [lose.length ? [nodeList(lose)] : [], cut.map(linkName)].flat();
  const worstFirst = [...plan.keyspaces].sort((a, b) => effectOf(a) - effectOf(b));
  const effects = grouped(worstFirst, effectOf).map((same) => {
    const [tone, words] = EFFECTS[effectOf(same[0])];
    return notice(tone, `${words} ${few(same.map(({ keyspace }) => keyspace))}.`);
  });
  const sections = grouped(worstFirst, ({ says, nodes }) => [says, nodes]).map((same, index) =>
    h(
      'details',
      { key: `${faults} ${same[0].keyspace}`, open: !index || EFFECTS[effectOf(same[0])][0] !== 'ok' },
      h('summary', few(same.map(({ keyspace }) => keyspace))),
      h('dl.facts', grouped(same[0].nodes, ({ answers }) => answers).map(responses)),
      same[0].says.map((/** @type {string} */ text) => h('p.muted.small', text)),
    ),
  );
  return [
    h('p', h('strong', `If ${list(faults)} failed:`)),
    effects,
    plan.silent.length > 0 && h('p.muted', `The prediction also counts the silent ${nodeList(plan.silent)} as lost.`),
    plan.silent_links && h('p.muted', `The prediction includes the silent ${few(plan.silent_links.map(linkName))}.`),
    (plan.shard_risks ?? []).map((/** @type {string} */ risk) => notice('bad', risk)),
    plan.promotion && notice('warn', null, withCode(plan.promotion.join(' '))),
    sections,
    plan.not_planned.length > 0 && h('p.muted', `There is no prediction for ${few(plan.not_planned)}.`),
    command(
      'plan',
      lose.length > 0 && ['--lose', lose.join()],
      cut.map((link) => ['--cut', link.join('/')]),
    ),
  ];
}
