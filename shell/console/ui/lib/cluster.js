// The response of `GET /v1/cluster`, as several pages use it.
import { get } from './api.js';
import { bytes } from './format.js';

/** The cluster's state. Each keyspace includes its details, and data nodes have their own membership. */
export async function getCluster() {
  const cluster = await get('/v1/cluster');
  for (const [at, keyspace] of cluster.keyspaces.entries()) Object.assign(keyspace, cluster.keyspace_details?.[at]);
  for (const node of cluster.nodes) {
    const hasJoined = node.membership === 'learner' && !node.changing;
    if (hasJoined && cluster.data_nodes?.includes(node.node)) node.membership = 'data node';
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
