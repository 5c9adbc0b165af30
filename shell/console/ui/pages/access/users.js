// Users and their tokens.
import { act, changeAccess, cli, noEffect } from '../../lib/action.js';
import { path } from '../../lib/api.js';
import { dialog } from '../../lib/dialog.js';
import { h } from '../../lib/dom.js';
import { ago, count, list, plural, time } from '../../lib/format.js';
import { href } from '../../lib/router.js';
import { badge, button, card, copyButton, facts, field } from '../../lib/ui.js';
import { editCertificates, editLimits } from './settings.js';

/** @typedef {import('../access.js').Context} Context */
/** @typedef {import('../access.js').Listing} Listing */

/** @param {'user' | 'role'} noun @param {string} name @param {string} effect @param {() => void} after */
export function removeButton(noun, name, effect, after) {
  const run = () => changeAccess(`Removed the ${noun}.`, 'DELETE', path`/v1/${noun}s/${name}`);
  const command = () => cli(`${noun} remove`, {}, name);
  const remove = () =>
    act({ title: `Remove ${name}`, action: 'Remove', name, after, body: h('p', effect), command, run });
  return button('Remove', remove, { kind: 'danger' });
}

/** A role's name can have commas and spaces, but no line break. @param {string[]} roles */
const rolesInput = (roles = []) => h('textarea', { rows: 2, spellcheck: 'false', value: roles.join('\n') });
/** @param {HTMLTextAreaElement} input */
const lines = (input) => input.value.split('\n').filter(Boolean);
const passwordInput = () => h('input', { type: 'password', autocomplete: 'new-password' });

/** @param {Context} context */
function addUser({ after }) {
  const [name, roles, password] = [h('input', { required: true }), rolesInput(), passwordInput()];
  return act({
    title: 'Add a user',
    action: 'Add',
    after,
    body: [
      field('Name', name),
      field('Roles', roles, 'One on each line.'),
      field('Password', password, 'Optional.'),
    ],
    command: () => cli('user add', { role: lines(roles), 'password-file': password.value && '-' }, name.value),
    run: () =>
      changeAccess('Added the user.', 'POST', '/v1/users', {
        name: name.value,
        roles: lines(roles),
        password: password.value || undefined,
      }),
  });
}

/** @param {string} owner @param {Context} context */
async function createToken(owner, { after }) {
  const [user, label, roles] = [h('input', { value: owner, required: true }), h('input'), rolesInput()];
  const days = h('input', { type: 'number', min: 1, value: 30 });
  const seconds = () => (days.value ? Number(days.value) * 86_400 : undefined);
  let secret = '';
  await act({
    title: 'Create a token',
    action: 'Create',
    after,
    body: [
      h('div.form', field('User', user), field('Label', label)),
      h(
        'div.form',
        field('Days', days, 'Empty for no expiry.'),
        field('Roles', roles, "One on each line, or empty for all the user's roles."),
      ),
    ],
    command: () =>
      cli('token create', { user: user.value, label: label.value, 'ttl-s': seconds(), role: lines(roles) }),
    async run(once) {
      const limits = {
        ttl_ms: days.value ? Number(seconds()) * 1000 : undefined,
        roles: lines(roles).length ? lines(roles) : undefined,
      };
      const json = { user: user.value, label: label.value, ...limits };
      ({ secret } = (await once('POST', '/v1/tokens', { json, keyless: true })).data);
      return 'Created the token.';
    },
  });
  if (!secret) return;
  await dialog({
    title: 'Copy the token now',
    body: h(
      'div.stack',
      h('p', 'The cluster stores only a hash, and cannot show the token again.'),
      h('div.row', h('code.grow.wrap', secret), copyButton(secret)),
    ),
  });
}

