//! A sequence of requests about the streams of one keyspace, in one session.

use std::{
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use keyspace::{Fence, Outcome, lease::refusal};
use node::{BackgroundStep, GroupStatus, Options};
use stream::{
    Answer, ChangeResult, Command, Fetch, FetchResults, GroupOffset, Query, Refusal, UnavailablePartition,
    consume::Streams,
};
use tokio::time::{Instant, timeout_at};
use types::{
    ErrorCode, Problem, Receipt, Role, SessionToken,
    contract::{Ack, Read},
    unexpected,
};

use super::budget::{FetchBudget, FetchReservation};
use crate::{NodeHandle, typed_calls::Scope};

/// Time limit of each request if the sequence has no deadline.
const TIME_LIMIT: Duration = Duration::from_secs(30);
/// Least time limit of a command that cleans up. It outlasts an election.
const CLEAN_UP_TIME: Duration = Duration::from_secs(3);

/// The streams of a keyspace, through this node.
#[derive(Debug)]
pub struct NodeStreams {
    node: NodeHandle,
    budget: FetchBudget,
    keyspace: String,
    read: Option<Read>,
    ack: Option<Ack>,
    fence: Option<Fence>,
    /// The only term in which commands apply.
    term: Option<u64>,
    /// The shard of all requests; `None`: the node finds the shards of each.
    shard: Option<u32>,
    allows_partial: bool,
    begun: Instant,
    deadline: Option<Instant>,
    progress: Mutex<Progress>,
}

#[derive(Debug)]
struct Progress {
    session: SessionToken,
    receipt: Option<Receipt>,
    /// The bytes of the last fetch, until they are decoded.
    reserved: Option<FetchReservation>,
    /// The partitions that the last query's answer lacks.
    unavailable: Vec<UnavailablePartition>,
    has_applied: bool,
}

/// Adds the session of a write's response, whose request had the session `sent`. As in a client, the parts that the node
/// has dropped go too, unless another response has changed them meanwhile.
pub fn follow_session(session: &mut SessionToken, sent: &SessionToken, received: &SessionToken) {
    for (group, index) in sent.iter() {
        if session.seen(group) == index {
            session.lower(group, received.seen(group));
        }
    }
    for (group, vector) in sent.vectors() {
        if session.vector(group) == *vector {
            *session = std::mem::take(session).without(group);
        }
    }
    if session.hlc() == sent.hlc() {
        session.set_hlc(received.hlc());
    }
    session.join(received);
}

impl NodeStreams {
    /// Creates the sequence. Only `read`, `ack` and `session` of the options are used.
    pub fn new(node: NodeHandle, budget: FetchBudget, keyspace: String, options: Options) -> NodeStreams {
        let Options { read, ack, session, .. } = options;
        let progress = Mutex::new(Progress {
            session,
            receipt: None,
            reserved: None,
            unavailable: Vec::new(),
            has_applied: false,
        });
        NodeStreams {
            node,
            budget,
            keyspace,
            read,
            ack,
            fence: None,
            term: None,
            shard: None,
            allows_partial: false,
            begun: Instant::now(),
            deadline: None,
            progress,
        }
    }

    /// Creates a sequence for the leader's own work. It reads the local replica, and does not count against the
    /// contract's request rate.
    pub(crate) fn of_leader(node: &NodeHandle, budget: &FetchBudget, group: &GroupStatus) -> NodeStreams {
        let options = Options { read: Some(Read::Causal), ack: Some(Ack::Quorum), ..Options::default() };
        let streams = NodeStreams::new(node.unpaced(), budget.clone(), group.keyspace.clone(), options);
        NodeStreams { term: Some(group.term), ..streams }
    }

    /// Applies the commands only while this fence is that of its lock's holder.
    pub fn fenced(self, fence: Option<Fence>) -> NodeStreams {
        NodeStreams { fence, ..self }
    }

    /// Sends all requests to one shard.
    pub fn only_in(self, shard: u32) -> NodeStreams {
        NodeStreams { shard: Some(shard), ..self }
    }

    /// Sets whether queries succeed without the partitions that stopped shards have or hold. The caller must then heed
    /// [`Streams::unavailable`].
    pub fn partial(self, allows_partial: bool) -> NodeStreams {
        NodeStreams { allows_partial, ..self }
    }

    /// The number of the keyspace's shards; 1 if this node does not know the keyspace.
    pub fn shards(&self) -> u32 {
        self.node.contract(&self.keyspace).map_or(1, |contract| contract.shards)
    }

    /// Like [`NodeStreams::shards`], but it waits for a keyspace that has just been created through another node.
    pub async fn known_shards(&self) -> Result<u32, Problem> {
        if self.node.contract(&self.keyspace).is_none() {
            self.query(Query::Version).await?;
        }
        Ok(self.shards())
    }

    /// Sets or removes the deadline of all further requests together.
    pub fn until(self, deadline: impl Into<Option<Instant>>) -> NodeStreams {
        NodeStreams { deadline: deadline.into(), ..self }
    }

    /// The receipt of the last command or query, with the session and revision of later fetches. A fetch sees at
    /// least as much as the query before it, so it has that query's guarantee.
    pub fn receipt(&self) -> Result<Receipt, Problem> {
        let progress = self.progress();
        Ok(Receipt { session: progress.session.clone(), ..progress.receipt.clone().ok_or_else(unexpected)? })
    }

    /// Whether the last answer came from the leader of the term of [`NodeStreams::of_leader`].
    pub(super) fn still_leads(&self) -> bool {
        self.progress()
            .receipt
            .as_ref()
            .is_some_and(|last| last.role == Role::Leader && Some(last.term) == self.term)
    }

    /// A group's offsets in the available partitions, and the other partitions: together at most
    /// [`stream::limits::PARTITIONS_MAX`].
    pub async fn offsets(
        &self,
        group: &str,
    ) -> Result<(Vec<GroupOffset>, Vec<UnavailablePartition>), Problem> {
        let (mut all, mut unavailable, mut after) = (Vec::new(), Vec::new(), None);
        loop {
            let (offsets, next) =
                self.query(Query::Offsets { group: group.to_owned(), after }).await?.into_offsets()?;
            // Both lists have the same order.
            let mut lacking = self.unavailable().into_iter().peekable();
            for offset in offsets {
                match lacking.next_if(|partition| partition.at == offset.at) {
                    Some(partition) => unavailable.push(partition),
                    None => all.push(offset),
                }
            }
            after = next;
            if after.is_none() {
                return Ok((all, unavailable));
            }
        }
    }

    /// Whether any command of the sequence is known to be applied.
    pub(super) fn has_applied(&self) -> bool {
        self.progress().has_applied
    }

    pub(super) fn node(&self) -> &NodeHandle {
        &self.node
    }

    pub(super) fn keyspace(&self) -> &str {
        &self.keyspace
    }

    pub(super) fn ack(&self) -> Option<Ack> {
        self.ack
    }

    pub(super) fn session(&self) -> SessionToken {
        self.progress().session.clone()
    }

    /// A new sequence with the same caller and options, which has seen all that this sequence has.
    pub(super) fn fork(&self) -> NodeStreams {
        let options =
            Options { read: self.read, ack: self.ack, session: self.session(), ..Options::default() };
        let streams =
            NodeStreams::new(self.node.clone(), self.budget.clone(), self.keyspace.clone(), options);
        streams.partial(self.allows_partial).until(self.deadline)
    }

    /// Makes the further requests follow another sequence's session too, and last until the later deadline.
    pub(super) fn include(&mut self, other: &NodeStreams) {
        self.progress().session.join(&other.progress().session);
        self.deadline = Some(self.deadline().max(other.deadline()));
    }

    /// Takes the receipt of a sequence that has [included](NodeStreams::include) this sequence.
    pub(super) fn adopt(&self, receipt: Receipt) {
        self.progress().session.clone_from(&receipt.session);
        self.keep(receipt, false);
    }

    async fn apply(
        &self,
        node: &NodeHandle,
        deadline: Instant,
        command: Command,
    ) -> Result<Result<ChangeResult, Refusal>, Problem> {
        let command = keyspace::Command::Stream(Command { term: command.term.or(self.term), ..command });
        // The fence's lock can be in another shard.
        let (fence, may_cross) = (self.fence.clone(), self.fence.is_some());
        let options = Options { ack: self.ack, fence, may_cross, ..Options::default() };
        let sent = self.session();
        let (outcome, receipt) = node.command(self.scope_until(deadline, options), command).await?;
        follow_session(&mut self.progress().session, &sent, &receipt.session);
        self.keep(receipt, false);
        match outcome {
            Outcome::Stream { result, .. } => {
                self.progress().has_applied |= result.is_ok();
                Ok(result)
            }
            other => Err(refusal(&other).unwrap_or_else(unexpected)),
        }
    }

    fn scope(&self, options: Options) -> Scope {
        self.scope_until(self.deadline(), options)
    }

    fn scope_until(&self, deadline: Instant, options: Options) -> Scope {
        let options = Options { session: self.progress().session.clone(), shard: self.shard, ..options };
        Scope::new(&self.keyspace, deadline.saturating_duration_since(Instant::now())).with(options)
    }

    /// Keeps the receipt of a response. A fetch only advances the revision of an earlier receipt.
    fn keep(&self, receipt: Receipt, is_fetch: bool) {
        let mut progress = self.progress();
        progress.session.join(&receipt.session);
        match &mut progress.receipt {
            Some(earlier) if is_fetch => earlier.revision = earlier.revision.max(receipt.revision),
            last => *last = Some(receipt),
        }
    }

    pub(super) fn deadline(&self) -> Instant {
        self.deadline.unwrap_or_else(|| Instant::now() + TIME_LIMIT)
    }

    fn progress(&self) -> MutexGuard<'_, Progress> {
        self.progress.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Streams for NodeStreams {
    type Error = Problem;

    /// Strong reads that arrive together share the leader's confirmation, and so its wait.
    const QUERIES_AT_ONCE: usize = 32;

    async fn command(&self, command: Command) -> Result<Result<ChangeResult, Refusal>, Problem> {
        self.apply(&self.node, self.deadline(), command).await
    }

    async fn clean_up(&self, command: Command) -> Result<Result<ChangeResult, Refusal>, Problem> {
        self.apply(&self.node.unpaced(), self.deadline().max(Instant::now() + CLEAN_UP_TIME), command).await
    }

    async fn query(&self, query: Query) -> Result<Answer, Problem> {
        self.progress().reserved = None;
        let scope = self.scope(Options {
            read: self.read,
            allows_partial: self.allows_partial,
            ..Options::default()
        });
        let (result, receipt) = self.node.query_streams(scope, query).await?;
        self.keep(receipt, false);
        let (answer, unavailable) = result?.into_parts();
        self.progress().unavailable = unavailable;
        Ok(answer)
    }

    fn unavailable(&self) -> Vec<UnavailablePartition> {
        self.progress().unavailable.clone()
    }

    async fn fetch(&self, fetch: Fetch) -> Result<FetchResults, Problem> {
        self.progress().reserved = None;
        let (located, receipt) = self.node.locate(self.scope(Options::default()), fetch).await?;
        self.keep(receipt, true);
        let (results, reserved) =
            timeout_at(self.deadline(), self.budget.load(located)).await.map_err(|_| {
                Problem::not_applied(
                    ErrorCode::DeadlineExceeded,
                    "the deadline passed while the records waited for this node's memory or disk",
                    "retry with a longer deadline, or on another node",
                )
            })?;
        self.progress().reserved = Some(reserved);
        Ok(results)
    }

    fn on_dead_letter_failure(&self, stream: &str, problem: &Problem) {
        let failures = self.node.background_failures();
        failures.note(BackgroundStep::DeadLetters, Some(&self.keyspace), Some(stream), &problem.code);
    }

    fn on_label_failure(&self, stream: &str, problem: &Problem) {
        let failures = self.node.background_failures();
        failures.note(BackgroundStep::JobKeys, Some(&self.keyspace), Some(stream), &problem.code);
    }

    fn now_ms(&self) -> u64 {
        self.begun.elapsed().as_millis() as u64
    }

    async fn compute<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        let _reserved = self.progress().reserved.take();
        self.budget.compute(work).await
    }
}
