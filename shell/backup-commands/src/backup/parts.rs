//! Copies shards from the nodes into a backup. If a node fails in the middle of a shard, another node sends it.

use std::{
    collections::BTreeSet,
    mem,
    time::{Duration, Instant},
};

use backup::{
    Kind, LocatedSection, Row, Section, SectionBuilder, SectionError, Sections, Shard, ShardEnd,
    state_records::PendingWrites,
};
use bytes::Bytes;
use cli_support::{
    client::{Call, CallError, is_temporary, over, pause},
    failure::{Exit, Failure},
};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use keyspace::holders_in;
use quorate::{
    BackupOptions, Client,
    api::{
        backup::{BackupCut, KNOWN_SEGMENTS_MAX},
        nodes::Node,
    },
    wire::{AttemptError, Endpoint},
};
use tokio::time::{sleep, timeout};
use types::{NodeId, Sharding, contract::Replication};
use xxhash_rust::xxh3::xxh3_128;

use super::{
    PATIENCE, PROBE_TIMEOUT,
    cut::HeldCut,
    output::{Output, SectionFailure},
    partial::{is_stopped, skip_cut_off},
    voters::Voters,
};

/// Silence after which a connection counts as lost.
const SILENCE_MAX: Duration = Duration::from_secs(90);
/// Number of times that the copy of a Paxos shard may begin because its acceptors have changed.
const ROUNDS_MAX: u32 = 5;
/// Maximum size of a response that is held in memory.
const HELD_BYTES_MAX: usize = 1 << 30;

/// Copies shards from the nodes.
pub struct ShardCopier {
    client: Client,
    /// The nodes, in the order in which they are asked.
    endpoints: Vec<Endpoint>,
    is_eventual: bool,
}

/// A shard to copy.
#[derive(Clone, Copy)]
pub struct ShardRequest<'a> {
    /// The keyspace's name.
    pub keyspace: &'a str,
    /// The shard's number.
    pub shard: u32,
    /// The keyspace's shards when the backup began.
    pub sharding: Sharding,
    /// The provisional writes that the nodes had before the copy began.
    pub pending: &'a PendingWrites,
}

/// The hashes of a Paxos shard's keys, each of which is written only once.
struct PaxosKeys<'a> {
    /// The keys of earlier parts.
    written: &'a BTreeSet<u128>,
    /// The keys of this part.
    added: BTreeSet<u128>,
    /// Totals of this part.
    sum: ShardEnd,
}

/// Reason why a node did not send a shard completely.
pub enum ShardError {
    /// The node failed, so another one may succeed.
    Node(AttemptError),
    /// The output failed, so no other node can help.
    Here(Failure),
}

impl From<AttemptError> for ShardError {
    fn from(error: AttemptError) -> ShardError {
        ShardError::Node(error)
    }
}

impl From<SectionError> for ShardError {
    fn from(error: SectionError) -> ShardError {
        ShardError::Node(lost(error.to_string()))
    }
}

impl From<SectionFailure> for ShardError {
    fn from(failure: SectionFailure) -> ShardError {
        match failure {
            SectionFailure::Invalid(damage) => ShardError::Node(lost(damage.to_string())),
            SectionFailure::Destination(failure) => ShardError::Here(failure),
        }
    }
}

pub fn lost(reason: impl Into<String>) -> AttemptError {
    AttemptError::Lost { reason: reason.into() }
}

/// The endpoint that a node announces, with the scheme of the client's endpoints.
pub fn address_of(client: &Client, node: &Node) -> Option<Endpoint> {
    let scheme = if client.endpoints().iter().any(Endpoint::is_https) { "https" } else { "http" };
    format!("{scheme}://{}", node.http.as_ref()?).parse().ok()
}

/// The sections of a response.
struct SectionStream {
    body: Incoming,
    sections: Sections,
}

impl SectionStream {
    fn of(body: Incoming) -> SectionStream {
        SectionStream { body, sections: Sections::of_part() }
    }

