// The dialogs that write and delete a key.

import { confirmName, dialog } from '../../lib/dialog.js';
import { h, render } from '../../lib/dom.js';
import { parseCount } from '../../lib/format.js';
import { keyInput, plainText, toPercent } from '../../lib/key.js';
import { milliseconds } from '../../lib/typed.js';
import { field, notice, select } from '../../lib/ui.js';
import { printable, toBytes, toText } from '../../lib/value.js';
import { conditionInput, expiryInput } from './guard.js';
import { toHex } from './store.js';

/** @typedef {import('./store.js').Store} Store */
/** @typedef {import('./detail.js').Current} Current */
/** @typedef {import('../../lib/dom.js').Child} Child */
/** @typedef {{title: string, tone: Child, key: Uint8Array, receipt: any, commandLine: Child}} Written */
/**
 * The part of a form for the value. `read` throws if the input is invalid.
 * @typedef {{element: Child, merges: () => boolean, read: (ttlMs?: number) => {verb: string[], words: string[],
 *   flags: Record<string, string | undefined>, content: import('../../lib/api.js').Options}}} Editor
 */

/** Longest value that is shown inside a command. */
const COMMAND_VALUE_BYTES_MAX = 200;

/**
 * A title, the subcommand of `quorate value`, the inputs, and the operation for the inputs' texts.
 * @typedef {[string, string, string[], (texts: string[], context?: string) => object]} Operation
 */

/** @type {Record<string, Operation[]>} */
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
    [
      'Add to a score',
      'zincr',
      ['Member', 'Amount'],
      ([member, by]) => ({ increment_score: { member, by: toNumber(by) } }),
    ],
    ['Remove a member', 'remove', ['Member'], (members) => ({ remove: { members } })],
  ],
  siblings: [['Replace the values shown', 'set', ['Value'], ([value], context) => ({ set: { value, context } })]],
};

/** The further operations on an existing key of a leaderless keyspace. @type {Operation[]} */
const EXPIRY_OPERATIONS = [
  ['Set the expiry', 'expire', ['Expires in'], ([time]) => ({ expire: { ttl_ms: milliseconds.read(time) } })],
  ['Remove the expiry', 'persist', [], () => ({ persist: {} })],
];

/** The subcommands that keep the changes of other clients. */
const MERGING = ['incr', 'add', 'remove', 'set', 'zincr'];

/** @param {string} text */
function toNumber(text, isValid = Number.isFinite) {
  const [, sign, whole = '', rest] = /^(-?)([\d,]+)((?:\.\d+)?(?:e[+-]?\d+)?)$/i.exec(text.trim()) ?? [];
  const number = Number(`${sign}${parseCount(whole)}${rest}`);
  if (!isValid(number)) throw new Error(`"${text}" is not a valid number for this operation.`);
  return number;
}

/** @param {Uint8Array} old @returns {Editor} */
function plainEditor(old) {
  // A text area would change carriage returns.
  const text = old.includes(13) || old.includes(0) ? null : toText(old);
  const area = h('textarea.mono', { rows: 7, spellcheck: 'false' });
  area.value = text ?? toHex(old);
  const isHex = h('input', { type: 'checkbox', checked: text === null });
  const read = (/** @type {number | undefined} */ ttlMs) => {
    const digits = area.value.replace(/\s/g, '');
    if (isHex.checked && (digits.length % 2 || /[^\da-f]/i.test(digits))) {
      throw new Error('A value in hex has two digits for each byte, such as 00 ff.');
    }
    const pairs = isHex.checked ? (digits.match(/../g) ?? []) : null;
    const body = pairs ? Uint8Array.from(pairs, (pair) => parseInt(pair, 16)) : toBytes(area.value);
    const word = body.length <= COMMAND_VALUE_BYTES_MAX ? plainText(body) : null;
    // The command takes the value `-` for its standard input.
    const words = word === null || word === '-' ? [] : [word];
    const content = { body, query: { ttl_ms: ttlMs } };
    return { verb: ['put'], words, flags: { file: words.length ? undefined : 'FILE' }, content };
  };
  return { element: [field('Value', area), h('label.check', isHex, 'Bytes in hex')], merges: () => false, read };
}

