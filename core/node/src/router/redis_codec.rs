//! Operations and answers of the Redis API between nodes.

use bytes::Bytes;
use prost::Message;
use redis::{Program, ProgramResult, Wait};

use crate::api::redis::{RedisAnswer, RedisOp, Ticket};

/// An operation or an answer. The fields that are present determine its kind.
#[derive(Clone, PartialEq, Message)]
pub(super) struct WireRedis {
    /// An encoded program, or its encoded result.
    #[prost(bytes = "bytes", optional, tag = "1")]
    encoded: Option<Bytes>,
    #[prost(message, optional, tag = "2")]
    ticket: Option<WireTicket>,
    #[prost(bytes = "bytes", repeated, tag = "3")]
    wait_arguments: Vec<Bytes>,
    #[prost(uint64, optional, tag = "4")]
    wait_timeout_ms: Option<u64>,
    /// Whether the waiter leaves, or is woken.
    #[prost(bool, tag = "5")]
    ends_wait: bool,
}

#[derive(Clone, Copy, PartialEq, Message)]
struct WireTicket {
    #[prost(uint64, tag = "1")]
    term: u64,
    #[prost(uint64, tag = "2")]
    number: u64,
}

impl WireRedis {
    pub(super) fn of_op(op: &RedisOp) -> WireRedis {
        match op {
            RedisOp::Run { program, ticket } => {
                WireRedis { encoded: Some(program.encode().into()), ..WireRedis::of_ticket(*ticket) }
            }
            RedisOp::Wait { wait, ticket } => WireRedis::of_waiter(wait, *ticket),
            RedisOp::Leave { wait, ticket } => {
                WireRedis { ends_wait: true, ..WireRedis::of_waiter(wait, *ticket) }
            }
        }
    }

    pub(super) fn of_answer(answer: &RedisAnswer) -> WireRedis {
        match answer {
            RedisAnswer::Ran(result) => {
                WireRedis { encoded: Some(result.encode().into()), ..WireRedis::default() }
            }
            RedisAnswer::Blocked { wait, ticket } => WireRedis::of_waiter(wait, *ticket),
            RedisAnswer::Woken => WireRedis { ends_wait: true, ..WireRedis::default() },
            RedisAnswer::NotWoken => WireRedis::default(),
        }
    }

    /// `None` if the operation is malformed.
    pub(super) fn into_op(self) -> Option<RedisOp> {
        Some(match (&self.encoded, self.ticket()) {
            (Some(encoded), ticket) => {
                RedisOp::Run { program: Program::decode(encoded.clone()).ok()?, ticket }
            }
            (None, ticket) if self.ends_wait => RedisOp::Leave { wait: self.into_wait()?, ticket: ticket? },
            (None, ticket) => RedisOp::Wait { wait: self.into_wait()?, ticket: ticket? },
        })
    }

    /// `None` if the answer is malformed.
    pub(super) fn into_answer(self) -> Option<RedisAnswer> {
        Some(match (&self.encoded, self.ticket()) {
            (Some(encoded), _) => RedisAnswer::Ran(ProgramResult::decode(encoded.clone()).ok()?),
            (None, Some(ticket)) => RedisAnswer::Blocked { wait: self.into_wait()?, ticket },
            (None, None) if self.ends_wait => RedisAnswer::Woken,
            (None, None) => RedisAnswer::NotWoken,
        })
    }

    fn of_ticket(ticket: Option<Ticket>) -> WireRedis {
        let ticket = ticket.map(|Ticket { term, number }| WireTicket { term, number });
        WireRedis { ticket, ..WireRedis::default() }
    }

    fn of_waiter(wait: &Wait, ticket: Ticket) -> WireRedis {
        WireRedis {
            wait_arguments: wait.arguments.clone(),
            wait_timeout_ms: wait.timeout_ms,
            ..WireRedis::of_ticket(Some(ticket))
        }
    }

    fn ticket(&self) -> Option<Ticket> {
        self.ticket.map(|WireTicket { term, number }| Ticket { term, number })
    }

    fn into_wait(self) -> Option<Wait> {
        let wait = Wait { arguments: self.wait_arguments, timeout_ms: self.wait_timeout_ms };
        (!wait.arguments.is_empty()).then_some(wait)
    }
}
