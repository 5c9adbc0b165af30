// Keys with their values, as reads return them.

import { fromBase64, toText, type WireInteger } from './encoding.js';
import type { Receipt } from './receipt.js';

/** A value, as bytes and as text. */
export interface Content {
  readonly value: Uint8Array;
  readonly text: string;
}

/** The place of a missing value. */
export interface NoContent {
  readonly value?: undefined;
  readonly text?: undefined;
}

/** A key and its revisions, which are 0 for a missing key. */
export interface KeyVersion {
  readonly key: string;
  readonly createRevision: bigint;
  /** The revision of the last change, for `ifRevision` and `txn.unchanged`. */
  readonly modRevision: bigint;
  readonly version: bigint;
}

export interface Item extends KeyVersion, Content {}

export type Lookup = ({ readonly exists: true } & Content) | ({ readonly exists: false } & NoContent);

/** The result of a get. The absence of a key has a receipt too. */
export type Entry = Lookup & KeyVersion & { readonly receipt: Receipt };

export interface WireItem {
  key_base64: string;
  value_base64?: string;
  create_revision: WireInteger;
  mod_revision: WireInteger;
  version: WireInteger;
}

/** Adds a value, whose text is decoded on demand. */
export function withContent<const T extends object>(fields: T, value: Uint8Array): T & Content {
  return {
    ...fields,
    value,
    get text() {
      return toText(value);
    },
  };
}

export function decodeVersion(wire: WireItem): KeyVersion {
  return {
    key: toText(fromBase64(wire.key_base64)),
    createRevision: BigInt(wire.create_revision),
    modRevision: BigInt(wire.mod_revision),
    version: BigInt(wire.version),
  };
}

export function decodeItem(wire: WireItem): Item {
  return withContent(decodeVersion(wire), fromBase64(wire.value_base64 ?? ''));
}
