// Users, roles, tokens and the audit log. The node decides what the user may see and change.
import { cli, scopeNote } from '../lib/action.js';
import { get, whoami } from '../lib/api.js';
import { h } from '../lib/dom.js';
import { sentence } from '../lib/format.js';
import { go } from '../lib/router.js';
import { card, empty, header, live, notice, pager, reveal, table, tabs } from '../lib/ui.js';
import { showAudit } from './access/audit.js';
import { roles } from './access/roles.js';
import { tokens, users } from './access/users.js';

/** @typedef {import('../lib/dom.js').Child} Child */
/** @typedef {{me: any, isAdmin: boolean, after: () => void}} Context */
/**
 * A list whose rows the URL parameter `noun` selects, if it has a `detail`.
 * @typedef {{noun: string, id: (row: any) => string, add: Child, detail?: (row: any) => Child,
 *   columns: {title: string, cell: (row: any) => Child, class?: string}[]}} Listing
 */

const ROWS = 25;
const REFRESH_MS = 5000;
const TABS = { users: 'Users', roles: 'Roles', tokens: 'Tokens', audit: 'Audit log' };
/** @type {Record<string, (context: Context) => Listing>} */
const LISTINGS = { users, roles, tokens };

/** @param {import('../lib/router.js').Page} page */
export default async function show(page) {
  const tab = Object.keys(TABS).find((one) => one === page.params.get('tab')) ?? 'users';
  const [status, content] = [h('div.stack'), h('div.stack')];
  page.root.append(
    header('Access', 'Users get permissions through roles, and log in with a password, a token or a certificate.'),
    tabs(Object.entries(TABS), tab, (to) => go('access', { tab: to })),
    content,
  );
  if (tab === 'audit') return showAudit(page, content);

  const me = await whoami();
  const isAdmin = me.root || me.grants.some((/** @type {any} */ grant) => grant.action === 'admin');
  const note = scopeNote(
    `You see only your own ${tab}, and those of keyspaces on which you have the permission admin.`,
  );
  const { noun, id, columns, add, detail } = LISTINGS[tab]({ me, isAdmin, after: () => refresh() });
  const pages = pager(() => refresh());
  const list = h('div.stack');
  const filter = h('input', {
    type: 'search',
    placeholder: 'Filter',
    'aria-label': 'Filter',
    oninput() {
      pages.reset();
      refresh();
    },
  });
  content.append(h('div.toolbar', filter, h('span.grow'), add), list);
  const refresh = live(page.signal, list, REFRESH_MS, async () => {
    /** @type {any[]} */
    const all = (await get(`/v1/${tab}`))[tab];
    const matching = all.filter((row) => [id(row), row.user, row.label].some((text) => text?.includes(filter.value)));
    const { rows, bar } = pages.slice(matching, ROWS);
    const selected = all.find((row) => id(row) === page.params.get(noun));
    /** @param {any} row */
    const onselect = async (row) => {
      page.set({ [noun]: row === selected ? null : id(row) });
      await refresh();
      if (row !== selected) reveal(list);
    };
    return [
      selected && h('div', { key: id(selected) }, detail?.(selected)),
      !selected && page.params.has(noun) && notice('info', `The selected ${noun} is not in the list.`),
      card(null, [
        table(columns, rows, {
          label: tab,
          key: id,
          selected: selected && id(selected),
          onselect: detail && onselect,
          empty: empty(filter.value ? `No ${noun} matches the filter` : `No ${tab} to show`),
        }),
        bar,
      ]),
      note,
    ];
  });
  if (!me.root) return;
  content.prepend(status);
  live(page.signal, status, REFRESH_MS, async () => {
    const { enforced, warnings } = await get('/v1/access');
    return [
      !enforced &&
        notice(
          'warn',
          'Access control is not enforced',
          h('p', 'Each API still admits clients by its own scheme. Add a user with the role root, and then run:'),
          cli('access enable', { 'dry-run': true }),
        ),
      warnings.map((/** @type {string} */ warning) => notice('warn', sentence(warning))),
    ];
  });
}
