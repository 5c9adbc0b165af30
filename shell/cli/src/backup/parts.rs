//! Copies shards from the nodes into the backup file. If a node fails in the middle of a shard, another node sends
//! it.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use backup::{Contents, Kind, LocatedSection, Row, Section, SectionBuilder, Sections, Shard, ShardEnd};
use http_body_util::BodyExt;
use quorate::{
    Client,
    wire::{AttemptError, Endpoint},
};
use tokio::time::timeout;
use xxhash_rust::xxh3::xxh3_128;

use super::{PATIENCE, output::Output, voters::Voters};
use crate::{
    client::{CallError, is_temporary, over, pause},
    failure::Failure,
    status,
    tree::progress::Progress,
};

/// Silence after which a connection counts as lost.
const SILENCE_MAX: Duration = Duration::from_secs(90);

/// Number of times that the copy of a Paxos shard may begin because its acceptors have changed.
const ROUNDS_MAX: u32 = 5;

/// Copies shards from the nodes.
pub struct ShardCopier<'a> {
    client: &'a Client,
    progress: &'a Progress,
    /// The given endpoints, then the other nodes that these know.
    endpoints: Vec<Endpoint>,
}

/// Reason why a node did not send a shard completely.
enum ShardError {
    /// The node failed, so another one may succeed.
    Node(AttemptError),
    /// The output failed, so no other node can help.
    Here(Failure),
}

impl From<Failure> for ShardError {
    fn from(failure: Failure) -> ShardError {
        ShardError::Here(failure)
    }
}

fn lost(reason: impl Into<String>) -> ShardError {
    ShardError::Node(AttemptError::Lost { reason: reason.into() })
}

