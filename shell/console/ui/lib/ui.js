// Components that all pages share.
import { get, isAbort, isUnreachable, Problem, poll, reread } from './api.js';
import { h, icon, render, slot } from './dom.js';
import { problemView } from './explain.js';
import { count, sentence, time } from './format.js';
import { go, route } from './router.js';

/** @typedef {import('./dom.js').Child} Child */
/** @typedef {'ok' | 'warn' | 'bad' | 'info' | ''} Tone */

/** A read that takes longer than this marks the shown content as stale. */
const LATE_MS = 3000;
/** The height of a result that the user must see to notice it. */
const REVEALED_PX = 200;

/** Each tone has its own shape, so that colour is never the only sign. @param {string} tone */
export const toneIcon = (tone) => tone && icon({ ok: 'check', bad: 'cross' }[tone] ?? tone);

/** @param {Child} title @param {Child} [subtitle] @param {...Child} actions */
export const header = (title, subtitle, ...actions) =>
  h('div.header', h('div.grow', h('h1', title), subtitle && h('p.muted', subtitle)), h('div.row', actions));

/** @param {Child} title @param {Child} body @param {...Child} actions */
export const card = (title, body, ...actions) =>
  h('section.card', title && h('div.card-head', h('h2.grow', title), actions), h('div.card-body', body));

/** @param {Child} title @param {Child} [text] @param {...Child} children */
export const empty = (title, text, ...children) =>
  h('div.empty', h('strong', title), text && h('p.muted', text), children);

/** Opens a page of the manual in a new tab. @param {string} path From the repository's root. @param {Child} text */
export const manualLink = (path, text) =>
  h('a', { href: `/ui/${path.replace(/\.md(?=#|$)/, '.html')}`, target: '_blank' }, text);

/** @param {Child} text @param {string} [tone] */
export const badge = (text, tone = '') => h('span.badge', { class: tone }, toneIcon(tone), text);

/** @param {string} tone @param {Child} title @param {...Child} children */
export const notice = (tone, title, ...children) =>
  h('div.notice', { class: tone }, toneIcon(tone), h('div.grow', h('strong', title), children));

/** @param {readonly (readonly Child[] | false | null | undefined | '' | 0)[]} rows Pairs of label and value. */
export const facts = (rows) =>
  h('dl.facts', rows.map((row) => row && [h('dt', row[0]), h('dd', row[1])]).filter(Boolean));

/** @param {Child} label @param {Child} value @param {Child} [note] */
export const stat = (label, value, note) =>
  h('div.stat', h('span.muted.small', label), h('strong', value), note && h('span.muted.small', note));

/** @param {number} fraction @param {string} label */
export const meter = (fraction, label) =>
  h('progress', { max: 1, value: Math.min(fraction || 0, 1), 'aria-label': label, title: label });

/** @param {string} text @param {string} [tone] */
export function toast(text, tone = 'ok') {
  const el = notice(tone, text);
  document.getElementById('toasts')?.append(el);
  setTimeout(() => el.remove(), tone === 'ok' ? 3000 : 9000);
}

/** Runs a user's action. A failure is reported, and the page is read again. @param {() => unknown} action */
export async function attempt(action) {
  try {
    await action();
  } catch (error) {
    if (error instanceof Problem) {
      const doubt = error.applied === 'unknown' ? 'The change may have been applied. ' : '';
      toast(`${sentence(error.detail)} ${doubt}${sentence(error.nextStep)}`, 'bad');
    } else if (!isAbort(error)) toast(error instanceof Error ? error.message : String(error), 'bad');
    reread();
  }
}

/**
 * A button that ignores clicks while its action runs. Without a label, `title` names it.
 * @param {Child} label @param {(event: MouseEvent) => unknown} action
 * @param {{kind?: string, icon?: string, disabled?: boolean, title?: string}} [options]
 */
