// The dialogs that write and delete a key.

import { confirmName, dialog } from '../../lib/dialog.js';
import { h, render } from '../../lib/dom.js';
import { field, notice, select } from '../../lib/ui.js';
import { printable, toBytes, toText } from '../../lib/value.js';
import { fromPercent, plainText, toHex, toPercent } from './store.js';

/** @typedef {import('./store.js').Store} Store */
/** @typedef {import('./detail.js').Current} Current */
/** @typedef {import('../../lib/dom.js').Child} Child */
/** @typedef {{title: string, tone: Child, key: Uint8Array, receipt: any, commandLine: Child}} Written */
/**
 * The part of a form for the value. `read` throws if the input is invalid.
 * @typedef {{element: Child, read: () => {verb: string[], words: string[], flags: Record<string, string | undefined>,
 *   content: {body: Uint8Array} | {json: object}}}} Editor
 */

/** Longest value that is shown inside a command. */
const COMMAND_VALUE_BYTES_MAX = 200;

/** Operations by kind: title, subcommand of `quorate value`, inputs, and the operation for the inputs' texts.
 * @type {Record<string, [string, string, string[], (texts: string[], context?: string) => object][]>} */
const OPERATIONS = {
  counter: [
    ['Add', 'incr', ['Amount'], ([by]) => ({ increment: { by: toNumber(by, Number.isSafeInteger) } })],
    ['Reset to 0', 'reset', [], () => ({ reset: {} })],
  ],
  set: [
    ['Add a member', 'add', ['Member'], (members) => ({ add: { members } })],
    ['Remove a member', 'remove', ['Member'], (members) => ({ remove: { members } })],
  ],
  map: [
    ['Set a field', 'put-field', ['Field', 'Value'], ([name, value]) => ({ put: { field: name, value } })],
    ['Remove a field', 'remove-field', ['Field'], ([name]) => ({ remove_field: { field: name } })],
  ],
  sorted_set: [
    ['Set a score', 'zadd', ['Member', 'Score'], ([member, score]) => ({ score: { member, score: toNumber(score) } })],
    ['Remove a member', 'remove', ['Member'], (members) => ({ remove: { members } })],
  ],
  siblings: [['Replace the values shown', 'set', ['Value'], ([value], context) => ({ set: { value, context } })]],
};

/** @param {string} text */
function toNumber(text, isValid = Number.isFinite) {
  if (!text.trim() || !isValid(Number(text))) throw new Error(`"${text}" is not a valid number for this operation.`);
  return Number(text);
}

/** An input for the bytes of a key. @param {string} label */
export function keyInput(label) {
  const input = h('input.mono', { autocomplete: 'off', spellcheck: 'false' });
  const percent = h('input', { type: 'checkbox' });
  return {
    input,
    element: field(label, input),
    option: h('label.check', { title: 'For any bytes: a%00b is a, a NUL byte, b' }, percent, 'Percent-encoded'),
    read: () => (percent.checked ? fromPercent(input.value) : toBytes(input.value)),
    write(/** @type {Uint8Array} */ key) {
      percent.checked = plainText(key) === null;
      input.value = plainText(key) ?? toPercent(key);
    },
  };
}

/** @param {Uint8Array} old @returns {Editor} */
function plainEditor(old) {
  // A text area would change carriage returns.
  const text = old.includes(13) || old.includes(0) ? null : toText(old);
  const area = h('textarea.mono', { rows: 7, spellcheck: 'false' });
  area.value = text ?? toHex(old);
  const isHex = h('input', { type: 'checkbox', checked: text === null });
  const read = () => {
    const digits = area.value.replace(/\s/g, '');
    if (isHex.checked && (digits.length % 2 || /[^\da-f]/i.test(digits))) {
      throw new Error('A value in hex has two digits for each byte, such as 00 ff.');
    }
    const pairs = isHex.checked ? (digits.match(/../g) ?? []) : null;
    const body = pairs ? Uint8Array.from(pairs, (pair) => parseInt(pair, 16)) : toBytes(area.value);
    const word = body.length <= COMMAND_VALUE_BYTES_MAX ? plainText(body) : null;
    // The command takes the value `-` for its standard input.
    const words = word === null || word === '-' ? [] : [word];
    return { verb: ['put'], words, flags: { file: words.length ? undefined : 'FILE' }, content: { body } };
  };
  return { element: [field('Value', area), h('label.check', isHex, 'Bytes in hex')], read };
}

