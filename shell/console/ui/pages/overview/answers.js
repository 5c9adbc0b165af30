// The answers at the top of the overview, the warnings, and the changes in progress.
import { disruptions, HEALTH_TONES, isOnlyPaused, keyspaceList, silentNodes, toneOf } from '../../lib/cluster.js';
import { h } from '../../lib/dom.js';
import { withCode } from '../../lib/explain.js';
import { capital, count, duration, list, nodeList, plural, sentence, time } from '../../lib/format.js';
import { href } from '../../lib/router.js';
import { card, empty, meter, toneIcon } from '../../lib/ui.js';

/** @typedef {[tone: string, title: string, text: import('../../lib/dom.js').Child]} Answer */

/** @type {Record<string, string>} */
const VERDICTS = { ok: 'Yes', at_risk: 'Yes, with fewer copies', impaired: 'Writes are impaired', unknown: 'Unknown' };

/** @param {any} cluster @returns {Answer} */
function safety({ health, nodes, problems, tolerance, split }) {
  if (split) return ['bad', 'No: the cluster is split', 'Neither side ever gets the writes of the other side.'];
  if (tolerance.failures === null)
    return ['bad', 'No majority in reach', `${health.says} Other nodes may have a majority on their side.`];
  if (health.state === 'outage') return ['bad', 'Shards are stopped', health.says];
  if (isOnlyPaused({ problems })) return ['warn', 'Paused for a reshard', health.says];
  if (health.state === 'ok' && nodes.length === 1) return ['warn', 'On one disk only', health.says];
  return [HEALTH_TONES[health.state], VERDICTS[health.state], health.says];
}

/** @param {{state: string, says: string, failures_tolerated: number?, keyspaces: any[]}} health @returns {Answer} */
function budget({ state, says, failures_tolerated: spare, keyspaces }) {
  if (state === 'unknown') return ['warn', 'Unknown', says];
  const weakest = keyspaces.filter((keyspace) => keyspace.failures_tolerated === spare).map(({ name }) => name);
  const names = keyspaceList(weakest);
  if (spare === null) return ['bad', 'No node', `Too much has failed already for ${names}.`];
  if (spare === 0) return ['warn', 'No node', `The next failure can stop writes to ${names}.`];
  const zones = [...new Set(keyspaces.flatMap((keyspace) => keyspace.vital_zones))];
  const vital = zones.length ? ` So can the loss of zone ${zones.join(' or ')}.` : '';
  return [vital ? 'warn' : 'ok', plural(spare, 'node'), `${spare + 1} failures can stop writes to ${names}.${vital}`];
}

/** The lag from which the server warns. */
const STANDBY_LAG_MS_MAX = 10_000;

/** @param {any} standby @returns {Answer} */
function copy(standby) {
  const { time_ms: timeMs, lag_ms: lagMs, slowest, partial, from_standby: isJudged, uncopied, switching } = standby;
  const { nodes, nodes_needed: needed, joining = [] } = standby;
  const lags = lagMs > STANDBY_LAG_MS_MAX;
  const whole = isJudged
    ? 'with whole transactions'
    : 'but only a standby node can tell whether transactions are whole';
  const transactions = partial.length ? `but transactions may be partial in ${keyspaceList(partial)}` : whole;
  const text = [
    timeMs == null
      ? 'A promotion could lose any write.'
      : `It has every write from before ${time(timeMs)}, ${transactions}.`,
    timeMs != null && needed > 1 && `That time needs ${needed} of the ${nodes.length} standby nodes.`,
    joining.length > 0 && `It waits for the first copy of ${plural(joining.length, 'node')}.`,
    lags && slowest && `The slowest copy is that of ${keyspaceList([slowest])}.`,
    uncopied.length > 0 && `It has no copy of ${keyspaceList(uncopied)} (Paxos or leaderless).`,
    switching && 'A switch is under way.',
  ];
  const tone = timeMs == null || lags || partial.length ? 'warn' : 'ok';
  return [tone, timeMs == null ? 'No complete copy yet' : `${duration(lagMs)} behind`, text.filter(Boolean).join(' ')];
}

/** The warnings as sentences. All suspicions of one node become one sentence. @param {{message: string}[]} listed */
function merged(listed) {
  const suspicion = /^node (\d+) suspects node (\d+), which has been silent for (\d+) ms/;
  const parsed = listed.map(({ message }) => suspicion.exec(message)?.slice(1).map(Number));
  return listed.flatMap(({ message }, at) => {
    const own = parsed[at];
    if (!own) return sentence(message);
    const same = parsed.flatMap((other) => (other?.[1] === own[1] ? [other] : []));
    if (same[0] !== own) return [];
    const who = `${nodeList(same.map(([by]) => by))} ${same.length > 1 ? 'have' : 'has'}`;
    return sentence(`${who} not heard from node ${own[1]} for ${duration(Math.min(...same.map(([, , ms]) => ms)))}`);
  });
}

/**
 * All warnings. A node that was silent from the start is never suspected, and a reshard's copy needs nobody.
 * @param {any} cluster
 */
function findings({ nodes, observer, warnings: listed }) {
  const isCopy = (/** @type {string} */ message) => message.startsWith('a reshard copies keyspace ');
  const texts = merged(listed.filter((/** @type {any} */ { message }) => !isCopy(message)));
  const isNamed = (/** @type {number} */ node) =>
    texts.some((text) => text.match(`(heard from|Standby) node ${node} `));
  const unnamed = silentNodes(nodes).filter((node) => !isNamed(node));
  return [...unnamed.map((node) => `Node ${observer} does not hear from node ${node}.`), ...texts];
}