    async fn take(&mut self) -> Result<Option<LocatedSection>, AttemptError> {
        loop {
            if let Some(found) = self.sections.take().map_err(|damage| lost(damage.to_string()))? {
                return Ok(Some(found));
            }
            let Some(frame) =
                timeout(SILENCE_MAX, self.body.frame()).await.map_err(|_| lost("it went silent"))?
            else {
                return self.sections.finish().map(|()| None).map_err(|_| lost("it ended within a section"));
            };
            if let Ok(data) = frame.map_err(|error| lost(error.to_string()))?.into_data() {
                self.sections.push(&data);
            }
        }
    }
}

/// Reads all sections of a short response.
///
/// # Errors
/// If the request has failed, or the response is incomplete or too long.
pub async fn read_all(response: Result<Incoming, AttemptError>) -> Result<Vec<Section>, AttemptError> {
    let (mut stream, mut sections, mut bytes) = (SectionStream::of(response?), Vec::new(), 0);
    while let Some(LocatedSection { section, .. }) = stream.take().await? {
        bytes += section.content_bytes();
        if bytes > HELD_BYTES_MAX {
            return Err(lost(format!("the response exceeds {HELD_BYTES_MAX} bytes")));
        }
        sections.push(section);
    }
    Ok(sections)
}

/// The attempts of one request, which go to each node in turn.
struct Attempts {
    /// Time of the first failure. The first attempt may have run for hours.
    failing_since: Option<Instant>,
    failed: usize,
}

impl Attempts {
    fn new() -> Attempts {
        Attempts { failing_since: None, failed: 0 }
    }

    /// Counts a failure of the first endpoint, and moves that endpoint to the end. Fails if no further attempt follows.
    async fn fail(&mut self, endpoints: &mut [Endpoint], error: AttemptError) -> Result<(), Failure> {
        self.failed += 1;
        let since = *self.failing_since.get_or_insert_with(Instant::now);
        let is_late = self.failed >= endpoints.len() && since.elapsed() > PATIENCE;
        if is_late || !is_temporary(&error) {
            return Err(CallError::of_read_at(&endpoints[0], error).into());
        }
        endpoints.rotate_left(1);
        if self.failed.is_multiple_of(endpoints.len()) {
            sleep(pause((self.failed / endpoints.len()) as u32)).await;
        }
        Ok(())
    }
}

impl ShardCopier {
    /// Copies sections from these nodes. With `is_eventual`, each node sends its own copy.
    pub fn new(client: Client, endpoints: Vec<Endpoint>, is_eventual: bool) -> ShardCopier {
        ShardCopier { client, endpoints, is_eventual }
    }

    /// Reads the sections of the whole cluster; `None` if the caller lacks the permission.
    ///
    /// # Errors
    /// If no node sends them.
    pub async fn cluster_state(&mut self) -> Result<Option<Vec<Section>>, Failure> {
        let mut attempts = Attempts::new();
        loop {
            match read_all(self.client.back_up_cluster(&self.endpoints[0], self.is_eventual).await).await {
                Ok(sections) => return Ok(Some(sections)),
                // An anonymous caller may still read the keyspaces.
                Err(AttemptError::Problem(problem))
                    if matches!(&*problem.code, "PERMISSION_DENIED" | "UNAUTHENTICATED") =>
                {
                    return Ok(None);
                }
                Err(error) => attempts.fail(&mut self.endpoints, error).await?,
            }
        }
    }

    /// Writes a shard.
    ///
    /// # Errors
    /// If too few nodes send it completely, or the output fails.
    pub async fn copy(
        &mut self,
        request: ShardRequest<'_>,
        replication: Replication,
        output: &mut Output<'_>,
    ) -> Result<(), Failure> {
        match replication {
            Replication::Paxos if !self.is_eventual => self.of_majority(request, output).await,
            Replication::Leaderless if !self.is_eventual => {
                // A learner's copy may be incomplete.
                let voters = self.voters().await?;
                self.of_any(request, Some(&voters), output).await
            }
            _ => self.of_any(request, None, output).await,
        }
    }

