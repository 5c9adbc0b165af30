// Keys from tuples. All four clients give the same bytes.

import { type Bytes, fromBinary, type Integer, int64, toBinary, toText } from './encoding.js';

/**
 * Returns a key that sorts by its parts: integers by their values and before texts, and texts by their bytes. The key
 * of a shorter tuple is the prefix of exactly those tuples that begin with its parts.
 */
export function tupleKey(...parts: (Bytes | Integer)[]): string {
  const encode = (part: Bytes | Integer) =>
    typeof part === 'number' || typeof part === 'bigint' ? encodeInteger(int64(part)) : encodeText(toBinary(part));
  return toText(fromBinary(parts.map((part) => `${encode(part)}#`).join('')));
}

/** Escapes the separator with all lower bytes, and the braces of a hash tag with all higher bytes of ASCII. */
function encodeText(binary: string): string {
  const hex = (byte: string) => byte.charCodeAt(0).toString(16).toUpperCase().padStart(2, '0');
  return binary.replace(/[^%-z\x80-\xff]/g, (byte) => (byte < '%' ? '$' : '~') + hex(byte));
}

/** A letter states the sign and the number of digits. */
function encodeInteger(number: bigint): string {
  const digits = String(number < 0 ? -number : number);
  if (number >= 0) return `!${String.fromCharCode(0x60 + digits.length)}${digits}`;
  return `!${String.fromCharCode(0x5b - digits.length)}${digits.replace(/\d/g, (digit) => String(9 - Number(digit)))}`;
}
