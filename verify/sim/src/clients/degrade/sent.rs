//! A request to the keyspace that degrades, with the facts that the checks of its response need.

use std::ops::Range;

use keyspace::{
    Command, Expect, IdempotencyKey, Query,
    provisional::{ProvisionalCommand, ProvisionalId},
};
use node::{Op, Request, degrade::Lookup};
use types::{NodeId, Sharding};

/// A request that a client has sent.
#[derive(Clone, Debug)]
pub struct SentRequest {
    pub node: NodeId,
    pub request: Request,
    pub timeout_ms: u64,
    /// Virtual time of the request, in microseconds.
    pub sent_us: u64,
    /// The node's boot that received the request.
    pub boot: Option<u64>,
    /// Length of the node's provisional log of each shard when the request arrived.
    pub lengths: Vec<u64>,
    /// The provisional writes of the client's session.
    pub own_writes: Vec<ProvisionalId>,
    /// Whether the response said that the request had no effect.
    pub is_refused: bool,
}

impl SentRequest {
    pub fn command(&self) -> Option<&Command> {
        if let Op::Command(command) | Op::Once(_, command) = &self.request.op { Some(command) } else { None }
    }

    pub fn idempotency_key(&self) -> Option<&IdempotencyKey> {
        if let Op::Once(key, _) = &self.request.op { Some(key) } else { None }
    }

    /// Returns the key of a read of one key.
    pub fn key(&self) -> Option<&[u8]> {
        let Op::Query(query) = &self.request.op else { return None };
        match if let Query::At { query, .. } = query { query } else { query } {
            Query::Get { key } | Query::Value { key, .. } => Some(key),
            _ => None,
        }
    }

    /// Whether the request names its guarantee, or comes through an API without degraded responses.
    pub fn names_level(&self) -> bool {
        let options = &self.request.options;
        options.read.is_some() || options.ack.is_some() || !options.may_degrade
    }

    /// Whether others rely on the result of the request.
    pub fn needs_majority(&self) -> bool {
        self.command().is_some_and(|command| match command {
            Command::Put { expect, .. }
            | Command::Delete { expect, .. }
            | Command::Operate { expect, .. } => *expect != Expect::Anything,
            Command::Provisional(ProvisionalCommand::Spend { .. } | ProvisionalCommand::Release { .. }) => {
                false
            }
            _ => true,
        })
    }

    /// Returns the numbers of the shards that answer the request.
    pub fn shards(&self, shards: usize) -> Range<usize> {
        let sharding = Sharding::xxh3(shards as u32);
        let shard = match (&self.request.op, self.key()) {
            (_, Some(key)) => sharding.shard_of(key),
            (Op::Query(_), None) => return 0..shards,
            (Op::Command(command) | Op::Once(_, command), _) => {
                command.shard(sharding).expect("it has one shard")
            }
            (Op::Provisional(lookup), _) => match lookup {
                Lookup::Reservations { key } => sharding.shard_of(key),
                Lookup::Write(ProvisionalId { shard, .. })
                | Lookup::Pending { shard, .. }
                | Lookup::ReservationsOf { shard, .. }
                | Lookup::Decisions { shard, .. }
                | Lookup::Differences { shard, .. } => *shard,
            },
            _ => return 0..0,
        };
        shard as usize..shard as usize + 1
    }
}
