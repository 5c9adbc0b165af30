//! A pipeline with `cluster_parallel`: its shards run at the same time, and each shard's commands in their order.
//!
//! A cluster client divides its pipeline among the nodes, so few programs need an order across shards. A command
//! without a key runs after all earlier commands, and before all later ones.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use redis::{ParsedCommand, Protocol};
use types::Sharding;

use crate::{
    RedisApi,
    api::KeyspaceSession,
    batch::{Batch, BatchLimits, CommandResults, TOGETHER},
};

/// Limits of the commands that are divided among shards.
const DIVIDED: BatchLimits = BatchLimits { commands: 1_024, keys: 1_536, bytes: TOGETHER.bytes };
/// Most requests that one connection has under way.
const REQUESTS_MAX: usize = 16;

impl RedisApi {
    /// Whether a batch may take a command beyond [`TOGETHER`], since [`RedisApi::run_by_shard`] will divide it.
    /// Replies wait in memory for the whole batch, so it has no more long replies than any other batch.
    pub(crate) fn has_room_in_shards(&self, keyspace: &str, batch: &Batch, command: &ParsedCommand) -> bool {
        self.divides_pipelines()
            && has_short_reply(command)
            && batch.has_room(command, &DIVIDED)
            && self.setup(keyspace).contract.shards > 1
    }

    /// Returns a reply for each command, and a receipt whose session covers all of them.
    pub(crate) async fn run_by_shard(
        &self,
        session: KeyspaceSession<'_>,
        protocol: Protocol,
        commands: &[ParsedCommand],
    ) -> CommandResults {
        let sharding = self.setup(session.keyspace).contract.sharding();
        let shards: Vec<Option<u32>> = commands.iter().map(|one| only_shard(one, sharding)).collect();
        let stages: Vec<&[Option<u32>]> =
            shards.chunk_by(|one, next| one.is_some() == next.is_some()).collect();
        let mut done = CommandResults::default();
        for stage in stages {
            let mut replies = BTreeMap::new();
            let divided = divide(stage, &commands[done.replies.len()..]);
            for wave in divided.chunks(REQUESTS_MAX) {
                let session = KeyspaceSession { token: done.session(session.token), ..session };
                let mut running = Vec::new();
                for (_, batches) in wave {
                    running.push(self.run_in_order(session, protocol, batches));
                }
                let results = join_all(running).await;
                for ((shard, _), own) in wave.iter().zip(results) {
                    replies.insert(*shard, own.replies.into_iter());
                    let Some(mut receipt) = own.receipt else { continue };
                    if let Some(other) = &done.receipt {
                        receipt.session.join(&other.session);
                    }
                    done.receipt = Some(receipt);
                }
            }
            for shard in stage {
                done.replies
                    .push(replies.get_mut(shard).and_then(Iterator::next).expect("each command has a reply"));
            }
        }
        done
    }

    async fn run_in_order(
        &self,
        session: KeyspaceSession<'_>,
        protocol: Protocol,
        batches: &[Batch],
    ) -> CommandResults {
        let mut done = CommandResults::default();
        for batch in batches {
            let session = KeyspaceSession { token: done.session(session.token), ..session };
            let results = self.run(session, protocol, batch.commands()).await;
            done.append(results);
        }
        done
    }
}

/// Whether a command is a common one that replies with a number or a status.
fn has_short_reply(parsed: &ParsedCommand) -> bool {
    match parsed.command.name {
        "set" => !parsed.arguments.iter().skip(3).any(|word| word.eq_ignore_ascii_case(b"get")),
        "append" | "decr" | "decrby" | "del" | "exists" | "expire" | "hdel" | "hincrby" | "hmset"
        | "hset" | "incr" | "incrby" | "lpush" | "ltrim" | "mset" | "pexpire" | "pfadd" | "psetex"
        | "rpush" | "sadd" | "setbit" | "setex" | "setnx" | "srem" | "unlink" | "xack" | "xadd" | "zadd"
        | "zincrby" | "zrem" => true,
        _ => false,
    }
}

/// The shard of all keys of a command. The keys can be in several shards if the keyspace was resharded a moment ago.
fn only_shard(command: &ParsedCommand, sharding: Sharding) -> Option<u32> {
    if sharding.shards == 1 {
        return Some(0);
    }
    let mut shards = command.possible_keys().map(|key| sharding.shard_of(key));
    shards.next().filter(|first| shards.all(|shard| shard == *first))
}

/// Each shard's batches of the leading commands. The last command's shard comes last, so that its receipt is kept.
fn divide(shards: &[Option<u32>], commands: &[ParsedCommand]) -> Vec<(Option<u32>, Vec<Batch>)> {
    let mut divided = BTreeMap::<Option<u32>, Vec<Batch>>::new();
    for (shard, command) in shards.iter().zip(commands) {
        let batches = divided.entry(*shard).or_default();
        let mut batch = batches.pop_if(|last| last.has_room(command, &TOGETHER)).unwrap_or_default();
        batch.push(command.clone());
        batches.push(batch);
    }
    let last = shards.last().and_then(|shard| divided.remove_entry(shard));
    divided.into_iter().chain(last).collect()
}