export function button(label, action, { kind, icon: name, disabled, title } = {}) {
  const onclick = async (/** @type {MouseEvent} */ event) => {
    const el = /** @type {HTMLElement} */ (event.currentTarget);
    if (el.ariaBusy) return;
    el.ariaBusy = 'true';
    await attempt(() => action(event));
    el.ariaBusy = null;
  };
  const attributes = { type: 'button', class: kind, disabled, title, 'aria-label': label ? null : title, onclick };
  return h('button', attributes, name && icon(name), label);
}

/** @param {string} text */
export function copyButton(text, title = 'Copy') {
  const copy = async (/** @type {MouseEvent} */ event) => {
    if (navigator.clipboard) await navigator.clipboard.writeText(text);
    else {
      // A page without TLS has no clipboard API.
      const el = /** @type {HTMLElement} */ (event.currentTarget);
      const area = h('textarea.sr', { value: text });
      el.after(area);
      area.select();
      document.execCommand('copy');
      area.remove();
      el.focus();
    }
    toast('Copied');
  };
  return button('', copy, { kind: 'quiet', icon: 'copy', title });
}

/** @param {Child} label @param {Child} control @param {Child} [hint] */
export const field = (label, control, hint) =>
  h('label.field', h('span', label), control, hint && h('span.muted.small', hint));

/**
 * @param {readonly (string | readonly string[])[]} options Values, or pairs of value and label.
 * @param {string} value @param {(value: string) => unknown} [onchange] @param {string} [label]
 */
export const select = (options, value, onchange, label) =>
  h(
    'select',
    { value, 'aria-label': label, onchange: (event) => onchange?.(event.currentTarget.value) },
    options.map((option) => {
      const [id, text] = typeof option === 'string' ? [option, option] : option;
      return h('option', { key: id, value: id }, text);
    }),
  );

/**
 * @param {readonly (readonly Child[])[]} choices Pairs of id and label.
 * @param {string} current @param {(id: string, button: HTMLElement) => unknown} onselect
 */
export const tabs = (choices, current, onselect) =>
  h(
    'div.tabs',
    choices.map(([id, label]) => {
      const onclick = (/** @type {any} */ event) => onselect(String(id), event.currentTarget);
      return h('button', { type: 'button', 'aria-pressed': id === current, onclick }, label);
    }),
  );

/** @template R @typedef {{title: Child, cell: (row: R) => Child, class?: string}} Column */
/**
 * @template R @param {readonly Column<R>[]} columns @param {readonly R[]} rows
 * @param {{key?: (row: R) => string | number, onselect?: (row: R) => unknown, selected?: string | number | null,
 *   empty?: Child, label?: string}} [options]
 */
export function table(columns, rows, { key, onselect, selected, empty: none, label } = {}) {
  if (!rows.length) return none instanceof Node ? none : empty(none ?? 'Nothing to show');
  const line = (/** @type {R} */ row) => {
    const id = key?.(row);
    const onclick = (/** @type {any} */ event) => event.target.closest('a, button, input, summary') || onselect?.(row);
    const cells = columns.map((column, index) => {
      const content = column.cell(row);
      const pick = onselect && !index && h('button.link', { type: 'button', onclick: () => onselect(row) }, content);
      return h('td', { class: column.class }, pick || content);
    });
    const current = id != null && id === selected ? 'true' : null;
    return h('tr', { key: id, class: onselect && 'pick', 'aria-current': current, onclick }, cells);
  };
  const titles = columns.map((c) => h('th', { class: c.class, scope: 'col' }, c.title || h('span.sr', 'Actions')));
  const body = h('table', { 'aria-label': label }, h('thead', h('tr', titles)), h('tbody', rows.map(line)));
  return h('div.table', { tabindex: 0 }, body);
}

