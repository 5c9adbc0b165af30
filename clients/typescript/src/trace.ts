// W3C trace context by OpenTelemetry's API, which the program passes to its client.
//
// A repeated request must be equal to the first, although its span differs. An automatic idempotency key therefore ends
// in the trace context of its records, and a request under the program's own key gives its records none.

import { toBase64, toText } from './encoding.js';
import { invalid } from './errors.js';
import type { Job } from './job.js';
import { AUTOMATIC_KEY_PREFIX } from './keylife.js';
import type { Request } from './request.js';
import { errorText } from './work.js';

interface SpanContext {
  traceId: string;
  spanId: string;
  traceFlags: number;
  traceState?: { serialize(): string };
}

interface Span {
  setStatus(status: { code: number; message?: string }): unknown;
  end(): void;
}

/** The part of the module `@opentelemetry/api` that the client uses. */
export interface OpenTelemetry {
  createTraceState(header?: string): { serialize(): string };
  context: { active(): object; with(context: object, code: () => unknown): unknown };
  trace: {
    getTracer(name: string): { startSpan(name: string, options?: object, context?: object): Span };
    getSpanContext(context: object): SpanContext | undefined;
    setSpanContext(context: object, span: SpanContext): object;
    setSpan(context: object, span: Span): object;
  };
}

const TRACEPARENT = /^00-(?!0{32})([0-9a-f]{32})-(?!0{16})([0-9a-f]{16})-([0-9a-f]{2})$/;
const APPENDING_PATH = /^\/(txn|streams\/[^/]+\/(records\/batch|delayed\/[^/]+))$/;
/** The room that an automatic key has left for a `tracestate`. */
const STATE_BYTES_MAX = 160;
/** The values of OpenTelemetry's `SpanKind.CONSUMER` and `SpanStatusCode.ERROR`. */
const [CONSUMER, ERROR] = [4, 2];

export function checkOpenTelemetry(api: OpenTelemetry | undefined): OpenTelemetry | undefined {
  if (api === undefined || (Object(api).context?.active && Object(api).trace?.getTracer)) return api;
  throw invalid('openTelemetry is not the API', "pass the module: import * as openTelemetry from '@opentelemetry/api'");
}

export interface Traced {
  request: Request;
  /** The end of the request's automatic key. */
  keySuffix: string;
}

/**
 * Gives a request, and each record that it appends or delays, the header `traceparent`. A record keeps its own, or else
 * gets the `tracestate` too.
 */
export function traced(api: OpenTelemetry | undefined, request: Request, key: string | undefined): Traced {
  // A worker's requests and renewals serve many spans.
  const present = api && !request.exempt ? presentHeaders(api) : [];
  if (present[0]) request = { ...request, headers: { ...request.headers, traceparent: present[0] } };
  const values = key === undefined ? present : headersOfKey(key);
  const body = values.length > 0 && APPENDING_PATH.test(request.path) && withHeaders(request.body, values);
  return body ? { request: { ...request, body }, keySuffix: `.${values.join('.')}` } : { request, keySuffix: '' };
}

function headersOfKey(key: string): string[] {
  const [, parent = '', ...state] = key.startsWith(AUTOMATIC_KEY_PREFIX) ? key.split('.') : [];
  return [parent, state.join('.')].filter(Boolean);
}

export function presentParent(api: OpenTelemetry | undefined): string | undefined {
  return api && presentHeaders(api)[0];
}

/** Returns the current span's `traceparent`, and the leading entries of its `tracestate`, if any. */
function presentHeaders({ context, trace }: OpenTelemetry): string[] {
  const span = trace.getSpanContext(context.active());
  const text = span && `00-${span.traceId}-${span.spanId}-${span.traceFlags.toString(16).padStart(2, '0')}`;
  if (!text || !TRACEPARENT.test(text)) return [];
  const state = `${span.traceState?.serialize() ?? ''},`;
  return [text, state.slice(0, Math.max(0, state.lastIndexOf(',', STATE_BYTES_MAX)))].filter(Boolean);
}