/** @param {Store} store @param {Current | null} current @returns {Editor} */
function typedEditor({ kind, hasConditions }, current) {
  const context = current?.context;
  // A write of siblings has a field for its expiry.
  const operations = [
    ...OPERATIONS[kind],
    ...(current && !hasConditions && kind !== 'siblings' ? EXPIRY_OPERATIONS : []),
  ];
  const inputs = h('div.stack');
  let chosen = operations[0];
  const choose = (/** @type {string} */ title) => {
    chosen = operations.find(([other]) => other === title) ?? chosen;
    inputs.replaceChildren(...chosen[2].map((label) => field(label, h('input.mono', { autocomplete: 'off' }))));
  };
  choose(chosen[0]);
  const read = (/** @type {number | undefined} */ ttlMs) => {
    const texts = [...inputs.querySelectorAll('input')].map((input) => input.value);
    const words = texts.map((text, at) =>
      ['Amount', 'Score'].includes(chosen[2][at]) ? String(toNumber(text)) : text,
    );
    const json = { operations: [chosen[3](texts, context), ...(ttlMs ? [{ expire: { ttl_ms: ttlMs } }] : [])] };
    return { verb: ['value', chosen[1]], words, flags: { context }, content: { json } };
  };
  const titles = operations.map(([title]) => title);
  const merges = () => MERGING.includes(chosen[1]);
  return { element: [field('Operation', select(titles, chosen[0], choose)), inputs], merges, read };
}

/**
 * The reason why a change had no effect, if it had none.
 * @param {{existed?: boolean, answers?: Record<string, unknown>[]}} response @param {string} [verb]
 */
function idleReason({ existed, answers: [answer] = [] }, verb) {
  if (existed === false || (verb === 'expire' && answer?.existed === false)) return 'the key did not exist';
  if (verb === 'persist' && answer?.existed === false) return 'the key had no expiry';
  if (answer?.added === 0) return 'the set already had the member';
  return answer?.removed === 0 && `the value had no such ${verb === 'remove-field' ? 'field' : 'member'}`;
}

/**
 * @param {string} done @param {Uint8Array} key @param {{status: number, data: any, receipt: any}} response
 * @param {Child} commandLine @param {string} [verb] The subcommand of `quorate value`.
 * @returns {Written}
 */
function written(done, key, { status, data, receipt }, commandLine, verb) {
  const isPending = status === 202;
  const warning = data.provisional
    ? `The write ${data.provisional.id} is provisional: the leader may still refuse it`
    : 'The write is not committed yet, and a failover may lose it';
  const [name, reason] = [printable(key, 60), !isPending && idleReason(data, verb)];
  const title = reason ? `${name} is unchanged: ${reason}` : `${isPending ? 'Accepted a change of' : done} ${name}`;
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
  const editor = store.isTyped ? typedEditor(store, current) : plainEditor(current?.bytes ?? toBytes(''));
  const condition = conditionInput(store, current, editor.merges);
  const expiry = expiryInput(store, current);
  const commandOf = () => {
    condition.update();
    const { verb, words, flags } = editor.read();
    const guards = { ...condition.flags(), lease: expiry.lease, 'ttl-ms': expiry.ttlMs };
    return store.command(verb, name.read(), words, { ...flags, ...guards });
  };
  const parts = [!current && [name.element, name.option], editor.element, condition.element, expiry.element];
  return dialog({
    title: current ? `Edit ${printable(start, 60)}` : 'New key',
    action: 'Write',
    body: withCommand(parts, commandOf),
    run: async (once) => {
      const key = name.read();
      const [method, url] = store.isTyped ? ['POST', store.urlOf('values', key)] : ['PUT', store.urlOf('keys', key)];
      await condition.check(key);
      await expiry.renew(key);
      const { content, verb } = editor.read(expiry.ttlMs);
      const options = { ...content, headers: condition.headers(), query: { ...content.query, lease: expiry.lease } };
      const line = commandOf();
      return written('Wrote', key, await store.change(once, method, url, options), line, verb[1]);
    },
  });
}

/** @param {Store} store @param {Uint8Array} key @param {Current} current @returns {Promise<Written | undefined>} */
export function deleteKey(store, key, current) {
  const condition = conditionInput(store, current);
  condition.update();
  const commandOf = () => store.command(['delete'], key, [], condition.flags());
  return confirmName({
    title: `Delete ${printable(key, 60)}`,
    name: plainText(key) ?? toPercent(key),
    action: 'Delete',
    body: withCommand([condition.element], commandOf),
    run: async (once) => {
      await condition.check(key);
      const response = await store.change(once, 'DELETE', store.urlOf('keys', key), { headers: condition.headers() });
      return written('Deleted', key, response, commandOf());
    },
  });
}
