//! The permissions for durable functions.
//!
//! No grant names the keys of runs. A function's rights are permissions on the stream and the group of its queue, and
//! they replace the permissions of the requests. A user's own transaction is therefore checked before it joins one.

use access::{Action, Kind, Need};
use futures_util::future::{BoxFuture, try_join_all};
use keyspace::{Command, Txn};
use node::{Op, Options, Request};
use runs::{Counts, Function, Store};
use stream::TxnPart;
use tokio::time::Instant;
use types::{Applied, ErrorCode, Feature, Problem, contract::Replication, versions::require};

use super::{Runs, function::FunctionHandle, store::NodeStore};
use crate::{
    handle::NodeHandle,
    run_keys::confine_txn,
    typed_calls::{CallResult, Scope},
};

/// Most functions whose runs are counted at once.
const COUNTS_AT_ONCE: usize = 16;

/// A right on one function.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Right {
    /// Starts, signals and cancels runs.
    Start,
    /// Reads runs with their values.
    Read,
    /// Records steps. Neither a producer nor a mere reader may forge them.
    Work,
    /// Resumes and deletes runs, and moves their deadlines.
    Mend,
}

impl Right {
    fn needs(self, keyspace: &str, function: &str) -> Vec<Need<'static>> {
        let read = (Action::Read, Kind::Streams);
        let pairs: &[(Action, Kind)] = match self {
            Right::Start => &[(Action::Write, Kind::Streams)],
            Right::Read => &[read],
            Right::Work => &[read, (Action::Read, Kind::Groups), (Action::Write, Kind::Groups)],
            Right::Mend => &[read, (Action::Manage, Kind::Groups)],
        };
        let queue = runs::queue_name(function);
        pairs.iter().map(|&(action, kind)| Need::name(action, keyspace, kind, &queue).into_owned()).collect()
    }
}

/// A client's request about the runs of a keyspace, before any check.
#[derive(Debug)]
pub struct RunCaller<'a> {
    /// The node's shared state.
    pub runs: &'a Runs,
    /// The node, on behalf of the client.
    pub node: NodeHandle,
    /// Name of the keyspace.
    pub keyspace: &'a str,
    /// The request's options. Runs are always read strongly.
    pub options: &'a Options,
    /// The deadline of all steps together.
    pub deadline: Instant,
}

impl RunCaller<'_> {
    /// Checks a right, and returns the function.
    pub fn function<'a>(
        &'a self,
        name: &'a str,
        right: Right,
    ) -> BoxFuture<'a, Result<FunctionHandle<'a>, Problem>> {
        Box::pin(async move {
            let store = self.store(right.needs(self.keyspace, name)).await?;
            let store = if matches!(right, Right::Work | Right::Mend) { store.with_margins() } else { store };
            Ok(FunctionHandle::new(self.runs, store, name))
        })
    }

    /// Checks a right on another function than that of the request.
    pub fn check<'a>(&'a self, name: &'a str, right: Right) -> BoxFuture<'a, Result<(), Problem>> {
        Box::pin(async move { self.node.check(&right.needs(self.keyspace, name)).await })
    }

    /// Creates a function's queue, for a producer or a worker. Returns whether the queue was absent.
    pub fn declare<'a>(&'a self, name: &'a str) -> BoxFuture<'a, CallResult<bool>> {
        Box::pin(async move {
            let allows =
                |right: Right| right.needs(self.keyspace, name).iter().all(|need| self.node.may(need));
            // `may` refuses everything without a proof of the rights, which this check obtains.
            self.node.check(&[Need::Visible(self.keyspace.into())]).await?;
            let right = if allows(Right::Start) { Right::Start } else { Right::Work };
            let store = self.store(right.needs(self.keyspace, name)).await?;
            let is_created = runs::declare(&store, name).await?;
            Ok((is_created, store.receipt().await?))
        })
    }

    /// The functions whose runs the caller may read, with the numbers of their runs.
    pub fn functions(&self) -> BoxFuture<'_, CallResult<Vec<(Function, Counts)>>> {
        Box::pin(async move {
            let store = self.store(vec![Need::Visible(self.keyspace.to_owned().into())]).await?;
            let mut functions = runs::all_functions(&store).await?;
            functions.retain(|function| {
                Right::Read.needs(self.keyspace, &function.name).iter().all(|need| self.node.may(need))
            });
            let mut counts = Vec::new();
            for some in functions.chunks(COUNTS_AT_ONCE) {
                let counting =
                    Vec::from_iter(some.iter().map(|function| runs::counts(&store, &function.name)));
                counts.extend(try_join_all(counting).await?);
            }
            let receipt = store.receipt().await?;
            Ok((functions.into_iter().zip(counts).collect(), receipt))
        })
    }

    /// Keeps a user's transaction away from the keys of runs, and checks its own permissions without sending it.
    pub fn permit<'a>(
        &'a self,
        txn: &'a mut Txn,
        streams: &'a TxnPart,
    ) -> BoxFuture<'a, Result<(), Problem>> {
        Box::pin(async move {
            self.check_version()?;
            confine_txn(txn)?;
            if self.node.pass().may(|rights| rights.is_root()) {
                return Ok(());
            }
            let op = Op::Command(Command::StreamTxn { txn: txn.clone(), streams: streams.clone() });
            let request = Request { keyspace: self.keyspace.to_owned(), op, options: self.options.clone() };
            self.node.pass().check_ahead(&request, self.deadline).await
        })
    }

    /// Checks the right to start runs of a function, and creates its queue if that is absent. It precedes a transaction
    /// with a start, since the refusal of a missing queue would be stored under the transaction's idempotency key.
    pub fn prepare_start<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<(), Problem>> {
        Box::pin(async move {
            let store = self.store(Right::Start.needs(self.keyspace, name)).await?;
            let queue = runs::queue_name(name);
            if !store.knows_queue(&queue) {
                let declared = runs::declare(&store, name).await;
                declared.map_err(|problem| Problem { applied: Applied::NotApplied, ..problem })?;
                store.note_queue(&queue);
            }
            Ok(())
        })
    }

    /// The handle for a transaction with a start of this function, once the user's part has passed
    /// [`RunCaller::permit`].
    pub fn starter(&self, name: &str) -> NodeHandle {
        self.node.under(Right::Start.needs(self.keyspace, name)).with_run_keys()
    }

    fn check_version(&self) -> Result<(), Problem> {
        require("a durable function", Feature::Runs.since(), self.node.cluster_version())
    }

    /// Checks permissions, and returns the store whose requests need them.
    async fn store(&self, needs: Vec<Need<'static>>) -> Result<NodeStore, Problem> {
        self.node.check(&needs).await?;
        self.check_version()?;
        let node = self.node.under(needs);
        let contract = match node.contract(self.keyspace) {
            Some(contract) => contract,
            // This node may not have learned of a new keyspace yet.
            None => {
                let time_limit = self.deadline.saturating_duration_since(Instant::now());
                node.keyspace(Scope::new(self.keyspace, time_limit)).await?.0.contract
            }
        };
        if contract.replication != Replication::Raft {
            return Err(Problem::not_applied(
                ErrorCode::InvalidArgument,
                format!("the keyspace {:?} cannot have durable functions", self.keyspace),
                "use a keyspace with replication = raft",
            ));
        }
        let options = Options { read: None, fence: None, ..self.options.clone() };
        Ok(NodeStore::new(&node, self.runs, (self.keyspace, contract.sharding()), options, self.deadline))
    }
}
