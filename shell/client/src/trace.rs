//! W3C trace context: the trace that a request belongs to. Every call is sent with a `traceparent`, so that nodes
//! and proxies can attribute it. See <https://www.w3.org/TR/trace-context/>.

use std::{fmt, str::FromStr};

#[cfg(feature = "opentelemetry")]
use opentelemetry::trace::{SpanContext, TraceContextExt, TraceFlags, TraceState};

/// The name of the header, in requests and in records.
pub(crate) const HEADER: &str = "traceparent";
/// The header of records with the vendors' data, such as the weight of a sample.
pub(crate) const STATE_HEADER: &str = "tracestate";

/// The `tracestate` of OpenTelemetry's current span.
#[cfg(feature = "opentelemetry")]
pub(crate) fn current_state() -> String {
    opentelemetry::Context::current().span().span_context().trace_state().header()
}

#[cfg(not(feature = "opentelemetry"))]
pub(crate) fn current_state() -> String {
    String::new()
}

/// A `traceparent`. It is always sent as version 00.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TraceContext {
    trace: u128,
    span: u64,
    flags: u8,
    /// Whether OpenTelemetry knows the span, so that requests must name it as their parent.
    is_exported: bool,
}

/// Error for text that is not a `traceparent`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "this is not a traceparent of W3C trace context, such as 00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"
)]
pub struct TraceError;

impl TraceContext {
    /// A new trace with these random numbers.
    pub(crate) fn begin(trace: u128, span: u64) -> TraceContext {
        TraceContext { trace: trace.max(1), span: span.max(1), flags: 0, is_exported: false }
    }

    /// OpenTelemetry's current span.
    #[cfg(feature = "opentelemetry")]
    pub(crate) fn of_current_span() -> Option<TraceContext> {
        opentelemetry::Context::map_current(|context| {
            let current = context.span();
            let span = current.span_context();
            span.is_valid().then(|| TraceContext {
                trace: u128::from_be_bytes(span.trace_id().to_bytes()),
                span: u64::from_be_bytes(span.span_id().to_bytes()),
                flags: u8::from(span.is_sampled()),
                is_exported: true,
            })
        })
    }

    #[cfg(not(feature = "opentelemetry"))]
    pub(crate) fn of_current_span() -> Option<TraceContext> {
        None
    }

    /// The span of another process.
    #[cfg(feature = "opentelemetry")]
    pub(crate) fn span_context(self, state: TraceState) -> SpanContext {
        let flags = TraceFlags::new(self.flags);
        SpanContext::new(self.trace.into(), self.span.into(), flags, true, state)
    }

    /// The parent for one request: a new span in the same trace, unless this span is exported.
    pub(crate) fn step(self, span: u64) -> TraceContext {
        if self.is_exported { self } else { TraceContext { span: span.max(1), ..self } }
    }

    /// The trace's id, as shown in logs and trace viewers.
    pub fn trace_id(&self) -> String {
        format!("{:032x}", self.trace)
    }
}

impl fmt::Display for TraceContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "00-{:032x}-{:016x}-{:02x}", self.trace, self.span, self.flags)
    }
}

impl FromStr for TraceContext {
    type Err = TraceError;

    fn from_str(text: &str) -> Result<TraceContext, TraceError> {
        let parts: Vec<&str> = text.splitn(5, '-').collect();
        let hex = |part: &str, length: usize| {
            part.len() == length && part.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
        };
        match parts[..] {
            // Later versions may have more fields after these.
            [version, trace, span, flags, ref more @ ..]
                if hex(version, 2)
                    && version != "ff"
                    && (version != "00" || more.is_empty())
                    && hex(trace, 32)
                    && hex(span, 16)
                    && hex(flags, 2) =>
            {
                let context = TraceContext {
                    trace: u128::from_str_radix(trace, 16).map_err(|_| TraceError)?,
                    span: u64::from_str_radix(span, 16).map_err(|_| TraceError)?,
                    // Only one flag is known: whether the trace is recorded.
                    flags: u8::from_str_radix(flags, 16).map_err(|_| TraceError)? & 1,
                    is_exported: false,
                };
                if context.trace == 0 || context.span == 0 { Err(TraceError) } else { Ok(context) }
            }
            _ => Err(TraceError),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PARENT: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";

    #[test]
    fn each_request_is_another_step_of_the_same_trace() {
        let trace: TraceContext = PARENT.parse().expect("valid");
        assert_eq!(trace.to_string(), PARENT);
        assert_eq!(trace.step(7).to_string(), "00-0af7651916cd43dd8448eb211c80319c-0000000000000007-01");
        let later: TraceContext =
            format!("{}-more", PARENT.replacen("00", "cc", 1)).parse().expect("a later version");
        assert_eq!(later, trace);
    }

    #[test]
    fn malformed_input_is_refused() {
        let bad = [
            String::new(),
            format!("{PARENT}-more"),
            PARENT.replacen("00", "ff", 1),
            PARENT.to_uppercase(),
            PARENT.replace("0af7651916cd43dd8448eb211c80319c", &"0".repeat(32)),
            PARENT.replace("b7ad6b7169203331", "0000000000000000"),
        ];
        for text in bad {
            assert_eq!(text.parse::<TraceContext>(), Err(TraceError), "{text}");
        }
    }
}
