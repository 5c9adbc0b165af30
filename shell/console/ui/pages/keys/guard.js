// The options that keep a write from destroying what its dialog has not shown: the condition and the expiry.

import { Problem } from '../../lib/api.js';
import { h } from '../../lib/dom.js';
import { milliseconds } from '../../lib/typed.js';
import { field } from '../../lib/ui.js';
import { toBase64 } from '../../lib/value.js';

/** @typedef {import('./store.js').Store} Store */
/** @typedef {import('./detail.js').Current} Current */

/** @param {unknown} error @param {string} code */
const isProblem = (error, code) => error instanceof Problem && error.code === code;

/** The content of a read's response, for comparisons. @param {{data: any, bytes: Uint8Array}} response */
export const contentOf = ({ data, bytes }) => (data ? JSON.stringify({ ...data, receipt: null }) : toBase64(bytes));

/**
 * Reads a key of a leaderless keyspace from all replicas, or by the contract while a replica is away.
 * Returns null if the key does not exist.
 * @param {Store} store @param {string} url @param {import('../../lib/api.js').Query} [query]
 */
async function readNewest(store, url, query) {
  try {
    return await store.send('GET', url, { query: { ...query, copies: 'all' } }).catch((error) => {
      if (!isProblem(error, 'NO_QUORUM')) throw error;
      return store.send('GET', url, { query });
    });
  } catch (error) {
    if (isProblem(error, 'KEY_NOT_FOUND')) return null;
    throw error;
  }
}

/** The time to live in a read of `part=expiry`, by the node's clock. @param {{data: any, receipt: any}} response */
export const remainingMs = ({ data, receipt }) =>
  data.expires_ms === null ? undefined : Math.max(1, data.expires_ms - Number.parseInt(receipt.hlc, 10));

/**
 * The condition that a key is still as the user saw it. A leaderless keyspace has no conditions, so `check` compares
 * the key just before the write.
 * @param {Store} store @param {Current | null} current
 * @param {() => boolean} [merges] Whether the chosen operation keeps other clients' changes, and needs no condition.
 */
export function conditionInput(store, current, merges = () => false) {
  const revision = current && String(current.mod_revision);
  const state = store.hasConditions ? `is still at revision ${revision}` : 'is still as shown';
  const box = h('input', { type: 'checkbox', checked: true });
  const note = !store.hasConditions
    ? 'The console checks this just before the write. A write at the same moment is not noticed.'
    : store.contract.on_partition === 'degrade' && 'A write with a condition is never provisional.';
  const label = h('label.check', box, `Only if the key ${current ? state : 'does not exist'}`);
  const isOffered = () => !current || !merges();
  const isSent = () => isOffered() && box.checked && store.hasConditions;
  const element = h('div.stack');
  const parts = [label, ...(note ? [h('p.muted.small', note)] : [])];
  return {
    element,
    /** Follows the chosen operation. */
    update() {
      if (isOffered() !== element.hasChildNodes()) element.replaceChildren(...(isOffered() ? parts : []));
    },
    /** @returns {Record<string, string>} */
    headers: () => (!isSent() ? {} : revision ? { 'If-Match': `"${revision}"` } : { 'If-None-Match': '*' }),
    flags: () => (!isSent() ? {} : revision ? { 'if-revision': revision } : { 'if-absent': true }),
    /** @param {Uint8Array} key */
    async check(key) {
      if (!isOffered() || !box.checked || store.hasConditions) return;
      const now = await readNewest(store, store.urlOf(store.isTyped ? 'values' : 'keys', key), current?.part);
      if ((now ? contentOf(now) : undefined) === current?.content) return;
      const reason = !current ? 'The key already exists' : now ? 'The key has changed' : 'The key no longer exists';
      throw new Error(`${reason}, so nothing was sent. Cancel to see its state.`);
    },
  };
}

/**
 * The expiry of a write that replaces the value: the key's current expiry, a new time, or a lease.
 * @param {Store} store @param {Current | null} current
 */
export function expiryInput(store, current) {
  // The other operations on typed values keep the expiry by themselves.
  const isReplaced = ['register', 'siblings'].includes(store.kind);
  const box = h('input', { type: 'checkbox', checked: isReplaced && current !== null });
  const [time, lease] = [h('input', { autocomplete: 'off' }), h('input.mono', { autocomplete: 'off' })];
  const isTyped = () => Boolean(time.value.trim() || lease.value.trim());
  const keeps = () => box.checked && !isTyped();
  const hasLeases = store.isRaft && !store.isTyped;
  const fields = h(
    'div.form',
    { oninput: () => box.toggleAttribute('disabled', isTyped()) },
    field('Expires in', time, 'Such as 90s, 2h or 7d.'),
    hasLeases && field('Lease', lease, 'The key ends with this lease.'),
  );
  let ttlMs = current?.ttlMs;
  return {
    element: isReplaced && [
      Boolean(current?.lease ?? ttlMs) && h('label.check', box, 'Keep the expiry'),
      (hasLeases || !store.hasConditions) && fields,
    ],
    get lease() {
      return keeps() ? current?.lease : lease.value.trim() || undefined;
    },
    get ttlMs() {
      return keeps() ? ttlMs : time.value.trim() ? milliseconds.read(time.value) : undefined;
    },
    /** A leaderless write must set the time again, so it needs the time that remains now. @param {Uint8Array} key */
    async renew(key) {
      if (!keeps() || store.hasConditions) return;
      const now = await readNewest(store, store.urlOf('values', key), { part: 'expiry' });
      if (!now && ttlMs) {
        throw new Error('The key no longer exists, so nothing was sent. To create it, clear "Keep the expiry".');
      }
      ttlMs = now ? remainingMs(now) : undefined;
    },
  };
}
