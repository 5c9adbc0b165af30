// A keyspace as the Keys page uses it: the selection in the URL, and requests that share one session.

import { cli } from '../../lib/action.js';
import { path, request } from '../../lib/api.js';
import { plainText, toPercent } from '../../lib/key.js';
import { fromBase64, hex, toBase64, toBytes } from '../../lib/value.js';

/** @typedef {Record<string, string | Uint8Array | null>} Selection */

/** Parameters of the URL that hold bytes. Bytes that are not text are in base64, under the name plus `64`. */
const BINARY = ['key', 'prefix', 'start', 'end'];

/** Time between two reads of the shown keys. A watch shows changes sooner. */
export const REFRESH_MS = 5000;

/** @param {Uint8Array} bytes */
export const toHex = (bytes) => Array.from(bytes, hex).join(' ');

export class Store {
  session = '';

  /** @param {import('../../lib/router.js').Page} page @param {string} name @param {Record<string, any>} contract */
  constructor(page, name, contract) {
    this.page = page;
    this.name = name;
    this.contract = contract;
    /** @type {string} */
    this.kind = contract.values;
    this.isTyped = this.kind !== 'register';
    this.isRaft = contract.replication === 'raft';
    this.hasListing = contract.replication !== 'paxos';
    this.hasConditions = contract.replication !== 'leaderless';
    this.hasHistory = this.isRaft && !this.isTyped;
    this.url = path`/v1/keyspaces/${name}`;
  }

  /** A parameter of the URL. @param {string} name */
  bytes(name) {
    const base64 = this.page.params.get(`${name}64`);
    return base64 ? fromBase64(base64) : toBytes(this.page.params.get(name) ?? '');
  }

  get level() {
    return this.page.params.get('read') || null;
  }

  get revision() {
    return (this.hasHistory && this.page.params.get('revision')) || null;
  }

  /** The URL's parameters after a change of the selection. @param {Selection} changes */
  params(changes) {
    const params = { ...Object.fromEntries(this.page.params), keyspace: this.name };
    const entries = new Map(Object.entries(params));
    for (const [name, value] of Object.entries(changes)) {
      entries.delete(name);
      if (BINARY.includes(name)) entries.delete(`${name}64`);
      if (!value?.length) continue;
      const text = typeof value === 'string' ? value : plainText(value);
      if (text === null) entries.set(`${name}64`, toBase64(toBytes(value)));
      else entries.set(name, text);
    }
    return Object.fromEntries(entries);
  }

  /** @param {'keys' | 'values' | 'collections'} route @param {Uint8Array} key */
  urlOf(route, key) {
    return `${this.url}/${route}/${path`${key}`}`;
  }

  /** @param {string} method @param {string} url @param {Parameters<typeof request>[2]} [options] */
  async send(method, url, options = {}, sender = request) {
    const headers = { ...options.headers, ...(this.session && { 'Quorate-Session': this.session }) };
    const response = await sender(method, url, { signal: this.page.signal, ...options, headers });
    this.session = response.receipt?.session ?? this.session;
    return response;
  }

  /**
   * Sends a dialog's change. A leaderless keyspace has no idempotency keys.
   * @param {import('../../lib/once.js').Sender} once @param {string} method @param {string} url
   * @param {Parameters<typeof request>[2]} options
   */
  change(once, method, url, options) {
    return this.send(method, url, { ...options, keyless: !this.hasConditions }, once);
  }

  /**
   * The `quorate` command for a key.
   * @param {string[]} verb @param {Uint8Array} key @param {string[]} words
   * @param {Record<string, string | number | boolean | null | undefined>} flags
   */
  command(verb, key, words, flags) {
    const text = plainText(key);
    const all = { ...flags, percent: text === null, keyspace: this.name !== 'default' && this.name };
    return cli(verb.join(' '), all, text ?? toPercent(key), ...words);
  }
}
