//! The requests about one function's runs.

use std::time::Duration;

use access::Need;
use futures_util::future::BoxFuture;
use runs::{Details, Filter, NewRun, Operation, Reply, Results, State, Status, Store};
use tokio::time::{Instant, timeout_at};
use types::Problem;

use super::{Runs, store::NodeStore};
use crate::{gate::Administration, typed_calls::CallResult};

/// Longest time between two reads of a waiting request. It bounds the delay if the watch is late or broken, and the time
/// for which a wait outlasts its permission.
const READ_AGAIN_AFTER: Duration = Duration::from_secs(1);

/// A function, for a caller with one of its rights. Each request to the node needs that right again.
#[derive(Debug)]
pub struct FunctionHandle<'a> {
    runs: &'a Runs,
    store: NodeStore,
    name: &'a str,
}

impl<'a> FunctionHandle<'a> {
    pub(super) fn new(runs: &'a Runs, store: NodeStore, name: &'a str) -> FunctionHandle<'a> {
        FunctionHandle { runs, store, name }
    }

    /// Starts runs. Returns each run, and whether it is new.
    pub fn start(self, new: Vec<NewRun>) -> BoxFuture<'a, CallResult<Vec<(bool, Status)>>> {
        Box::pin(async move { self.finish(runs::start(&self.store, self.name, new).await).await })
    }

    /// A page of runs, and the place of the next page.
    pub fn list(self, filter: Filter) -> BoxFuture<'a, CallResult<(Vec<Status>, Option<String>)>> {
        Box::pin(async move { self.finish(runs::list(&self.store, self.name, filter).await).await })
    }

    /// A run, with a page of its steps.
    pub fn show(self, id: &'a str, after: Option<&'a str>) -> BoxFuture<'a, CallResult<Details>> {
        Box::pin(async move { self.finish(runs::show(&self.store, self.name, id, after).await).await })
    }

    /// Waits until any of these runs has ended or is missing, or until a time.
    pub fn results(self, ids: &'a [String], until: Instant) -> BoxFuture<'a, CallResult<Results>> {
        Box::pin(async move {
            let endings = &self.runs.endings;
            loop {
                // The subscription precedes the read, so that no end falls between them.
                let may_wait = Instant::now() < until;
                let subscription = may_wait.then(|| endings.subscribe(&self.store, self.name, ids)).flatten();
                let results = match runs::results(&self.store, self.name, ids).await {
                    // A run of another shard may still end.
                    Err(problem)
                        if may_wait && ids.len() > 1 && runs::is_shard_stopped(&self.store, &problem) =>
                    {
                        Results::default()
                    }
                    results => results?,
                };
                if !(may_wait && results.runs.is_empty() && results.missing.is_empty()) {
                    return self.finish(Ok(results)).await;
                }
                match subscription {
                    Some(subscription) => {
                        let _ =
                            timeout_at(until.min(Instant::now() + READ_AGAIN_AFTER), subscription.woken())
                                .await;
                    }
                    // Only a function with an unfinished run gets a watch, so made-up names cost nothing.
                    None => endings.watch(&self.store, self.name),
                }
            }
        })
    }

    /// Sets a signal. Returns whether it is new, and the run's state.
    pub fn signal(
        self,
        id: &'a str,
        name: &'a str,
        value: Option<String>,
    ) -> BoxFuture<'a, CallResult<(bool, State)>> {
        Box::pin(
            async move { self.finish(runs::signal(&self.store, self.name, id, name, value).await).await },
        )
    }

    /// Cancels a run. Returns whether that has changed it, and its state.
    pub fn cancel(self, id: &'a str) -> BoxFuture<'a, CallResult<(bool, State)>> {
        let this = FunctionHandle { store: self.store.with_margins(), ..self };
        Box::pin(async move { this.finish(runs::cancel(&this.store, this.name, id).await).await })
    }

    /// Resumes a run. Returns whether that has changed it, and its state.
    pub fn resume(self, id: &'a str) -> BoxFuture<'a, CallResult<(bool, State)>> {
        Box::pin(async move {
            let call = self.administration("resume run", Some(id));
            self.administer(call, runs::resume(&self.store, self.name, id)).await
        })
    }

    /// Deletes a run and its descendants, with `force` also unfinished ones. Returns whether the run existed.
    pub fn delete(self, id: &'a str, force: bool) -> BoxFuture<'a, CallResult<bool>> {
        Box::pin(async move {
            let call = Administration { frees_space: true, ..self.administration("delete run", Some(id)) };
            let deleting = async {
                match force {
                    true => runs::force_delete(&self.store, self.name, id).await,
                    false => runs::delete(&self.store, self.name, id).await,
                }
            };
            self.administer(call, deleting).await
        })
    }

    /// Brings the deadlines of all waiting runs nearer. Returns their number.
    pub fn advance(self, by_ms: u64) -> BoxFuture<'a, CallResult<u64>> {
        Box::pin(async move {
            let call = self.administration("advance runs", None);
            self.administer(call, runs::advance(&self.store, self.name, by_ms)).await
        })
    }

    /// Runs a worker's operations, each with its own result. Their transactions and children must have been checked.
    pub fn work(self, operations: Vec<Operation>) -> BoxFuture<'a, CallResult<Vec<Result<Reply, Problem>>>> {
        Box::pin(async move {
            let replies = match operations.is_empty() {
                true => Ok(Vec::new()),
                false => runs::work(&self.store, self.name, operations).await,
            };
            self.finish(replies).await
        })
    }

    /// The ID is quoted and escaped, since any producer chooses it.
    fn administration(&self, action: &'static str, id: Option<&str>) -> Administration<'static> {
        let run = id.map(|id| format!("run {id:?} of ")).unwrap_or_default();
        let resource = format!("{run}function {:?} in keyspace {}", self.name, self.store.keyspace());
        Administration { action, resource, frees_space: false }
    }

    /// Runs an operator's steps after their one record in the audit log.
    async fn administer<T>(
        &self,
        call: Administration<'_>,
        steps: impl Future<Output = Result<T, Problem>>,
    ) -> CallResult<T> {
        let finishing = async { self.finish(steps.await).await };
        // The handle's own permissions replace this one.
        self.store.node().pass().administer(call, Need::Root, finishing).await
    }

    async fn finish<T>(&self, result: Result<T, Problem>) -> CallResult<T> {
        let value = result.map_err(|problem| self.store.failure(problem))?;
        Ok((value, self.store.receipt().await?))
    }
}
