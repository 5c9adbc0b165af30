// Keys and values are bytes. This module converts and shows them.
import { h, render } from './dom.js';
import { bytes as size } from './format.js';
import { copyButton, tabs } from './ui.js';

/** @typedef {string | {base64: string} | Uint8Array} Bytes */

const TEXT_BYTES_MAX = 65536;
const HEX_BYTES_MAX = 4096;

/** @param {number} byte */
export const hex = (byte) => byte.toString(16).padStart(2, '0');
/** @param {string} text */
export const fromBase64 = (text) => Uint8Array.from(atob(text), (c) => c.charCodeAt(0));
/** @param {Uint8Array} bytes */
export const toBase64 = (bytes) => btoa(Array.from(bytes, (byte) => String.fromCharCode(byte)).join(''));

/** @param {Bytes} value @returns {Uint8Array} */
export function toBytes(value) {
  if (typeof value === 'string') return new TextEncoder().encode(value);
  return value instanceof Uint8Array ? value : fromBase64(value.base64);
}

/** Returns null unless the bytes are UTF-8. @param {Uint8Array} bytes */
export function toText(bytes) {
  try {
    return new TextDecoder('utf-8', { fatal: true, ignoreBOM: true }).decode(bytes);
  } catch {
    return null;
  }
}

/** @param {Uint8Array} bytes */
export const escapeBytes = (bytes) =>
  Array.from(bytes, (b) => (b > 31 && b < 127 ? String.fromCharCode(b) : `\\x${hex(b)}`)).join('');

/** Characters that are invisible, or that reorder the text around them. */
export const HIDDEN = /[\p{Cc}\p{Bidi_Control}]/gu;

/** One line of at most `max` characters. @param {Bytes} value */
export function printable(value, max = 120) {
  const bytes = toBytes(value);
  const text = toText(bytes)?.slice(0, max + 1);
  const line = text?.replace(HIDDEN, (c) => escapeBytes(toBytes(c))) ?? escapeBytes(bytes.subarray(0, max + 1));
  return line.length > max ? `${line.slice(0, max)}…` : line;
}

/** Keeps the lines of a stack trace, and escapes all other invisible characters. @param {string} error */
export const errorLines = (error) =>
  error
    .split('\n')
    .map((line) => printable(line, Infinity))
    .join('\n');

/** Indents an object or array token by token, so that large numbers keep their digits. @param {string} text */
function indentJson(text) {
  try {
    if (typeof JSON.parse(text) !== 'object') return null;
  } catch {
    return null;
  }
  let depth = 0;
  const line = () => `\n${'  '.repeat(Math.min(depth, 20))}`;
  return text.replace(/"[^"\\]*(?:\\.[^"\\]*)*"|\{\}|\[\]|[{}[\],:]|\s+/g, (token) => {
    if (token === '{' || token === '[') depth += 1;
    if (token === '}' || token === ']') {
      depth -= 1;
      return line() + token;
    }
    if (/^[{[,]$/.test(token)) return token + line();
    return token === ':' ? ': ' : token.trim();
  });
}

/** @param {Uint8Array} bytes */
function hexDump(bytes) {
  const lines = [];
  for (let at = 0; at < Math.min(bytes.length, HEX_BYTES_MAX); at += 16) {
    const row = [...bytes.subarray(at, at + 16)];
    const text = row.map((b) => (b > 31 && b < 127 ? String.fromCharCode(b) : '.')).join('');
    lines.push(`${at.toString(16).padStart(4, '0')}  ${row.map(hex).join(' ').padEnd(47)}  ${text}`);
  }
  return lines.join('\n');
}

/** The form that the user chose last, which a refresh keeps. */
let preferred = '';

/** Shows a value as text, JSON or hex. @param {Bytes} value */
export function valueView(value) {
  const bytes = toBytes(value);
  const text = toText(bytes);
  const json = text && bytes.length <= TEXT_BYTES_MAX ? indentJson(text) : null;
  const forms = [json && 'JSON', text !== null && 'Text', 'Hex'].flatMap((form) => form || []);
  /** @returns {import('./dom.js').Child} */
  const content = () => {
    const form = forms.includes(preferred) ? preferred : forms[0];
    const limit = form === 'Hex' ? HEX_BYTES_MAX : TEXT_BYTES_MAX;
    const shown = form === 'Hex' ? hexDump(bytes) : form === 'JSON' ? json : text?.slice(0, limit);
    const choices = forms.map((name) => [name, name]);
    return [
      h(
        'div.row',
        tabs(choices, form, (name, button) => {
          preferred = name;
          const root = button.closest('.value');
          if (root) render(root, content());
        }),
        h('span.grow.muted.small', size(bytes.length), bytes.length > limit && `, shortened to ${size(limit)}`),
        copyButton(text ?? toBase64(bytes), text === null ? 'Copy as base64' : 'Copy the value'),
      ),
      h('pre.code', { tabindex: 0, class: form !== 'Hex' && 'wrap' }, shown || h('span.muted', 'empty')),
    ];
  };
  return h('div.value', content());
}
