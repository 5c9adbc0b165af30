// The queue of one lock, and one lease with its keys.
import { cli } from '../../lib/action.js';
import { h } from '../../lib/dom.js';
import { count, duration } from '../../lib/format.js';
import { fromPercent, plainText } from '../../lib/key.js';
import { href } from '../../lib/router.js';
import { badge, button, card, empty, facts, meter, table } from '../../lib/ui.js';
import { fromBase64, printable, toBase64 } from '../../lib/value.js';
import { release, renew, revokeButton } from './actions.js';

/** @typedef {import('./leases.js').Leases} Leases */

/** Most places and keys in a card. */
const ROWS_MAX = 100;

/** @param {import('./leases.js').Lease | undefined} lease */
export function remaining(lease) {
  if (!lease) return '–';
  const text = `${duration(lease.remaining_ms)} of ${duration(lease.ttl_ms)}`;
  return h('span.remaining', meter(lease.remaining_ms / lease.ttl_ms, text), text);
}

/** @param {string} name Percent-encoded. */
export const nameText = (name) => printable(fromPercent(name));

/** A client names itself in the value of its place. @param {import('./leases.js').Place} place */
export const holderText = (place) => printable(fromBase64(place.value_base64), 60) || h('span.muted', 'no value');

/** @param {Leases} leases */
const closeButton = (leases) => button('Close', () => leases.select({}), { kind: 'quiet' });

/** @param {Leases} leases @param {string} name */
export async function queueCard(leases, name) {
  const { places, waiters, isComplete } = await leases.queue(name);
  if (!places.length) {
    return card(nameText(name), empty('No client holds this lock', 'Only a whole name is found.'), closeButton(leases));
  }
  const rows = places.slice(0, ROWS_MAX);
  const details = await leases.details(rows.map((place) => place.lease));
  /** @param {import('./leases.js').Place} place */
  const actions = (place) =>
    h(
      'div.row.end.actions',
      button('Release', () => release(leases, name, place)),
      revokeButton(leases, place.lease, nameText(name)),
    );
  const queue = table(
    [
      { title: 'State', cell: (place) => (place === places[0] ? badge('Holds', 'ok') : badge('Waits')) },
      { title: 'Client', class: 'mono', cell: holderText },
      { title: 'Fencing token', class: 'num', cell: (place) => place.token },
      { title: 'Lease', cell: ({ lease }) => leases.link({ lease }, lease) },
      { title: 'Remaining', cell: (place) => remaining(details.get(place.lease)) },
      { title: '', class: 'num', cell: actions },
    ],
    rows,
    { label: 'Queue', key: (place) => place.lease },
  );
  const omits = !isComplete || places.length > rows.length;
  const omission = omits && h('p.muted.small', `The table has ${count(rows.length - 1)} of the ${waiters} waiters.`);
  return card(`Queue of ${nameText(name)}`, [queue, omission], closeButton(leases));
}

/** @param {Leases} leases @param {string} id */
export async function leaseCard(leases, id) {
  const { keyspace } = leases;
  const [details] = await Promise.all([leases.details([id], ROWS_MAX + 1), leases.readShards()]);
  const lease = details.get(id);
  if (!lease) return card(`Lease ${id}`, empty('The lease has ended, or never existed'), closeButton(leases));
  /** @param {Uint8Array} key */
  const keyLink = (key) => {
    const selection = plainText(key) === null ? { key64: toBase64(key) } : { key: plainText(key) };
    return h('a', { href: href('keys', { keyspace, ...selection }) }, printable(key));
  };
  /** @param {Uint8Array} key */
  const lockLink = (key) => {
    const lock = leases.lockOf(id, key);
    return lock && leases.link({ lock }, nameText(lock));
  };
  const keys = table(
    [
      { title: 'Key', class: 'mono wrap', cell: keyLink },
      { title: 'Lock', class: 'mono wrap', cell: lockLink },
    ],
    lease.keys.slice(0, ROWS_MAX),
    { label: 'Keys of the lease', key: toBase64, empty: empty('The lease has no keys') },
  );
  return card(
    `Lease ${id}`,
    h(
      'div.stack',
      facts([['Remaining', remaining(lease)]]),
      keys,
      lease.keyCount > ROWS_MAX &&
        h('p.muted.small', `The table has the first ${ROWS_MAX} keys. The command lists all.`),
      cli('lease show', { keyspace }, id),
    ),
    button('Renew', () => renew(leases, lease)),
    revokeButton(leases, id),
    closeButton(leases),
  );
}