type WireRecord = { headers?: { name_base64?: string; value?: string }[] };
type Part = { append?: WireRecord; put_delayed?: Part; record?: WireRecord; start?: { run: { traceparent?: string } } };
type Document = Part & { records?: WireRecord[]; then?: Part[]; else?: Part[] };

/** Returns undefined if no record or started run lacks the header. */
function withHeaders(body: Request['body'], values: string[]): string | undefined {
  if (typeof body !== 'string') return undefined;
  // Numbers keep their text, since an offset may exceed a double.
  const exactly = (_: string, field: unknown, place?: { source?: string }) =>
    typeof field === 'number' ? Object(JSON).rawJSON(place?.source) : field;
  const document: Document = JSON.parse(body, exactly);
  const parts = [document, ...(document.then ?? []), ...(document.else ?? [])];
  const records = parts.flatMap((part) => part.append ?? (part.put_delayed ?? part).record ?? []);
  const names = ['traceparent', 'tracestate'].map((name) => toBase64(name));
  const added = values.map((value, at) => ({ name_base64: names[at], value }));
  const lacking = [...(document.records ?? []), ...records].filter(
    ({ headers }) => !headers?.some((header) => header.name_base64 === names[0]),
  );
  for (const record of lacking) record.headers = [...(record.headers ?? []), ...added];
  const runs = parts.flatMap((part) => part.start?.run ?? []);
  for (const run of runs) run.traceparent ??= values[0];
  return lacking.length + runs.length > 0 ? JSON.stringify(document) : undefined;
}

/** Runs a handler in a span, which is a child of the producer's span and links to it, or else begins a trace. */
export function inJobSpan(api: OpenTelemetry | undefined, job: Job, handler: (job: Job) => unknown): unknown {
  if (!api) return handler(job);
  const header = (wanted: string) => toText(job.headers.findLast(([name]) => name === wanted)?.[1] ?? new Uint8Array());
  const [found, traceId = '', spanId = '', flags = ''] = TRACEPARENT.exec(header('traceparent')) ?? [];
  const traceState = api.createTraceState(header('tracestate'));
  const producer = { traceId, spanId, traceFlags: Number.parseInt(flags, 16), traceState, isRemote: true };
  const parent = found ? api.trace.setSpanContext(api.context.active(), producer) : api.context.active();
  const attributes = {
    'messaging.system': 'quorate',
    'messaging.operation.name': 'process',
    'messaging.destination.name': job.stream,
    'messaging.consumer.group.name': job.group,
    'messaging.message.id': `${job.partition}/${job.offset}`,
    'quorate.attempt': job.attempt,
  };
  const options = { kind: CONSUMER, attributes, root: !found, links: found ? [{ context: producer }] : [] };
  return inSpan(api, `process ${job.stream}`, options, parent, () => handler(job));
}

/** Runs an attempt of a step in a span, which is a child of its wakeup's span. */
export function inStepSpan<T>(
  api: OpenTelemetry | undefined,
  name: string,
  id: string,
  attempt: number,
  code: () => Promise<T>,
): Promise<T> {
  const attributes = { 'quorate.run.id': id, 'quorate.attempt': attempt };
  return api ? (inSpan(api, `step ${name}`, { attributes }, api.context.active(), code) as Promise<T>) : code();
}

function inSpan(api: OpenTelemetry, name: string, options: object, parent: object, code: () => unknown): unknown {
  const span = api.trace.getTracer('quorate').startSpan(name, options, parent);
  return api.context.with(api.trace.setSpan(parent, span), async () => {
    try {
      return await code();
    } catch (error) {
      span.setStatus({ code: ERROR, message: errorText(error) });
      throw error;
    } finally {
      span.end();
    }
  });
}
