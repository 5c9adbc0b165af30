"""The traced program in Python. `traces.py` describes it."""

import json
import os
import sys

from opentelemetry import propagate, trace
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter
from quorate import Client, Job, NewRecord, txn

NAME, KEY = sys.argv[1:]
provider, spans = TracerProvider(), InMemorySpanExporter()
provider.add_span_processor(SimpleSpanProcessor(spans))
trace.set_tracer_provider(provider)
shop = Client().keyspace()
stream = shop.stream(NAME)
order = shop.function("order")(lambda run, number: run.step("pack", lambda _: number + 1))


def append_under_keys() -> None:
    stream.append("own key", idempotency_key=NAME)
    stream.append("automatic key", idempotency_key=KEY)


def handle(job: Job) -> None:
    if job.text == "own key":
        raise ValueError("a bad job")
    job.finish(then=[txn.increment(NAME)])


caller = propagate.extract({name: os.environ[name.upper()] for name in ("traceparent", "tracestate")})
with provider.get_tracer("shop").start_as_current_span("checkout", caller):
    stream.append("append")
    shop.transact(then=[txn.append(NAME, "transaction")])
    stream.put_delayed("later", NewRecord("delayed", delay_s=3600))
    order.start("17", 1)
    append_under_keys()
append_under_keys()
shop.group("workers").worker(NAME).run(handle, until_idle=True)
order.worker().run_until_idle()

for span in spans.get_finished_spans():
    own, parent = span.context, f"{span.parent.span_id:016x}" if span.parent else ""
    links = [f"{link.context.span_id:016x}" for link in span.links]
    ids = f"{own.trace_id:032x}", f"{own.span_id:016x}"
    print(json.dumps([span.name, *ids, parent, links, not span.status.is_ok, own.trace_state.to_header()]))
