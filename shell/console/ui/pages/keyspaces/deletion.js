// The deletion of a keyspace, and the protection against it.
import { act, changeAccess, cli } from '../../lib/action.js';
import { get, path, request } from '../../lib/api.js';
import { h } from '../../lib/dom.js';
import { go } from '../../lib/router.js';

/** @param {string} name */
export function remove(name) {
  const keep = h('input', { type: 'checkbox' });
  return act({
    title: `Delete the keyspace ${name}`,
    action: 'Delete',
    name,
    body: [
      h('p', 'This permanently deletes all keys, streams and revisions of the keyspace.'),
      h('p', 'It also removes the grants on the keyspace, and the users and roles that the keyspace owns.'),
      h('label.check', keep, 'Keep the grants, users and roles for a new keyspace of this name'),
    ],
    command: () => cli('keyspace delete', { 'keep-access': keep.checked }, name),
    async run() {
      await request('DELETE', path`/v1/keyspaces/${name}`, { query: { keep_access: keep.checked || null } });
      return `Deleted the keyspace ${name}.`;
    },
    after: () => go('keyspaces'),
  });
}

/** Protects the keyspace, or lifts its protection. @param {string} name */
export async function changeProtection(name) {
  /** @type {{protections: {keyspace: string, stream?: string}[]}} */
  const { protections } = await get('/v1/protections');
  const url = path`/v1/keyspaces/${name}/protection`;
  if (protections.some(({ keyspace, stream }) => keyspace === name && !stream))
    return act({
      title: `The keyspace ${name} is protected`,
      action: 'Lift the protection',
      name,
      body: h('p', 'Without the protection, the keyspace and its streams can be deleted and emptied.'),
      command: () => cli('keyspace unprotect', {}, name),
      run: () => changeAccess('The keyspace is no longer protected.', 'DELETE', url),
    });
  return act({
    title: `The keyspace ${name} is not protected`,
    action: 'Protect',
    body: h('p', 'Nobody can delete or empty a protected keyspace or its streams, not even root.'),
    command: () => cli('keyspace protect', {}, name),
    run: () => changeAccess('The keyspace is protected.', 'PUT', url),
  });
}
