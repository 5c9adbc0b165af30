// Builds and patches elements. Text only ever becomes a text node.

/** @typedef {Node | string | number | boolean | null | undefined | Children} Child */
/** @typedef {readonly Child[]} Children */
/** @typedef {{[name: string]: string | number | boolean | null | undefined | ((event: any) => unknown)}} Attributes */
/**
 * @template {string} T
 * @typedef {T extends `${infer N}.${string}` ? Tag<N>
 *   : T extends keyof HTMLElementTagNameMap ? HTMLElementTagNameMap[T] : HTMLElement} Tag
 */

/** Attributes that each built element was given. @type {WeakMap<Node, Attributes>} */
const given = new WeakMap();
/** @type {WeakSet<Node>} */
const slots = new WeakSet();

/** @param {Child} child @returns {Node[]} */
function nodes(child) {
  if (Array.isArray(child)) return child.flatMap(nodes);
  if (child instanceof Node) return [child];
  return child == null || child === '' || typeof child === 'boolean' ? [] : [new Text(String(child))];
}

/**
 * Applies only the attributes that changed, so that the user's input stays.
 * @param {Element} el @param {Attributes} next
 */
function assign(el, next) {
  const last = given.get(el) ?? {};
  for (const name of Object.keys({ ...last, ...next })) {
    const value = next[name];
    if (value === last[name] || name === 'key') continue;
    if (name.startsWith('on')) Reflect.set(el, name, value || null);
    else if (name === 'checked' || name === 'value') Reflect.set(el, name, value ?? '');
    else if (value == null || (value === false && !name.startsWith('aria-'))) el.removeAttribute(name);
    else el.setAttribute(name, String(value));
  }
  given.set(el, next);
}

/** @template {Element} E @param {E} el @param {string[]} classes @param {(Attributes | Child)[]} rest */
function build(el, classes, rest) {
  const first = rest[0];
  const attributes = first?.constructor === Object ? { .../** @type {Attributes} */ (rest.shift()) } : {};
  attributes.class = [...classes, attributes.class].filter(Boolean).join(' ') || null;
  for (const node of nodes(/** @type {Children} */ (rest))) el.append(node);
  assign(el, attributes);
  return el;
}

/**
 * Builds an HTML element: `h('td.num', {title}, 'text')`.
 * @template {string} T @param {T} tag @param {...(Attributes | Child)} rest
 */
export function h(tag, ...rest) {
  const [name, ...classes] = tag.split('.');
  return /** @type {Tag<T>} */ (build(document.createElement(name), classes, rest));
}

/** Builds an SVG element. @param {string} tag @param {...(Attributes | Child)} rest */
export function s(tag, ...rest) {
  const [name, ...classes] = tag.split('.');
  return build(document.createElementNS('http://www.w3.org/2000/svg', name), classes, rest);
}

/**
 * Builds an element that `render` inserts as it is, and never patches.
 * @template {string} T @param {T} tag @param {...(Attributes | Child)} rest
 */
export function slot(tag, ...rest) {
  const el = h(tag, ...rest);
  slots.add(el);
  return el;
}

/** Nodes of the same identity can be patched into each other. @param {Node} node */
const identity = (node) => (slots.has(node) ? node : `${node.nodeName} ${given.get(node)?.key ?? ''}`);

/**
 * Patches the content of `parent`, which keeps focus, selection and typed text.
 * @param {Element} parent @param {...Child} children
 */
export function render(parent, ...children) {
  /** @type {Map<unknown, ChildNode[]>} */
  const unused = new Map();
  for (const node of parent.childNodes) {
    const id = identity(node);
    if (!unused.get(id)?.push(node)) unused.set(id, [node]);
  }
  const wanted = nodes(children).map((next) => {
    const node = next.parentNode === parent ? undefined : unused.get(identity(next))?.shift();
    if (node instanceof Element) {
      const chosen = node instanceof HTMLSelectElement && node.value;
      render(node, [...next.childNodes]);
      // An inserted option can take the selection.
      if (node instanceof HTMLSelectElement) {
        const remains = [...node.options].some(({ value }) => value === chosen);
        const value = String(remains ? chosen : (given.get(next)?.value ?? node.value));
        if (node.value !== value) node.value = value;
      }
      assign(node, given.get(next) ?? {});
    } else if (node && node.nodeValue !== next.nodeValue) node.nodeValue = next.nodeValue;
    return node ?? next;
  });
  const kept = new Set(wanted);
  for (const node of [...parent.childNodes]) if (!kept.has(node)) node.remove();
  let at = parent.firstChild;
  for (const node of wanted) {
    if (at && node === at) at = at.nextSibling;
    else parent.insertBefore(node, at);
  }
}

