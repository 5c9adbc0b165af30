// Reads of any number of independent keys, in as many requests as a node's limits need.

import type { Channel } from './channel.js';
import { type Bytes, fromBase64, toBase64, writeJson } from './encoding.js';
import { hasCode } from './errors.js';
import { decodeVersion, type Entry, type WireItem, withContent } from './items.js';
import { checkArray, checkOptions, READ_OPTIONS } from './options.js';
import { decodeReceipt, type WireReceipt } from './receipt.js';
import type { ReadOptions } from './request.js';
import { countdown } from './scope.js';

/** Most keys that a node accepts in one step of a pipeline. */
const STEP_KEYS_MAX = 1024;
/** Size of a step's keys in base64 that stays below a pipeline's limit of 1 MiB. */
const STEP_BYTES_MAX = 768 * 1024;

type WireEntry = WireItem & { receipt: WireReceipt };

/** A node's refusal of large values has no reason of its own, so a refused step is halved. */
export async function getMany(channel: Channel, keys: readonly Bytes[], options: ReadOptions): Promise<Entry[]> {
  checkOptions(options, READ_OPTIONS);
  checkArray('keys', keys);
  const leftMs = countdown(options.timeoutMs ?? channel.transport.timeoutMs);
  const names = keys.map(toBase64);
  const [distinct, found] = [[...new Set(names)], new Map<string, WireEntry>()];
  for (let done = 0, countMax = STEP_KEYS_MAX; done < distinct.length;) {
    const step = fitting(distinct.slice(done, done + countMax));
    const body = writeJson({ get: step.map((base64) => ({ base64 })) });
    const request = { method: 'POST', path: '/pipeline', kind: 'read', body, lacksReceipt: true } as const;
    try {
      const { json } = await channel.send<{ steps: WireEntry[][] }>(request, { ...options, timeoutMs: leftMs() });
      for (const entry of json.steps.flat()) found.set(entry.key_base64, entry);
      done += step.length;
    } catch (error) {
      if (step.length === 1 || !hasCode(error, 'INVALID_ARGUMENT')) throw error;
      countMax = Math.floor(step.length / 2);
    }
  }
  return names.map((name) => decodeEntry(found.get(name) as WireEntry));
}

/** Returns the leading keys that fit into one request. A single key always does. */
function fitting(names: string[]): string[] {
  let bytes = 0;
  return names.filter((name, at) => {
    bytes += name.length;
    return at === 0 || bytes <= STEP_BYTES_MAX;
  });
}

function decodeEntry(wire: WireEntry): Entry {
  const fields = { ...decodeVersion(wire), receipt: decodeReceipt(wire.receipt) };
  if (wire.value_base64 === undefined) return { exists: false, ...fields };
  return withContent({ exists: true, ...fields }, fromBase64(wire.value_base64));
}
