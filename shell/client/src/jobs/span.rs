//! The OpenTelemetry span of an attempt, which continues the trace of the job's producer.

use opentelemetry::{
    Context, KeyValue, global,
    trace::{FutureExt, Link, SpanBuilder, SpanContext, SpanKind, Status, TraceContextExt},
};

use super::{Job, handlers::HandlerError};
use crate::{
    TraceContext,
    trace::{HEADER, STATE_HEADER},
};

/// Runs a handler in a span that is a child of the producer's span and links to it, or else begins a trace.
pub(super) async fn within(
    job: &Job,
    handling: impl Future<Output = Result<(), HandlerError>>,
) -> Result<(), HandlerError> {
    let producer = producer_of(job).unwrap_or_else(SpanContext::empty_context);
    let parent = if producer.is_valid() {
        Context::new().with_remote_span_context(producer.clone())
    } else {
        Context::new()
    };
    let span = SpanBuilder::from_name(format!("process {}", job.stream))
        .with_kind(SpanKind::Consumer)
        // The builder drops an invalid link.
        .with_links(vec![Link::with_context(producer)])
        .with_attributes([
            KeyValue::new("messaging.system", "quorate"),
            KeyValue::new("messaging.operation.name", "process"),
            KeyValue::new("messaging.destination.name", job.stream.clone()),
            KeyValue::new("messaging.consumer.group.name", job.group().name().to_owned()),
            KeyValue::new("messaging.message.id", format!("{}/{}", job.partition, job.offset)),
            KeyValue::new("quorate.attempt", i64::from(job.attempt())),
        ])
        .start_with_context(&global::tracer("quorate"), &parent);
    let context = parent.with_span(span);
    let outcome = handling.with_context(context.clone()).await;
    if let Err(error) = &outcome {
        context.span().set_status(Status::error(error.text.clone()));
    }
    context.span().end();
    outcome
}

fn producer_of(job: &Job) -> Option<SpanContext> {
    let text = |name| std::str::from_utf8(job.header(name)?).ok();
    let state = text(STATE_HEADER).and_then(|state| state.parse().ok()).unwrap_or_default();
    Some(text(HEADER)?.parse::<TraceContext>().ok()?.span_context(state))
}