impl<'a> ShardCopier<'a> {
    /// Copies from the nodes of a client, and from those that they know, since a single node may have no replica of
    /// a keyspace.
    pub async fn new(client: &'a Client, progress: &'a Progress) -> ShardCopier<'a> {
        let mut copier = ShardCopier { client, progress, endpoints: client.endpoints().to_vec() };
        for endpoint in client.endpoints() {
            let Ok(report) = status::ask_one(client, endpoint).await else { continue };
            copier.learn(
                endpoint.is_https(),
                report.status.members.iter().filter_map(|member| member.http.as_ref()),
            );
            break;
        }
        copier
    }

    fn learn<'b>(&mut self, is_https: bool, addresses: impl Iterator<Item = &'b String>) {
        let scheme = if is_https { "https" } else { "http" };
        for endpoint in
            addresses.filter_map(|address| format!("{scheme}://{address}").parse::<Endpoint>().ok())
        {
            if !self.endpoints.iter().any(|known| known.to_string() == endpoint.to_string()) {
                self.endpoints.push(endpoint);
            }
        }
    }

    /// Waits until the voters do not change, and copies only from them from now on.
    ///
    /// # Errors
    /// If the voters cannot be read, or keep changing, or the address of no voter is known.
    pub async fn use_voters(&mut self) -> Result<Voters, Failure> {
        let voters = Voters::settled(&over(self.client, &self.endpoints)).await?;
        if !voters.have_changed {
            return Ok(voters);
        }
        let is_https = self.endpoints.iter().any(Endpoint::is_https);
        self.learn(is_https, voters.nodes.iter().filter_map(|voter| voter.http.as_ref()));
        let mut answers = status::ask(self.client, &self.endpoints).await.into_iter();
        self.endpoints.retain(|_| {
            answers.next().and_then(Result::ok).is_none_or(|report| voters.contains(report.status.node))
        });
        if self.endpoints.is_empty() {
            return Err(Failure::error("no endpoint is a voter, and the voters' addresses are unknown")
                .next("name the voters with --endpoints; `quorate node list` shows them"));
        }
        Ok(voters)
    }

    /// Writes a shard from any node that has it. That node is asked first for the next shard.
    ///
    /// # Errors
    /// If no node sends it completely.
    pub async fn of_any(
        &mut self,
        keyspace: &str,
        shard: u32,
        output: &mut Output,
        contents: &mut Contents,
    ) -> Result<(), Failure> {
        let (mark, before, began, mut at) = (output.mark(), contents.clone(), Instant::now(), 0);
        loop {
            let place = at % self.endpoints.len();
            let endpoint = &self.endpoints[place];
            let error = match self.part(endpoint, keyspace, shard, output, contents, None).await {
                Ok(_) => {
                    self.endpoints.rotate_left(place);
                    return Ok(());
                }
                Err(ShardError::Here(failure)) => return Err(failure),
                Err(ShardError::Node(error)) => error,
            };
            at += 1;
            let may_resume = output.rewind(&mark)?;
            contents.clone_from(&before);
            if !may_resume {
                let what =
                    format!("{endpoint} stopped before the end, and the output cannot be rewound: {error}");
                return Err(Failure::error(what)
                    .next("run the command again; the incomplete output cannot be restored"));
            }
            if !is_temporary(&error) || at >= self.endpoints.len() && began.elapsed() > PATIENCE {
                return Err(CallError::of_read_at(endpoint, error).into());
            }
            if at.is_multiple_of(self.endpoints.len()) {
                tokio::time::sleep(pause((at / self.endpoints.len()) as u32)).await;
            }
        }
    }

    /// Writes a shard of a Paxos keyspace: each key that any node of a majority has. These include every
    /// acknowledged key. If the acceptors change meanwhile, the copy begins again with the new acceptors, and adds the
    /// keys that it lacks.
    ///
    /// # Errors
    /// If no majority sends its keys.
    pub async fn of_majority(
        &mut self,
        keyspace: &str,
        shard: u32,
        output: &mut Output,
        contents: &mut Contents,
    ) -> Result<(), Failure> {
        let (mut keys, mut voters) = (BTreeSet::new(), self.use_voters().await?);
        for _ in 0..ROUNDS_MAX {
            let outcome = self.of_acceptors(keyspace, shard, &voters, &mut keys, output, contents).await?;
            let before = std::mem::replace(&mut voters, self.use_voters().await?);
            if voters.equal(&before) {
                return outcome.map_or(Ok(()), Err);
            }
        }
        let message =
            format!("the nodes of keyspace {keyspace:?} changed {ROUNDS_MAX} times during its backup");
        Err(Failure::error(message).next("run `quorate node list --wait`, and repeat this command"))
    }

    /// Writes the keys of a majority of these voters, except those in `keys`. Returns the failure to report if too few
    /// voters responded; the output is then intact.
    async fn of_acceptors(
        &self,
        keyspace: &str,
        shard: u32,
        voters: &Voters,
        keys: &mut BTreeSet<u128>,
        output: &mut Output,
        contents: &mut Contents,
    ) -> Result<Option<Failure>, Failure> {
        let (mut asked, mut last, mut is_intact) = (BTreeSet::new(), None, true);
        for endpoint in &self.endpoints {
            let (mark, before, known) = (output.mark(), contents.clone(), keys.clone());
            match self.part(endpoint, keyspace, shard, output, contents, Some(&mut *keys)).await {
                Ok(head) if voters.contains(head.node) && asked.insert(head.node) => {
                    if asked.len() > voters.nodes.len() / 2 {
                        return Ok(None);
                    }
                    continue;
                }
                Ok(_) => {}
                Err(ShardError::Here(failure)) => return Err(failure),
                Err(ShardError::Node(error)) => {
                    last = Some(Failure::from(CallError::of_read_at(endpoint, error)))
                }
            }
            *keys = known;
            contents.clone_from(&before);
            is_intact = output.rewind(&mark)?;
            if !is_intact {
                break;
            }
        }
        let what = format!(
            "a backup of keyspace {keyspace:?} needs a majority of its nodes, and only {} of them sent their data{}",
            asked.len(),
            last.map_or_else(String::new, |last| format!(" ({last})"))
        );
        let failure = Failure::error(what)
            .next("name the other nodes with --endpoints, or wait until a majority responds");
        if is_intact { Ok(Some(failure)) } else { Err(failure) }
    }

    /// Writes the part of a shard that one node sends. With `known`, keys that are already in it are omitted.
    async fn part(
        &self,
        endpoint: &Endpoint,
        keyspace: &str,
        shard: u32,
        output: &mut Output,
        contents: &mut Contents,
        mut known: Option<&mut BTreeSet<u128>>,
    ) -> Result<Shard, ShardError> {
        let mut body =
            self.client.keyspace(keyspace).back_up(endpoint, shard).await.map_err(ShardError::Node)?;
        let (mut sections, mut head, mut sum) = (Sections::of_part(), None, ShardEnd::default());
        loop {
            let frame = match timeout(SILENCE_MAX, body.frame()).await {
                Ok(Some(Ok(frame))) => frame,
                Ok(Some(Err(error))) => return Err(lost(error.to_string())),
                Ok(None) => break,
                Err(_) => return Err(lost("it went silent")),
            };
            let Ok(data) = frame.into_data() else { continue };
            sections.push(&data);
            while let Some(mut found) = sections.take().map_err(|damage| lost(damage.to_string()))? {
                match found.section.kind() {
                    Kind::Shard => head = found.section.record().ok(),
                    Kind::Rows if known.is_some() => {
                        let known = known.as_mut().expect("it was just there");
                        let rest = without(&found.section, known, &mut sum)
                            .map_err(|error| lost(error.to_string()))?;
                        for section in rest {
                            let bytes = section.encode().into();
                            self.take(LocatedSection { section, bytes, ..found.clone() }, output, contents)?;
                        }
                        continue;
                    }
                    Kind::ShardEnd if known.is_some() => {
                        let section = Section::of(Kind::ShardEnd, &sum);
                        found = LocatedSection { bytes: section.encode().into(), section, ..found };
                    }
                    _ => {}
                }
                self.take(found, output, contents)?;
            }
        }
        match head {
            Some(head) if contents.is_whole() && sections.finish().is_ok() => Ok(head),
            _ => Err(lost("it ended before the end of the shard")),
        }
    }

    fn take(
        &self,
        found: LocatedSection,
        output: &mut Output,
        contents: &mut Contents,
    ) -> Result<(), ShardError> {
        contents.take(&found).map_err(|damage| lost(damage.to_string()))?;
        if found.section.kind() == Kind::Rows {
            self.progress.add_paths(found.section.records::<Row>().count() as u64);
            self.progress.add_bytes(found.bytes.len() as u64);
        }
        Ok(output.section(&found.bytes)?)
    }
}

/// The rows whose keys are new.
fn without(
    section: &Section,
    known: &mut BTreeSet<u128>,
    sum: &mut ShardEnd,
) -> Result<Vec<Section>, backup::SectionError> {
    let (mut filling, mut sections) = (SectionBuilder::new(Kind::Rows), Vec::new());
    for row in section.records::<Row>() {
        let row = row?;
        if known.insert(xxh3_128(&row.key)) {
            sum.count(&row);
            sections.extend(filling.push(&row));
        }
    }
    sections.extend(filling.finish());
    Ok(sections)
}