/** Makes an element that is no button usable by mouse and keyboard. @param {() => unknown} action */
export const pressable = (action) => ({
  role: 'button',
  tabindex: 0,
  onclick: action,
  onkeydown: (/** @type {KeyboardEvent} */ event) => {
    if (event.key !== 'Enter' && event.key !== ' ') return;
    event.preventDefault();
    action();
  },
});

const RING = 'M8 1.8a6.2 6.2 0 1 0 0 12.4A6.2 6.2 0 0 0 8 1.8';
/** Outlines on a grid of 16 by 16. @type {Record<string, string>} */
export const ICONS = {
  check: 'm3 8.5 3.2 3.2L13 4.8',
  cross: 'm4 4 8 8m0-8-8 8',
  warn: 'M8 2.2 1.6 13.4h12.8zM8 6.6v3m0 1.9v.1',
  info: `${RING}M8 7.5v3.5M8 5v.1`,
  clock: `${RING}M8 4.8V8l2.2 1.4`,
  copy: 'M5.5 5.5h8v8h-8zM3 10.5h-.5v-8h8V3',
  plus: 'M8 3v10M3 8h10',
  trash: 'M2.5 4.5h11M6 4.5v-2h4v2M4 4.5l.6 9h6.8l.6-9',
  search: 'M7 2.5a4.5 4.5 0 1 0 0 9 4.5 4.5 0 0 0 0-9m3.3 7.8 3.2 3.2',
  play: 'M5 3v10l8-5z',
  pause: 'M5.5 3.5v9m5-9v9',
  refresh: 'M13.3 9.5A5.5 5.5 0 1 1 13 5.6M13.5 2.5V6H10',
  folder: 'M2 3.5h4l1.5 2H14v7.5H2z',
  key: 'M5 8a3 3 0 1 0 0 6 3 3 0 0 0 0-6m2.2.8 6.3-6.3M11 5l2 2',
  lock: 'M3.5 7h9v6.5h-9zm2 0V5a2.5 2.5 0 0 1 5 0v2',
  user: 'M8 2.5a2.7 2.7 0 1 0 0 5.4 2.7 2.7 0 0 0 0-5.4M2.8 13.7c.8-4.4 9.6-4.4 10.4 0',
  stream: 'M2 4h8M2 8h12M2 12h8m1.5-6.5L14 8l-2.5 2.5',
  code: 'M5.5 4 2 8l3.5 4m5-8L14 8l-3.5 4',
  right: 'm6 3.5 4.5 4.5L6 12.5',
  down: 'm3.5 6 4.5 4.5L12.5 6',
  pulse: 'M1.5 8h3l2-5 3 10 2-5h3',
  bars: 'M2.5 4h11M2.5 8h7M2.5 12h3',
  layers: 'M8 2 2 5l6 3 6-3zM2 8l6 3 6-3M2 11l6 3 6-3',
  grid: 'M2.5 2.5h4v4h-4zm7 0h4v4h-4zm-7 7h4v4h-4zm7 0h4v4h-4z',
  flask: 'M5.5 2h5m-4 0v4.5L2.8 14h10.4L9.5 6.5V2M4.5 10.5h7',
  theme: `${RING}v12.4M8 5h5M8 8h6m-6 3h5`,
};

/** @param {string} name */
export const icon = (name) =>
  s('svg.icon', { viewBox: '0 0 16 16', 'aria-hidden': true }, s('path', { d: ICONS[name] }));
