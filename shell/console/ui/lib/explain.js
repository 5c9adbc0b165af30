// Receipts and problems in plain words, and the command line's equivalent of an action.
import { connection, isLab, Problem } from './api.js';
import { loginDialog } from './dialog.js';
import { h } from './dom.js';
import { capital, count, duration, plural, sentence, time } from './format.js';
import { badge, button, copyButton, notice } from './ui.js';
import { escapeBytes, HIDDEN, toBytes, toText } from './value.js';

/** @type {Record<string, string[]>} */
const LEVELS = {
  linearizable: ['ok', 'The result was decided at one instant, after all requests that had finished before it.'],
  causal: ['info', 'The response includes everything that this session has seen.'],
  bounded: ['info', 'The response is no staler than requested.'],
  eventual: ['info', 'The response may lack the newest writes.'],
  provisional: ['warn', 'The response rests on a write without a majority, which the leader may still refuse.'],
};

/** @param {any} receipt */
export function receiptView(receipt) {
  if (!receipt) return null;
  const { acks, delivered, requested, degraded } = receipt;
  const [tone, meaning] = LEVELS[delivered] ?? ['', ''];
  const details = [
    `Node ${receipt.served_by} responded as ${receipt.role}${receipt.term ? ` in term ${receipt.term}` : ''}.`,
    acks.got > 0 && `${acks.got} of ${plural(acks.of, 'replica')} confirmed it.`,
    acks.durable > 0 && `It is on ${plural(acks.durable, 'disk')}.`,
    receipt.read_lease && "The leader's lease replaced a round trip.",
    receipt.staleness_ms > 0 && `The data is at most ${duration(receipt.staleness_ms)} old.`,
    requested !== delivered && `The requested level was ${requested}.`,
    receipt.deduplicated && 'The request repeated an earlier request, and changed nothing.',
    receipt.shards > 1 &&
      `It combines ${receipt.shards} shards${receipt.shard_numbers ? '' : ', perhaps read at different moments'}.`,
    receipt.siblings > 1 && `The key has ${receipt.siblings} concurrent values.`,
    receipt.pending > 0 && `It lacks ${plural(receipt.pending, 'provisional write')} of this session.`,
    degraded && `The node has been degraded since ${time(degraded.since_ms)}: ${degraded.reason}.`,
  ];
  return h(
    'div.receipt',
    h(
      'div.row',
      h('strong', 'Receipt'),
      badge(delivered, tone),
      degraded && badge('degraded', 'warn'),
      receipt.revision != null && badge(`revision ${count(receipt.revision)}`),
    ),
    h('p', meaning, ' ', h('span.muted', details.filter(Boolean).join(' '))),
    h('details', h('summary', 'JSON'), h('pre.code', { tabindex: 0 }, JSON.stringify(receipt, null, 2))),
  );
}

/** Shows the parts between backticks as code. @param {string} text */
export const withCode = (text) => text.split('`').map((part, index) => (index % 2 ? h('code', part) : part));

/** @param {string} line A complete command. */
export const commandLine = (line) => h('div.command', h('code', line), copyButton(line, 'Copy the command'));

/** @type {Record<string, string>} */
const TITLES = { PERMISSION_DENIED: 'A permission is missing', UNAUTHENTICATED: 'Log in to continue' };

/** @param {unknown} error */
export function problemView(error) {
  if (!(error instanceof Problem)) return notice('bad', error instanceof Error ? error.message : String(error));
  const isDenied = error.code === 'PERMISSION_DENIED';
  const needsLogin = error.code === 'UNAUTHENTICATED';
  // Many different refusals have the code CONFLICT, and only the detail names the reason.
  const isConflict = error.code === 'CONFLICT';
  const title = isConflict ? error.detail : (TITLES[error.code] ?? error.body.title);
  // Text after a quotation mark may be a user's text, so it is never offered as a command.
  const [, step = error.nextStep, line] = /^([^"]*?): (quorate .*)$/s.exec(error.nextStep) ?? [];
  const view = notice(
    isDenied || needsLogin ? 'warn' : 'bad',
    [capital(title || 'the request failed'), ' ', h('code.small', error.code)],
    !isConflict && h('p', sentence(error.detail)),
    error.applied === 'unknown' && h('p', 'The change may have been applied.'),
    error.applied === 'applied' && h('p', 'The change was applied.'),
    step && h('p.muted', withCode(line ? `${capital(step)}:` : sentence(step))),
    line && commandLine(line),
    needsLogin && h('p', button('Log in', loginDialog, { kind: 'primary' })),
    receiptView(error.receipt),
  );
  view.dataset.problem = error.code;
  return view;
}

/** @typedef {string | number | Uint8Array | boolean | null | undefined | Words} Word */
/** @typedef {readonly Word[]} Words */

/**
 * Quotes words for a shell. Only unprintable bytes need the `$'…'` of bash and zsh.
 * @param {Word} word @returns {string[]}
 */
function quote(word) {
  if (Array.isArray(word)) return word.flatMap(quote);
  if (word == null || typeof word === 'boolean') return [];
  const bytes = word instanceof Uint8Array ? word : toBytes(String(word));
  const text = toText(bytes);
  if (text === null || text.search(HIDDEN) >= 0) {
    const escaped = Array.from(bytes, (b) => (b === 39 || b === 92 ? '\\' : '') + escapeBytes(Uint8Array.of(b)));
    return [`$'${escaped.join('')}'`];
  }
  return [/^[\w@%+:,./-][\w@%+:,./=-]*$/.test(text) ? text : `'${text.replaceAll("'", "'\\''")}'`];
}

/** Addresses of the lab's nodes, by node. @type {Map<number, string>} */
export const labEndpoints = new Map();

/** The `quorate` command with these words, for the node that the console uses. @param {...Word} words */
export function command(...words) {
  const endpoint = isLab ? labEndpoints.get(connection.node) : location.origin;
  const isDefault = !endpoint || /^http:\/\/(127\.0\.0\.1|localhost):7400$/.test(endpoint);
  return commandLine(quote(['quorate', !isDefault && ['--endpoints', endpoint], words]).join(' '));
}
