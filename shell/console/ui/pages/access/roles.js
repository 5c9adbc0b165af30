// Roles and their grants.
import { act, changeAccess, cli, noEffect } from '../../lib/action.js';
import { get, path } from '../../lib/api.js';
import { h } from '../../lib/dom.js';
import { list, plural } from '../../lib/format.js';
import { button, card, empty, field, pager, select, table } from '../../lib/ui.js';
import { hex as hexOf, printable, toBytes } from '../../lib/value.js';
import { removeButton } from './users.js';

/** @typedef {import('../access.js').Context} Context */

const OF_CLUSTER = ['monitor', 'audit', 'operate', 'backup'];

/** The resource of a grant, in words. @param {any} grant */
function resource({ keyspace, kind, name, prefix, start, end }) {
  const place = keyspace === '*' ? 'every keyspace' : keyspace && `the keyspace ${keyspace}`;
  const names =
    name !== undefined
      ? `named ${printable(name)}`
      : prefix
        ? `that begin with ${printable(prefix)}`
        : start !== undefined && `from ${printable(start)}${end === undefined ? '' : ` to ${printable(end)}`}`;
  if (!kind && !names) return place ?? 'the cluster';
  return [!names && 'all', kind ?? 'keys', names, place && `in ${place}`].filter(Boolean).join(' ');
}

/** @param {string} verb @param {string} role @param {any} grant */
function grantCommand(verb, role, { action, keyspace, kind, name, prefix, start, end }) {
  const noun = (kind ?? 'keys').slice(0, -1);
  const isWhole = name === undefined && start === undefined && end === undefined;
  const names = Object.entries({
    [noun]: name,
    [noun === 'key' ? 'prefix' : `${noun}-prefix`]: prefix ?? (kind && isWhole ? '' : undefined),
    from: start,
    to: end,
  }).filter(([, value]) => value !== undefined);
  const hex = names.some(([, value]) => typeof value !== 'string' || /\p{Cc}/u.test(value));
  // A list with one text keeps an option whose value is empty.
  const options = names.map(([flag, value]) => [flag, [hex ? Array.from(toBytes(value), hexOf).join('') : value]]);
  const place = keyspace === '*' ? { 'all-keyspaces': true } : { keyspace };
  return cli(`role ${verb}`, { ...place, ...Object.fromEntries(options), hex }, role, action);
}

/** @param {string} name @param {Context} context */
function addGrant(name, { after }) {
  const [role, keyspace, text] = [
    h('input', { value: name, required: true }),
    h('input', { value: 'default' }),
    h('input'),
  ];
  const action = select(['read', 'write', 'describe', 'manage', 'admin', ...OF_CLUSTER], 'read');
  const kind = select([['', 'the whole keyspace'], 'keys', 'streams', 'groups', 'transactions', 'channels'], '');
  const match = select(Object.entries({ prefix: 'begin with', name: 'are exactly', start: 'are from' }), 'prefix');
  const end = h('input');
  const endField = field('Up to', end, 'This name is excluded. Empty for no end.');
  function grant() {
    kind.disabled = [...OF_CLUSTER, 'admin'].includes(action.value);
    const chosen = kind.disabled ? '' : kind.value;
    keyspace.disabled = OF_CLUSTER.includes(action.value) || chosen === 'channels';
    match.disabled = text.disabled = !chosen;
    endField.hidden = !chosen || match.value !== 'start';
    return {
      action: action.value,
      ...(!keyspace.disabled && { keyspace: keyspace.value }),
      ...(chosen && { kind: chosen, [match.value]: text.value }),
      ...(!endField.hidden && end.value && { end: end.value }),
    };
  }
  return act({
    title: 'Grant a permission',
    action: 'Grant',
    after,
    body: [
      h('div.form', field('Role', role, 'A new name creates a role.'), field('Action', action)),
      h('div.form', field('Keyspace', keyspace, '* stands for every keyspace.'), field('Applies to', kind)),
      h('div.form', field('Whose names', match), field('Text', text), endField),
    ],
    command: () => grantCommand('grant', role.value, grant()),
    async run() {
      const grantsNow = async () => {
        const found = (await get('/v1/roles')).roles.find((/** @type {any} */ one) => one.name === role.value);
        return JSON.stringify(found?.grants);
      };
      const before = await grantsNow();
      const url = path`/v1/roles/${role.value}`;
      const done = await changeAccess('Granted the permission.', 'PATCH', url, { grant: [grant()] });
      // The response does not tell whether the grant is new.
      const isSame = before && before === (await grantsNow().catch(() => null));
      return isSame ? noEffect('the role has this grant already') : done;
    },
  });
}

/** @param {{name: string, audit: string}} role @param {Context} context */
function setAudit({ name, audit }, { after }) {
  const level = select(['denials', 'writes', 'all'], audit);
  return act({
    title: `Audit of ${name}`,
    action: 'Save',
    after,
    body: field('Recorded requests', level, "The audit log records these data requests of the role's users."),
    command: () => cli('role set', { audit: level.value }, name),
    run: () =>
      changeAccess(`The audit level is ${level.value}.`, 'PATCH', path`/v1/roles/${name}`, { audit: level.value }),
  });
}

/** @param {Context} context @returns {import('../access.js').Listing} */
export function roles(context) {
  const { isAdmin, after } = context;
  const pages = pager(after);
  /** @param {any} role */
  function detail({ name, grants, users, audit }) {
    const url = path`/v1/roles/${name}`;
    /** @param {any} grant */
    const revoke = (grant) =>
      button('Revoke', () =>
        act({
          title: 'Revoke a permission',
          action: 'Revoke',
          name,
          after,
          body: h('p', `The role loses ${grant.action} on ${resource(grant)}.`),
          command: () => grantCommand('revoke', name, grant),
          run: () => changeAccess('Revoked the permission.', 'PATCH', url, { revoke: [grant] }),
        }),
      );
    const effect = `The role is also taken from its ${plural(users.length, 'user')}, and from tokens.`;
    const { rows, bar } = pages.slice(grants, 25);
    return card(
      name,
      [
        table(
          [
            { title: 'Allows', cell: (grant) => grant.action },
            { title: 'On', class: 'wrap', cell: resource },
            { title: '', class: 'num', cell: (grant) => isAdmin && revoke(grant) },
          ],
          /** @type {any[]} */ (rows),
          {
            label: 'Grants',
            empty: empty(name === 'root' ? 'This role allows everything' : 'No grants'),
          },
        ),
        bar,
      ],
      isAdmin &&
        name !== 'root' && [
          button('Grant', () => addGrant(name, context)),
          button('Audit', () => setAudit({ name, audit }, context)),
          removeButton('role', name, effect, after),
        ],
    );
  }
  return {
    noun: 'role',
    id: (role) => role.name,
    add: isAdmin && button('Add role', () => addGrant('', context), { kind: 'primary', icon: 'plus' }),
    detail,
    columns: [
      { title: 'Role', cell: (role) => role.name },
      {
        title: 'Allows',
        cell: (role) =>
          role.name === 'root'
            ? 'everything'
            : list([...new Set(/** @type {any[]} */ (role.grants).map((grant) => grant.action))]) || 'nothing',
      },
      {
        title: 'Users',
        cell: ({ users }) => (users.length > 3 ? plural(users.length, 'user') : users.join(', ') || '–'),
      },
      { title: 'Audited', cell: (role) => role.audit },
      { title: 'Owner', cell: (role) => role.owner ?? 'root' },
    ],
  };
}
