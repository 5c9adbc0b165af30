// Typed values. The nodes apply the operations, so the changes of concurrent clients all count.

import type { Channel } from './channel.js';
import {
  type Bytes,
  exact,
  fromBase64,
  type Integer,
  segment,
  toBase64,
  toBytes,
  toText,
  type WireInteger,
  writeJson,
} from './encoding.js';
import { hasCode, invalid } from './errors.js';
import { checkArray } from './options.js';
import type { Receipt } from './receipt.js';
import { type ConditionalOptions, condition, type Query, type ReadOptions } from './request.js';

export interface Result<T> {
  value: T;
  /** The key's `modRevision`; 0 if the key does not exist. */
  revision: bigint;
  receipt: Receipt;
}

export interface ScoreOptions extends ReadOptions {
  min?: number;
  max?: number;
  skip?: number;
  /** The default and maximum is 1000. */
  limit?: number;
  descending?: boolean;
}

export type Field = string | bigint | Set<string>;

type WireBytes = string | { base64: string };
type WireField = { field: WireBytes } & (
  | { kind: 'counter'; value: WireInteger }
  | { kind: 'set'; value: WireBytes[] }
  | { kind: 'register'; value: WireBytes }
);

/** The response to an operation has those fields that concern the operation. */
interface WireAnswer {
  value: WireInteger;
  added: number;
  removed: number;
  existed: boolean;
  score: WireInteger;
  siblings: number;
  context: string;
}

const encode = (bytes: Bytes): WireBytes => ({ base64: toBase64(bytes) });
function encodeAll(members: readonly Bytes[]): WireBytes[] {
  checkArray('members', members);
  return members.map(encode);
}

const decode = (wire: WireBytes): string => (typeof wire === 'string' ? wire : toText(fromBase64(wire.base64)));

abstract class TypedValue {
  readonly #path: string;

  constructor(
    private readonly channel: Channel,
    private readonly key: Bytes,
    private readonly kind: string,
  ) {
    this.#path = `/values/${segment(key)}`;
  }

  protected async apply<T>(
    operation: object,
    pick: (answer: WireAnswer) => T,
    options: ConditionalOptions = {},
  ): Promise<Result<T>> {
    const body = writeJson({ operations: [operation] });
    const { json, receipt } = await this.channel.send<{ answers: [WireAnswer]; revision: WireInteger | null }>(
      {
        method: 'POST',
        path: this.#path,
        kind: 'write',
        headers: condition(options),
        body,
        key: this.key,
        takes: ['ifRevision'],
      },
      options,
    );
    return { value: pick(json.answers[0]), revision: BigInt(json.revision ?? 0), receipt };
  }

  /** `pick` gets no fields if the key is missing. */
  protected async read<W, T>(query: Query, pick: (wire: Partial<W>) => T, options?: ReadOptions): Promise<Result<T>> {
    try {
      type Wire = W & { kind?: string; mod_revision: WireInteger };
      const { json, receipt } = await this.channel.get<Wire>(this.#path, query, options, {
        key: this.key,
        takes: query.part === 'scores' ? ['min', 'max', 'skip', 'limit', 'descending'] : undefined,
      });
      if (json.kind && json.kind !== this.kind) {
        throw invalid(`the keyspace has values = ${json.kind}`, `use a keyspace with values = ${this.kind}`);
      }
      return { value: pick(json), revision: BigInt(json.mod_revision), receipt };
    } catch (error) {
      const receipt = hasCode(error, 'KEY_NOT_FOUND') && error.problem.receipt;
      if (!receipt) throw error;
      return { value: pick({}), revision: 0n, receipt };
    }
  }
}

export class Counter extends TypedValue {
  /** Returns the new number. */
  async increment(by: Integer = 1, options?: ConditionalOptions): Promise<Result<bigint>> {
    return this.apply({ increment: { by: exact(by) } }, ({ value }) => BigInt(value), options);
  }

  async reset(options?: ConditionalOptions): Promise<Result<bigint>> {
    return this.apply({ reset: {} }, ({ value }) => BigInt(value), options);
  }

  async get(options?: ReadOptions): Promise<Result<bigint>> {
    return this.read({}, ({ value = 0 }: { value?: WireInteger }) => BigInt(value), options);
  }
}

abstract class Members extends TypedValue {
  /** Returns the number of members that existed. */
  async remove(members: readonly Bytes[], options?: ConditionalOptions): Promise<Result<number>> {
    return this.apply({ remove: { members: encodeAll(members) } }, ({ removed }) => removed, options);
  }

  async has(member: Bytes, options?: ReadOptions): Promise<Result<boolean>> {
    return this.read(
      { part: 'member', member: toBytes(member) },
      ({ present = false }: { present?: boolean }) => present,
      options,
    );
  }
}

