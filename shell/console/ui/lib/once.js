// Changes that apply once, however often the user or the browser sends them again.
import { Problem, request } from './api.js';
import { hex, toBase64, toBytes } from './value.js';

/** @typedef {typeof request} Sender */

/** A page without TLS has no `crypto.randomUUID`. */
const newKey = () => Array.from(crypto.getRandomValues(new Uint8Array(16)), hex).join('');

/**
 * Returns a `request` for one dialog, which adds an idempotency key. After an unknown outcome, an equal request has
 * the same key. It serves only the routes that declare the header, since the node rejects the header elsewhere.
 * @returns {Sender}
 */
export function onceSender() {
  /** The keys of the requests that may have been applied. @type {Map<string, string>} */
  const keys = new Map();
  return async (method, target, options = {}) => {
    const { query, json, body = '', headers = {} } = options;
    const conditions = [headers['If-Match'], headers['If-None-Match']];
    const identity = JSON.stringify([method, target, query, json, toBase64(toBytes(body)), conditions]);
    const key = keys.get(identity) ?? newKey();
    try {
      return await request(method, target, { ...options, headers: { ...headers, 'Idempotency-Key': key } });
    } catch (error) {
      // The node remembers a refusal too, so the next attempt needs a new key.
      if (!(error instanceof Problem && error.applied === 'not_applied')) keys.set(identity, key);
      throw error;
    }
  };
}
