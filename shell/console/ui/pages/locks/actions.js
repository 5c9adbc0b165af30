// The dialogs that grant, renew and revoke a lease, and that release a place in a lock's queue.
import { act, cli, noEffect } from '../../lib/action.js';
import { request } from '../../lib/api.js';
import { h } from '../../lib/dom.js';
import { duration, list, plural } from '../../lib/format.js';
import { fromPercent, plainText } from '../../lib/key.js';
import { milliseconds } from '../../lib/typed.js';
import { button, field } from '../../lib/ui.js';
import { printable } from '../../lib/value.js';

/** @typedef {import('./leases.js').Leases} Leases */

/** Most keys that the dialog of a revocation names. */
const NAMED_KEYS_MAX = 16;
const FENCED = 'Its later writes with a fence are rejected. A write without a fence is still applied.';

/** @param {Leases} leases */
export function grant(leases) {
  const ttl = h('input', { value: '10m', autocomplete: 'off' });
  let id = '';
  return act({
    title: 'New lease',
    action: 'Grant',
    body: field('Time to live', ttl, 'The lease and its keys end after this time, unless a client renews the lease.'),
    command: () => cli('lease grant', { 'ttl-ms': ttl.value.trim(), keyspace: leases.keyspace }),
    async run(once) {
      ({ id } = (await once('POST', `${leases.url}/leases`, { json: { ttl_ms: milliseconds.read(ttl.value) } })).data);
      return `Granted the lease ${id}.`;
    },
    after: () => leases.select({ lease: id }),
  });
}

/** @param {Leases} leases @param {import('./leases.js').Lease} lease */
export const renew = (leases, { id, ttl_ms }) =>
  act({
    title: `Renew the lease ${id}`,
    action: 'Renew',
    body: h('p', `The lease and its keys last for ${duration(ttl_ms)} from now, even if its client has stopped.`),
    command: () => cli('lease keep-alive', { keyspace: leases.keyspace }, id),
    async run() {
      await request('POST', `${leases.url}/leases/${id}/keepalive`);
      return `Renewed the lease ${id}.`;
    },
    after: leases.refresh,
  });

/** @param {Leases} leases @param {string} id @param {string} [name] The text that confirms the revocation. */
export const revokeButton = (leases, id, name = id) =>
  button('Revoke', async () => {
    const keys = (await leases.details([id], NAMED_KEYS_MAX + 1)).get(id)?.keys;
    if (!keys) throw new Error(`The lease ${id} has already ended.`);
    const names = keys.slice(0, NAMED_KEYS_MAX).map((key) => printable(key));
    await act({
      title: `Revoke the lease ${id}`,
      action: 'Revoke',
      name,
      body: [
        h('p', `The client loses all its locks. ${FENCED}`),
        keys.length > 0 && h('p.wrap', `Deleted keys${keys.length > names.length ? ' include' : ''}: ${list(names)}`),
      ],
      command: () => cli('lease revoke', { keyspace: leases.keyspace }, id),
      async run(once) {
        const { data } = await once('DELETE', `${leases.url}/leases/${id}`);
        return `Revoked the lease, and deleted ${plural(data.keys, 'key')}.`;
      },
      after: leases.refresh,
    });
  });

/** @param {Leases} leases @param {string} lock @param {import('./leases.js').Place} place */
export function release(leases, lock, { lease, token }) {
  const [name, text] = [printable(fromPercent(lock)), plainText(fromPercent(lock))];
  return act({
    title: `Release ${name}`,
    action: 'Release',
    name,
    body: h('p', `The client loses this lock or its place in the queue, and keeps its lease. ${FENCED}`),
    command: () => text !== null && cli('election resign', { lease, keyspace: leases.keyspace }, text),
    async run(once) {
      const { data } = await once('DELETE', leases.lockUrl(lock), { query: { lease, token } });
      return data.released ? `Released ${name}.` : noEffect('the client had already left the lock');
    },
    after: leases.refresh,
  });
}
