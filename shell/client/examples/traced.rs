//! A producer and a worker with OpenTelemetry. `verify/process/http_api/workers/traces/traces.py` describes them.

use std::{collections::HashMap, env, error::Error, future, time::Duration};

use opentelemetry::{
    global,
    propagation::TextMapPropagator,
    trace::{FutureExt, SpanId, Status, TraceContextExt, Tracer},
};
use opentelemetry_sdk::{
    error::OTelSdkResult,
    propagation::TraceContextPropagator,
    trace::{SdkTracerProvider, SpanData, SpanExporter},
};
use quorate::{
    Client,
    jobs::Job,
    runs::{NewRun, Run, RunError},
    streams::{IfWaiting, NewRecord},
    txn,
};
use serde_json::json;

type Failure = Box<dyn Error + Send + Sync>;

#[derive(Debug)]
struct Printer;

impl SpanExporter for Printer {
    async fn export(&self, spans: Vec<SpanData>) -> OTelSdkResult {
        for span in spans {
            let (trace, id) =
                (span.span_context.trace_id().to_string(), span.span_context.span_id().to_string());
            let parent = if span.parent_span_id == SpanId::INVALID {
                String::new()
            } else {
                span.parent_span_id.to_string()
            };
            let links: Vec<String> =
                span.links.iter().map(|link| link.span_context.span_id().to_string()).collect();
            let has_failed = matches!(span.status, Status::Error { .. });
            println!(
                "{}",
                json!([
                    span.name,
                    trace,
                    id,
                    parent,
                    links,
                    has_failed,
                    span.span_context.trace_state().header()
                ])
            );
        }
        Ok(())
    }
}

async fn handle(job: Job) -> Result<(), Failure> {
    if job.text() == Some("own key") {
        return Err("a bad job".into());
    }
    job.finish([], [txn::increment(&job.stream, 1)]).await?;
    Ok(())
}

async fn pack(run: Run, number: u64) -> Result<u64, RunError> {
    run.step("pack", move |_| future::ready(Ok(number + 1))).await
}

#[tokio::main]
async fn main() -> Result<(), Failure> {
    let arguments: Vec<String> = env::args().skip(1).collect();
    let [name, key] = &arguments[..] else { return Err("usage: traced STREAM KEY".into()) };
    let provider = SdkTracerProvider::builder().with_batch_exporter(Printer).build();
    global::set_tracer_provider(provider.clone());
    let shop = Client::from_env()?.keyspace("default");
    let (stream, order) = (shop.stream(name), shop.function("order"));
    let run = NewRun::new("17", 1)?;
    let under_keys = async || {
        stream.append(NewRecord::new("own key")).idempotency_key(name.as_str()).await?;
        stream.append(NewRecord::new("automatic key")).idempotency_key(key.as_str()).await
    };

    let variables: HashMap<_, _> = env::vars().map(|(name, value)| (name.to_lowercase(), value)).collect();
    let caller = TraceContextPropagator::new().extract(&variables);
    let checkout = caller.with_span(global::tracer("shop").start_with_context("checkout", &caller));
    let producing = async {
        stream.append(NewRecord::new("append")).await?;
        shop.transact([], [txn::append(name, NewRecord::new("transaction"))], []).await?;
        let delayed = NewRecord::new("delayed").delay(Duration::from_secs(3_600));
        stream.put_delayed("later", delayed, IfWaiting::Replace).await?;
        order.start(run).await?;
        under_keys().await
    };
    producing.with_context(checkout.clone()).await?;
    checkout.span().end();
    under_keys().await?;

    shop.group("workers").worker([name]).until_idle().run_until_signal(handle).await?;
    order.worker().until_idle().run_until_signal(order.handler(pack)).await?;
    Ok(provider.shutdown()?)
}
