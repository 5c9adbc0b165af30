// The form for a contract. The node checks and explains each choice: the page knows no rule of its own.

import { CONTRACT_FIELDS } from '../../generated/contract-fields.js';
import { isAbort, path, request } from '../../lib/api.js';
import { dialog } from '../../lib/dialog.js';
import { h, render } from '../../lib/dom.js';
import { command, problemView, withCode } from '../../lib/explain.js';
import { bytes, duration, sentence } from '../../lib/format.js';
import { button, facts, field, notice, select } from '../../lib/ui.js';

/** @typedef {Record<string, string | number | boolean | null>} Contract */
/** @typedef {{name: string, version: number, contract: Contract, changes?: string[], isNew?: boolean}} Keyspace */

/** The fields that the form shows without "More". */
const MAIN_FIELDS = ['replication', 'on_partition', 'ack', 'read', 'values', 'shards'];
/** @type {Record<string, (value: number) => string>} */
const FORMATS = { bytes, ms: duration, s: (value) => duration(value * 1000) };

/** The fields of a contract, the most important first. */
export const FIELDS = Object.fromEntries(
  [...MAIN_FIELDS, ...Object.keys(CONTRACT_FIELDS)].map((id) => [
    id,
    { ...CONTRACT_FIELDS[id], format: FORMATS[CONTRACT_FIELDS[id].unit ?? ''] },
  ]),
);
/** The values of the fields that a response omits. */
const OMITTED = Object.fromEntries(
  Object.entries(FIELDS).map(([id, { omitted }]) => [id, omitted === 'false' ? false : (omitted ?? null)]),
);

/** The levels of reads that the console offers. */
export const READ_LEVELS = ['strong', 'causal', 'bounded(200ms)', 'bounded(1s)', 'bounded(5s)', 'eventual'];

/** @param {Record<string, string> & {notes: string[]}} explanation */
export function explanationView({ one_failure, two_failures, partition, slow_node, notes }) {
  return h(
    'div.stack',
    facts([
      ['One node fails', one_failure],
      ['Two nodes fail', two_failures],
      ['The network splits', withCode(partition)],
      ['A node is slow', slow_node],
    ]),
    h(
      'details',
      h('summary', 'Good to know'),
      notes.map((note) => h('p.muted', note)),
    ),
  );
}

/** @param {Contract} json @param {Record<string, string | boolean | undefined>} [query] */
async function check(json, query) {
  return (await request('POST', '/v1/contracts/check', { json, query })).data;
}

/**
 * Lets the user create a keyspace, or alter an existing keyspace.
 * @param {Keyspace} [existing]
 * @returns {Promise<Keyspace | undefined>}
 */
export async function editContract(existing) {
  const { choices, contract: defaults } = await check({});
  /** @type {Contract} */
  const base = { ...OMITTED, ...(existing?.contract ?? { ...defaults, replicas: null }) };
  let draft = { ...base };
  let name = existing?.name ?? '';
  let turn = 0;
  const verdict = h('div.stack.preview', { 'aria-live': 'polite' });
  const commandLine = h('div');
  const [main, more] = [h('div.form.pairs'), h('div.form.pairs')];

  /** @returns {Contract} */
  const changes = () => {
    const pairs = Object.keys(FIELDS).map((id) => /** @type {const} */ ([id, draft[id] ?? null]));
    const explicit = !existing && draft.placement === 'balanced' ? 'hash' : null;
    return Object.fromEntries(pairs.filter(([id, value]) => id === explicit || value !== (base[id] ?? null)));
  };

  async function update() {
    const mine = ++turn;
    const flags = Object.entries(changes()).flatMap(([id, value]) => {
      const flag = id.replaceAll('_', '-');
      return value === null ? ['--unset', flag] : [`--${flag}`, String(value)];
    });
    const verb = existing ? ['alter', '--if-version', String(existing.version)] : ['create'];
    render(commandLine, command('keyspace', verb, flags, name.startsWith('-') && '--', name || 'NAME'));
    try {
      const checked = await check(changes(), { keyspace: name || undefined, alter: Boolean(existing) });
      if (mine === turn) render(verdict, verdictView(checked));
    } catch (error) {
      if (mine === turn && !isAbort(error)) render(verdict, problemView(error));
    }
  }

  /** @param {any} checked */
  function verdictView({ refusal, explanation, changes: changed }) {
    if (!refusal) {
      const lines = existing ? changed.map((/** @type {string} */ line) => h('div.mono', line)) : [];
      return [notice('ok', 'This contract is valid', lines), explanationView(explanation)];
    }
    const adopt = async () => {
      draft = { ...OMITTED, ...refusal.nearest };
      build();
      main.querySelector('select')?.focus();
    };
    return notice(
      'bad',
      'The cluster would reject this',
      h('p', refusal.reason),
      h('p', sentence(refusal.next_step)),
      refusal.nearest && button('Use the nearest valid contract', adopt),
    );
  }

  /** @param {string} id */
  function control(id) {
    const { label, unit, unset } = FIELDS[id];
    const set = (/** @type {Contract[string]} */ value) => {
      draft[id] = value;
      if (existing || id !== 'placement' || value !== 'balanced') return update();
      // The form shows the nodes' default.
      draft.hash = 'slots';
      build();
      return more.children[Object.keys(FIELDS).indexOf(id) - MAIN_FIELDS.length].querySelector('select')?.focus();
    };
    const value = String(draft[id] ?? '');
    if (typeof base[id] === 'boolean')
      return field(
        label,
        select(['false', 'true'], value, (to) => set(to === 'true')),
      );
    /** @type {string[] | undefined} */
    const words = id === 'read' ? [...new Set([...READ_LEVELS, value])] : choices[id];
    if (words) {
      const none = unset ? [['', unset]] : [];
      return field(
        label,
        select([...none, ...words], value, (to) => set(to || null)),
      );
    }
    const input = h('input', { type: 'number', min: 0, value, placeholder: unset ?? String(base[id]) });
    input.addEventListener('input', () => set(input.value ? Number(input.value) : unset ? null : base[id]));
    return field(unit ? `${label} (${unit})` : label, input);
  }

  function build() {
    const controls = Object.keys(FIELDS).map(control);
    main.replaceChildren(...controls.slice(0, MAIN_FIELDS.length));
    more.replaceChildren(...controls.slice(MAIN_FIELDS.length));
    update();
  }

  const nameInput = h('input', { required: true, autocomplete: 'off', spellcheck: 'false' });
  nameInput.addEventListener('input', () => {
    name = nameInput.value;
    update();
  });
  build();
  const form = h('div.stack', !existing && field('Name', nameInput), main, h('details', h('summary', 'More'), more));
  return dialog({
    title: existing ? `Alter the contract of ${name}` : 'New keyspace',
    action: existing ? 'Alter' : 'Create',
    wide: true,
    body: h('div.stack', h('div.cols', form, verdict), commandLine),
    run: async () => {
      const headers = existing && { 'If-Match': `"${existing.version}"` };
      const method = existing ? 'PATCH' : 'PUT';
      const { data, status } = await request(method, path`/v1/keyspaces/${name}`, { json: changes(), headers });
      return { ...data, isNew: status === 201 };
    },
  });
}
