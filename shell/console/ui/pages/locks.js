// Locks and leases: their lists, and the selected lock or lease.
import { scopeNote } from '../lib/action.js';
import { h } from '../lib/dom.js';
import { command, problemView } from '../lib/explain.js';
import { count } from '../lib/format.js';
import { toPercent } from '../lib/key.js';
import { button, card, empty, header, keyspacePicker, live, notice, pager, reveal, table } from '../lib/ui.js';
import { printable, toBytes } from '../lib/value.js';
import { grant, revokeButton } from './locks/actions.js';
import { KEYS_MAX, LEASES_MAX, Leases } from './locks/leases.js';
import { holderText, leaseCard, nameText, queueCard, remaining } from './locks/views.js';

/** @typedef {import('./locks/leases.js').Lease} Lease */

const ROWS = 25;

/** @param {import('../lib/router.js').Page} page */
export default async function show(page) {
  const { name: keyspace, picker } = await keyspacePicker(page, (one) => one.contract.replication === 'raft');
  const leases = new Leases(keyspace, () => Promise.all([refreshSelected(), refreshLists()]));
  const [selected, lists] = [h('div'), h('div.stack')];
  const [lockPages, leasePages] = [pager(() => refreshLists()), pager(() => refreshLists())];
  const parts = pager(() => {
    lockPages.reset();
    leasePages.reset();
    return refreshLists();
  });

  page.onParams(async () => {
    if ((page.params.get('keyspace') ?? keyspace) !== keyspace) return page.reopen();
    refreshLists();
    await refreshSelected();
    reveal(selected);
  });

  /** @param {string} label @param {(text: string) => import('./locks/leases.js').Selection} selectionOf */
  const search = (label, selectionOf) =>
    h('input', {
      type: 'search',
      placeholder: label,
      'aria-label': label,
      onchange: (event) => leases.select(selectionOf(event.currentTarget.value)),
    });
  page.root.append(
    header(
      'Locks',
      'Holders and waiters, and the leases that keep them alive.',
      search('Name of a lock', (text) => ({ lock: toPercent(toBytes(text)) })),
      search('ID of a lease', (text) => ({ lease: text.trim() })),
      picker,
      button('New lease', () => grant(leases), { icon: 'plus' }),
    ),
    selected,
    lists,
    scopeNote('The lists have only the leases on whose keys you have read or write.'),
  );

  const refreshSelected = live(page.signal, selected, 2000, () => {
    const [lock, lease] = [page.params.get('lock'), page.params.get('lease')];
    return lock ? queueCard(leases, lock) : lease && leaseCard(leases, lease);
  });

  /** @param {Lease[]} listed @param {boolean} isPart */
  async function locksCard(listed, isPart) {
    const { rows, bar } = lockPages.slice(leases.lockNames(listed), ROWS);
    const { locks, denial } = await leases.locks(rows);
    const example = command('lock', 'nightly', '--keyspace', keyspace, '--', 'sleep', 60);
    const none = empty('No locks to show', 'A lock appears here while a client holds it:', example);
    return card('Locks and elections', [
      denial && problemView(denial),
      table(
        [
          { title: 'Name', class: 'mono', cell: (lock) => nameText(lock.name) },
          { title: 'Holder', class: 'mono', cell: (lock) => holderText(lock.holder) },
          { title: 'Fencing token', class: 'num', cell: (lock) => lock.holder.token },
          { title: 'Waiters', class: 'num', cell: (lock) => lock.waiters },
          { title: 'Lease', cell: ({ holder: { lease } }) => leases.link({ lease }, lease) },
          { title: 'Remaining', cell: (lock) => remaining(lock.lease) },
        ],
        locks,
        {
          label: 'Locks',
          key: (lock) => lock.name,
          selected: page.params.get('lock'),
          onselect: (lock) => leases.select({ lock: lock.name }),
          empty: denial ? h('div') : isPart ? empty('No lock uses these leases') : none,
        },
      ),
      bar,
      listed.some((lease) => lease.keyCount > KEYS_MAX) &&
        h('p.muted.small', `Only the first ${KEYS_MAX} keys of each lease are searched. Find other locks by name.`),
    ]);
  }

  /** @param {Lease[]} listed */
  function leasesCard(listed) {
    const { rows, bar } = leasePages.slice(listed, ROWS);
    return card('Leases', [
      table(
        [
          { title: 'Lease', class: 'mono', cell: (lease) => lease.id },
          { title: 'Remaining', cell: remaining },
          { title: 'Keys', class: 'num', cell: (lease) => count(lease.keyCount) },
          { title: 'First key', class: 'mono', cell: (lease) => printable(lease.keys[0] ?? '') },
          { title: '', class: 'num', cell: (lease) => revokeButton(leases, lease.id) },
        ],
        rows,
        {
          label: 'Leases',
          key: (lease) => lease.id,
          selected: page.params.get('lease'),
          onselect: (lease) => leases.select({ lease: lease.id }),
          empty: empty('No leases to show'),
        },
      ),
      bar,
    ]);
  }

  const refreshLists = live(page.signal, lists, 3000, async () => {
    const { listed, next } = await leases.list(parts.cursor);
    const isPart = Boolean(next || parts.cursor);
    const omission = `They cover ${count(LEASES_MAX)} leases at a time. Turn the page, or find a lock by its name.`;
    return [
      isPart && notice('info', 'The lists are not complete', h('p', omission), parts.view(next)),
      await locksCard(listed, isPart),
      leasesCard(listed),
    ];
  });
}
