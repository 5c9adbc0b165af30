// Modal dialogs.
import { logIn, reread } from './api.js';
import { h, render } from './dom.js';
import { problemView } from './explain.js';
import { onceSender } from './once.js';
import { pageSignal } from './router.js';
import { button, field } from './ui.js';

/**
 * @template T
 * @typedef {{title: string, body?: import('./dom.js').Child, action?: string, danger?: boolean, wide?: boolean,
 *   ready?: () => boolean, run?: (once: import('./once.js').Sender) => T | Promise<T>}} Dialog
 */

/**
 * Resolves to the result of `run`, or to undefined if the user cancels. A failure of `run` keeps the dialog open.
 * A change that `run` sends with `once` is not applied again by the user's next attempt.
 * @template T @param {Dialog<T>} options @returns {Promise<T | undefined>}
 */
export function dialog({ title, body, action = 'Save', danger, wide, ready = () => true, run }) {
  return new Promise((resolve) => {
    const once = onceSender();
    const failure = h('div', { role: 'alert' });
    const submit = h('button', { class: danger ? 'danger solid' : 'primary', disabled: !ready() }, action);
    const cancel = button(run ? 'Cancel' : 'Close', () => submit.ariaBusy || el.close());
    const onsubmit = async (/** @type {Event} */ event) => {
      event.preventDefault();
      if (submit.ariaBusy || !ready()) return;
      submit.ariaBusy = 'true';
      try {
        resolve(await run?.(once));
        el.close();
      } catch (error) {
        render(failure, problemView(error));
        failure.scrollIntoView({ block: 'nearest' });
        // A refusal often means that the page behind the dialog is outdated.
        reread();
      }
      submit.ariaBusy = null;
    };
    const oninput = () => submit.toggleAttribute('disabled', !ready());
    const form = h('form.stack', { onsubmit, oninput }, h('h2', title), body, failure);
    form.append(h('div.row.end', cancel, run && submit));
    /** @type {HTMLDialogElement} */
    const el = h('dialog', { class: wide && 'wide', 'aria-label': title }, form);
    el.oncancel = () => !submit.ariaBusy;
    el.onclose = () => {
      el.remove();
      resolve(undefined);
    };
    pageSignal().addEventListener('abort', () => el.close());
    document.body.append(el);
    el.showModal();
    // A typed space would toggle a checkbox, and so change what the dialog does.
    const text = form.querySelector('textarea, input:not([type=checkbox])');
    if (text instanceof HTMLElement) text.focus();
  });
}

/**
 * A dialog for a destructive action, which asks for the object's name.
 * @template T @param {Dialog<T> & {name: string}} options
 */
export function confirmName({ name, body, action = 'Delete', ...rest }) {
  const input = h('input', { autocomplete: 'off', spellcheck: 'false' });
  const question = field(['Type ', h('code.wrap', name), ' to confirm'], input);
  return dialog({ ...rest, action, danger: true, body: [body, question], ready: () => input.value === name });
}

export function loginDialog() {
  if (document.querySelector('dialog[open] [autocomplete=username]')) return;
  const user = h('input', { autocomplete: 'username', autocapitalize: 'none' });
  const secret = h('input', { type: 'password', autocomplete: 'current-password', required: true });
  const body = [
    field('User', user, 'A token needs no user.'),
    field('Password or token', secret, 'The browser keeps it only for this tab.'),
  ];
  return dialog({ title: 'Log in', action: 'Log in', body, run: () => logIn(user.value, secret.value) });
}
