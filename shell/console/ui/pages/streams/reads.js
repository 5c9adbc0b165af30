// Reads that continue with the node's own copy while the node has no majority.
import { get, Problem, request } from '../../lib/api.js';
import { h } from '../../lib/dom.js';
import { notice } from '../../lib/ui.js';

/** Time after which a majority is tried again. */
const LOCAL_MS = 10_000;
let [failedAt, isLocal] = [0, false];

/** Most unavailable partitions that a notice names. */
const NAMED_MAX = 20;

/**
 * @param {string} url @param {Parameters<typeof get>[1]} [query] @param {AbortSignal} [signal]
 * @param {boolean} [isPartial] Whether the page shows `unavailableNotice`, so that partitions may be missing.
 * @returns {Promise<any>}
 */
export async function read(url, query, signal, isPartial = false) {
  if (Date.now() - failedAt > LOCAL_MS) {
    try {
      const data = await get(url, query, signal);
      isLocal = false;
      return data;
    } catch (error) {
      if (!(error instanceof Problem && ['NO_QUORUM', 'DEADLINE_EXCEEDED'].includes(error.code))) throw error;
      [failedAt, isLocal] = [Date.now(), true];
    }
  }
  const headers = { 'Quorate-Partial': String(isPartial) };
  return (await request('GET', url, { query: { ...query, read: 'eventual' }, headers, signal })).data;
}

/** @param {{stream: string, partition: number}[]} [unavailable] */
export function unavailableNotice(unavailable = []) {
  const names = unavailable.slice(0, NAMED_MAX).map((at) => `${at.stream}/${at.partition}`);
  const text = `The page lacks ${names.join(', ')}${unavailable.length > NAMED_MAX ? ', …' : '.'}`;
  return names.length > 0 && notice('warn', 'Partitions are unavailable', h('p', text));
}

export const localNotice = () =>
  isLocal && notice('warn', 'The node reaches no majority', h('p', 'The page shows its own copy, which may be stale.'));
