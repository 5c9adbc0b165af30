//! The trace and the phases of a forwarded request. A release that does not know these fields ignores them.

use types::{Phases, SpanIds};

/// [`SpanIds`] in a message.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct ParentSpan {
    #[prost(fixed64, tag = "1")]
    trace_high: u64,
    #[prost(fixed64, tag = "2")]
    trace_low: u64,
    #[prost(fixed64, tag = "3")]
    span: u64,
}

impl From<SpanIds> for ParentSpan {
    fn from(SpanIds { trace, span }: SpanIds) -> ParentSpan {
        ParentSpan { trace_high: (trace >> 64) as u64, trace_low: trace as u64, span }
    }
}

impl From<ParentSpan> for SpanIds {
    fn from(ParentSpan { trace_high, trace_low, span }: ParentSpan) -> SpanIds {
        SpanIds { trace: (u128::from(trace_high) << 64) | u128::from(trace_low), span }
    }
}

/// [`Phases`] in a message. A repeated field would cost each response an allocation.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct PhaseTimes {
    #[prost(uint32, tag = "1")]
    admission: u32,
    #[prost(uint32, tag = "2")]
    leader: u32,
    #[prost(uint32, tag = "3")]
    forward: u32,
    #[prost(uint32, tag = "4")]
    sync: u32,
    #[prost(uint32, tag = "5")]
    quorum: u32,
    #[prost(uint32, tag = "6")]
    apply: u32,
    #[prost(uint32, tag = "7")]
    wait: u32,
    #[prost(uint32, tag = "8")]
    hold: u32,
}

impl From<Phases> for PhaseTimes {
    fn from(Phases([admission, leader, forward, sync, quorum, apply, wait, hold]): Phases) -> PhaseTimes {
        PhaseTimes { admission, leader, forward, sync, quorum, apply, wait, hold }
    }
}

impl From<PhaseTimes> for Phases {
    fn from(
        PhaseTimes { admission, leader, forward, sync, quorum, apply, wait, hold }: PhaseTimes,
    ) -> Phases {
        Phases([admission, leader, forward, sync, quorum, apply, wait, hold])
    }
}
