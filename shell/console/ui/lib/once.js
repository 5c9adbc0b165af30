// Changes that apply once, however often the user or the browser sends them again.
import { Problem, request } from './api.js';
import { hex, toBase64, toBytes } from './value.js';

/** @typedef {typeof request} Sender */

/** A page without TLS has no `crypto.randomUUID`. */
const newKey = () => Array.from(crypto.getRandomValues(new Uint8Array(16)), hex).join('');

/**
 * Returns a `request` for one dialog, which adds an idempotency key. After an unknown outcome, an equal request has
 * the same key. The node rejects that header at some routes, whose requests are `keyless`. No such request follows an
 * unknown outcome.
 * @returns {Sender}
 */
export function onceSender() {
  /** The requests that may have been applied. @type {Map<string, {key: string, sentMs: number}>} */
  const inDoubt = new Map();
  return async (method, target, options = {}) => {
    const { query, json, body = '', headers = {}, keyless } = options;
    if (keyless && inDoubt.size) {
      throw new Error('The last attempt may have been applied, so nothing was sent. Cancel, and check its result first.');
    }
    const conditions = [headers['If-Match'], headers['If-None-Match']];
    const identity = JSON.stringify([method, target, query, json, toBase64(toBytes(body)), conditions]);
    const earlier = inDoubt.get(identity);
    const first = earlier ?? { key: newKey(), sentMs: Date.now() };
    // The node refuses a repetition once it may have forgotten the key.
    const age = earlier && String(Math.max(0, Date.now() - earlier.sentMs));
    const own = keyless ? {} : { 'Idempotency-Key': first.key, 'Quorate-Retry-Age-Ms': age };
    try {
      return await request(method, target, { ...options, headers: { ...headers, ...own } });
    } catch (error) {
      // The node remembers a refusal too, so the next attempt needs a new key.
      if (!(error instanceof Problem && error.applied === 'not_applied')) inDoubt.set(identity, first);
      throw error;
    }
  };
}
