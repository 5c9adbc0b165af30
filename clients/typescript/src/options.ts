// The check that no option is ignored. Types cannot ensure that: they allow further properties in a variable.

import { invalid } from './errors.js';
import { duration } from './scope.js';

export const CALL_OPTIONS = ['signal', 'timeoutMs'];
export const READ_OPTIONS = [...CALL_OPTIONS, 'read'];
export const WRITE_OPTIONS = [...CALL_OPTIONS, 'ack', 'idempotencyKey'];

const FLAGS = new Set(['descending', 'follow', 'keepTtl', 'keysOnly', 'signals', 'snapshot', 'untilIdle']);
const DELAY_STEM = /^(delay(until)?|deliver(at|after|in))(millis?|secs?|mins?|minutes|hours|days)?$/;

const stem = (name: string) =>
  name
    .replace(/(_m?s|M[sS]|S|_?[sS]econds)$/, '')
    .replace(/[_-]/g, '')
    .toLowerCase();

/** Refuses anything but an object with named properties, such as a number, an array, a `Map` or a bare signal. */
export function checkObject(name: string, value: unknown): void {
  if (Object.prototype.toString.call(value) === '[object Object]') return;
  throw invalid(`expected an object as ${name}`, 'pass an object with named properties');
}

export function checkArray(name: string, value: unknown): void {
  if (!Array.isArray(value)) throw invalid(`the ${name} are no array`, 'pass an array');
}

/** Refuses each property that a call does not take, unless it is undefined. */
export function checkOptions(options: object | undefined, takes: readonly string[]): void {
  if (options === undefined) return;
  checkObject('options', options);
  for (const [name, value] of Object.entries(options)) {
    if (value === undefined) continue;
    if (!takes.includes(name)) throw invalid(`this call has no option ${name}`, adviceFor(name, takes));
    if (FLAGS.has(name) && typeof value !== 'boolean') throw invalid(`${name} is no boolean`, 'pass true or false');
  }
}

function adviceFor(name: string, takes: readonly string[]): string {
  const meant = takes.find((known) => stem(known) === stem(name));
  if (meant) return `use ${meant}`;
  if (DELAY_STEM.test(stem(name))) return 'only a record has a delay: { value, delayMs } or { value, deliverAtMs }';
  return takes.length > 0 ? `remove it, or use one of ${takes.join(', ')}` : 'remove it';
}

/** Refuses other spellings of these names, such as `lease_ms`, in an object that may have further properties. */
export function checkSpelling(fields: object, names: readonly string[]): void {
  checkObject('options', fields);
  for (const [name, value] of Object.entries(fields)) {
    const meant = value !== undefined && names.find((known) => stem(known) === stem(name));
    if (meant && !(meant in fields)) throw invalid(`there is no option ${name}`, `use ${meant}`);
  }
}

/** Returns the names of the properties that request a delay, in any spelling. */
export const delayNames = (options: unknown): string[] =>
  Object.entries(typeof options === 'object' && options && !ArrayBuffer.isView(options) ? options : {})
    .filter(([name, value]) => value && DELAY_STEM.test(stem(name)))
    .map(([name]) => name);

/** Refuses a delay among the options of a call that takes its wait elsewhere, or has none. */
export function refuseDelay(options: unknown, nextStep: string): void {
  const [name] = delayNames(options);
  if (name) throw invalid(`this call has no option ${name}`, nextStep);
}

/** Refuses options after the arguments of a call that has none. `forEach` and `map` pass indexes and keys there. */
export function checkSurplus([options]: unknown[], takes: readonly string[] = []): void {
  const isData = Array.isArray(options) || ArrayBuffer.isView(options);
  if (options && typeof options === 'object' && !isData) checkOptions(options, takes);
}

/** The end of a key's life: after a time, or with the lease of this ID. */
export interface Expiry {
  ttlMs?: number;
  lease?: string;
  /** Keeps the key's present expiry or lease, which a put otherwise removes. */
  keepTtl?: boolean;
}

export const EXPIRY_OPTIONS = ['ttlMs', 'lease', 'keepTtl'];

export function encodeExpiry({ ttlMs, lease, keepTtl }: Expiry) {
  if (keepTtl && (ttlMs !== undefined || lease !== undefined)) {
    throw invalid('keepTtl excludes ttlMs and lease', 'pass only one of them');
  }
  if (lease !== undefined && typeof lease !== 'string') throw invalid('the lease is no ID', 'pass lease.id');
  return { ttl_ms: ttlMs === undefined ? undefined : duration('ttlMs', ttlMs), lease, keep_ttl: keepTtl || undefined };
}