/** @param {string} kind @param {string | undefined} context @returns {Editor} */
function typedEditor(kind, context) {
  const operations = OPERATIONS[kind];
  const inputs = h('div.stack');
  let chosen = operations[0];
  const choose = (/** @type {string} */ title) => {
    chosen = operations.find(([other]) => other === title) ?? chosen;
    inputs.replaceChildren(...chosen[2].map((label) => field(label, h('input.mono', { autocomplete: 'off' }))));
  };
  choose(chosen[0]);
  const read = () => {
    const words = [...inputs.querySelectorAll('input')].map((input) => input.value);
    const json = { operations: [chosen[3](words, context)] };
    return { verb: ['value', chosen[1]], words, flags: { context }, content: { json } };
  };
  const titles = operations.map(([title]) => title);
  return { element: [field('Operation', select(titles, chosen[0], choose)), inputs], read };
}

/** The choice of a condition. The first option is the default. @param {Store} store @param {Current | null} current */
function conditionInput(store, current) {
  const revision = current && String(current.mod_revision);
  const label = revision ? `Only if the key is still at revision ${revision}` : 'Only if the key does not exist';
  // Operations on typed values merge, so they need no condition.
  const isOffered = store.hasConditions && !store.isTyped;
  const box = h('input', { type: 'checkbox', checked: isOffered });
  const note = store.contract.on_partition === 'degrade' && 'A write with a condition is never provisional.';
  return {
    element: isOffered && [h('label.check', box, label), note && h('p.muted.small', note)],
    /** @returns {Record<string, string>} */
    headers: () => (!box.checked ? {} : revision ? { 'If-Match': `"${revision}"` } : { 'If-None-Match': '*' }),
    flags: () => (!box.checked ? {} : revision ? { 'if-revision': revision } : { 'if-absent': true }),
  };
}

/**
 * @param {string} done @param {Uint8Array} key @param {{status: number, data: any, receipt: any}} response
 * @param {Child} commandLine
 * @returns {Written}
 */
function written(done, key, { status, data, receipt }, commandLine) {
  const isPending = status === 202;
  const warning = data.provisional
    ? `The write ${data.provisional.id} is provisional: the leader may still refuse it`
    : 'The write is not committed yet, and a failover may lose it';
  const title = `${isPending ? 'Accepted a change of' : done} ${printable(key, 60)}`;
  return { title, tone: isPending && notice('warn', warning), key, receipt, commandLine };
}

/** Shows the form with its command, which follows the input. @param {Child[]} parts @param {() => Child} commandOf */
function withCommand(parts, commandOf) {
  const line = h('div');
  const body = h('div.stack', parts, line);
  const update = () => {
    try {
      render(line, commandOf());
    } catch {
      // The input is incomplete. The action reports the reason.
      render(line);
    }
  };
  body.addEventListener('input', update);
  body.addEventListener('change', update);
  update();
  return body;
}

/**
 * Changes a key. Without `current`, `start` is only a proposal for a new key's name.
 * @param {Store} store @param {Uint8Array} start @param {Current | null} current
 * @returns {Promise<Written | undefined>}
 */
export function writeKey(store, start, current) {
  const name = keyInput('Key');
  name.write(start);
  const editor = store.isTyped ? typedEditor(store.kind, current?.context) : plainEditor(current?.bytes ?? toBytes(''));
  const condition = conditionInput(store, current);
  const keeps = h('input', { type: 'checkbox', checked: true });
  const expiry = () => ({ lease: keeps.checked ? current?.lease : undefined });
  const commandOf = () => {
    const { verb, words, flags } = editor.read();
    return store.command(verb, name.read(), words, { ...flags, ...condition.flags(), ...expiry() });
  };
  const lease = current?.lease && h('label.check', keeps, 'Keep the expiry');
  return dialog({
    title: current ? `Edit ${printable(start, 60)}` : 'New key',
    action: 'Write',
    body: withCommand([!current && [name.element, name.option], editor.element, condition.element, lease], commandOf),
    run: async () => {
      const key = name.read();
      const options = { ...editor.read().content, headers: condition.headers(), query: expiry() };
      const url = store.urlOf(store.isTyped ? 'values' : 'keys', key);
      return written('Wrote', key, await store.send(store.isTyped ? 'POST' : 'PUT', url, options), commandOf());
    },
  });
}

/** @param {Store} store @param {Uint8Array} key @param {Current} current @returns {Promise<Written | undefined>} */
export function deleteKey(store, key, current) {
  const condition = conditionInput(store, current);
  const commandOf = () => store.command(['delete'], key, [], condition.flags());
  return confirmName({
    title: `Delete ${printable(key, 60)}`,
    name: plainText(key) ?? toPercent(key),
    action: 'Delete',
    body: withCommand([condition.element], commandOf),
    run: async () => {
      const response = await store.send('DELETE', store.urlOf('keys', key), { headers: condition.headers() });
      return written('Deleted', key, response, commandOf());
    },
  });
}
