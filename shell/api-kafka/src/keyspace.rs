//! Requests to the keyspace that the Kafka API serves, and a cache of its streams.

use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use access::Need;
use gateway::{Caller, Gateway, Lead, LogLimit, NodeHandle, Scope, connections::Stopped, unexpected};
use kafka::{Failure, Topics};
use keyspace::Outcome;
use node::{Op, Options, ReplyBody, Request};
use stream::{Answer, Change, ChangeResult, Command, Fetch, LocatedBlocks, Query, Refusal};
use types::{ClusterId, ErrorCode, GroupId, NodeId, Problem, contract::Read};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Time limit of a request to the node. Clients wait for 30 s by default.
pub(super) const TIME_LIMIT: Duration = Duration::from_secs(10);
/// Time limit for a majority to confirm the leader. It covers an election.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(3);
/// Time for which Produce and Fetch use the cache without comparing its version.
const CACHE_AGE_MAX: Duration = Duration::from_millis(100);

/// The keyspace, as one caller can use it at any of its replicas.
pub(super) struct Keyspace {
    node: NodeHandle,
    /// The handle for Produce and Fetch. Only they count for `requests_per_s`, so that load never breaks up a group.
    paced: NodeHandle,
    /// The handle for reads whose permissions the Kafka API checks itself, by name. The gate does not filter its
    /// lists, so they can fill the cache.
    prechecked: NodeHandle,
    shared: Arc<SharedKeyspace>,
}

/// The part of a [`Keyspace`] that all callers share.
struct SharedKeyspace {
    /// The server's own handle.
    server: NodeHandle,
    node_id: NodeId,
    cluster: ClusterId,
    name: String,
    stopped: Stopped,
    /// All streams, whatever the permissions of the caller that caused their listing.
    known: Mutex<TopicCache>,
    /// Held while the streams are listed, so that many clients cause one listing.
    listing: tokio::sync::Mutex<()>,
    failures_logged: LogLimit,
}

#[derive(Default)]
struct TopicCache {
    /// The term and leader for which the local replica is known to have applied the entries of all earlier terms.
    caught_up: Option<Lead>,
    /// The group that `topics` belongs to, and the last time at which they were current.
    checked: Option<(GroupId, Instant)>,
    topics: Arc<Topics>,
}

impl Keyspace {
    pub(super) fn new(gateway: &Gateway, node: NodeHandle, name: String, stopped: Stopped) -> Keyspace {
        let (known, listing, failures_logged) = Default::default();
        let (node_id, cluster) = (gateway.node_id(), gateway.cluster());
        let server = node.unpaced();
        let shared = Arc::new(SharedKeyspace {
            server,
            node_id,
            cluster,
            name,
            stopped,
            known,
            listing,
            failures_logged,
        });
        Keyspace { node: node.unpaced(), prechecked: node.unpaced(), paced: node, shared }
    }

    /// The same keyspace for a client.
    pub(super) fn on_behalf_of(&self, caller: Caller) -> Keyspace {
        let paced = self.paced.on_behalf_of(caller);
        let node = paced.unpaced();
        Keyspace { prechecked: node.under(vec![Need::Known]), node, paced, shared: self.shared.clone() }
    }

    pub(super) fn node(&self) -> &NodeHandle {
        &self.node
    }

    pub(super) fn lead(&self) -> Option<Lead> {
        self.node.leadership().of_shard(&self.shared.name, 0)
    }

    /// Returns this node's leadership of the keyspace, once its replica has applied the entries of all earlier terms.
    pub(super) async fn own_lead(&self) -> Result<Lead, Failure> {
        let lead =
            self.lead().filter(|lead| lead.leader == Some(self.shared.node_id)).ok_or(Refusal::OtherTerm)?;
        if self.known().caught_up != Some(lead) {
            self.topics(Read::Strong).await?;
            self.known().caught_up = Some(lead);
        }
        Ok(lead)
    }

    /// Completes when this leadership ends or the server stops.
    pub(super) async fn ended(&self, lead: Lead) {
        let mut stopped = self.shared.stopped.clone();
        tokio::select! {
            () = self.node.leadership().ended(lead) => {}
            () = stopped.wait() => {}
        }
    }

    /// Queues a command behind the task's earlier commands, and returns the future of its outcome.
    pub(super) async fn submit(
        &self,
        command: Command,
        time_limit: Duration,
    ) -> impl Future<Output = Result<ChangeResult, Failure>> + use<> {
        let node = if matches!(command.change, Change::Produce { .. }) { &self.paced } else { &self.node };
        self.submit_through(node, command, time_limit).await
    }

    /// Applies a coordinator's command as the server. The request behind it must have been checked.
    pub(super) async fn coordinate(&self, command: Command) -> Result<ChangeResult, Failure> {
        self.submit_through(&self.shared.server.serving(access::Api::Kafka), command, TIME_LIMIT).await.await
    }

