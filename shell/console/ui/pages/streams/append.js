// The dialog that appends or delays a record, and the form for a record's content.
import { act, cli } from '../../lib/action.js';
import { path } from '../../lib/api.js';
import { h } from '../../lib/dom.js';
import { count, parseCount } from '../../lib/format.js';
import { milliseconds, readCount, readTime } from '../../lib/typed.js';
import { field } from '../../lib/ui.js';
import { printable } from '../../lib/value.js';
import { streamUrl } from './stream-actions.js';

/** @param {string} line */
function readHeader(line) {
  const [, name, value] = /^([^=]+)=(.*)$/.exec(line) ?? [];
  if (!name) throw new Error(`"${line}" is not a header. Type NAME=VALUE.`);
  return { name, value };
}

export function recordForm() {
  const [key, value, headers] = [h('input'), h('textarea.mono', { rows: 4 }), h('textarea.mono', { rows: 1 })];
  const partition = h('input', { inputmode: 'numeric', placeholder: 'by the key' });
  const lines = () => headers.value.split('\n').filter(Boolean);
  return {
    value,
    element: [
      h('div.form', field('Key', key), field('Partition', partition)),
      field('Value', value),
      field('Headers', headers, 'One on each line, such as kind=order.'),
    ],
    flags: () => ({ key: key.value, partition: parseCount(partition.value), header: lines() }),
    read: () => ({
      key: key.value || null,
      value: value.value,
      partition: partition.value.trim() ? readCount(partition.value) : null,
      headers: lines().map(readHeader),
    }),
  };
}

/** An input for a delay or a time. A delay counts by the cluster's clock. @param {string} placeholder */
export function dueInput(placeholder) {
  const input = h('input', { placeholder, autocomplete: 'off' });
  const text = () => input.value.trim();
  /** @returns {{delay_ms?: number, deliver_at_ms?: number}} */
  const read = () =>
    /[-:]/.test(text()) ? { deliver_at_ms: readTime(text()) } : { delay_ms: milliseconds.read(text()) };
  return {
    element: field('Due', input, 'A delay such as 90s, or a time such as 2026-01-31 14:00.'),
    isEmpty: () => !text(),
    read,
    flags() {
      try {
        const due = read();
        return { 'delay-ms': due.delay_ms, 'deliver-at-ms': due.deliver_at_ms };
      } catch {
        // The input is incomplete, and the command then rejects it too.
        return { 'delay-ms': text() };
      }
    },
  };
}

/**
 * @param {import('./stream.js').Selection} selection
 * @param {(partition?: number) => unknown} after Gets the partition, unless the record is delayed.
 */
export function append(selection, after) {
  const [form, due] = [recordForm(), dueInput('now')];
  const id = h('input', { autocomplete: 'off' });
  const isTombstone = h('input', { type: 'checkbox' });
  isTombstone.oninput = () => form.value.toggleAttribute('disabled', isTombstone.checked);
  /** @type {number | undefined} */
  let partition;
  return act({
    title: `Append to ${selection.name}`,
    action: 'Append',
    body: [
      form.element,
      h('div.form', due.element, field('Name', id, 'For a delayed record. It replaces a waiting record of this name.')),
      h('label.check', isTombstone, 'Tombstone, which removes its key from a compacted stream'),
    ],
    command() {
      const flags = { ...form.flags(), ...due.flags(), name: id.value, tombstone: isTombstone.checked };
      const words = isTombstone.checked ? [] : [form.value.value];
      return cli('stream put', { ...flags, keyspace: selection.keyspace }, selection.name, ...words);
    },
    async run(once) {
      const record = { ...form.read(), ...(isTombstone.checked && { value: null }), ...(!due.isEmpty() && due.read()) };
      if (id.value) {
        if (due.isEmpty()) throw new Error('Only a delayed record has a name. Enter when it is due.');
        const { data } = await once('PUT', streamUrl(selection) + path`/delayed/${id.value}`, { json: { record } });
        return `${data.found ? 'Replaced' : 'Stored'} the delayed record ${printable(id.value)}.`;
      }
      const url = `${streamUrl(selection)}/records/batch`;
      const [at] = (await once('POST', url, { json: { records: [record] } })).data.records;
      if (at.delayed_id) return `Stored the delayed record ${at.delayed_id}.`;
      partition = at.partition;
      return `Appended at offset ${count(at.offset)} of partition ${partition}.`;
    },
    after: () => after(partition),
  });
}
