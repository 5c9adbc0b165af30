// Receipts: the guarantees that a response met.

import type { WireInteger } from './encoding.js';

export type Guarantee = 'linearizable' | 'causal' | 'bounded' | 'eventual' | 'provisional' | (string & {});

/** The guarantees of one response. The fields have the names of the HTTP API, and those of later releases are kept. */
export interface Receipt {
  keyspace: string;
  requested: Guarantee;
  delivered: Guarantee;
  /** A causal read with this token shows this response's state, or a newer state. */
  session: string;
  hlc: string;
  /** Set if the node serves without a majority. */
  degraded: { reason: string; since_ms: number } | null;
  /** Null if the response has no single revision, as with several shards. */
  revision: bigint | null;
  /** Maximum age of the data; null if no bound is known. */
  staleness_ms: number | null;
  acks: { required: number; got: number; durable: number; of: number };
  served_by: number;
  role: string;
  term: number;
  /** Attempts inside the cluster, not those of this client. */
  attempts: number;
  /** Whether an earlier request with the same idempotency key had the effect. */
  deduplicated: boolean;
  pending?: number;
  read_lease?: { left_ms: number; clock_drift_percent_max: number };
  hint?: string;
  siblings?: number;
  shards?: number;
  shard_numbers?: number[];
  phases_us?: Record<string, number>;
}

export type WireReceipt = Omit<Receipt, 'revision'> & { revision: WireInteger | null };

export function decodeReceipt(wire: WireReceipt): Receipt {
  const receipt = { ...wire, revision: wire.revision === null ? null : BigInt(wire.revision) };
  // Programs log receipts, and JSON.stringify rejects a bigint.
  return Object.defineProperty(receipt, 'toJSON', { value: () => wire });
}
