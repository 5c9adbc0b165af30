// The request and the results of a transaction with compares.

import type { Channel } from './channel.js';
import { fromBase64, toText, type WireInteger, writeJson } from './encoding.js';
import { invalid } from './errors.js';
import { decodeItem, decodeVersion, type Item, type WireItem, withContent } from './items.js';
import { checkObject } from './options.js';
import { decodeReceipt, type Receipt, type WireReceipt } from './receipt.js';
import { decodePosition, type RecordPosition, type WirePosition } from './records.js';
import type { ReadOptions, Request, WriteOptions } from './request.js';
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
  /** Whether the operation's delayed record or schedule existed before. */
  found?: boolean;
  /** After a start, false if a run with its ID existed. */
  created?: boolean;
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

/** The answer to a transaction in a worker's request. */
export interface WireTransacted extends WireBranch {
  receipt: WireReceipt;
}

interface WireResult {
  put?: { mod_revision?: WireInteger };
  increment?: { mod_revision?: WireInteger; value: WireInteger };
  delete?: { mod_revision?: WireInteger; deleted: number };
  get?: { item: Omit<WireItem, 'key_base64'> | null };
  range?: { items: WireItem[]; next_base64: string | null };
  append?: WirePosition;
  put_delayed?: { found: boolean };
  move_delayed?: { found: boolean };
  cancel_delayed?: { found: boolean };
  put_schedule?: { found: boolean };
  delete_schedule?: { found: boolean };
  start?: { created: boolean };
  txn?: WireBranch;
}

export async function transact(
  channel: Channel,
  branches: Branches,
  options?: ReadOptions & WriteOptions,
  kind: Request['kind'] = 'write',
): Promise<Transacted> {
  const { json, receipt } = await channel.send<WireBranch>(txnRequest(branches, kind), options);
  return { ...decodeBranch(json), receipt };
}

export function decodeTransacted(wire: WireTransacted): Transacted {
  return { ...decodeBranch(wire), receipt: decodeReceipt(wire.receipt) };
}

/** The request goes to the leader of its first key. */
export function txnRequest(branches: Branches, kind: Request['kind']): Request {
  const body = writeJson(encodeBranches(branches));
  const key = /"key_base64":"([^"]+)"/.exec(body)?.[1];
  return { method: 'POST', path: '/txn', kind, body, key: key && fromBase64(key) };
}

export function encodeBranches(branches: Branches): object {
  if (typeof branches !== 'object' || !branches) {
    throw invalid('the branches are no object', 'pass { when, then }, or give a function to transaction');
  }
  checkObject('branches', branches);
  const { when = [], then = [], otherwise = [], ...unknown } = branches;
  // Without this check, misspelled compares would make the writes unconditional.
  const [field] = Object.keys(unknown);
  if (field) throw invalid(`a transaction has no field "${field}"`, 'use when, then and otherwise');
  return {
    compares: unwrap(when, 'compare'),
    then: unwrap(then, 'operation'),
    else: unwrap(otherwise, 'operation'),
  };
}

function unwrap<Kind extends string>(parts: readonly Record<Kind, object>[], kind: Kind): object[] {
  if (Array.isArray(parts) && parts.every((part) => part?.[kind])) return parts.map((part) => part[kind]);
  throw invalid(`a transaction needs an array of ${kind}s`, 'build each element with a function of txn');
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
  const delayed =
    wire.put_delayed ?? wire.move_delayed ?? wire.cancel_delayed ?? wire.put_schedule ?? wire.delete_schedule;
  if (delayed) result.found = delayed.found;
  if (wire.start) result.created = wire.start.created;
  if (wire.txn) result.nested = decodeBranch(wire.txn);
  return result;
}
