//! The groups that a leader has in memory during one term.

use std::{
    collections::HashMap,
    ops::Deref,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use futures_util::{FutureExt, future::maybe_done};
use gateway::LogLimit;
use kafka::{
    Code, Failure, Topics,
    groups::{Group, Restores},
};
use node::BackgroundStep;
use stream::{Change, ChangeResult, GroupSummary, Query, Refusal, limits::NAME_BYTES_MAX};
use types::Reason;

use super::{Call, Leader, slot::Slot};

/// Maximum number of groups in memory. Requests can also name groups that do not exist.
const LOADED_MAX: usize = 100_000;
/// Pause after a failed load or store.
pub(super) const RETRY_PAUSE: Duration = Duration::from_millis(500);

pub(super) struct Term {
    leader: Leader,
    began: Instant,
    initial_delay_ms: u64,
    slots: Mutex<HashMap<String, Arc<Slot>>>,
    failures: LogLimit,
}

impl Term {
    /// Begins with all groups that have members, so that dead members expire even if no client asks for their group.
    pub(super) fn begin(leader: Leader, initial_delay_ms: u64) -> Arc<Term> {
        let (slots, failures) = Default::default();
        let term = Arc::new(Term { leader, began: Instant::now(), initial_delay_ms, slots, failures });
        let own = term.clone();
        gateway::tasks::spawn(async move {
            let loading = async {
                while let Err(failure) = own.load_occupied().await {
                    let is_paused = matches!(&failure, Failure::Node(it) if it.reason == Reason::Reshard);
                    if failure != super::DEPOSED && !is_paused {
                        let failures = own.leader.node().background_failures();
                        failures.note(BackgroundStep::KafkaGroups, None, None, &failure);
                    }
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
            };
            tokio::select! {
                () = loading => {}
                () = own.leader.lost() => {}
            }
        });
        term
    }

    async fn load_occupied(self: &Arc<Self>) -> Result<(), Failure> {
        let mut result = Ok(());
        for (name, _) in summaries(&self.leader, |_, summary| Ok(summary.members > 0)).await? {
            result = result.and(self.slot(&name)?.with(|_| ()).await);
        }
        result
    }

    pub(super) fn leader(&self) -> &Leader {
        &self.leader
    }

    /// The clock of the term's groups.
    pub(super) fn now_ms(&self) -> u64 {
        self.began.elapsed().as_millis() as u64
    }

    fn slots(&self) -> MutexGuard<'_, HashMap<String, Arc<Slot>>> {
        self.slots.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A group that is in memory or being loaded.
    pub(super) fn loaded(&self, name: &str) -> Option<Arc<Slot>> {
        self.slots().get(name).cloned()
    }

    /// A group, which is loaded if necessary.
    pub(super) fn slot(self: &Arc<Self>, name: &str) -> Result<Arc<Slot>, Failure> {
        if !(1..=NAME_BYTES_MAX).contains(&name.len()) {
            return Err(
                Code::INVALID_GROUP_ID.because(format!("use a group ID of 1 to {NAME_BYTES_MAX} bytes"))
            );
        }
        let mut slots = self.slots();
        if slots.len() >= LOADED_MAX && !slots.contains_key(name) {
            let message = format!("the request was not applied: {LOADED_MAX} groups are in use; retry later");
            return Err(Code::COORDINATOR_LOAD_IN_PROGRESS.because(message));
        }
        Ok(slots.entry(name.to_owned()).or_insert_with(|| Slot::start(self.clone(), name)).clone())
    }

    /// Removes a group whose load has failed, so that the next request loads it again.
    pub(super) fn discard(&self, name: &str) {
        self.slots().remove(name);
    }

    /// Removes a group if only the map and its own task refer to it. A group is thus never in memory twice.
    pub(super) fn evict(&self, name: &str) -> bool {
        let mut slots = self.slots();
        slots.get(name).is_some_and(|slot| Arc::strong_count(slot) == 2) && slots.remove(name).is_some()
    }

    /// The stored state of a group, if the group exists.
    pub(super) async fn read(&self, name: &str) -> Result<Option<Group>, Failure> {
        match self.leader.query(Query::Group { group: name.to_owned() }).await {
            Ok(answer) => self.group(&answer.into_group()?.1).map(Some),
            Err(Failure::Refused(Refusal::NoGroup(_))) => Ok(None),
            Err(failure) => Err(failure),
        }
    }

    /// Whether a group is shared; `None` if it does not exist.
    pub(super) async fn is_shared(&self, name: &str) -> Result<Option<bool>, Failure> {
        match self.leader.query(Query::Group { group: name.to_owned() }).await {
            Ok(answer) => Ok(Some(answer.into_group()?.0.is_shared())),
            Err(Failure::Refused(Refusal::NoGroup(_))) => Ok(None),
            Err(failure) => Err(failure),
        }
    }

    /// A group that continues from these bytes.
    pub(super) fn group(&self, stored: &[u8]) -> Result<Group, Failure> {
        Group::load(stored, self.now_ms(), fastrand::u64(..), self.initial_delay_ms)
    }

    /// Gives a change its place in the log before it returns. A change that is submitted under its group's lock thus
    /// precedes every store that would have fenced it.
    pub(super) fn submit(&self, change: Change) -> impl Future<Output = Result<ChangeResult, Failure>> {
        let mut outcome = Box::pin(maybe_done(self.leader.change(change)));
        // The first poll queues the change. It is unconstrained, so that an exhausted tokio budget cannot defer it.
        tokio::task::unconstrained(outcome.as_mut()).now_or_never();
        async move {
            outcome.as_mut().await;
            outcome.as_mut().take_output().expect("the future has completed")
        }
    }

    /// Logs the failure of a load or a store.
    pub(super) fn warn(&self, group: &str, step: &str, failure: &Failure) {
        if *failure != super::DEPOSED
            && let Some(omitted) = self.failures.admit(Instant::now())
        {
            tracing::warn!(group, omitted, "cannot {step} a Kafka group: {failure}");
        }
    }
}

/// A term, as one request uses it. The request's own reads are made on behalf of its client.
#[derive(Clone)]
pub(super) struct TermOfCall {
    term: Arc<Term>,
    leader: Leader,
    cluster_version: u32,
    restores: Restores,
}

impl TermOfCall {
    pub(super) fn new(term: Arc<Term>, call: &Call) -> TermOfCall {
        let leader = term.leader.through(call.kafka_api().keyspace().clone());
        let restores = crate::restored::restores(call.kafka_api());
        TermOfCall { leader, term, cluster_version: call.kafka_api().cluster_version(), restores }
    }

    /// Shows a group the present topics. This must precede a member's heartbeat, its commit and its fetch of offsets.
    pub(super) fn follow_topics(&self, group: &mut Group, topics: &Arc<Topics>) {
        group.follow_topics(self.now_ms(), topics.clone(), self.restores);
    }

    pub(super) fn cluster_version(&self) -> u32 {
        self.cluster_version
    }

    pub(super) fn leader(&self) -> &Leader {
        &self.leader
    }
}

impl Deref for TermOfCall {
    type Target = Arc<Term>;

    fn deref(&self) -> &Arc<Term> {
        &self.term
    }
}

/// The stored groups that are wanted. Abandoned groups have no limit, so the others are dropped page by page.
pub(super) async fn summaries(
    leader: &Leader,
    mut is_wanted: impl FnMut(&str, &GroupSummary) -> Result<bool, Failure>,
) -> Result<Vec<(String, GroupSummary)>, Failure> {
    let (mut all, mut after) = (Vec::new(), None::<String>);
    loop {
        let (groups, more) = leader.query(Query::Groups { after: after.clone() }).await?.into_groups()?;
        after = groups.last().map(|(name, _)| name.clone()).or(after);
        for (name, summary) in groups {
            if is_wanted(&name, &summary)? {
                all.push((name, summary));
            }
        }
        if !more {
            return Ok(all);
        }
    }
}