    /// Writes a shard from the node that keeps it for a cut. Returns that node's failure, if it does not send the shard.
    ///
    /// # Errors
    /// If the output fails, or the caller may not read the shard.
    pub async fn of_cut(
        &self,
        request: ShardRequest<'_>,
        held: &HeldCut,
        output: &mut Output<'_>,
    ) -> Result<Option<Failure>, Failure> {
        let (endpoint, began) =
            (&held.keepers[&held.cut.shards[request.shard as usize].node], Instant::now());
        let mut refusals = 0;
        loop {
            let error = match self.part(endpoint, request, Some(&held.cut), &|_| true, None, output).await {
                Ok(_) => return Ok(None),
                Err(ShardError::Here(failure)) => return Err(failure),
                Err(ShardError::Node(error)) => CallError::of_read_at(endpoint, error),
            };
            match error.code() {
                // A refusal has written nothing, and the node still has the cut.
                Some("OVERLOADED") if began.elapsed() < PATIENCE => refusals += 1,
                code if code == Some("COMPACTED") || error.is_temporary() => return Ok(Some(error.into())),
                _ => return Err(error.into()),
            }
            sleep(pause(refusals)).await;
        }
    }

    /// Waits until the voters do not change, and learns their addresses.
    async fn voters(&mut self) -> Result<Voters, Failure> {
        let voters = Voters::settled(&over(&self.client, &self.endpoints)).await?;
        for endpoint in voters.nodes.iter().filter_map(|voter| address_of(&self.client, voter)) {
            if !self.endpoints.contains(&endpoint) {
                self.endpoints.push(endpoint);
            }
        }
        Ok(voters)
    }

    /// Moves these nodes to the front. They may have joined since the backup began.
    async fn prefer(&mut self, holders: &[NodeId]) {
        let Ok(listed) = self.client.nodes().deadline(PROBE_TIMEOUT).send().await else { return };
        let nodes = listed.into_result().nodes;
        let wanted = nodes.iter().filter(|node| holders.contains(&NodeId(node.node)));
        let preferred: Vec<Endpoint> = wanted.filter_map(|node| address_of(&self.client, node)).collect();
        for endpoint in &preferred {
            if !self.endpoints.contains(endpoint) {
                self.endpoints.push(endpoint.clone());
            }
        }
        self.endpoints.sort_by_key(|endpoint| !preferred.contains(endpoint));
    }

    /// Writes a shard from any node that has it, or from any of the `voters`. That node is asked first for the next
    /// shard.
    async fn of_any(
        &mut self,
        request: ShardRequest<'_>,
        voters: Option<&Voters>,
        output: &mut Output<'_>,
    ) -> Result<(), Failure> {
        let (mark, mut attempts) = (output.mark(), Attempts::new());
        let is_wanted = |node: u64| voters.is_none_or(|voters| voters.contains(node));
        // The lists of holders that nodes without a replica have named.
        let mut named: Vec<Vec<NodeId>> = Vec::new();
        let ShardRequest { keyspace, shard, .. } = request;
        let needs_leader = voters.is_none() && !self.is_eventual;
        loop {
            if needs_leader && request.sharding.shards > 1 {
                skip_cut_off(&self.client.keyspace(keyspace), &mut self.endpoints, shard).await;
            }
            let began = Instant::now();
            let error = match self.part(&self.endpoints[0], request, None, &is_wanted, None, output).await {
                Ok(Some(_)) => return Ok(()),
                Ok(None) => lost("the node is not a voter"),
                Err(ShardError::Here(failure)) => return Err(failure),
                Err(ShardError::Node(error)) => error,
            };
            output.rewind(&mark)?;
            if output.is_spoiled() {
                return Err(self.spoiled(0, &error));
            }
            // This node has waited for a leader. Each other node would wait as long, unless it knows one.
            if needs_leader
                && matches!(error, AttemptError::Problem(_))
                && began.elapsed() >= PATIENCE
                && is_stopped(&self.client.keyspace(keyspace), &self.endpoints, shard).await
            {
                let cause = Failure::from(CallError::of_read_at(&self.endpoints[0], error));
                let message = format!(
                    "no node sent shard {shard} of keyspace {keyspace}: it has no leader after {} s",
                    PATIENCE.as_secs()
                );
                return Err(Failure { message, exit: Exit::Unavailable, ..cause }.next(
                    "start the nodes that `quorate status` names, or save the other shards with --partial",
                ));
            }
            let holders = match &error {
                AttemptError::Problem(problem) => holders_in(&problem.detail),
                _ => None,
            };
            attempts.fail(&mut self.endpoints, error).await.map_err(|failure| {
                let message =
                    format!("no node sent shard {shard} of keyspace {keyspace}: {}", failure.message);
                let failure = Failure { message, ..failure };
                let Some(holders) = named.last() else { return failure };
                let holders: Vec<String> = holders.iter().map(ToString::to_string).collect();
                failure.next(format!(
                    "check nodes {}, which have the shard, and name them with --endpoints",
                    holders.join(", ")
                ))
            })?;
            // Each list is followed once, since the announced addresses may be unreachable from here.
            if let Some(holders) = holders.filter(|holders| !named.contains(holders)) {
                self.prefer(&holders).await;
                named.push(holders);
            }
        }
    }

