// The request and the results of a transaction with compares.

import type { Channel } from './channel.js';
import { fromBase64, toText, type WireInteger, writeJson } from './encoding.js';
import { invalid } from './errors.js';
import { decodeItem, decodeVersion, type Item, type WireItem, withContent } from './items.js';
import type { Receipt } from './receipt.js';
import { decodePosition, type RecordPosition, type WirePosition } from './records.js';
import type { WriteOptions } from './request.js';
import type { Branches } from './txn.js';

/** The result of one operation, with the fields of its kind. */
export interface OperationResult {
  /** The revision of a put, an increment, or a delete that removed a key. */
  modRevision?: bigint;
  /** The sum after an increment. */
  number?: bigint;
  /** The value of a get, if the key exists. */
  item?: Omit<Item, 'key'>;
  /** The keys of a list, and the first key beyond its limit. */
  items?: Item[];
  next?: string;
  deleted?: number;
  appended?: RecordPosition;
  nested?: BranchResult;
}

export interface BranchResult {
  /** Whether all compares held, so that `then` ran. */
  succeeded: boolean;
  results: OperationResult[];
}

export interface Transacted extends BranchResult {
  receipt: Receipt;
}

interface WireBranch {
  succeeded: boolean;
  responses: WireResult[];
}

interface WireResult {
  put?: { mod_revision?: WireInteger };
  increment?: { mod_revision?: WireInteger; value: WireInteger };
  delete?: { mod_revision?: WireInteger; deleted: number };
  get?: { item: Omit<WireItem, 'key_base64'> | null };
  range?: { items: WireItem[]; next_base64: string | null };
  append?: WirePosition;
  txn?: WireBranch;
}

export async function transact(channel: Channel, branches: Branches, options?: WriteOptions): Promise<Transacted> {
  const body = writeJson(encodeBranches(branches));
  const { json, receipt } = await channel.send<WireBranch>(
    { method: 'POST', path: '/txn', kind: 'write', body },
    options,
  );
  return { ...decodeBranch(json), receipt };
}

export function encodeBranches({ when = [], then = [], otherwise = [], ...unknown }: Branches): object {
  // Without this check, misspelled compares would make the writes unconditional.
  const [field] = Object.keys(unknown);
  if (field) throw invalid(`a transaction has no field "${field}"`, 'use when, then and otherwise');
  return {
    compares: when.map(({ compare }) => compare),
    then: then.map(({ operation }) => operation),
    else: otherwise.map(({ operation }) => operation),
  };
}

function decodeBranch({ succeeded, responses }: WireBranch): BranchResult {
  return { succeeded, results: responses.map(decodeResult) };
}

function decodeResult(wire: WireResult): OperationResult {
  const result: OperationResult = {};
  const revision = (wire.put ?? wire.increment ?? wire.delete)?.mod_revision;
  if (revision) result.modRevision = BigInt(revision);
  if (wire.increment) result.number = BigInt(wire.increment.value);
  if (wire.delete) result.deleted = wire.delete.deleted;
  if (wire.get?.item) {
    const { key: _, ...revisions } = decodeVersion({ key_base64: '', ...wire.get.item });
    result.item = withContent(revisions, fromBase64(wire.get.item.value_base64 ?? ''));
  }
  if (wire.range) result.items = wire.range.items.map(decodeItem);
  if (wire.range?.next_base64) result.next = toText(fromBase64(wire.range.next_base64));
  if (wire.append) result.appended = decodePosition(wire.append);
  if (wire.txn) result.nested = decodeBranch(wire.txn);
  return result;
}
