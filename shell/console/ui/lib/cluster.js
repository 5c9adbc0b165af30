// The response of `GET /v1/cluster`, as several pages use it.
import { get } from './api.js';
import { withCode } from './explain.js';
import { bytes, list, plural, sentence } from './format.js';
import { badge, notice } from './ui.js';

/** The health at a node that joins. */
const UNKNOWN = { state: 'unknown', says: 'This node does not know the shards yet.', keyspaces: [], full_nodes: [] };

/** The tone of each state of health. The server alone judges it. @type {Record<string, import('./ui.js').Tone>} */
export const HEALTH_TONES = { ok: 'ok', at_risk: 'warn', impaired: 'bad', outage: 'bad', unknown: 'warn' };

/** The API lists the shard of the cluster's metadata under this name, beside the keyspaces. */
const META = 'meta';
/** More keyspaces than this are counted instead of named. */
const NAMES_MAX = 3;

/** Names or counts keyspaces for a sentence. @param {string[]} names */
export function keyspaceList(names) {
  const real = names.filter((name) => name !== META);
  const parts = real.length > NAMES_MAX ? [plural(real.length, 'keyspace')] : real;
  return list(real.length < names.length ? [...parts, "the cluster's metadata"] : parts);
}

/** The problems that make requests fail or weaken them. @param {{problems: any[]}} cluster */
export const disruptions = ({ problems }) => problems.filter(({ serves }) => serves !== 'everything');

/** @param {{problems: any[]}} health Of the cluster, or of a keyspace. */
export const disruptionNotices = (health) =>
  disruptions(health).map((problem) => notice(toneOf([problem]), null, withCode(sentence(problem.message))));

/** A reshard's pause is intended. @param {{cause: string}[]} problems @returns {import('./ui.js').Tone} */
export const toneOf = (problems) => (problems.every(({ cause }) => cause === 'reshard') ? 'warn' : 'bad');

/** Whether pauses are the only disruptions. @param {{problems: any[]}} health */
export const isOnlyPaused = (health) => disruptions(health).length > 0 && toneOf(disruptions(health)) === 'warn';

/** @type {Record<string, string>} */
const SERVICES = { reads: 'refuses puts', provisional: 'degraded', everything: 'fewer copies' };

/** The state of a keyspace. @param {any} health */
export function healthBadge(health) {
  if (!health) return badge('unknown');
  if (isOnlyPaused(health)) return badge('paused for a reshard', 'warn');
  const [worst] = health.problems;
  const cause = worst?.cause === 'no_quorum' ? ': no majority in reach' : '';
  const stopped = `${health.stopped_shards} of ${plural(health.shards, 'shard')} stopped${cause}`;
  return badge(health.stopped_shards ? stopped : (SERVICES[worst?.serves] ?? 'serving'), HEALTH_TONES[health.state]);
}

/** The cluster's state, with each keyspace's details and health. Data and standby nodes get their own membership. */
export async function getCluster() {
  const cluster = await get('/v1/cluster');
  cluster.health ??= UNKNOWN;
  const judged = new Map(cluster.health.keyspaces.map((/** @type {any} */ health) => [health.name, health]));
  for (const [at, keyspace] of cluster.keyspaces.entries())
    Object.assign(keyspace, cluster.keyspace_details?.[at], { health: judged.get(keyspace.name) });
  cluster.problems = cluster.health.keyspaces.flatMap((/** @type {any} */ health) => health.problems);
  for (const node of cluster.nodes) {
    const hasJoined = node.membership === 'learner' && !node.changing;
    if (hasJoined && cluster.data_nodes?.includes(node.node))
      node.membership = cluster.standby?.nodes.includes(node.node) ? 'standby' : 'data node';
  }
  return cluster;
}

/** @param {any} node */
export const isSilent = (node) => node.silent || (!node.status && !node.reachable);

/** The numbers of the silent members. @param {any[]} nodes @returns {number[]} */
export const silentNodes = (nodes) =>
  nodes.filter((node) => node.membership !== 'invited' && isSilent(node)).map(({ node }) => node);

/** The size of a keyspace's keys and streams. @param {any} keyspace */
export function sizeOf(keyspace) {
  if (!keyspace) return bytes(null);
  return (keyspace.stream_bytes == null ? 'at least ' : '') + bytes(keyspace.bytes + (keyspace.stream_bytes ?? 0));
}
