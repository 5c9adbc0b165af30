// The three answers at the top of the overview, the warnings, and the changes in progress.
import { isSilent, silentNodes } from '../../lib/cluster.js';
import { h } from '../../lib/dom.js';
import { withCode } from '../../lib/explain.js';
import { capital, count, duration, list, nodeList, plural, sentence } from '../../lib/format.js';
import { href } from '../../lib/router.js';
import { card, empty, meter, toneIcon } from '../../lib/ui.js';
import { lacksMajority } from './nodes.js';

/** @typedef {[tone: string, title: string, text: import('../../lib/dom.js').Child]} Answer */

/** @param {any[]} keyspaces */
const named = (keyspaces) =>
  keyspaces.length > 3 ? plural(keyspaces.length, 'keyspace') : list(keyspaces.map((keyspace) => keyspace.name));

/** @param {any[]} nodes */
const unhealthyNodes = (nodes) =>
  nodes.filter((node) => !isSilent(node) && node.status?.healthy === false).map(({ node }) => node);

/** @param {{nodes: any[], keyspaces: any[], tolerance: any, observer: number}} cluster @returns {Answer} */
function safety({ nodes, keyspaces, tolerance, observer }) {
  const members = nodes.filter((node) => node.membership !== 'invited');
  const silent = silentNodes(nodes);
  const unhealthy = unhealthyNodes(nodes);
  const leaderless = keyspaces.filter((keyspace) => keyspace.shards_without_leader > 0);
  const degraded = keyspaces.filter((keyspace) => keyspace.replicas.some((/** @type {any} */ r) => r.degraded));
  const silence = silent.length ? `Node ${observer} does not hear from ${nodeList(silent)}. ` : '';
  if (tolerance.failures === null)
    return ['bad', 'No majority in reach', `${silence}Other nodes may have a majority on their side.`];
  if (keyspaces.some(lacksMajority))
    return ['bad', 'A majority is missing', `${silence}Shards of ${named(keyspaces.filter(lacksMajority))} have none.`];
  if (leaderless.length)
    return ['bad', 'A leader is missing', `${silence}Writes to ${named(leaderless)} have to wait.`];
  if (degraded.length) return ['warn', 'Partly degraded', `Some writes to ${named(degraded)} are only provisional.`];
  if (silent.length) return ['warn', 'Yes, with fewer copies', `${silence}A majority serves requests.`];
  if (unhealthy.length) return ['warn', 'Not on every node', `The health check fails on ${nodeList(unhealthy)}.`];
  if (members.length === 1) return ['warn', 'On one disk only', 'The node serves requests, but has no replica.'];
  return ['ok', 'Yes', `All ${members.length} nodes respond, and no keyspace lacks a leader.`];
}

/** @param {{failures: number | null, says: string}} tolerance @returns {Answer} */
function budget({ failures, says }) {
  if (failures) return ['ok', plural(failures, 'node'), says];
  return failures === 0 ? ['warn', 'No node', says] : ['bad', 'Unknown from here', says];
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

/** All warnings. A node that was silent from the start is never suspected. @param {any} cluster */
function findings({ nodes, observer, warnings: listed }) {
  const texts = merged(listed);
  const unnamed = silentNodes(nodes).filter((node) => !texts.some((text) => text.includes(`heard from node ${node} `)));
  return [...unnamed.map((node) => `Node ${observer} does not hear from node ${node}.`), ...texts];
}

/** @param {any} cluster @returns {Answer} */
function needs(cluster) {
  const { nodes, attention, tolerance, warnings_omitted: omitted } = cluster;
  /** @type {[number, string][]} */
  const kinds = [
    [attention.lost_writes, 'lost write'],
    [attention.held, 'held write'],
    [attention.differences, 'difference'],
    [attention.siblings, 'sibling'],
  ];
  const items = kinds.filter(([n]) => n > 0).map(([n, noun]) => plural(n, noun));
  const total = findings(cluster).length + omitted;
  const link = items.length > 0 && h('a', { href: href('attention') }, `Review ${list(items)}`);
  const waiting = plural(attention.pending, 'provisional write');
  if (tolerance.failures === null) {
    const pending = attention.pending ? ` This side holds ${waiting}.` : '';
    return ['bad', 'The silent nodes', [`Check their processes and the network.${pending} `, link]];
  }
  const [silent, unhealthy] = [silentNodes(nodes), unhealthyNodes(nodes)];
  if (silent.length + unhealthy.length) {
    const steps = [
      silent.length > 0 && `Check the process and the network of the silent ${nodeList(silent)}. `,
      unhealthy.length > 0 && `The health check fails on ${nodeList(unhealthy)}. `,
    ];
    return [attention.lost_writes ? 'bad' : 'warn', capital(nodeList([...silent, ...unhealthy])), [steps, link]];
  }
  if (items.length) return [attention.lost_writes ? 'bad' : 'warn', items[0], link];
  if (attention.pending) return ['warn', waiting, 'Reconciliation starts by itself once a leader is in reach.'];
  if (total) return ['warn', plural(total, 'warning'), 'No write waits for a decision.'];
  return ['ok', 'Nothing', 'There is no warning, and no write waits for a decision.'];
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
    tile('What can still fail?', budget(cluster.tolerance)),
    tile('What needs me?', needs(cluster)),
  );

/** @param {any} cluster */
export function warnings(cluster) {
  const [listed, omitted] = [findings(cluster), cluster.warnings_omitted];
  if (!listed.length) return empty('No warnings', 'Silent nodes, lagging replicas and full disks appear here.');
  const items = listed.map((text) => h('li.warn', toneIcon('warn'), h('span', withCode(text))));
  return h('ul.findings', { tabindex: 0 }, items, omitted > 0 && h('li.muted', `${count(omitted)} more are omitted.`));
}

/** @param {{nodes: any[], upgrade: any}} cluster */
export function changes({ nodes, upgrade }) {
  const moves = nodes
    .filter((node) => node.changing)
    .map(({ node, membership, progress }) => {
      const text = `Node ${node} ${['leaving', 'lost'].includes(membership) ? 'leaves' : 'joins'} the cluster`;
      return h('div', h('p.row', h('span.grow', text), `${Math.floor(progress * 100)} %`), meter(progress, text));
    });
  const releases = [...new Set(nodes.flatMap((node) => node.release ?? []))];
  const wait =
    upgrade.finalizes_in_s == null ? 'is not finalized' : `is due in ${duration(upgrade.finalizes_in_s * 1e3)}`;
  const notes = [
    releases.length > 1 && `the nodes run the releases ${list(releases)}.`,
    upgrade.cluster_version < upgrade.newest_version &&
      `the upgrade to cluster version ${upgrade.newest_version} ${upgrade.held ? 'is held' : wait}.`,
  ].flatMap((note) => (note ? h('p', capital(note)) : []));
  return moves.length + notes.length > 0 && card('In progress', [moves, notes]);
}
