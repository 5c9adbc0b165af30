//! The conditions under which another node may stop: this node has caught up once, and has contact with a quorum.
//!
//! A follower cannot tell its lag from its leader's heartbeats, which report no index beyond the follower's log. The
//! node therefore asks the leaders for their commit indexes.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, MutexGuard, PoisonError, atomic::Ordering},
    time::Duration,
};

use node::{LeaderlessStatus, NodeStatus, suspicion::PeerStatus};
use tokio::time::{Instant, sleep};
use types::{ClusterVersion, Feature, GroupId, NodeId};

use super::{MemberRequest, Members, Outcome};
use crate::run::NodeLink;

/// Age at which the leaders' commit indexes are requested again. It bounds the lag of a node that has caught up.
const GOALS_VALID: Duration = Duration::from_secs(5);
/// Shortest and longest pause between two checks. The pause grows with the time since the start.
const PAUSES: [Duration; 2] = [Duration::from_millis(10), Duration::from_millis(500)];
/// Time without this node's heartbeats after which a peer counts as not reached. A heartbeat is due each second.
const UNHEARD_MAX: Duration = Duration::from_secs(3);

/// The state of a node that catches up.
#[derive(Default)]
struct Progress {
    /// The index that each Raft replica must apply, and the time at which that index was requested.
    goals: BTreeMap<GroupId, (u64, Instant)>,
    /// Groups whose replicas have caught up.
    done: BTreeSet<GroupId>,
}

impl Members {
    /// Reason why this node has not caught up since its start; `None` from then on.
    pub fn not_caught_up(&self) -> Option<String> {
        self.awaited_step().as_ref().map(|step| format!("this node has not caught up yet: {step}"))
    }

    /// Reason why this node exchanges messages with no quorum of some group.
    pub fn no_quorum_contact(&self, status: &NodeStatus) -> Option<String> {
        let contacts = self.contacts(status);
        let mut voter_sets =
            status.settled_groups().flat_map(|group| [&group.voters, &group.outgoing_voters]);
        voter_sets.find_map(|voters| {
            let missing = voters.iter().filter(|voter| !contacts.contains(voter));
            let missing: Vec<String> = missing.map(ToString::to_string).collect();
            (!voters.is_empty() && 2 * missing.len() >= voters.len()).then(|| {
                format!(
                    "this node has contact with no quorum: it does not both reach and hear nodes {}",
                    missing.join(", ")
                )
            })
        })
    }

    /// This node, and the peers that it both reaches and hears.
    fn contacts(&self, status: &NodeStatus) -> BTreeSet<NodeId> {
        let peers = self.reach.get().and_then(|reach| reach.peers.as_ref());
        let links = peers.map(|peers| peers.metrics().links()).unwrap_or_default();
        let silent_ms_max = status.timing.election_max_ms();
        let is_contact = |peer: &&PeerStatus| {
            peer.silent_ms.is_some_and(|silent_ms| silent_ms <= silent_ms_max)
                && links.get(&peer.node).is_some_and(|link| {
                    link.connected.load(Ordering::Relaxed)
                        && link.round_trip.unheard() <= UNHEARD_MAX.max(Duration::from_millis(silent_ms_max))
                })
        };
        status.peers.iter().filter(is_contact).map(|peer| peer.node).chain([self.node]).collect()
    }

    /// Follows the replicas until all have caught up.
    pub(crate) async fn catch_up(self: Arc<Self>, link: NodeLink) {
        let (started, mut progress) = (Instant::now(), Progress::default());
        while let Err(step) = self.check_progress(&link, &mut progress).await {
            *self.awaited_step() = Some(step);
            sleep((started.elapsed() / 20).clamp(PAUSES[0], PAUSES[1])).await;
        }
        *self.awaited_step() = None;
    }

    /// Fails with a step that is still missing.
    async fn check_progress(
        self: &Arc<Self>,
        link: &NodeLink,
        progress: &mut Progress,
    ) -> Result<(), String> {
        let status = link.status().await.map_err(|problem| problem.message)?;
        progress.goals.retain(|_, (_, asked)| asked.elapsed() < GOALS_VALID);
        self.request_goals(&status, progress).await?;
        let mut missing = self.joining();
        for group in status.settled_groups() {
            let (goal, name) = (progress.goals.get(&group.group), &group.keyspace);
            match goal.map(|(index, _)| index.saturating_sub(group.applied_index)) {
                _ if progress.done.contains(&group.group) => {}
                Some(0) => _ = progress.done.insert(group.group),
                Some(entries) => missing = Some(format!("its replica of {name} lacks {entries} entries")),
                None => missing = Some(format!("it waits for a leader of {name}")),
            }
        }
        // In earlier versions, a long value can stop a shard's replication until the upgrade is finalized.
        if link.view().cluster_version().has(Feature::LeaderlessPieces) {
            let contacts = self.contacts(&status);
            let has_quorum = self.no_quorum_contact(&status).is_none();
            for shard in &status.leaderless {
                if has_quorum && has_changes_of(shard, &contacts) {
                    progress.done.insert(shard.group);
                } else if !progress.done.contains(&shard.group) {
                    missing = Some(format!("its replica of {} may lack changes", shard.keyspace));
                }
            }
        }
        missing.map_or(Ok(()), Err)
    }

    /// Asks the leaders of the groups that need a goal.
    async fn request_goals(
        self: &Arc<Self>,
        status: &NodeStatus,
        progress: &mut Progress,
    ) -> Result<(), String> {
        let (mut leaders, now) = (BTreeSet::new(), Instant::now());
        for group in status.settled_groups() {
            let is_open = !progress.done.contains(&group.group) && !progress.goals.contains_key(&group.group);
            let Some(leader) = group.leader.filter(|_| is_open) else { continue };
            // Release 0.1.0 states no cluster version, and answers no requests of members.
            if leader == self.node || self.state_of(leader).cluster_version.is_none() {
                progress.goals.insert(group.group, (group.last_index, now));
            } else {
                leaders.insert(leader);
            }
        }
        for leader in leaders {
            let answer = self.ask(leader, MemberRequest::Report { about: self.node }).await;
            let answer = answer.map_err(|reason| format!("node {leader} leads, but {reason}"))?;
            let Outcome::Report(report) = answer else { continue };
            for led in report.groups.iter().filter(|group| group.leader == Some(leader)) {
                progress.goals.entry(led.group).or_insert((led.commit_index, now));
            }
        }
        Ok(())
    }

    fn awaited_step(&self) -> MutexGuard<'_, Option<String>> {
        self.catching_up.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Whether a replica has all changes that the replicas on these nodes have reported.
fn has_changes_of(shard: &LeaderlessStatus, nodes: &BTreeSet<NodeId>) -> bool {
    let mut peers = shard.peers.iter().filter(|peer| nodes.contains(&peer.node));
    peers.all(|peer| peer.silent_ms.is_some() && peer.ahead_changes == 0)
}
