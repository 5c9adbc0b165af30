//! Watches that begin with a check, and end when their caller loses the permission.

use std::{
    collections::BTreeMap,
    future::poll_fn,
    sync::{Arc, Mutex, PoisonError},
    task::{Context, Poll},
};

use access::{Action, Need};
use futures_util::{
    FutureExt, StreamExt,
    future::{AbortHandle, Abortable, BoxFuture, abortable},
    stream::FuturesUnordered,
};
use keyspace::history::Revision;
use node::{WatchEvent, WatchRequest};
use types::Problem;

use super::{PROOF_WAIT, Pass, needs::span_of};
use crate::run_keys;

/// Completes with a watch's token when the watch must end.
type Loss = Abortable<BoxFuture<'static, (u64, Problem)>>;

/// A watch that its caller may start.
#[derive(Debug)]
pub struct PermittedWatch {
    pass: Pass,
    request: WatchRequest,
    /// The permissions that the caller must keep.
    needs: Vec<Need<'static>>,
}

impl PermittedWatch {
    /// One of several watches of the same keys, which share the buffer. A permission covers all shards and revisions.
    pub fn part(&self, shard: Option<u32>, from: Option<u64>, parts: usize) -> PermittedWatch {
        let buffer_bytes = self.request.buffer_bytes.div_ceil(parts as u64);
        let request = WatchRequest { shard, from, buffer_bytes, ..self.request.clone() };
        PermittedWatch { pass: self.pass.clone(), request, needs: self.needs.clone() }
    }
}

impl Pass {
    /// Checks a watch. It reads this node's replica, so it needs no young proof.
    pub(crate) fn permit_watch(
        &self,
        mut request: WatchRequest,
    ) -> BoxFuture<'_, Result<PermittedWatch, Problem>> {
        Box::pin(async move {
            let own = Need::keys(Action::Read, &request.keyspace, span_of(&request.keys)).into_owned();
            let needs = self.under.as_deref().map_or_else(|| vec![own.clone()], <[_]>::to_vec);
            self.charge(1, || 0, PROOF_WAIT).await?;
            self.check_with(self.strictness_of_use(&needs), "watch", &needs).await?;
            self.check_not_system("watch", &request.keyspace)?;
            self.check_shards(&request.keyspace)?;
            self.note_use(false, || own.to_string());
            // A watch can outlast the finalization of an upgrade, so no cluster version decides this.
            run_keys::confine_watch(&mut request, self.caller.is_server())?;
            Ok(PermittedWatch { pass: self.clone(), request, needs })
        })
    }
}

/// Running watches, each with a token, whose events arrive in one sequence. Dropping it ends all watches.
#[derive(Debug)]
pub struct WatchSet {
    pass: Pass,
    watches: host::run::WatchSet,
    /// The mutex only makes the set `Sync`, and is never locked.
    losses: Mutex<FuturesUnordered<Loss>>,
    /// Removes a watch's entry from `losses`.
    aborts: BTreeMap<u64, AbortHandle>,
}

impl WatchSet {
    pub(crate) fn new(pass: Pass) -> WatchSet {
        let watches = pass.gate.link.watch_many();
        WatchSet { pass, watches, losses: Mutex::default(), aborts: BTreeMap::new() }
    }

    /// Starts a watch, and returns its token.
    pub async fn begin(&mut self, request: WatchRequest) -> Result<u64, Problem> {
        let permitted = self.pass.permit_watch(request).await?;
        self.begin_permitted(permitted)
    }

    /// Starts a watch that has passed its check, and returns its token. The watch may be that of another caller.
    pub fn begin_permitted(&mut self, watch: PermittedWatch) -> Result<u64, Problem> {
        let PermittedWatch { pass, request, needs } = watch;
        let token = self.watches.begin(request)?;
        if !access::has_bug!(WatchOutlivesGrant) {
            let (loss, abort) = abortable(pass.lost(needs).map(move |problem| (token, problem)).boxed());
            self.losses().push(loss);
            self.aborts.insert(token, abort);
        }
        Ok(token)
    }

    fn losses(&mut self) -> &mut FuturesUnordered<Loss> {
        self.losses.get_mut().unwrap_or_else(PoisonError::into_inner)
    }

    /// The next event of any watch; `None` when the node has stopped or the last watch has ended.
    pub fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Option<(u64, WatchEvent)>> {
        // Losses come first, so that no event follows a revocation.
        while let Poll::Ready(Some(loss)) = self.losses().poll_next_unpin(context) {
            if let Ok((token, problem)) = loss {
                self.end(token);
                return Poll::Ready(Some((token, WatchEvent::Ended(problem))));
            }
        }
        let polled = self.watches.poll_next(context);
        if let Poll::Ready(Some((token, WatchEvent::Ended(_)))) = &polled {
            self.end(*token);
        }
        polled
    }

    /// The next event, if it has arrived and has changes for this watch. Also returns its bytes of credit.
    pub fn next_changes(&mut self, token: u64) -> Option<(Arc<Revision>, u64)> {
        self.watches.next_changes(token)
    }

    /// Returns credit for `bytes` bytes of a watch's events. They count for the user's `bytes_per_s`.
    pub fn taken(&mut self, token: u64, bytes: u64) {
        self.pass.spend(|| bytes as usize);
        self.watches.taken(token, bytes);
    }

    /// Requests the progress of a watch.
    pub fn ask(&self, token: u64) {
        self.watches.ask(token);
    }

    /// Ends a watch.
    pub fn end(&mut self, token: u64) {
        self.watches.end(token);
        if let Some(abort) = self.aborts.remove(&token) {
            abort.abort();
        }
    }
}

/// A running watch. The node sends no more than this side has taken. Dropping it ends the watch.
#[derive(Debug)]
pub struct WatchHandle {
    all: WatchSet,
    token: u64,
}

impl WatchHandle {
    pub(crate) async fn begin(pass: Pass, request: WatchRequest) -> Result<WatchHandle, Problem> {
        let mut all = WatchSet::new(pass);
        let token = all.begin(request).await?;
        Ok(WatchHandle { all, token })
    }

    /// The next event; `None` when the node has stopped or the watch has ended.
    pub async fn next(&mut self) -> Option<WatchEvent> {
        poll_fn(|context| self.all.poll_next(context)).await.map(|(_, event)| event)
    }

    /// Returns credit for `bytes` bytes of events.
    pub fn taken(&mut self, bytes: u64) {
        self.all.taken(self.token, bytes);
    }
}
