//! The conditions under which another node may stop: this node has caught up once, and has contact with a quorum.
//! To take traffic, the node need not wait for shards that have no leader.
//!
//! A follower cannot tell its lag from its leader's heartbeats, which report no index beyond the follower's log. The
//! node therefore asks the leaders for their commit indexes.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, MutexGuard, PoisonError, atomic::Ordering},
    time::Duration,
};

use node::{GroupStatus, LeaderlessStatus, NodeStatus, suspicion::PeerStatus};
use tokio::time::{Instant, sleep};
use types::{GroupId, NodeId, describe_shards, members::is_majority};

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
    /// Groups that traffic does not wait for, as long as they have no leader.
    excused: BTreeSet<GroupId>,
    /// Whether the node was fit for traffic once. Only the excused groups can change that, and no new keyspace.
    was_fit: bool,
}

/// The steps of catching up that this node waits for.
#[derive(Debug, Default)]
pub(super) struct AwaitedSteps {
    of_all: Option<String>,
    of_led: Option<String>,
}

impl AwaitedSteps {
    pub(super) fn both(step: String) -> AwaitedSteps {
        AwaitedSteps { of_all: Some(step.clone()), of_led: Some(step) }
    }
}

impl Members {
    /// Reason why this node has not caught up since its start; `None` from then on.
    pub fn not_caught_up(&self) -> Option<String> {
        self.awaited_steps().of_all.as_deref().map(not_yet)
    }

    /// Like [`Members::not_caught_up`], but only for the shards that have a leader.
    pub fn not_caught_up_with_leaders(&self) -> Option<String> {
        self.awaited_steps().of_led.as_deref().map(not_yet)
    }

    /// Reason why this node exchanges messages with no quorum of some group.
    pub fn no_quorum_contact(&self, status: &NodeStatus) -> Option<String> {
        let contacts = self.contacts(status);
        let mut voter_sets = status
            .serving_groups()
            .flat_map(|group| [(group, &group.voters), (group, &group.outgoing_voters)]);
        let (group, voters) = voter_sets.find(|(_, voters)| {
            !voters.is_empty() && !is_majority(voters.iter().copied(), |node| contacts.contains(&node))
        })?;
        let missing = voters.iter().filter(|voter| !contacts.contains(voter));
        Some(format!(
            "{} has no quorum in contact with this node, which does not both reach and hear nodes {}",
            describe_shards(&group.keyspace, group.group.shard_number().as_slice()),
            Vec::from_iter(missing.map(ToString::to_string)).join(", ")
        ))
    }

    /// This node, and the peers that it both reaches and hears.
    pub fn contacts(&self, status: &NodeStatus) -> BTreeSet<NodeId> {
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
        loop {
            let steps = match link.status().await {
                Ok(status) => self.check_progress(&status, &mut progress).await,
                Err(problem) => AwaitedSteps::both(problem.message),
            };
            let is_done = steps.of_all.is_none();
            *self.awaited_steps() = steps;
            if is_done {
                return;
            }
            sleep((started.elapsed() / 20).clamp(PAUSES[0], PAUSES[1])).await;
        }
    }

    async fn check_progress(self: &Arc<Self>, status: &NodeStatus, progress: &mut Progress) -> AwaitedSteps {
        progress.goals.retain(|_, (_, asked)| asked.elapsed() < GOALS_VALID);
        let unanswered = self.request_goals(status, progress).await.err();
        self.excuse_stopped(status, progress).await;
        let mut missing = self.joining().map(AwaitedSteps::both).unwrap_or_default();
        for group in status.settled_groups() {
            let (goal, name) = (progress.goals.get(&group.group), &group.keyspace);
            let step = match goal.map(|(index, _)| index.saturating_sub(group.applied_index)) {
                _ if progress.done.contains(&group.group) => continue,
                Some(0) => {
                    progress.done.insert(group.group);
                    continue;
                }
                Some(entries) => format!("its replica of {name} lacks {entries} entries"),
                None => unanswered.clone().unwrap_or_else(|| format!("it waits for a leader of {name}")),
            };
            let holds_traffic = if progress.excused.contains(&group.group) {
                group.leader.is_some()
            } else {
                !progress.was_fit
            };
            if holds_traffic {
                missing.of_led = Some(step.clone());
            }
            missing.of_all = Some(step);
        }
        let contacts = self.contacts(status);
        let (has_quorum, is_connected) = (self.no_quorum_contact(status).is_none(), missing.of_led.is_none());
        for shard in &status.leaderless {
            if has_changes_of(shard, &contacts) {
                progress.done.extend(has_quorum.then_some(shard.group));
                progress.excused.extend(is_connected.then_some(shard.group));
            }
            if !progress.done.contains(&shard.group) {
                missing.of_all = Some(format!("its replica of {} may lack changes", shard.keyspace));
                if !progress.was_fit && !progress.excused.contains(&shard.group) {
                    missing.of_led.clone_from(&missing.of_all);
                }
            }
        }
        progress.was_fit |= missing.of_led.is_none();
        missing
    }

    /// Excuses the groups for which no peer knows a leader either. This node's own view is not enough: after a restart,
    /// it may only lack its connections, and a rolling update would then stop the next node too early.
    async fn excuse_stopped(self: &Arc<Self>, status: &NodeStatus, progress: &mut Progress) {
        let is_open = |group: &GroupId| !progress.done.contains(group) && !progress.excused.contains(group);
        let is_overdue = |group: &&GroupStatus| group.no_leader_ms >= Some(status.timing.no_quorum_after_ms);
        let overdue = status.settled_groups().filter(is_overdue).map(|group| group.group);
        let (mut stopped, mut has_witness) = (BTreeSet::from_iter(overdue.filter(is_open)), false);
        for peer in self.contacts(status) {
            if stopped.is_empty() || peer == self.node {
                continue;
            }
            if let Ok(Outcome::Report(report)) =
                self.ask(peer, MemberRequest::Report { about: self.node }).await
            {
                has_witness = true;
                for led in report.groups.iter().filter(|group| group.leader.is_some()) {
                    stopped.remove(&led.group);
                }
            }
        }
        if has_witness {
            progress.excused.append(&mut stopped);
        }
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
            if leader == self.node {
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

    fn awaited_steps(&self) -> MutexGuard<'_, AwaitedSteps> {
        self.catching_up.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn not_yet(step: &str) -> String {
    format!("this node has not caught up yet: {step}")
}

/// Whether a replica has all changes that the replicas on these nodes have reported.
fn has_changes_of(shard: &LeaderlessStatus, nodes: &BTreeSet<NodeId>) -> bool {
    let mut peers = shard.peers.iter().filter(|peer| nodes.contains(&peer.node));
    peers.all(|peer| peer.silent_ms.is_some() && peer.ahead_changes == 0)
}
