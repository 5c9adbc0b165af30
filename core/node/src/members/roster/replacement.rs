//! Conditions under which an empty disk may replace the one that a member lost.
//!
//! The member has forgotten its votes and acknowledgements. Nothing depends on them any more once, in each group, every
//! other member follows one leader in one term and has committed all that was committed, and all that the member had
//! acknowledged to that leader. This must hold at a moment after the member was refused everywhere for a second. The
//! other members decide the keys of Paxos groups anew.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use types::{GroupId, KnownStart, NodeId};

use super::Mismatch;

/// Time for which a member must have been refused, in milliseconds. After it, no read lease depends on the member's
/// acknowledgements.
pub const REFUSED_MS_MIN: u64 = 1_000;

/// One member's report when another member is to be replaced.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// Knowledge of that member.
    pub peer: DiskKnowledge,
    /// Its replicas of groups with a leader.
    pub groups: Vec<GroupReport>,
    /// Number of the last run in which the member decided all its Paxos registers anew.
    pub decided_anew: u64,
}

/// One member's knowledge of the disk that is to be accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DiskKnowledge {
    /// No message came from the member since this node started, or since the connection was lost.
    Nothing,
    /// The disk is accepted.
    Accepted(KnownStart),
    /// The disk is refused.
    Refused {
        /// Last start of the refused disk.
        start: KnownStart,
        /// Whether it has no data.
        is_new: bool,
        /// Time since the first refusal, in milliseconds.
        for_ms: u64,
    },
    /// The member is refused since its list of members differs.
    OtherMembers,
    /// The member is refused until it has the plan of a recovery.
    Unrecovered,
}

/// State of one replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupReport {
    /// The group.
    pub group: GroupId,
    /// The replica's term.
    pub term: u64,
    /// The leader that it follows, or is.
    pub leader: Option<NodeId>,
    /// Highest index that it knows to be committed.
    pub commit_index: u64,
    /// On the leader: index up to which the member to be replaced had acknowledged the log.
    pub acknowledged: u64,
}

/// The condition that is not met. Nothing was changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReplacementError {
    /// There is no such member.
    #[error("node {0} is not a member of this cluster")]
    NoMember(NodeId),
    /// A member did not report.
    #[error(
        "node {0} does not answer; all other members must run, and run this release; if its disk is lost too, start it \
         with an empty data directory, and run `quorate upgrade finalize` first"
    )]
    Silent(NodeId),
    /// The member is not refused.
    #[error("the other members accept node {0}: nothing has to be replaced")]
    NotRefused(NodeId),
    /// The member does not run, or cannot reach all others.
    #[error(
        "node {by} has not heard from node {node} on an empty disk; start node {node} on its disk if that still exists, and \
         otherwise with a new, empty data directory"
    )]
    NotHeard {
        /// The member.
        node: NodeId,
        /// The node that has not heard of it.
        by: NodeId,
    },
    /// The member has data.
    #[error(
        "node {0} runs on an old copy of its data directory; stop it, move the directory aside, start it with an empty one, and repeat this \
         command"
    )]
    HasData(NodeId),
    /// The member survived the loss of a majority, and lacks the plan of the recovery.
    #[error("{}", Mismatch::PeerUnrecovered { peer: *.0 })]
    Unrecovered(NodeId),
    /// The lists of members differ.
    #[error(
        "node {0} was configured with other members; correct its list, move its data directory aside, and start it with an \
         empty one"
    )]
    OtherMembers(NodeId),
    /// The member has not been refused for long enough.
    #[error(
        "node {node} has been refused for only {for_ms} ms, and at least {REFUSED_MS_MIN} ms are required; repeat this command later"
    )]
    TooSoon {
        /// The member.
        node: NodeId,
        /// Time since the first refusal, in milliseconds.
        for_ms: u64,
    },
    /// The member changed its disk meanwhile.
    #[error(
        "node {0} has changed its disk again, or restarts repeatedly; keep it running, and repeat this command"
    )]
    Restarting(NodeId),
    /// A group's replicas do not follow one leader.
    #[error("group {group} has no leader that all other members follow in one term")]
    NoLeader {
        /// The group.
        group: GroupId,
    },
    /// A replica lags.
    #[error("node {node} lags in group {group}: it has {commit_index} of {needed} entries")]
    Lags {
        /// Node of the replica.
        node: NodeId,
        /// The group.
        group: GroupId,
        /// Highest index that the replica knows to be committed.
        commit_index: u64,
        /// Index that it has to reach.
        needed: u64,
    },
}

