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

async function appendUnderKeys(): Promise<void> {
  await stream.append('own key', { idempotencyKey: name });
  await stream.append('automatic key', { idempotencyKey: key });
}

await provider.getTracer('shop').startActiveSpan('checkout', async (checkout) => {
  await stream.append('append');
  await shop.transact({ then: [txn.append(name, 'transaction')] });
  await stream.putDelayed('later', { value: 'delayed', delayMs: 3_600_000 });
  await appendUnderKeys();
  checkout.end();
});
await appendUnderKeys();

const handle = (job: Job) =>
  job.text === 'own key' ? Promise.reject(new Error('a bad job')) : job.finish({ then: [txn.increment(name)] });
await shop.group('workers').worker(name).run(handle, { untilIdle: true });

await provider.forceFlush();
for (const span of spans.getFinishedSpans()) {
  const [{ traceId, spanId }, links] = [span.spanContext(), span.links.map(({ context }) => context.spanId)];
  const failed = span.status.code === openTelemetry.SpanStatusCode.ERROR;
  console.log(JSON.stringify([span.name, traceId, spanId, span.parentSpanContext?.spanId ?? '', links, failed]));
}
