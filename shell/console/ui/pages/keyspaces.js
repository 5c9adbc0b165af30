// The list of keyspaces, and one keyspace with its contract in plain words.

import { noEffect, report, scopeNote } from '../lib/action.js';
import { Problem, get, path } from '../lib/api.js';
import { disruptionNotices, getCluster, healthBadge, silentNodes, sizeOf } from '../lib/cluster.js';
import { h } from '../lib/dom.js';
import { bytes, count, duration, list, nodeList, plural } from '../lib/format.js';
import { go, href } from '../lib/router.js';
import { badge, button, card, empty, facts, header, live, meter, pager, stat, table } from '../lib/ui.js';
import { changeProtection, remove } from './keyspaces/deletion.js';
import { FIELDS, editContract, explanationView } from './keyspaces/contract.js';

/** @typedef {import('./keyspaces/contract.js').Keyspace} Keyspace */
/** @typedef {{node: number, leads: number, lag_entries: number?, lag_ms: number?, degraded: boolean}} Replica */
/**
 * @typedef {{name: string, keys: number, bytes: number, stream_bytes: number?, health: any,
 *   replicas: Replica[], silent: number[]}} Usage
 */
/** @typedef {() => Promise<{usage: Map<string, Usage>, note: import('../lib/dom.js').Child}>} UsageReader */

const REFRESH_MS = 3000;
// A node that is cut off still knows the contracts.
const LOCAL = { read: 'eventual' };

/** @param {import('../lib/router.js').Page} page */
export default function show(page) {
  const name = page.params.get('keyspace');
  if (name) showOne(page, name, usageReader());
  else showAll(page, usageReader());
}

/** Sizes need the permission `monitor`. After a denial, the page continues without them. @returns {UsageReader} */
function usageReader() {
  let denial = '';
  return async () => {
    /** @type {Usage[]} */
    let all = [];
    try {
      if (!denial) {
        const { keyspaces, nodes } = await getCluster();
        all = keyspaces.map((/** @type {Usage} */ usage) => ({ ...usage, silent: silentNodes(nodes) }));
      }
    } catch (error) {
      if (!(error instanceof Problem && error.status === 403)) throw error;
      denial = error.detail;
    }
    const note = denial ? h('p.muted.small', `Sizes are hidden: ${denial}.`) : null;
    return { usage: new Map(all.map((usage) => [usage.name, usage])), note };
  };
}

/** @param {Keyspace} keyspace @param {Usage | undefined} usage */
function quotaView({ contract }, usage) {
  const quota = Number(contract.quota_bytes);
  if (!quota) return h('span.muted', 'none');
  if (!usage) return bytes(quota);
  const text = `${Math.floor((100 * usage.bytes) / quota)}% of ${bytes(quota)}`;
  return h('span.row', text, meter(usage.bytes / quota, 'Used quota'));
}

/** @param {import('../lib/router.js').Page} page @param {UsageReader} readUsage */
function showAll(page, readUsage) {
  const body = h('div.stack');
  const pages = pager(() => refresh());
  const create = async () => {
    const created = await editContract();
    if (!created) return;
    report(created.isNew ? 'Created the keyspace.' : noEffect('the keyspace exists with this contract'));
    go('keyspaces', { keyspace: created.name });
  };
  const subtitle = 'Each keyspace has a contract, which states what happens to its data when something fails.';
  page.root.append(header('Keyspaces', subtitle, button('New keyspace', create, { kind: 'primary', icon: 'plus' })));
  page.root.append(body, scopeNote('The list has only the keyspaces in which you have a permission.'));
  const refresh = live(page.signal, body, REFRESH_MS, async () => {
    /** @type {Keyspace[]} */
    const keyspaces = (await get('/v1/keyspaces', LOCAL)).keyspaces;
    const { usage, note } = await readUsage();
    const { rows, bar } = pages.slice(keyspaces, 50);
    const setting = (/** @type {string} */ field) => ({
      title: FIELDS[field].label,
      cell: (/** @type {Keyspace} */ { contract }) => String(contract[field]),
    });
    const listing = table(
      [
        { title: 'Name', cell: ({ name }) => h('a', { href: href('keyspaces', { keyspace: name }) }, name) },
        { title: 'State', cell: ({ name }) => healthBadge(usage.get(name)?.health) },
        ...['replication', 'on_partition', 'ack', 'read', 'values'].map(setting),
        { ...setting('shards'), class: 'num' },
        { title: 'Keys', class: 'num', cell: ({ name }) => count(usage.get(name)?.keys ?? null) },
        { title: 'Size', class: 'num', cell: ({ name }) => sizeOf(usage.get(name)) },
        { title: 'Quota', cell: (keyspace) => quotaView(keyspace, usage.get(keyspace.name)) },
      ],
      rows,
      {
        label: 'Keyspaces',
        key: ({ name }) => name,
        empty: empty('No keyspaces', 'You have no permission in any keyspace.'),
      },
    );
    return [card(null, listing), bar, note];
  });
}

