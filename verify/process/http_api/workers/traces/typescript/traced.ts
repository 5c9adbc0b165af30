// The traced program in TypeScript. `traces.py` describes it.

import * as openTelemetry from '@opentelemetry/api';
import { AsyncLocalStorageContextManager } from '@opentelemetry/context-async-hooks';
import { InMemorySpanExporter, SimpleSpanProcessor, TracerProvider } from '@opentelemetry/sdk-trace';
import { type Job, txn } from '../src/index.js';
import { clientFromEnv } from '../src/node.js';

const [name = '', key] = process.argv.slice(2);
const spans = new InMemorySpanExporter();
const provider = new TracerProvider({ spanProcessors: [new SimpleSpanProcessor({ exporter: spans })] });
openTelemetry.trace.setGlobalTracerProvider(provider);
openTelemetry.context.setGlobalContextManager(new AsyncLocalStorageContextManager().enable());
const shop = clientFromEnv({ openTelemetry }).keyspace();
const stream = shop.stream(name);
const order = shop.function('order', (run, number: number) => run.step('pack', () => number + 1));

async function appendUnderKeys(): Promise<void> {
  await stream.append('own key', { idempotencyKey: name });
  await stream.append('automatic key', { idempotencyKey: key });
}

const [, traceId = '', spanId = ''] = process.env.TRACEPARENT?.split('-') ?? [];
const remote = { traceId, spanId, traceFlags: 1, traceState: openTelemetry.createTraceState(process.env.TRACESTATE) };
const caller = openTelemetry.trace.setSpanContext(openTelemetry.ROOT_CONTEXT, remote);
await provider.getTracer('shop').startActiveSpan('checkout', {}, caller, async (checkout) => {
  await stream.append('append');
  await shop.transact({ then: [txn.append(name, 'transaction')] });
  await stream.putDelayed('later', { value: 'delayed', delayMs: 3_600_000 });
  await order.start('17', 1);
  await appendUnderKeys();
  checkout.end();
});
await appendUnderKeys();

const handle = (job: Job) =>
  job.text === 'own key' ? Promise.reject(new Error('a bad job')) : job.finish({ then: [txn.increment(name)] });
await shop.group('workers').worker(name).run(handle, { untilIdle: true });
await order.worker().runUntilIdle();

await provider.forceFlush();
for (const span of spans.getFinishedSpans()) {
  const [own, links] = [span.spanContext(), span.links.map(({ context }) => context.spanId)];
  const failed = span.status.code === openTelemetry.SpanStatusCode.ERROR;
  const [parent, state] = [span.parentSpanContext?.spanId ?? '', own.traceState?.serialize() ?? ''];
  console.log(JSON.stringify([span.name, own.traceId, own.spanId, parent, links, failed, state]));
}