    async fn submit_through(
        &self,
        node: &NodeHandle,
        command: Command,
        time_limit: Duration,
    ) -> impl Future<Output = Result<ChangeResult, Failure>> + use<> {
        let request = Request::new(self.shared.name.clone(), Op::Command(keyspace::Command::Stream(command)));
        let submitted = node.submit(Box::new(request), time_limit).await;
        async {
            match submitted?.await?.body {
                ReplyBody::Outcome(Outcome::Stream { result, .. }) => Ok(result?),
                _ => Err(unexpected().into()),
            }
        }
    }

    /// Applies a change at whichever node leads.
    pub(super) async fn change(&self, change: Change) -> Result<ChangeResult, Failure> {
        self.submit(change.into(), TIME_LIMIT).await.await
    }

    /// Like [`Keyspace::change`], with these permissions in place of those of the change.
    pub(super) async fn change_under(
        &self,
        needs: Vec<Need<'static>>,
        change: Change,
    ) -> Result<ChangeResult, Failure> {
        self.submit_through(&self.node.under(needs), change.into(), TIME_LIMIT).await.await
    }

    pub(super) async fn query(&self, query: Query, read: Read) -> Result<Answer, Failure> {
        self.query_through(&self.node, query, read).await
    }

    /// A query whose names the request has checked, and whose answer the request filters.
    pub(super) async fn query_prechecked(&self, query: Query, read: Read) -> Result<Answer, Failure> {
        self.query_through(&self.prechecked, query, read).await
    }

    async fn query_through(&self, node: &NodeHandle, query: Query, read: Read) -> Result<Answer, Failure> {
        let time_limit = if read == Read::Strong { CONFIRM_TIMEOUT } else { TIME_LIMIT };
        let options = Options { read: Some(read), ..Options::default() };
        Ok(node.query_streams(Scope::new(&self.shared.name, time_limit).with(options), query).await?.0?)
    }

    /// Finds batches in the local replica.
    pub(super) async fn locate(&self, fetch: Fetch) -> Result<LocatedBlocks, Failure> {
        let time_limit = TIME_LIMIT + Duration::from_millis(fetch.wait_ms);
        Ok(self.paced.locate(Scope::new(&self.shared.name, time_limit), fetch).await?.0)
    }

    /// All topics at a read level, also those that the caller may not see.
    pub(super) async fn topics(&self, read: Read) -> Result<Arc<Topics>, Failure> {
        let answer =
            self.query_prechecked(Query::Version, read).await.inspect_err(|failure| self.log(failure))?;
        let Answer::Version(version) = answer else { return Err(unexpected().into()) };
        let group = self.lead().ok_or(Refusal::OtherTerm)?.group;
        if let Some(topics) = self.cached(group, version) {
            return Ok(topics);
        }
        let _listing = self.shared.listing.lock().await;
        if let Some(topics) = self.cached(group, version) {
            return Ok(topics);
        }
        // The pages are read after the version. If a stream changes in between, the cached version is outdated, which
        // causes another listing.
        let mut all: Vec<stream::Stream> = Vec::new();
        loop {
            let page = Query::Streams { after: all.last().map(|last| last.name.clone()) };
            let Answer::Streams { streams, more } = self.query_prechecked(page, read).await? else {
                return Err(unexpected().into());
            };
            all.extend(streams);
            if !more {
                break;
            }
        }
        let topics = Arc::new(Topics::new(xxh3_64_with_seed(&self.shared.cluster.0, group.0), version, all));
        let mut known = self.known();
        (known.checked, known.topics) = (Some((group, Instant::now())), topics.clone());
        Ok(topics)
    }

    /// The topics of a moment ago if they `suffice`, or else those of the local replica.
    pub(super) async fn recent_topics(
        &self,
        suffice: impl FnOnce(&Topics) -> bool,
    ) -> Result<Arc<Topics>, Failure> {
        let recent = {
            let known = self.known();
            known.checked.filter(|(_, at)| at.elapsed() < CACHE_AGE_MAX).map(|_| known.topics.clone())
        };
        match recent.filter(|topics| suffice(topics)) {
            Some(topics) => Ok(topics),
            None => self.topics(Read::Eventual).await,
        }
    }

    fn cached(&self, group: GroupId, version: u64) -> Option<Arc<Topics>> {
        let mut known = self.known();
        known.checked.filter(|(cached, _)| *cached == group && known.topics.version() >= version)?;
        known.checked = Some((group, Instant::now()));
        Some(known.topics.clone())
    }

    fn known(&self) -> MutexGuard<'_, TopicCache> {
        self.shared.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Logs a keyspace that cannot have streams, since clients only see a missing leader.
    fn log(&self, failure: &Failure) {
        use ErrorCode::{InvalidArgument, KeyspaceNotFound, UnsupportedVersion};
        if let Failure::Node(problem) = failure
            && let Problem { code: InvalidArgument | KeyspaceNotFound | UnsupportedVersion, .. } = **problem
            && self.shared.failures_logged.admit(Instant::now()).is_some()
        {
            tracing::warn!(keyspace = self.shared.name, "the Kafka API cannot use its keyspace: {failure}");
        }
    }
}