/** @param {import('../lib/router.js').Page} page @param {string} name @param {UsageReader} readUsage */
function showOne(page, name, readUsage) {
  const url = path`/v1/keyspaces/${name}`;
  const body = h('div.stack');
  const pages = pager(() => refresh());
  const alter = async () => {
    const altered = await editContract(await get(url, LOCAL));
    if (altered) report(altered.changes?.length ? `Changed ${list(altered.changes)}` : noEffect('no setting differs'));
    refresh();
  };
  page.root.append(
    header(
      name,
      h('a', { href: href('keyspaces', {}) }, 'All keyspaces'),
      h('a.button', { href: href('keys', { keyspace: name }) }, 'Browse keys'),
      button('Alter contract', alter),
      button('Protection', () => changeProtection(name)),
      button('Delete', () => remove(name), { kind: 'danger', icon: 'trash' }),
    ),
    body,
  );
  const refresh = live(page.signal, body, REFRESH_MS, async () => {
    const [keyspace, { usage, note }] = await Promise.all([get(url, LOCAL), readUsage()]);
    const { contract, explanation } = keyspace;
    const used = usage.get(name);
    /** @type {(number | null)[]} */
    const leaders = contract.replication === 'raft' ? (await get(`${url}/leaders`)).leaders : [];
    const { rows, bar } = pages.slice([...leaders.keys()], 16);
    const settings = Object.entries(FIELDS).filter(([field]) => field in contract);
    const leaderView = (/** @type {number} */ shard) =>
      leaders[shard] === null ? badge('no leader known', 'warn') : `node ${leaders[shard]}`;
    const map = h('a', { href: href('shards', { keyspace: name }) }, 'Show on nodes');
    const shards = table(
      [
        { title: 'Shard', cell: String },
        { title: 'Leader', cell: leaderView },
      ],
      rows,
      { label: 'Shards', key: String },
    );
    return [
      used?.health && disruptionNotices(used.health),
      h(
        'div.stats',
        toleranceView(explanation, used),
        stat('Keys', count(used?.keys ?? null), plural(contract.shards, 'shard')),
        stat('Size', sizeOf(used), used?.stream_bytes ? `${bytes(used.stream_bytes)} in streams` : null),
        stat('Quota', quotaView(keyspace, used), contract.quota_bytes && 'streams do not count'),
      ),
      note,
      h(
        'div.cols',
        card(
          'When something fails',
          explanationView(explanation),
          h('span.muted.small', 'Counted from a healthy cluster'),
        ),
        card(
          `Contract, version ${keyspace.version}`,
          facts(settings.map(([field, { label, format = String }]) => [label, format(contract[field])])),
        ),
      ),
      h(
        'div.cols',
        used ? card('Replicas', replicasView(used)) : null,
        leaders.length > 0 && h('div.stack', card('Shards', shards, contract.placement && map), bar),
      ),
    ];
  });
}

/** @param {{failures_survived: number, replicas: number}} explanation @param {Usage | undefined} usage */
function toleranceView({ failures_survived: designed, replicas }, usage) {
  if (!usage?.health) return stat('May fail by contract', `${designed} of ${replicas}`, 'replicas, if all of them run');
  const [spare, silent] = [usage.health.failures_tolerated, usage.silent];
  const without = silent.length ? `without the silent ${nodeList(silent)}` : null;
  if (spare === null) return stat('May fail now', 'None', without);
  return stat('May fail now', `${spare} of ${replicas}`, `replicas, ${without ?? 'while writes continue'}`);
}

/** @param {Usage} usage */
function replicasView({ replicas, silent }) {
  const state = (/** @type {Replica} */ { node, degraded }) =>
    silent.includes(node) ? badge('silent', 'bad') : degraded && badge('degraded', 'warn');
  return table(
    [
      { title: 'Node', cell: (replica) => [`node ${replica.node} `, state(replica)] },
      { title: 'Leads', class: 'num', cell: ({ leads }) => plural(leads, 'shard') },
      { title: 'Changes behind', class: 'num', cell: (replica) => count(replica.lag_entries) },
      { title: 'Lag', class: 'num', cell: (replica) => duration(replica.lag_ms) },
    ],
    replicas,
    { label: 'Replicas', key: ({ node }) => String(node) },
  );
}
