// The dialogs for a user's certificates and limits. They send only what the user has changed.
import { act, changeAccess, cli, noEffect } from '../../lib/action.js';
import { path } from '../../lib/api.js';
import { h } from '../../lib/dom.js';
import { field, select } from '../../lib/ui.js';

/** @typedef {{api: string, name: string}} Certificate */

const LIMITS = { requests_per_s: 'Requests per second', bytes_per_s: 'Bytes per second', connections: 'Connections' };

/** @param {{name: string, certificates: Certificate[]}} user @param {() => void} after */
export function editCertificates({ name, certificates }, after) {
  const kept = certificates.map(() => h('input', { type: 'checkbox', checked: true }));
  const [api, common] = [select(['http', 'etcd', 'redis', 'kafka'], 'http'), h('input')];
  const added = () => (common.value ? [{ api: api.value, name: common.value }] : []);
  const removed = () => certificates.filter((_, at) => !kept[at].checked);
  const words = (/** @type {Certificate[]} */ all) => all.map((one) => `${one.api}=${one.name}`);
  return act({
    title: `Certificates of ${name}`,
    action: 'Save',
    after,
    body: [
      certificates.map((one, at) => h('label.check', kept[at], `${one.name} (${one.api})`)),
      h('div.form', field('Common name to add', common), field('At the API', api)),
    ],
    command: () => cli('user set', { certificate: words(added()), 'remove-certificate': words(removed()) }, name),
    async run() {
      if (!added().length && !removed().length) return noEffect('no certificate differs');
      const json = { add_certificates: added(), remove_certificates: removed() };
      return changeAccess('Saved the certificates.', 'PATCH', path`/v1/users/${name}`, json);
    },
  });
}

/** @param {{name: string, limits: Record<string, number?>}} user @param {() => void} after */
export function editLimits({ name, limits }, after) {
  const inputs = Object.entries(LIMITS).map(([id, label]) => ({
    id,
    label,
    input: h('input', { type: 'number', min: 1, value: limits[id] }),
  }));
  // The API removes a limit with 0.
  const changes = () =>
    inputs.flatMap(({ id, input }) => (Number(input.value) === (limits[id] ?? 0) ? [] : [[id, Number(input.value)]]));
  const flags = () => Object.fromEntries(changes().map(([id, value]) => [String(id).replaceAll('_', '-'), value]));
  return act({
    title: `Limits of ${name}`,
    action: 'Save',
    after,
    body: [
      h('p', 'Each limit applies at each node. An empty field sets no limit.'),
      inputs.map(({ label, input }) => field(label, input)),
    ],
    command: () => cli('user set', flags(), name),
    async run() {
      if (!changes().length) return noEffect('no limit differs');
      const json = { limits: Object.fromEntries(changes()) };
      return changeAccess('Changed the limits.', 'PATCH', path`/v1/users/${name}`, json);
    },
  });
}
