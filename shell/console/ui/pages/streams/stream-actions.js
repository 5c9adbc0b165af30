// The dialogs that create, change, trim, protect and delete a stream.
import { act, changeAccess, cli, noEffect } from '../../lib/action.js';
import { get, path } from '../../lib/api.js';
import { h } from '../../lib/dom.js';
import { count, parseCount } from '../../lib/format.js';
import { go } from '../../lib/router.js';
import { readCount } from '../../lib/typed.js';
import { field } from '../../lib/ui.js';
import { contractForm } from './contract.js';

/** @typedef {import('./stream.js').Selection} Selection */
/** @typedef {{version: number, contract: Record<string, any>}} Stream */

/** @param {{keyspace: string, name: string}} stream */
export const streamUrl = ({ keyspace, name }) => path`/v1/keyspaces/${keyspace}/streams/${name}`;

/** Another user may change the contract while a dialog shows it. @param {Stream} shown */
const unaltered = (shown) => ({ 'If-Match': `"${shown.version}"` });

/** @param {string} keyspace */
export function create(keyspace) {
  const name = h('input', { required: true, autocomplete: 'off' });
  const form = contractForm();
  return act({
    title: 'New stream',
    action: 'Create',
    body: [field('Name', name), form.element],
    command: () => cli('stream create', { ...form.flags(), keyspace }, name.value),
    async run(once) {
      const { status } = await once('PUT', streamUrl({ keyspace, name: name.value }), { json: form.read() });
      return status === 201 ? `Created ${name.value}.` : noEffect('the stream already exists with this contract');
    },
    after: () => go('streams', { keyspace, stream: name.value }),
  });
}

/** @param {Selection} selection @param {Stream} shown @param {() => unknown} after */
export function alter(selection, shown, after) {
  const { keyspace, name } = selection;
  const form = contractForm(shown.contract);
  return act({
    title: `Contract of ${name}`,
    action: 'Save',
    body: [h('p', 'A shorter or smaller retention removes records permanently.'), form.element],
    command: () => cli('stream alter', { ...form.flags(), 'if-version': shown.version, keyspace }, name),
    async run(once) {
      const { data } = await once('PATCH', streamUrl(selection), { json: form.read(), headers: unaltered(shown) });
      return data.version === shown.version ? noEffect('the stream already had this contract') : `Changed ${name}.`;
    },
    after,
  });
}

/** @param {Selection} selection @param {{partition: number, start: number}} shown @param {() => unknown} after */
export function trim(selection, { partition, start }, after) {
  const { keyspace, name } = selection;
  const before = h('input', { inputmode: 'numeric', autocomplete: 'off' });
  return act({
    title: `Trim partition ${partition} of ${name}`,
    action: 'Trim',
    name,
    body: [
      h('p', 'The earlier records are removed permanently, even if a group has not processed them.'),
      field('First offset to keep', before, `The partition starts at offset ${count(start)}.`),
    ],
    command: () => cli('stream trim', { before: parseCount(before.value), partition, keyspace }, name),
    async run(once) {
      const json = { partition, before: readCount(before.value) };
      const { data } = await once('POST', `${streamUrl(selection)}/trim`, { json });
      const state = `starts at offset ${count(data.start)}`;
      return json.before > start ? `Partition ${partition} now ${state}.` : noEffect(`the partition already ${state}`);
    },
    after,
  });
}

/** Protects the stream, or lifts its protection. @param {Selection} selection */
export async function changeProtection(selection) {
  const { keyspace, name } = selection;
  /** @type {{keyspace: string, stream: string?}[]} */
  const all = (await get('/v1/protections')).protections;
  const covers = (/** @type {string?} */ stream) =>
    all.some((one) => one.keyspace === keyspace && (one.stream ?? null) === stream);
  const lifts = covers(name);
  await act({
    title: `${name} ${lifts ? 'is protected' : 'has no protection of its own'}`,
    action: lifts ? 'Lift the protection' : 'Protect',
    name: lifts ? name : undefined,
    body: h(
      'p',
      'Nobody can delete or trim a protected stream, not even root.',
      covers(null) && ' The protection of the keyspace covers the stream in any case.',
    ),
    command: () => cli(lifts ? 'stream unprotect' : 'stream protect', { keyspace }, name),
    run() {
      const done = `${name} ${lifts ? 'no longer has a protection of its own' : 'is protected'}.`;
      return changeAccess(done, lifts ? 'DELETE' : 'PUT', `${streamUrl(selection)}/protection`);
    },
  });
}

/** @param {Selection} selection @param {Stream} shown */
export function remove(selection, shown) {
  const { page, keyspace, name } = selection;
  return act({
    title: `Delete ${name}`,
    action: 'Delete',
    name,
    body: h('p', 'The stream is deleted with its records, delayed records, schedules and committed offsets.'),
    command: () => cli('stream delete', { 'if-version': shown.version, keyspace }, name),
    async run(once) {
      await once('DELETE', streamUrl(selection), { headers: unaltered(shown) });
      return `Deleted ${name}.`;
    },
    after() {
      page.set({ stream: null, partition: null });
      page.reopen();
    },
  });
}