/** @param {any} cluster @returns {Answer} */
function needs(cluster) {
  const { nodes, attention, health, problems, split, warnings_omitted: omitted } = cluster;
  if (split) return ['bad', 'Stop one side', withCode(sentence(split.message))];
  /** @type {[number, string][]} */
  const kinds = [
    [attention.lost_writes, 'lost write'],
    [attention.held, 'held write'],
    [attention.differences, 'difference'],
    [attention.siblings, 'sibling'],
  ];
  const items = kinds.filter(([n]) => n > 0).map(([n, noun]) => plural(n, noun));
  const texts = findings(cluster);
  const link = items.length > 0 && h('a', { href: href('attention') }, `Review ${list(items)}`);
  const waiting = plural(attention.pending, 'provisional write');
  const tone = attention.lost_writes ? 'bad' : toneOf(disruptions(cluster));
  const [silent, full] = [silentNodes(nodes), health.full_nodes];
  if (silent.length + full.length) {
    const steps = [
      silent.length > 0 && `Check the process and the network of the silent ${nodeList(silent)}. `,
      full.length > 0 && `Free disk space on ${nodeList(full)}. `,
      attention.pending > 0 && `This side holds ${waiting}. `,
    ];
    return [tone, capital(nodeList([...new Set([...silent, ...full])])), [steps, link]];
  }
  const [worst] = [...disruptions(cluster), ...problems];
  if (worst) return [tone, plural(problems.length, 'problem'), [withCode(sentence(worst.message)), ' ', link]];
  if (items.length) return [tone, items[0], link];
  if (attention.pending) return ['warn', waiting, 'Reconciliation starts by itself once a leader is in reach.'];
  if (texts.length) return ['warn', plural(texts.length + omitted, 'warning'), withCode(texts[0])];
  if (health.state !== 'ok') return ['warn', 'Unknown', health.says];
  const queues = h('a', { href: href('streams', { tab: 'groups' }) }, 'queues');
  const runs = h('a', { href: href('runs') }, 'runs');
  const unchecked = ['This page does not check ', queues, ' or ', runs, '.'];
  return ['ok', 'Nothing here', ['There is no warning, and no write waits for a decision. ', unchecked]];
}

/** @param {string} question @param {Answer} answer */
const tile = (question, [tone, title, text]) =>
  h(
    'section.card.answer',
    { class: tone },
    h('span.disc', toneIcon(tone)),
    h('div.grow', h('h2.muted', question), h('strong', title), h('p.muted', text)),
  );

/** @param {any} cluster */
export const answers = (cluster) =>
  h(
    'div.cols',
    tile('Is my data safe now?', safety(cluster)),
    tile('What can still fail?', budget(cluster.health)),
    tile('What needs me?', needs(cluster)),
    cluster.standby && tile('How current is the standby side?', copy(cluster.standby)),
  );

/** @param {any} cluster */
export function warnings(cluster) {
  const [listed, omitted] = [findings(cluster), cluster.warnings_omitted];
  if (!listed.length) return empty('No warnings', 'Stopped shards, silent nodes, slow links and full disks appear here.');
  const items = listed.map((text) => {
    const tone = cluster.split && text === sentence(cluster.split.message) ? 'bad' : 'warn';
    return h(`li.${tone}`, toneIcon(tone), h('span', withCode(text)));
  });
  return h('ul.findings', { tabindex: 0 }, items, omitted > 0 && h('li.muted', `${count(omitted)} more are omitted.`));
}

/** @param {string} text @param {number} progress */
const move = (text, progress) =>
  h('div', h('p.row', h('span.grow', text), `${Math.floor(progress * 100)} %`), meter(progress, text));

/**
 * @param {{
 *   nodes: any[], upgrade: any, changing: boolean, progress: number, problems: any[], standby?: any, reshards?: any[]
 * }} cluster
 */
export function changes({ nodes, upgrade, changing, progress: overall, problems, standby, reshards = [] }) {
  // All voters count as changing while any group gets its replicas, as the new shards of a reshard do.
  const moves = nodes
    .filter((node) => node.changing && node.membership !== 'voter' && !standby?.switching)
    .map(({ node, membership, progress }) =>
      move(`Node ${node} ${['leaving', 'lost'].includes(membership) ? 'leaves' : 'joins'} the cluster`, progress),
    );
  if (standby?.switching) moves.push(move('The primary and the standby side swap their roles', overall));
  for (const { message, progress } of reshards.filter(({ paused }) => !paused))
    moves.push(move(capital(message), progress?.rows ? 1 - progress.rows_left / progress.rows : 0));
  const pauses = problems.filter(({ cause }) => cause === 'reshard');
  if (changing && !moves.length && !pauses.length) moves.push(move('The shards get their replicas', overall));
  const releases = [...new Set(nodes.flatMap((node) => node.release ?? []))];
  const wait =
    upgrade.finalizes_in_s == null ? 'is not finalized' : `is due in ${duration(upgrade.finalizes_in_s * 1e3)}`;
  const notes = [
    ...pauses.map(({ message }) => `${message}.`),
    releases.length > 1 && `the nodes run the releases ${list(releases)}.`,
    upgrade.cluster_version < upgrade.newest_version &&
      `the upgrade to cluster version ${upgrade.newest_version} ${upgrade.held ? 'is held' : wait}.`,
  ].flatMap((note) => (note ? h('p', capital(note)) : []));
  return moves.length + notes.length > 0 && card('In progress', [moves, notes]);
}