    /// Writes a shard of a Paxos keyspace: each key that any node of a majority has. These include every
    /// acknowledged key. If the acceptors change meanwhile, the copy begins again with the new acceptors, and adds the
    /// keys that it lacks.
    async fn of_majority(
        &mut self,
        request: ShardRequest<'_>,
        output: &mut Output<'_>,
    ) -> Result<(), Failure> {
        let (mut keys, mut voters) = (BTreeSet::new(), self.voters().await?);
        for _ in 0..ROUNDS_MAX {
            let outcome = self.of_acceptors(request, &voters, &mut keys, output).await?;
            let before = mem::replace(&mut voters, self.voters().await?);
            if voters.equal(&before) {
                return outcome.map_or(Ok(()), Err);
            }
        }
        let message = format!(
            "the nodes of keyspace {:?} changed {ROUNDS_MAX} times during its backup",
            request.keyspace
        );
        Err(Failure::error(message).next("run `quorate node list --wait`, and repeat this command"))
    }

    /// Writes the keys of a majority of these voters, except those in `keys`. Returns the failure to report if too few
    /// voters responded; the output is then intact.
    async fn of_acceptors(
        &mut self,
        request: ShardRequest<'_>,
        voters: &Voters,
        keys: &mut BTreeSet<u128>,
        output: &mut Output<'_>,
    ) -> Result<Option<Failure>, Failure> {
        let (mut read, mut last) = (BTreeSet::new(), None);
        for (place, endpoint) in self.endpoints.clone().iter().enumerate() {
            let mark = output.mark();
            let is_wanted = |node: u64| voters.contains(node) && !read.contains(&node);
            let mut part = PaxosKeys { written: keys, added: BTreeSet::new(), sum: ShardEnd::default() };
            let sent = self.part(endpoint, request, None, &is_wanted, Some(&mut part), output).await;
            let mut added = part.added;
            match sent {
                Ok(Some(node)) => {
                    keys.append(&mut added);
                    read.insert(node);
                    if read.len() > voters.nodes.len() / 2 {
                        return Ok(None);
                    }
                }
                Ok(None) => {}
                Err(ShardError::Here(failure)) => return Err(failure),
                Err(ShardError::Node(error)) => {
                    output.rewind(&mark)?;
                    if output.is_spoiled() {
                        return Err(self.spoiled(place, &error));
                    }
                    last = Some(Failure::from(CallError::of_read_at(endpoint, error)));
                }
            }
        }
        let message = format!(
            "a backup of keyspace {:?} needs a majority of its nodes, and only {} of them sent their data{}",
            request.keyspace,
            read.len(),
            last.map_or_else(String::new, |last| format!(" ({last})"))
        );
        let step =
            "name the other nodes with --endpoints, wait until a majority responds, or use --read eventual";
        Ok(Some(Failure::error(message).next(step)))
    }

