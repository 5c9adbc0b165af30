// Reads that continue with the node's own copy while the node has no majority.
import { get, Problem } from '../../lib/api.js';
import { h } from '../../lib/dom.js';
import { notice } from '../../lib/ui.js';

/** Time after which a majority is tried again. */
const LOCAL_MS = 10_000;
let [failedAt, isLocal] = [0, false];

/** @type {typeof get} */
export async function read(url, query, signal) {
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
  return get(url, { ...query, read: 'eventual' }, signal);
}

export const localNotice = () =>
  isLocal && notice('warn', 'The node reaches no majority', h('p', 'The page shows its own copy, which may be stale.'));