/** @param {any} user @param {Context} context */
function userDetail(user, context) {
  const { name, disabled } = user;
  const [{ isAdmin, after }, url] = [context, path`/v1/users/${name}`];
  const editRoles = () => {
    const input = rolesInput(user.roles);
    /** @type {() => string[][]} */
    const changes = () => [
      lines(input).filter((role) => !user.roles.includes(role)),
      user.roles.filter((/** @type {string} */ role) => !lines(input).includes(role)),
    ];
    return act({
      title: `Roles of ${name}`,
      action: 'Save',
      after,
      body: field('Roles', input, 'One on each line.'),
      command: () =>
        changes().map((roles, at) => roles.length > 0 && cli(at ? 'user revoke' : 'user grant', {}, name, ...roles)),
      async run() {
        const [added, removed] = changes();
        if (!added.length && !removed.length) return noEffect('no role differs');
        return changeAccess('Changed the roles.', 'PATCH', url, { add_roles: added, remove_roles: removed });
      },
    });
  };
  const setPassword = () => {
    const input = passwordInput();
    return act({
      title: `Password of ${name}`,
      action: 'Set password',
      after,
      body: field('New password', input, 'Logins with the earlier password end.'),
      command: () => cli('user set', { 'password-file': '-', scram: user.scram }, name),
      run: () => changeAccess('Set the password.', 'PATCH', url, { password: input.value, scram: user.scram }),
    });
  };
  const verb = disabled ? 'Enable' : 'Disable';
  const toggle = () =>
    act({
      title: `${verb} ${name}`,
      action: verb,
      name: disabled ? undefined : name,
      after,
      body: h('p', `All credentials of the user are ${disabled ? 'accepted again' : 'rejected'}.`),
      command: () => cli('user set', { [verb.toLowerCase()]: true }, name),
      run: () => changeAccess(`${verb}d the user.`, 'PATCH', url, { disabled: !disabled }),
    });
  const limits = Object.entries(user.limits).map(([limit, value]) => `${limit} ${count(value)}`);
  return card(
    name,
    h(
      'div.stack',
      facts([
        [
          'Roles',
          h(
            'span.row',
            user.roles.map((/** @type {string} */ role) =>
              h('a', { href: href('access', { tab: 'roles', role }) }, role),
            ),
            !user.roles.length && 'none',
          ),
        ],
        ['Certificates', list(user.certificates.map((/** @type {any} */ one) => `${one.name} (${one.api})`)) || 'none'],
        ['Limits', list(limits) || 'none'],
      ]),
      h(
        'div.row',
        button('Create token', () => createToken(name, context)),
        button('Set password', setPassword),
        isAdmin && [
          button('Edit roles', editRoles),
          button('Certificates', () => editCertificates(user, after)),
          button('Limits', () => editLimits(user, after)),
          button(verb, toggle),
          removeButton('user', name, 'The user is removed with all credentials. Its watches and consumers end.', after),
        ],
      ),
    ),
  );
}

/** @param {Context} context @returns {Listing} */
export const users = (context) => ({
  noun: 'user',
  id: (user) => user.name,
  add: context.isAdmin && button('Add user', () => addUser(context), { kind: 'primary', icon: 'plus' }),
  detail: (user) => userDetail(user, context),
  columns: [
    { title: 'User', cell: (user) => user.name },
    { title: 'State', cell: (user) => (user.disabled ? badge('Disabled', 'warn') : badge('Active', 'ok')) },
    { title: 'Roles', class: 'wrap', cell: (user) => user.roles.join(', ') || '–' },
    {
      title: 'Credentials',
      cell: ({ password, tokens: { length }, certificates }) =>
        [
          password && 'password',
          length && plural(length, 'token'),
          certificates.length && plural(certificates.length, 'certificate'),
        ]
          .filter(Boolean)
          .join(', ') || '–',
    },
    { title: 'Owner', cell: (user) => user.owner ?? 'root' },
  ],
});

/** @param {any} token @param {Context} context */
const revoke = ({ id, user }, { after }) =>
  button('Revoke', () =>
    act({
      title: `Revoke token ${id}`,
      action: 'Revoke',
      name: String(id),
      after,
      body: h('p', `The token no longer logs in ${user}, and its connections end.`),
      command: () => cli('token revoke', {}, id),
      run: () => changeAccess('Revoked the token.', 'DELETE', `/v1/tokens/${id}`),
    }),
  );

/** @param {Context} context @returns {Listing} */
export const tokens = (context) => ({
  noun: 'token',
  id: (token) => String(token.id),
  add: button('Create token', () => createToken(context.me.user ?? '', context), { kind: 'primary', icon: 'plus' }),
  columns: [
    { title: 'ID', cell: (token) => token.id },
    { title: 'User', cell: (token) => token.user },
    { title: 'Label', cell: (token) => token.label || '–' },
    { title: 'Roles', cell: (token) => token.roles?.join(', ') ?? 'all' },
    { title: 'Created', cell: (token) => ago(token.created_ms) },
    {
      title: 'Expires',
      cell: ({ expires_ms: ms }) => (!ms ? 'never' : ms < Date.now() ? badge('Expired', 'warn') : time(ms)),
    },
    { title: '', class: 'num', cell: (token) => revoke(token, context) },
  ],
});