/// A replacement that may begin, with the state that the other members must reach, as of that moment.
#[derive(Clone, Debug)]
pub struct Replacement {
    node: NodeId,
    start: KnownStart,
    groups: BTreeMap<GroupId, CatchUpTarget>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct CatchUpTarget {
    term: u64,
    leader: NodeId,
    index: u64,
}

impl Report {
    fn group(&self, group: GroupId) -> Option<&GroupReport> {
        self.groups.iter().find(|report| report.group == group)
    }
}

impl Replacement {
    /// Checks whether a member may be replaced, according to the other members' reports.
    ///
    /// # Errors
    /// The first condition that is not met.
    pub fn begin(
        node: NodeId,
        members: &[NodeId],
        reports: &BTreeMap<NodeId, Report>,
    ) -> Result<Replacement, ReplacementError> {
        if !members.contains(&node) {
            return Err(ReplacementError::NoMember(node));
        }
        let others = members.iter().copied().filter(|member| *member != node);
        let reports: Vec<(NodeId, &Report)> = others
            .map(|member| {
                reports.get(&member).map(|report| (member, report)).ok_or(ReplacementError::Silent(member))
            })
            .collect::<Result<_, _>>()?;
        let start = refused_start(node, &reports)?;
        let mut groups = BTreeMap::new();
        for id in reports.iter().flat_map(|(_, report)| &report.groups).map(|group| group.group) {
            let replicas: Option<Vec<&GroupReport>> =
                reports.iter().map(|(_, report)| report.group(id)).collect();
            let replicas = replicas.ok_or(ReplacementError::NoLeader { group: id })?;
            let (term, leader) = (replicas[0].term, replicas[0].leader);
            let agree = replicas.iter().all(|replica| (replica.term, replica.leader) == (term, leader));
            let leader = leader
                .filter(|leader| agree && *leader != node)
                .ok_or(ReplacementError::NoLeader { group: id })?;
            let index = replicas.iter().map(|replica| replica.commit_index.max(replica.acknowledged)).max();
            groups.insert(id, CatchUpTarget { term, leader, index: index.unwrap_or(0) });
        }
        Ok(Replacement { node, start, groups })
    }

    /// Checks by later reports whether every other member has reached the required state.
    ///
    /// # Errors
    /// The first condition that is not met; it may be met in a moment.
    pub fn check(
        &self,
        members: &[NodeId],
        reports: &BTreeMap<NodeId, Report>,
    ) -> Result<(), ReplacementError> {
        let now = Replacement::begin(self.node, members, reports)?;
        if now.start != self.start {
            return Err(ReplacementError::Restarting(self.node));
        }
        for (group, needed) in &self.groups {
            // A missing group belonged to a keyspace that was deleted.
            let Some(found) = now.groups.get(group) else { continue };
            if (found.term, found.leader) != (needed.term, needed.leader) {
                return Err(ReplacementError::NoLeader { group: *group });
            }
            for (node, report) in reports.iter().filter(|(node, _)| **node != self.node) {
                let commit_index = report.group(*group).map_or(0, |replica| replica.commit_index);
                if commit_index < needed.index {
                    let (node, group, needed) = (*node, *group, needed.index);
                    return Err(ReplacementError::Lags { node, group, commit_index, needed });
                }
            }
        }
        Ok(())
    }

    /// The start that is to be accepted.
    pub fn start(&self) -> KnownStart {
        self.start
    }
}

/// The one start on an empty disk that all other members have refused for long enough. Members that already accept it,
/// because an earlier attempt was interrupted, need not refuse it.
fn refused_start(node: NodeId, reports: &[(NodeId, &Report)]) -> Result<KnownStart, ReplacementError> {
    let mut found = None;
    let mut refused = false;
    for (by, report) in reports {
        let start = match report.peer {
            DiskKnowledge::Nothing => return Err(ReplacementError::NotHeard { node, by: *by }),
            DiskKnowledge::OtherMembers => return Err(ReplacementError::OtherMembers(node)),
            DiskKnowledge::Unrecovered => return Err(ReplacementError::Unrecovered(node)),
            DiskKnowledge::Refused { is_new: false, .. } => return Err(ReplacementError::HasData(node)),
            DiskKnowledge::Refused { for_ms, .. } if for_ms < REFUSED_MS_MIN => {
                return Err(ReplacementError::TooSoon { node, for_ms });
            }
            DiskKnowledge::Refused { start, .. } => {
                refused = true;
                start
            }
            DiskKnowledge::Accepted(start) => start,
        };
        if found.is_some_and(|found| found != start) {
            return Err(ReplacementError::Restarting(node));
        }
        found = Some(start);
    }
    found.filter(|_| refused).ok_or(ReplacementError::NotRefused(node))
}
