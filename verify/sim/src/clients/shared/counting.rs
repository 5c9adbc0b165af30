//! Clients that each add 1 to their own keys, without retries, and read them. Each feature adds in its own way.

use std::ops::Range;

use keyspace::{Command, Expect, Outcome, Query, QueryAnswer, Txn, TxnOp, TxnOutcome, TxnResult};
use node::{Op, ReplyBody};
use scenario::swarm::Feature;
use storage::Row;
use types::{Applied, SessionToken, contract::Read};
use values::Operation;

use super::{Customer, request, users::number_in};
use crate::clients::redis::client::{op, script};

/// The features with such a client.
pub(super) const FEATURES: [Feature; 6] = [
    Feature::Registers,
    Feature::Transactions,
    Feature::Sessions,
    Feature::Redis,
    Feature::Counters,
    Feature::Transfers,
];
const SCRIPT: &str = "redis.call('INCR', KEYS[1]) return redis.call('INCR', KEYS[2])";

/// The outcomes of additions to one number, each with the times of its request and its response.
#[derive(Debug, Default)]
pub(super) struct Additions(pub Vec<(Applied, Range<u64>)>);

impl Additions {
    /// Checks the number against all eras.
    pub fn check(&self, client: &Customer, name: &str, found: i64) {
        let certainly = |wanted: Applied| {
            self.0
                .iter()
                .filter(|(applied, times_us)| *applied == wanted && !client.shop.may_have_lost(times_us))
                .count()
        };
        let due = certainly(Applied::Applied)..=self.0.len() - certainly(Applied::NotApplied);
        client.expect(due.contains(&(found as usize)), || format!("{name} is {found}, not {due:?}"));
    }
}

fn count_in(row: &Option<Row>) -> i64 {
    row.as_ref().and_then(|row| number_in(row.value.split(|byte| *byte == b' ').next()?)).unwrap_or(0)
}

struct Counter {
    client: Customer,
    feature: Feature,
    keys: Vec<String>,
    additions: Additions,
    /// The first key's row at the last read, with the era of that read.
    last: (Option<Row>, usize),
    /// The revision of the last write, and the token of all responses. Both outlast the eras.
    revision: u64,
    session: SessionToken,
}

pub(super) async fn run(client: Customer, feature: Feature) {
    let keys = match feature {
        Feature::Transactions | Feature::Redis => {
            Vec::from_iter((0..2).map(|at| format!("{{{feature}}}/{at}")))
        }
        Feature::Transfers => Vec::from_iter((0..3).map(|at| format!("{feature}/{at}"))),
        _ => vec![feature.to_string()],
    };
    let (additions, last, session) = Default::default();
    let mut counter = Counter { client, feature, keys, additions, last, revision: 0, session };
    loop {
        let (is_last, open) = (!counter.client.begin_round().await, counter.client.enter(feature));
        let is_added = counter.add().await == Applied::Applied;
        counter.read(is_added).await;
        if is_last && is_added {
            return;
        }
        drop(open);
        counter.client.think().await;
    }
}

impl Counter {
    fn addition(&self) -> Op {
        let (key, unique, (row, _)) =
            (self.keys[0].clone().into_bytes(), self.client.unique() as i64, &self.last);
        Op::Command(match self.feature {
            Feature::Redis => return op(script(SCRIPT, &format!("2 {}", self.keys.join(" ")))),
            Feature::Registers => {
                let expect = row.as_ref().map_or(Expect::Absent, |row| Expect::Revision(row.mod_revision));
                Command::Put {
                    key,
                    value: format!("{} {unique}", count_in(row) + 1).into(),
                    expect,
                    lease: None,
                }
            }
            Feature::Counters => {
                let operations = [unique + 1, -unique].map(|by| Operation::Add { by }).into();
                Command::Operate { key, operations, expect: Expect::Anything }
            }
            _ => {
                let then =
                    self.keys.iter().map(|key| TxnOp::Increment { key: key.clone().into(), by: 1 }).collect();
                Command::Txn(Txn { then, ..Txn::default() })
            }
        })
    }

    async fn add(&mut self) -> Applied {
        let (client, sent_us) = (&self.client, self.client.now_us());
        client.choose_node();
        let applied = match client.attempt(request(self.addition())).await {
            Ok(reply) if matches!(reply.body, ReplyBody::Outcome(Outcome::Conflict { .. })) => {
                Applied::NotApplied
            }
            Ok(reply) => {
                // The keys of a transfer have the revisions of several shards.
                if let Some(revision) = reply.receipt.revision.filter(|_| self.feature != Feature::Transfers)
                {
                    let last = std::mem::replace(&mut self.revision, revision);
                    client.expect_always(revision > last, || {
                        format!("{:?} follows revision {last}", reply.body)
                    });
                }
                self.session.join(&reply.receipt.session);
                Applied::Applied
            }
            Err(problem) => problem.applied,
        };
        self.additions.0.push((applied, sent_us..client.now_us()));
        applied
    }

    async fn read(&mut self, is_added: bool) -> Option<()> {
        let (client, gets) =
            (&self.client, self.keys.iter().map(|key| TxnOp::Get { key: key.clone().into() }));
        let mut read = request(Op::Query(match &self.keys[..] {
            [key] => Query::Get { key: key.clone().into() },
            _ => Query::Txn(Txn { then: gets.collect(), ..Txn::default() }),
        }));
        if self.feature == Feature::Sessions && (is_added || self.last.1 == client.era()) {
            (read.options.read, read.options.session) = (Some(Read::Causal), self.session.clone());
        }
        let reply = client.obtain(&read).await?;
        self.session.join(&reply.receipt.session);
        let row_of = |result| if let TxnResult::Get { row } = result { row } else { None };
        let mut rows = match reply.body {
            ReplyBody::Answer(QueryAnswer::Get { row, .. }) => vec![row],
            ReplyBody::Answer(QueryAnswer::Txn(TxnOutcome::Done { results, .. }))
            | ReplyBody::Outcome(Outcome::Across { txn: TxnOutcome::Done { results, .. }, .. }) => {
                results.into_iter().map(row_of).collect()
            }
            body => return client.unexpected(self.feature.name(), &body),
        };
        let counts = Vec::from_iter(rows.iter().map(count_in));
        self.keys.iter().zip(&counts).for_each(|(key, count)| self.additions.check(client, key, *count));
        let may_differ =
            self.feature == Feature::Transfers && client.shop.may_have_split(&(0..client.now_us()));
        let least =
            if self.last.1 == client.era() { count_in(&self.last.0) + i64::from(is_added) } else { 0 };
        client.expect(
            counts[0] >= least && (may_differ || counts.iter().all(|count| *count == counts[0])),
            || format!("{:?} are {counts:?}, and must be equal and at least {least}", self.keys),
        );
        self.last = (rows.swap_remove(0), client.era());
        Some(())
    }
}
