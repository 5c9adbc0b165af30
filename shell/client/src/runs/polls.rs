//! Simultaneous waits for the results of one function share a poll. The waits themselves drive it, so it needs no
//! task, and ends when the last of them is dropped. A poll that was sent takes no further wait, and so delays none.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex, Weak},
    time::Duration,
};

use futures_util::{
    FutureExt,
    future::{BoxFuture, Shared},
};
use tokio::{
    runtime::{self, Handle},
    task::yield_now,
    time::sleep,
};

use super::{EndedRun, Function, RunResults};
use crate::{Applied, Code, Error, api::runs::RUNS_MAX, client::lock};

/// The wait of one request for a result. Proxies commonly end a silent request after a minute.
const RESULT_WAIT: Duration = Duration::from_secs(30);
/// Most IDs of one poll. The end of one run lets all the other waits of its poll ask again.
const IDS_MAX: usize = RUNS_MAX / 10;
/// A longer ID has a poll of its own, since it could make a request too large.
const SHARED_ID_BYTES_MAX: usize = 1_024;
/// Time in which the waits of a poll join the next one. Without it, several threads would scatter them.
const REJOIN: Duration = Duration::from_millis(1);

/// A client's polls that may have room for further waits.
pub(crate) type OpenPolls = Vec<Weak<SharedPoll>>;

pub(crate) struct SharedPoll {
    function: Function,
    /// The timers of a request work only while the runtime that has sent it runs.
    runtime: runtime::Id,
    /// `None` once the request is sent.
    ids: Arc<Mutex<Option<BTreeSet<String>>>>,
    /// The first wait that awaits it sends the request.
    response: Shared<BoxFuture<'static, Polled>>,
}

#[derive(Clone)]
struct Polled {
    has_several_ids: bool,
    results: Result<Arc<RunResults>, Error>,
}

impl SharedPoll {
    fn new(function: &Function, runtime: runtime::Id, id: &str) -> SharedPoll {
        let ids = Arc::new(Mutex::new(Some(BTreeSet::from([id.to_owned()]))));
        let (sender, gathered) = (function.clone(), Arc::clone(&ids));
        let response = async move {
            let asked: Vec<String> = lock(&gathered).take().into_iter().flatten().collect();
            let call = sender.results(asked.as_slice(), RESULT_WAIT);
            Polled { has_several_ids: asked.len() > 1, results: call.await.map(Arc::new) }
        };
        SharedPoll { function: function.clone(), runtime, ids, response: response.boxed().shared() }
    }

    /// Adds the ID to a poll that is not sent yet.
    fn join(function: &Function, id: &str) -> Arc<SharedPoll> {
        let runtime = Handle::current().id();
        if id.len() > SHARED_ID_BYTES_MAX {
            return Arc::new(SharedPoll::new(function, runtime, id));
        }
        let mut open = lock(&function.keyspace.client.shared.polls);
        open.retain(|poll| poll.upgrade().is_some_and(|poll| poll.has_room()));
        for poll in open.iter().filter_map(Weak::upgrade) {
            if poll.runtime == runtime && poll.serves(function) && poll.add(id) {
                return poll;
            }
        }
        let poll = Arc::new(SharedPoll::new(function, runtime, id));
        open.push(Arc::downgrade(&poll));
        poll
    }

    fn has_room(&self) -> bool {
        lock(&self.ids).as_ref().is_some_and(|ids| ids.len() < IDS_MAX)
    }

    /// Returns false if the request was sent meanwhile.
    fn add(&self, id: &str) -> bool {
        let mut ids = lock(&self.ids);
        let Some(unsent) = ids.as_mut() else { return false };
        unsent.insert(id.to_owned());
        true
    }

    /// Whether the handle would send the same request. Other credentials or settings mean other [`OpenPolls`].
    fn serves(&self, function: &Function) -> bool {
        let (own, other) = (&self.function.keyspace, &function.keyspace);
        self.function.name() == function.name()
            && own.name() == other.name()
            && own.client.has_options_of(&other.client)
    }
}

impl Function {
    /// Waits for the end of a run.
    pub(super) async fn ended(&self, id: &str) -> Result<EndedRun, Error> {
        let mut is_first = true;
        loop {
            let poll = SharedPoll::join(self, id);
            if is_first {
                // The waits that are ready to run join meanwhile.
                yield_now().await;
            } else {
                sleep(REJOIN).await;
            }
            is_first = false;
            let polled = poll.response.clone().await;
            let results = match polled.results {
                Ok(results) => results,
                // The error may concern only another run, for example one in a stopped shard.
                Err(_) if polled.has_several_ids => Arc::new(self.results(&[id], Duration::ZERO).await?),
                Err(error) => return Err(error),
            };
            if results.missing.iter().any(|missing| missing == id) {
                let detail = format!("function {} has no run {id:?}", self.name());
                let next_step = "check the ID; an ended run is deleted after its retention";
                return Err(Error::new(Code::KeyNotFound, Applied::NotApplied, detail, next_step));
            }
            if let Some(ended) = results.runs.iter().find(|ended| ended.run.id == id) {
                return Ok(ended.clone());
            }
        }
    }
}
