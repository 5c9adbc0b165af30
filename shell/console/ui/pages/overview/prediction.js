// The planner's prediction for the selected nodes and links.
import { h } from '../../lib/dom.js';
import { command } from '../../lib/explain.js';
import { capital, list, nodeList, plural } from '../../lib/format.js';
import { toneIcon } from '../../lib/ui.js';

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

/** @param {any} plan @param {number[]} lose @param {number[][]} cut */
export function prediction(plan, lose, cut) {
  const faults = [lose.length ? [nodeList(lose)] : [], cut.map((link) => `link ${link.join('–')}`)].flat();
  const sections = grouped(plan.keyspaces, ({ says, nodes }) => [says, nodes]).map((same, index) =>
    h(
      'details',
      { open: !index },
      h('summary', few(same.map(({ keyspace }) => keyspace))),
      h('dl.facts', grouped(same[0].nodes, ({ answers }) => answers).map(responses)),
      same[0].says.map((/** @type {string} */ text) => h('p.muted.small', text)),
    ),
  );
  return [
    h('p', h('strong', `Without ${list(faults)}. `), h('span.muted', 'The cluster is not changed.')),
    plan.silent.length > 0 && h('p.muted', `The prediction also counts the silent ${nodeList(plan.silent)} as lost.`),
    (plan.shard_risks ?? []).map((/** @type {string} */ risk) => h('p', h('strong', risk))),
    sections,
    plan.not_planned.length > 0 && h('p.muted', `There is no prediction for ${few(plan.not_planned)}.`),
    command(
      'plan',
      lose.length > 0 && ['--lose', lose.join()],
      cut.map((link) => ['--cut', link.join('/')]),
    ),
  ];
}