    /// The failure after the endpoint at this place has spoiled the output. Another backup asks that endpoint last.
    fn spoiled(&mut self, place: usize, error: &AttemptError) -> Failure {
        let endpoint = &self.endpoints[place];
        let message = format!("{endpoint} stopped before the end, and the output cannot be rewound: {error}");
        self.endpoints[place..].rotate_left(1);
        Failure::error(message).next("run the command again; the incomplete output cannot be restored")
    }

    /// Writes the part of a shard that one node sends, and returns the node's number. Writes nothing, and returns
    /// `None`, if the node is not wanted.
    async fn part(
        &self,
        endpoint: &Endpoint,
        request: ShardRequest<'_>,
        cut: Option<&BackupCut>,
        is_wanted: &dyn Fn(u64) -> bool,
        mut paxos: Option<&mut PaxosKeys<'_>>,
        output: &mut Output<'_>,
    ) -> Result<Option<u64>, ShardError> {
        let known = output.known_segments();
        let known_segments =
            Bytes::copy_from_slice(known[..known.len().min(KNOWN_SEGMENTS_MAX)].as_flattened());
        let options = BackupOptions { is_eventual: self.is_eventual, known_segments };
        let keyspace = self.client.keyspace(request.keyspace);
        let mut stream = SectionStream::of(match cut {
            Some(cut) => keyspace.back_up_cut(endpoint, cut, request.shard, &options).await?,
            None => keyspace.back_up(endpoint, request.shard, &options).await?,
        });
        let (mut node, mut pending) = (None, request.pending.clone());
        while let Some(found) = stream.take().await? {
            // The sections that are written instead of the node's section.
            let replaced = match (found.section.kind(), &mut paxos) {
                (Kind::Shard, _) => {
                    let head: Shard = found.section.record()?;
                    if node.is_none() && !is_wanted(head.node) {
                        return Ok(None);
                    }
                    if head.sharding().is_some_and(|sharding| sharding != request.sharding) {
                        return Err(ShardError::Here(resharded(request.keyspace)));
                    }
                    node = Some(head.node);
                    None
                }
                (Kind::Rows, Some(keys)) => Some(keys.new_rows(&found.section)?),
                (Kind::ShardEnd, Some(keys)) => Some(vec![Section::of(Kind::ShardEnd, &keys.sum)]),
                (Kind::Writers, _) => pending.add(&found.section).map(|()| None)?,
                (Kind::Pending, _) => pending.add(&found.section).map(|()| Some(Vec::new()))?,
                (Kind::ProvisionalEnd, _) => {
                    pending.add(&found.section)?;
                    Some(mem::take(&mut pending).into_sections())
                }
                _ => None,
            };
            let Some(sections) = replaced else {
                output.add_encoded(&found).await?;
                continue;
            };
            for section in sections {
                output.add(section).await?;
            }
        }
        if node.is_none() || !output.contents().is_whole() {
            return Err(lost("it ended before the end of the shard").into());
        }
        Ok(node)
    }
}

impl PaxosKeys<'_> {
    /// The rows whose keys are new.
    fn new_rows(&mut self, section: &Section) -> Result<Vec<Section>, SectionError> {
        let (mut filling, mut sections) = (SectionBuilder::new(Kind::Rows), Vec::new());
        for row in section.records::<Row>() {
            let row = row?;
            let hash = xxh3_128(&row.key);
            if !self.written.contains(&hash) && self.added.insert(hash) {
                self.sum.count(&row);
                sections.extend(filling.push(&row));
            }
        }
        sections.extend(filling.finish());
        Ok(sections)
    }
}

/// The failure of a backup whose keyspace no longer has the expected shards.
pub fn resharded(keyspace: &str) -> Failure {
    Failure::error(format!("keyspace {keyspace} got other shards during the backup"))
        .next("take the backup again")
}
