// Dialogs that change something, and show the equivalent command while the user types.
import { request, whoami } from './api.js';
import { confirmName, dialog } from './dialog.js';
import { h, slot } from './dom.js';
import { command } from './explain.js';
import { nodeList } from './format.js';
import { toast } from './ui.js';

/** @typedef {import('./dom.js').Child} Child */
/** @typedef {Record<string, string | number | boolean | null | undefined | string[]>} Options */
/** @typedef {string | ReturnType<typeof noEffect>} Result */

/**
 * A `quorate` command. Options that are empty or false are left out, and a list repeats its option.
 * @param {string} name @param {Options} options @param {(string | number)[]} words
 */
export function cli(name, options, ...words) {
  const flags = Object.entries(options).flatMap(([flag, values]) =>
    [values].flat().flatMap((value) => {
      if (!value && value !== 0 && !Array.isArray(values)) return [];
      if (value === true) return [`--${flag}`];
      return /^-./s.test(String(value)) ? [`--${flag}=${value}`] : [`--${flag}`, String(value)];
    }),
  );
  const hasDash = words.some((word) => String(word).startsWith('-'));
  return command(...name.split(' '), ...(hasDash ? [...flags, '--', ...words] : [...words, ...flags]));
}

/** The result of an action that found nothing to change. @param {string} reason */
export const noEffect = (reason) => ({ text: `Nothing was changed: ${reason}.`, tone: 'info' });

/** Reports an action's result. @param {Result} result */
export const report = (result) => (typeof result === 'string' ? toast(result) : toast(result.text, result.tone));

/**
 * Opens a dialog. With `name`, the action is destructive, and the user must type the name. `run` returns the
 * sentence that reports its result, or `noEffect`.
 * @param {{title: string, action: string, name?: string, body?: Child, command: () => Child,
 *   run: (once: import('./once.js').Sender) => Promise<Result>, after?: () => unknown}} spec
 */
export async function act({ title, action, name, body, command: line, run, after }) {
  const shown = h('div', line());
  const update = () => shown.replaceChildren(h('div', line()));
  const all = { title, action, run, body: h('div.stack', { oninput: update }, body, shown) };
  const result = await (name === undefined ? dialog(all) : confirmName({ ...all, name }));
  if (result === undefined) return;
  report(result);
  await after?.();
}

/**
 * Changes users, roles or protections. Returns `done`, with the nodes that do not know of the change yet.
 * @param {string} done @param {string} method @param {string} url @param {unknown} [json]
 */
export async function changeAccess(done, method, url, json) {
  const { unconfirmed } = (await request(method, url, { json })).data;
  return unconfirmed.length ? `${done} Not yet confirmed by ${nodeList(unconfirmed)}.` : done;
}

/** Tells a user without the role root that a list omits what the user may not see. @param {string} text */
export function scopeNote(text) {
  const note = slot('div.muted.small');
  // The page does not wait, since a node without a majority cannot name the user's roles.
  whoami().then(
    ({ root }) => root || note.append(text),
    () => {},
  );
  return note;
}