/** Pages through a list by its cursors, or through an array. @param {() => unknown} onchange */
export function pager(onchange) {
  /** Cursors of the pages after the first, up to the current page. @type {any[]} */
  const cursors = [];
  /** @param {unknown} next @param {string} [text] */
  const view = (next, text = `Page ${cursors.length + 1}`) => {
    if (next == null && !cursors.length) return null;
    const depth = cursors.length;
    const turn = (/** @type {unknown[]} */ added) => async (/** @type {any} */ event) => {
      const list = event.currentTarget.closest('.pager').parentElement;
      cursors.splice(added.length ? depth : depth - 1, Infinity, ...added);
      await onchange();
      reveal(list);
    };
    return h(
      'div.pager',
      h('span.grow.muted.small', text),
      button('Previous', turn([]), { disabled: !depth }),
      button('Next', turn([next]), { disabled: next == null }),
    );
  };
  return {
    get cursor() {
      return cursors.at(-1);
    },
    reset() {
      cursors.length = 0;
    },
    view,
    /** @template R @param {readonly R[]} all */
    slice(all, size = 50) {
      while (cursors.at(-1) >= all.length) cursors.pop();
      const from = cursors.at(-1) ?? 0;
      const to = Math.min(from + size, all.length);
      const text = `${count(from + 1)}–${count(to)} of ${count(all.length)}`;
      return { rows: all.slice(from, to), bar: view(to < all.length ? to : null, text) };
    },
  };
}

/** Says that the content below it is no longer current. @param {number} sinceMs */
export const staleNote = (sinceMs) => slot('p.stale.small', icon('clock'), ` Not updated since ${time(sinceMs)}`);

/** Dates content that is read only on request. @param {() => unknown} refresh */
export const snapshotNote = (refresh) =>
  h('div.row.muted.small', `Read at ${time(Date.now())}`, button('Read again', refresh, { kind: 'quiet' }));

/**
 * Keeps `el` filled with the result of `load`, or with its problem. While a read is late or gets no response, the last
 * content stays, under a note that says since when.
 * @param {AbortSignal} signal @param {Element} el @param {number} ms @param {() => Child | Promise<Child>} load
 */
export function live(signal, el, ms, load) {
  /** The note for the shown content, if there is content. @type {Element | null} */
  let note = null;
  const markStale = () => note && el.firstChild && el.prepend(note);
  if (!el.firstChild) render(el, h('p.loading', 'Loading…'));
  const show = async () => {
    const timer = setTimeout(() => signal.aborted || markStale(), LATE_MS);
    try {
      const content = await load();
      if (!signal.aborted) render(el, content);
      note = staleNote(Date.now());
    } finally {
      clearTimeout(timer);
    }
  };
  return poll(signal, ms, show, (error) => {
    if (note && isUnreachable(error)) return markStale();
    note = null;
    render(el, problemView(error));
  });
}

/** Scrolls the start of `el` into the window, unless it is there already. @param {Element} el */
export function reveal(el) {
  const { top, height } = el.getBoundingClientRect();
  if (top < 0 || top + Math.min(height, REVEALED_PX) > innerHeight) el.scrollIntoView({ block: 'nearest' });
  if (el.getBoundingClientRect().top < 0) el.scrollIntoView({ block: 'start' });
}

/**
 * The keyspace in the URL, and a control that changes it. A user who may not list keyspaces types the name.
 * @param {import('./router.js').Page} page @param {(keyspace: any) => unknown} [filter]
 */
export async function keyspacePicker(page, filter = () => true) {
  /** @type {any[]} */
  let keyspaces = [];
  try {
    keyspaces = (await get('/v1/keyspaces', { read: 'eventual' }, page.signal)).keyspaces.filter(filter);
  } catch (error) {
    if (!(error instanceof Problem)) throw error;
  }
  /** @type {string[]} */
  const names = keyspaces.map((keyspace) => keyspace.name);
  const name = page.params.get('keyspace') ?? (names.includes('default') ? 'default' : (names[0] ?? 'default'));
  const change = (/** @type {string} */ keyspace) => go(route().name, { keyspace, tab: page.params.get('tab') });
  const control = names.length
    ? select([...new Set([...names, name])], name, change)
    : h('input', { value: name, onchange: (event) => change(event.currentTarget.value) });
  return { name, keyspaces, picker: h('label.row', h('span.muted', 'Keyspace'), control) };
}
