// The node's OpenAPI document: a list of the requests, and the selected request or body.
import { get } from '../lib/api.js';
import { h, render } from '../lib/dom.js';
import { withCode } from '../lib/explain.js';
import { href } from '../lib/router.js';
import { badge, card, empty, header, manualLink, reveal, table } from '../lib/ui.js';

/** @typedef {import('../lib/dom.js').Child} Child */

/** Keywords of a schema that restrict a value, with their labels. */
const BOUNDS = Object.entries({
  minimum: 'at least',
  maximum: 'at most',
  minLength: 'length at least',
  maxLength: 'length at most',
  minItems: 'items at least',
  maxItems: 'items at most',
  default: 'default',
});

/** @param {Child[]} parts @param {string} separator @returns {Child} */
const joined = (parts, separator) => parts.map((part, index) => [index > 0 && separator, part]);
/** @param {any} object @returns {[string, any][]} */
const entries = (object) => Object.entries(object ?? {});
/** @param {{description?: string}} item */
const meaning = ({ description }) => withCode(description ?? '');

/** @param {any} schema @returns {Child} */
function typeView(schema = {}) {
  if (schema.$ref) {
    const body = schema.$ref.split('/').pop();
    return h('a', { href: href('api', { body }) }, body);
  }
  /** @type {unknown[] | undefined} */
  const values = schema.enum ?? ('const' in schema ? [schema.const] : undefined);
  if (values) return h('code', values.map((value) => JSON.stringify(value)).join(' | '));
  const choices = schema.oneOf ?? schema.anyOf;
  if (choices && !schema.properties) return joined(choices.map(typeView), ' or ');
  const fields = entries(schema.properties).map(([name, part]) => [h('code', name), ': ', typeView(part)]);
  const types = [schema.type ?? 'any'].flat().map((type) => {
    if (type === 'array') return ['list of ', typeView(schema.items)];
    return type === 'object' && fields.length ? ['{', joined(fields, ', '), '}'] : type;
  });
  // JavaScript rounds the bounds of 64-bit integers.
  const bounds = BOUNDS.filter(([key]) => key in schema && !(Math.abs(schema[key]) > Number.MAX_SAFE_INTEGER));
  const limits = bounds.map(([key, label]) => `, ${label} ${JSON.stringify(schema[key])}`);
  return [joined(types, ' or '), h('span.muted', limits)];
}

/** @param {string[]} titles @param {Child[][]} rows */
function section(titles, rows) {
  const columns = titles.map((title, at) => ({
    title,
    class: at ? 'wrap' : 'mono',
    cell: (/** @type {Child[]} */ row) => row[at],
  }));
  return rows.length > 0 && card(null, table(columns, rows, { label: titles[0] }));
}

/** @param {any} message A request's body, or a response. */
const contentView = (message) =>
  entries(message.content).map(([type, { schema }]) => h('div', typeView(schema), ' ', h('span.muted', type)));

/** @param {any} request @param {any} sharedHeaders */
function requestView({ method, path, summary, description, parameters, requestBody, responses }, sharedHeaders) {
  const inputs = parameters.map((/** @type {any} */ one) => [
    [one.name, ' ', badge(one.required ? `${one.in}, required` : one.in)],
    typeView(one.schema),
    meaning(one),
  ]);
  if (requestBody) {
    const name = badge(requestBody.required ? 'body, required' : 'body');
    inputs.push([name, contentView(requestBody), meaning(requestBody)]);
  }
  const statuses = entries(responses).map(([status, one]) => [status, contentView(one), meaning(one)]);
  const named = new Map(entries(responses).flatMap(([, one]) => entries(one.headers)));
  const headers = [...named].map(([name, one]) => [name, meaning(sharedHeaders[one.$ref?.split('/').pop()] ?? one)]);
  return [
    card(`${method} ${path}`, [h('p', withCode(summary)), description && h('p', withCode(description))]),
    section(['Parameter', 'Type', 'Meaning'], inputs),
    section(['Status', 'Body', 'Meaning'], statuses),
    section(['Header of the response', 'Meaning'], headers),
  ];
}

/** @param {string} name @param {any} schema */
function bodyView(name, schema) {
  const fields = entries(schema.properties).map(([field, part]) => [
    [field, ' ', !schema.required?.includes(field) && badge('optional')],
    typeView(part),
    meaning(part),
  ]);
  const source = h('details', h('summary', 'Schema'), h('pre.code', { tabindex: 0 }, JSON.stringify(schema, null, 2)));
  return [
    card(name, [schema.description && h('p', meaning(schema)), !fields.length && h('p', typeView(schema)), source]),
    section(['Field', 'Type', 'Meaning'], fields),
  ];
}

/** @param {import('../lib/router.js').Page} page */
export default async function api(page) {
  const { paths, components } = await get('/v1/openapi.json');
  const requests = entries(paths).flatMap(([path, { parameters = [], ...methods }]) =>
    entries(methods).map(([method, request]) => ({
      ...request,
      path,
      method: method.toUpperCase(),
      parameters: [...parameters, ...(request.parameters ?? [])],
    })),
  );
  const search = h('input', { type: 'search', placeholder: 'Search', 'aria-label': 'Search', oninput: drawList });
  const [list, detail] = [h('ul.menu.requests', { 'aria-label': 'Requests' }), h('div.stack')];

  function drawList() {
    const words = search.value.toLowerCase().split(' ');
    const items = requests.flatMap(({ method, path, summary, operationId: request }) => {
      if (!words.every((word) => `${method} ${path} ${summary}`.toLowerCase().includes(word))) return [];
      const link = { href: href('api', { request }), 'aria-current': String(request === page.params.get('request')) };
      return h('li', { key: request }, h('a', link, badge(method), h('span.mono', path)));
    });
    render(list, items.length ? items : h('li.muted', 'No request matches.'));
  }

  function draw() {
    const request = requests.find((one) => one.operationId === page.params.get('request'));
    const body = entries(components.schemas).find(([name]) => name === page.params.get('body'));
    const view = request ? requestView(request, components.headers) : body && bodyView(...body);
    render(detail, view ?? card(null, empty('Select a request')));
    drawList();
  }

  const about = ['Every request of this node. ', manualLink('docs/reference/http-api.md', 'The manual has examples.')];
  page.root.append(header('API', about), h('div.split.api', card(null, [search, list]), detail));
  page.onParams(() => {
    draw();
    reveal(detail);
  });
  draw();
}
