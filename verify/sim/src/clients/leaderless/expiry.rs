//! Keys of a leaderless keyspace with a time to live: clients set them through any node, always for a second or
//! two.
//!
//! Guarantee G-EXPIRY, checked from outside: after its last write, each key is absent at every node once its time to
//! live has passed. A client that knows that a key has expired does not see it at any node.

use std::collections::BTreeMap;

use keyspace::{Command, Expect, Query};
use node::Op;
use values::Operation;

use crate::{clients::leaderless::registers, world::failure::Violation};

/// Name of the keyspace, which holds registers.
pub const NAME: &str = registers::NAME;
/// Number of keys that expire.
pub const KEYS: u64 = 2;
/// Time to live of the keys, in milliseconds.
const TTL_MS: u64 = 1_500;
/// Time after which a requested write cannot take effect any more, in microseconds.
const OVER_US: u64 = 3_000_000;
/// Longest delay of an expiry, in microseconds: other nodes wait a second for the node that was asked, whose clock
/// may be behind.
const LATE_US: u64 = 8_000_000;

/// The last writes of the expiring keys, and the reads that did not find them.
#[derive(Debug, Default)]
pub struct ExpiryChecker {
    /// Latest time at which the last write of each key can take effect.
    set_us: BTreeMap<u64, u64>,
    /// For each key, the last request made before a read did not find the key. The sessions of all later requests know
    /// that the key has expired.
    gone: BTreeMap<u64, u64>,
}

fn name(key: u64) -> Vec<u8> {
    format!("t{key}").into_bytes()
}

/// Returns the operation that reads a key.
pub fn read_op(key: u64) -> Op {
    Op::Query(Query::Get { key: name(key) })
}

/// Returns the operation of request `token` that sets a key and its time to live.
pub fn set_op(key: u64, token: u64) -> Op {
    let value = token.to_string().into_bytes();
    let operations = vec![Operation::Assign { value }, Operation::Expire { ttl_ms: TTL_MS }];
    Op::Command(Command::Operate { key: name(key), operations, expect: Expect::Anything })
}

impl ExpiryChecker {
    /// Records a write that may take effect until `until_us`.
    pub fn set(&mut self, key: u64, until_us: u64) {
        let last_us = self.set_us.entry(key).or_default();
        *last_us = until_us.max(*last_us);
    }

    /// Checks one of the last reads, whose session includes everything that any session knows. `last_token` is the
    /// last request made before the response. Returns whether to read the key again, because it may still be there
    /// or may still be set.
    pub fn read_last(
        &mut self,
        now_us: u64,
        (token, last_token): (u64, u64),
        key: u64,
        is_there: bool,
    ) -> Result<bool, Violation> {
        let broken = |invariant, message| Err(Violation::safety(invariant, message));
        let set_us = self.set_us.get(&key).copied().unwrap_or(0);
        match (is_there, self.gone.get(&key)) {
            _ if now_us < set_us + OVER_US => Ok(true),
            (false, _) => {
                self.gone.entry(key).or_insert(last_token);
                Ok(false)
            }
            (true, Some(first)) if token > *first => broken(
                "ended_keys_stay_away",
                format!("t{key} was gone before {first}, and {token} finds it"),
            ),
            (true, _) if now_us > set_us + TTL_MS * 1_000 + LATE_US => {
                broken("keys_end", format!("t{key} is there, long after its time is up"))
            }
            (true, _) => Ok(true),
        }
    }
}
