// The dialogs that start and change a run. Their requests are safe to repeat, and take no idempotency key.
import { act, cli } from '../../lib/action.js';
import { request } from '../../lib/api.js';
import { h } from '../../lib/dom.js';
import { go } from '../../lib/router.js';
import { field } from '../../lib/ui.js';
import { printable } from '../../lib/value.js';
import { functionUrl } from './status.js';

/** @typedef {import('./status.js').Address} Address */

/** @param {Address} address @param {string} verb @param {object} json */
const post = async ({ keyspace, function: name }, verb, json) =>
  (await request('POST', `${functionUrl(keyspace, name)}/${verb}`, { json })).data;

/** @param {string} reason */
const unchanged = (reason) => new Error(`This request has changed nothing: ${reason}.`);

/** @param {string} [value] */
const textInput = (value, required = true) => h('input', { value, required, autocomplete: 'off', spellcheck: 'false' });

/** @param {string} label */
function jsonField(label) {
  const area = h('textarea', { rows: 4, spellcheck: 'false' });
  return {
    area,
    view: field(label, area, 'JSON, so a text needs quotation marks. An empty field means null.'),
    /** The text as it was typed, so that large numbers keep their digits. */
    checked() {
      try {
        JSON.parse(area.value || 'null');
      } catch (error) {
        // The browser's message quotes a bare word, and so calls the very text invalid that the user should type.
        const why = /^\s*["[{]/.test(area.value) ? error : 'Put a text in double quotation marks.';
        throw new Error(`Nothing was sent, because the ${label.toLowerCase()} is not JSON. ${why}`);
      }
      return area.value || undefined;
    },
  };
}

/** @param {string} keyspace @param {string} shown The function that the page shows. */
export function startRun(keyspace, shown) {
  const [name, id, key, input] = [textInput(shown), textInput(), textInput('', false), jsonField('Input')];
  const address = () => ({ keyspace, function: name.value, id: id.value });
  return act({
    title: shown ? `Start a run of ${shown}` : 'Start a run',
    action: 'Start',
    body: [
      !shown && field('Function', name, 'A new name creates a function, whose runs wait for its first worker.'),
      field('ID', id, 'An ID starts only one run while that run is kept.'),
      input.view,
      field('Key', key, 'Optional. Limits and lists use it, for example for a customer.'),
    ],
    command: () => cli('runs start', { input: input.area.value, key: key.value, keyspace }, name.value, id.value),
    async run() {
      const run = { id: id.value, input: input.checked(), key: key.value || undefined };
      const [started] = (await post(address(), 'start', { runs: [run] })).runs;
      if (!started.created) throw unchanged(`a run with this ID exists, and is ${started.run.state}`);
      return `Started run ${printable(run.id)}.`;
    },
    after: () => go('runs', address()),
  });
}

/** @param {Address} address @param {string} awaited The signal for which the run waits. @param {() => unknown} after */
export function signalRun(address, awaited, after) {
  const { keyspace, function: called, id } = address;
  const [name, value] = [textInput(awaited), jsonField('Value')];
  return act({
    title: `Send a signal to run ${printable(id)}`,
    action: 'Send',
    body: [field('Name', name, 'Only the first signal of a name counts. It may arrive before the wait.'), value.view],
    command: () => cli('runs signal', { keyspace }, called, id, name.value, value.area.value || 'null'),
    async run() {
      const { changed, state } = await post(address, 'signal', { id, name: name.value, value: value.checked() });
      if (changed) return `Sent the signal ${printable(name.value)}.`;
      const isOver = state === 'completed' || state === 'cancelled';
      throw unchanged(isOver ? `the run is ${state}` : 'the run already has a signal of this name, and keeps it');
    },
    after,
  });
}

/**
 * @param {Address} address @param {string} verb
 * @param {{action: string, name?: string, effect: string, report: (changed: boolean, state: string) => string}} words
 * @param {() => unknown} after
 */
function change(address, verb, { effect, report, ...words }, after) {
  const { keyspace, function: called, id } = address;
  return act({
    ...words,
    title: `${words.action}: ${called} ${printable(id)}`,
    body: h('p', effect),
    command: () => cli(`runs ${verb}`, { keyspace }, called, id),
    async run() {
      const { changed, state } = await post(address, verb, { id });
      return report(changed, state);
    },
    after,
  });
}

/** @param {Address} address @param {() => unknown} after */
export function cancelRun(address, after) {
  /** @param {boolean} changed @param {string} state */
  const report = (changed, state) => {
    if (changed) return state === 'cancelled' ? 'Cancelled the run.' : 'Requested the cancellation of the run.';
    const isOver = ['completed', 'failed', 'cancelled'].includes(state);
    throw unchanged(isOver ? `the run has ended as ${state}` : 'the cancellation was requested before');
  };
  const effect = 'The run and its descendants stop, and their workers undo their steps. Nobody can resume them.';
  return change(address, 'cancel', { action: 'Cancel the run', name: address.id, effect, report }, after);
}

/** One request resumes a failed run, and wakes an unfinished run. @param {boolean} changed @param {string} state */
const resumed = (changed, state) => (changed ? 'Resumed the run.' : `Queued a wakeup for the run, which is ${state}.`);

/** @param {Address} address @param {() => unknown} after */
export function resumeRun(address, after) {
  const effect = 'The run repeats the step that has failed, and continues. Completed steps are not repeated.';
  return change(address, 'resume', { action: 'Resume', effect, report: resumed }, after);
}

/** @param {Address} address @param {() => unknown} after */
export function wakeRun(address, after) {
  const effect = 'The run gets a new wakeup, in case its queue has lost one. No wait or backoff ends early.';
  return change(address, 'resume', { action: 'Wake', effect, report: resumed }, after);
}

/** @param {Address} address */
export function deleteRun(address) {
  /** @param {boolean} changed */
  const report = (changed) => {
    if (!changed) throw unchanged('the run no longer exists');
    return `Deleted run ${printable(address.id)}.`;
  };
  const effect = 'The run and its descendants are deleted with their steps and results. Its ID can start a new run.';
  const after = () => go('runs', { ...address, id: null });
  return change(address, 'delete', { action: 'Delete', name: address.id, effect, report }, after);
}
