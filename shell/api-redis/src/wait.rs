//! `WAIT`: the number of replicas that have a client's writes on disk.

use std::time::Duration;

use bytes::Bytes;
use gateway::unexpected;
use keyspace::{Command, Txn};
use node::{Op, Options, ReplyBody, Request};
use redis::{Answer, Failure, Reply};
use tokio::time::Instant;
use types::{Problem, Receipt, SessionToken, contract::Ack};

use super::{RedisApi, api::TIME_LIMIT};

/// Time before the deadline at which a replica without a leader reports its progress.
const EARLY: Duration = Duration::from_millis(100);

impl RedisApi {
    /// `WAIT replicas milliseconds`: counts replicas besides the leader, which also has the data. An entry without
    /// effect is appended after the client's writes, so a replica with that entry has everything before it.
    pub(super) async fn wait(&self, keyspace: &str, session: &SessionToken, arguments: &[Bytes]) -> Answer {
        let number = |text: &Bytes| std::str::from_utf8(text).ok().and_then(|text| text.parse::<i64>().ok());
        let wrong = || Failure::known("ERR value is not an integer or out of range");
        let (wanted, time_ms) = number(&arguments[1]).zip(number(&arguments[2])).ok_or_else(wrong)?;
        let time_ms = u64::try_from(time_ms).map_err(|_| Failure::known("ERR timeout is negative"))?;
        let longest = if time_ms == 0 { TIME_LIMIT } else { TIME_LIMIT.min(Duration::from_millis(time_ms)) };
        if self.leaderless_contract(keyspace).is_some() {
            return self.wait_leaderless(keyspace, session, wanted, longest).await;
        }
        let began = Instant::now();
        let sharding = self.sharding(keyspace, session, began + TIME_LIMIT).await;
        if sharding.map_err(|problem| Failure::from(&problem))?.shards > 1 {
            return Err(Failure::known(
                "ERR quorate: WAIT supports only keyspaces with one shard; QUORATE RECEIPT shows the durability of a write",
            ));
        }
        let majority = self.barrier(keyspace, Ack::Quorum, session, TIME_LIMIT).await;
        let mut replicas = beside_leader(&majority.map_err(|problem| Failure::from(&problem))?);
        let left = longest.saturating_sub(began.elapsed());
        if replicas < wanted && !left.is_zero() {
            replicas = match self.barrier(keyspace, Ack::All, session, left).await {
                Ok(receipt) => beside_leader(&receipt),
                // Not all replicas have it, so the current number is returned.
                Err(_) => {
                    let now = self.barrier(keyspace, Ack::Quorum, session, TIME_LIMIT).await;
                    now.map_or(replicas, |receipt| beside_leader(&receipt).max(replicas))
                }
            };
        }
        Ok(Reply::Int(replicas))
    }

    /// `WAIT` in a leaderless keyspace: counts replicas besides this node that have everything the client has seen,
    /// including its own writes.
    async fn wait_leaderless(
        &self,
        keyspace: &str,
        session: &SessionToken,
        wanted: i64,
        longest: Duration,
    ) -> Answer {
        let copies = u32::try_from(wanted.max(0)).unwrap_or(u32::MAX).saturating_add(1);
        // The replica responds slightly before the deadline.
        let deadline = Instant::now() + longest + EARLY;
        let reply = self.ask(keyspace, Op::Copies(copies), session, deadline).await;
        match reply.map_err(|problem| Failure::from(&problem))?.body {
            ReplyBody::Copies(copies) => Ok(Reply::Int(i64::from(copies.saturating_sub(1)))),
            _ => Err(Failure::from(&unexpected())),
        }
    }

    async fn barrier(
        &self,
        keyspace: &str,
        ack: Ack,
        session: &SessionToken,
        time_limit: Duration,
    ) -> Result<Receipt, Problem> {
        let options = Options { ack: Some(ack), session: session.clone(), ..Options::default() };
        let op = Op::Command(Command::Txn(Txn::default()));
        let request = Request { keyspace: keyspace.to_owned(), op, options };
        Ok(self.node()?.request(request, time_limit).await?.receipt)
    }
}

fn beside_leader(receipt: &Receipt) -> i64 {
    i64::from(receipt.acks.durable.saturating_sub(1))
}
