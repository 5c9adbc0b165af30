//! The calls of an export or a restore to its node.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use futures_util::future::BoxFuture;
use keyspace::{Command, Outcome, Restore};
use node::{CatalogAnswer, CatalogOp, Fact, FactOp, Op, Options, Reply, ReplyBody, Request};
use stream::{Change, RestoreStep};
use types::{Applied, Problem, contract::Ack, shard::client_name};

use crate::restore::Target;

/// A call that has not ended.
pub type Call<'a, T> = BoxFuture<'a, Result<T, Problem>>;

/// A running node with its clocks, as one caller may use it.
pub trait NodeCalls: Sync {
    /// Sends a request. With `admin_of`, it needs only the administration of that keyspace.
    fn request(&self, request: Request, time_limit: Duration, admin_of: Option<&str>) -> Call<'_, Reply>;

    /// The monotonic clock.
    fn now(&self) -> Duration;

    /// Waits on the monotonic clock.
    fn sleep(&self, time: Duration) -> BoxFuture<'_, ()>;

    /// The wall clock, in milliseconds since the Unix epoch.
    fn wall_ms(&self) -> u64;

    /// A time of day that a majority of the nodes' wall clocks has reached, so that one wrong clock expires nothing.
    fn reached_wall_ms(&self) -> u64 {
        self.wall_ms()
    }

    /// The wall clock in microseconds. No two calls get the same number.
    fn unique_wall_us(&self) -> u64;

    /// The cluster version that the node knows.
    fn cluster_version(&self) -> u32;

    /// Whether the node's own copy of a fact has this value.
    fn knows_fact(&self, name: &str, value: &[u8]) -> bool;

    /// Checks that the caller may begin the restore of a shard.
    fn admit_restore<'a>(&'a self, target: &'a Target<'a>, is_raft: bool) -> Call<'a, ()>;

    /// Whether the status of any replica counts keys in the target's keyspace.
    fn counts_keys<'a>(&'a self, target: &'a Target<'a>) -> Call<'a, bool>;

    /// Restores the users of the etcd API, and returns a sentence about each change.
    fn restore_etcd_users<'a>(&'a self, target: &'a Target<'a>, users: &'a [u8]) -> Call<'a, Vec<String>>;
}

/// The number of a section's writes that have had an effect, or may still have one. Clones share the number.
#[derive(Clone, Debug, Default)]
pub struct WriteCount(Arc<AtomicUsize>);

impl WriteCount {
    /// Turns the error of one step into the error of its section.
    pub(crate) fn of_section(&self, problem: Problem) -> Problem {
        let is_unchanged = self.0.load(Ordering::Relaxed) == 0
            || types::has_bug!(types::Planted::HalfSectionNotApplied.is_planted());
        if is_unchanged { problem } else { Problem { applied: Applied::Unknown, ..problem } }
    }
}

/// Whether a request may change data. A step without records only asks for the state of the restore.
fn is_write(op: &Op) -> bool {
    match op {
        Op::Command(Command::Restore { restore: Restore::Times(times), .. }) => !times.is_empty(),
        Op::Command(Command::Stream(command)) => {
            !matches!(&command.change, Change::Restore { step: RestoreStep::Producers(all), .. } if all.is_empty())
        }
        Op::Query(_) | Op::Provisional(_) | Op::Catalog(CatalogOp::Show | CatalogOp::Fact(FactOp::Get)) => {
            false
        }
        _ => true,
    }
}

fn is_refusal(result: &Result<Reply, Problem>) -> bool {
    match result {
        Ok(reply) => matches!(
            reply.body,
            ReplyBody::Outcome(Outcome::Conflict { current: 0, .. } | Outcome::Stream { result: Err(_), .. })
        ),
        Err(problem) => problem.applied == Applied::NotApplied,
    }
}

impl Target<'_> {
    /// Every request of a restore passes here. A write counts from its start, since another step's error may drop it.
    pub(crate) async fn request(&self, name: &str, op: Op, options: Options) -> Result<Reply, Problem> {
        let (writes, admin_of) =
            (usize::from(is_write(&op)), self.is_admin.then(|| client_name(&self.keyspace)));
        self.writes.0.fetch_add(writes, Ordering::Relaxed);
        let request = Request { keyspace: name.to_owned(), op, options };
        let result = self.node.request(request, self.time_left(), admin_of).await;
        if is_refusal(&result) {
            self.writes.0.fetch_sub(writes, Ordering::Relaxed);
        }
        result
    }

    /// Sends a command, and waits for its commit.
    pub(crate) async fn commit(&self, command: Command) -> Result<Reply, Problem> {
        let shard = matches!(command, Command::Stream(_)).then_some(self.shard);
        let options = Options { ack: Some(Ack::Quorum), shard, ..Options::default() };
        self.request(&self.keyspace, Op::Command(command), options).await
    }

    pub(crate) async fn command(&self, command: Command) -> Result<Outcome, Problem> {
        self.commit(command).await?.body.into_outcome()
    }

    pub(crate) async fn catalog(&self, name: &str, op: CatalogOp) -> Result<CatalogAnswer, Problem> {
        self.request(name, Op::Catalog(op), Options::default()).await?.body.into_catalog()
    }

    pub(crate) async fn fact(&self, name: &str, op: FactOp) -> Result<Fact, Problem> {
        self.catalog(name, CatalogOp::Fact(op)).await?.into_fact()
    }
}