export class SetValue extends Members {
  /** Returns the number of new members. */
  async add(members: readonly Bytes[], options?: ConditionalOptions): Promise<Result<number>> {
    return this.apply({ add: { members: encodeAll(members) } }, ({ added }) => added, options);
  }

  async get(options?: ReadOptions): Promise<Result<Set<string>>> {
    return this.read({}, ({ value = [] }: { value?: WireBytes[] }) => new Set(value.map(decode)), options);
  }
}

export class SortedSet extends Members {
  async score(member: Bytes, score: number, options?: ConditionalOptions): Promise<Result<number>> {
    return this.apply({ score: { member: encode(member), score } }, ({ score }) => Number(score), options);
  }

  /** Returns the new score. */
  async increment(member: Bytes, by: number, options?: ConditionalOptions): Promise<Result<number>> {
    return this.apply({ increment_score: { member: encode(member), by } }, ({ score }) => Number(score), options);
  }

  /** Returns the number of members before this member, if it exists. */
  async rank(member: Bytes, options?: ReadOptions): Promise<Result<number | undefined>> {
    return this.read(
      { part: 'member', member: toBytes(member) },
      ({ rank }: { rank?: number | null }) => rank ?? undefined,
      options,
    );
  }

  /** Returns one page of members, in the order of their scores. */
  async range(options: ScoreOptions = {}): Promise<Result<{ member: string; score: number }[]>> {
    const { min, max, skip, limit, descending } = options;
    const pick = ({ scores = [] }: { scores?: { member: WireBytes; score: WireInteger }[] }) =>
      scores.map(({ member, score }) => ({ member: decode(member), score: Number(score) }));
    return this.read({ part: 'scores', min, max, skip, limit, descending }, pick, options);
  }
}

/** A map whose fields each have a text, a counter or a set. */
export class MapValue extends TypedValue {
  /** Sets a text, and returns whether the field existed. */
  async put(field: Bytes, value: Bytes, options?: ConditionalOptions): Promise<Result<boolean>> {
    return this.apply({ put: { field: encode(field), value: encode(value) } }, ({ existed }) => existed, options);
  }

  /** Adds to a counter, and returns the new number. */
  async increment(field: Bytes, by: Integer = 1, options?: ConditionalOptions): Promise<Result<bigint>> {
    return this.apply(within(field, { increment: { by: exact(by) } }), ({ value }) => BigInt(value), options);
  }

  /** Adds to a set, and returns the number of new members. */
  async add(field: Bytes, members: readonly Bytes[], options?: ConditionalOptions): Promise<Result<number>> {
    return this.apply(within(field, { add: { members: encodeAll(members) } }), ({ added }) => added, options);
  }

  /** Removes from a set, and returns the number of members that existed. */
  async remove(field: Bytes, members: readonly Bytes[], options?: ConditionalOptions): Promise<Result<number>> {
    return this.apply(within(field, { remove: { members: encodeAll(members) } }), ({ removed }) => removed, options);
  }

  /** Removes a field, and returns whether it existed. */
  async delete(field: Bytes, options?: ConditionalOptions): Promise<Result<boolean>> {
    return this.apply({ remove_field: { field: encode(field) } }, ({ removed }) => removed > 0, options);
  }

  async get(options?: ReadOptions): Promise<Result<Map<string, Field>>> {
    const pick = ({ value = [] }: { value?: WireField[] }) =>
      new Map(value.map((wire) => [decode(wire.field), decodeField(wire)]));
    return this.read({}, pick, options);
  }
}

function within(field: Bytes, operation: object): object {
  return { within: { field: encode(field), operation } };
}

function decodeField({ kind, value }: WireField): Field {
  if (kind === 'counter') return BigInt(value);
  return kind === 'set' ? new Set(value.map(decode)) : decode(value);
}

/** A value of a leaderless keyspace that keeps all concurrent writes, until a client replaces them. */
export class Siblings extends TypedValue {
  /** Replaces the values that `context` names, and returns the new value's context. */
  async set(value: Bytes, context?: string, options?: ConditionalOptions): Promise<Result<string>> {
    return this.apply({ set: { value: encode(value), context } }, ({ context }) => context, options);
  }

  /** Removes the values that `context` names, and returns the number of remaining values. */
  async unset(context: string, options?: ConditionalOptions): Promise<Result<number>> {
    return this.apply({ unset: { context } }, ({ siblings }) => siblings, options);
  }

  async get(options?: ReadOptions): Promise<Result<{ values: string[]; context: string | undefined }>> {
    type Wire = { value?: { value: WireBytes }[]; context?: string };
    const pick = ({ value = [], context }: Wire) => ({ values: value.map((each) => decode(each.value)), context });
    return this.read({}, pick, options);
  }
}
