//! Inputs for the creation of a group: its configuration, and the log that recovery found.
//!
//! The recovered log is checked here, before the engine sees it. The engine would panic if the hard state and the
//! log contradict each other, while this check returns the reason.

use types::members::is_members_entry;
use types::{Entry, GroupId, HardState, LogPosition, Members, NodeId, ReplicaId};

/// One group's configuration on one node.
#[derive(Clone, Debug)]
pub struct GroupConfig {
    /// The group.
    pub group: GroupId,
    /// This node.
    pub node: NodeId,
    /// The ID of this node's replica of the group. The replica need not be a member.
    pub replica: ReplicaId,
    /// The members at the applied position. A replica that does not know them has the default, which is empty.
    pub members: Members,
    /// Ticks without a message from the leader before an election. The actual timeout is drawn from
    /// `election_ticks..2 * election_ticks` (thesis 3.4).
    pub election_ticks: usize,
    /// Ticks between a leader's heartbeats; less than `election_ticks`.
    pub heartbeat_ticks: usize,
    /// Size of the entries above the applied index, in bytes, beyond which proposals are rejected.
    pub unapplied_bytes_max: u64,
    /// Time without votes after a message from a leader, and after the start, in milliseconds of the node's own
    /// clock. It is part of the protocol: every member of a group must have the same value. See the `read_lease`
    /// module.
    pub vote_refusal_ms: u64,
    /// Seed of the election timeouts, together with group and node.
    pub seed: u64,
    /// The planted bug.
    #[cfg(feature = "planted")]
    pub planted: Option<types::Planted>,
}

/// The log that recovery found on disk.
#[derive(Clone, Debug, Default)]
pub struct RecoveredLog {
    /// The last durable hard state.
    pub hard_state: HardState,
    /// The log begins after this position.
    pub start: LogPosition,
    /// The log's entries, consecutive from `start.index + 1`.
    pub entries: Vec<Entry>,
    /// Position of the checkpointed state: everything up to it is applied.
    pub applied: LogPosition,
}

/// Reasons why a group cannot be created. Nothing was changed on disk.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecoverError {
    /// The configuration is inconsistent.
    #[error("group configuration: {reason}")]
    Config {
        /// The violated rule.
        reason: &'static str,
    },
    /// The recovered log and the hard state contradict each other: the data directory is damaged, or another
    /// node's. The node must be restored from its peers.
    #[error("recovered log: {reason} (at index {index})")]
    Log {
        /// The violated rule.
        reason: &'static str,
        /// Index at which it is violated.
        index: u64,
    },
}

/// A recovered log that the engine can start from.
pub(crate) struct CheckedLog {
    pub hard_state: HardState,
    pub start: LogPosition,
    pub entries: Vec<Entry>,
    pub applied: LogPosition,
    /// Whether the log on disk does not connect to the checkpoint. Then it must be emptied and begin at `start`
    /// before anything else is written.
    pub reset: bool,
}

impl GroupConfig {
    pub(crate) fn check(&self) -> Result<(), RecoverError> {
        let fail = |reason| Err(RecoverError::Config { reason });
        if self.members != Members::default() {
            self.members.check().or_else(fail)?;
        }
        if self.replica.0 == 0 {
            return fail("the replica ID is 0");
        }
        if self.members.all().any(|member| member.id == self.replica && member.node != self.node) {
            return fail("another node has this replica ID");
        }
        if self.heartbeat_ticks == 0 {
            return fail("heartbeat_ticks is 0");
        }
        if self.election_ticks <= self.heartbeat_ticks {
            return fail("election_ticks must exceed heartbeat_ticks");
        }
        if self.vote_refusal_ms == 0 {
            return fail("vote_refusal_ms is 0");
        }
        if self.election_ticks > 1_000_000 {
            return fail("election_ticks exceeds 1000000");
        }
        Ok(())
    }
}

impl RecoveredLog {
    /// Whether the log was never written to.
    pub(crate) fn is_empty(&self) -> bool {
        let nothing = LogPosition::default();
        let log = self.entries.is_empty() && self.start == nothing && self.applied == nothing;
        log && self.hard_state == HardState::default()
    }

    /// Connects log, hard state and checkpoint.
    ///
    /// A checkpoint beyond the log's end, or one whose term differs from the log's at that index,
    /// is a snapshot that was installed just before the crash: the log restarts from it.
    pub(crate) fn check(self) -> Result<CheckedLog, RecoverError> {
        let RecoveredLog { hard_state: mut hard, mut start, mut entries, applied } = self;
        let fail = |reason, index| Err(RecoverError::Log { reason, index });
        let mut last = start;
        for entry in &entries {
            if entry.index != last.index + 1 {
                return fail("entries do not connect", entry.index);
            }
            if entry.term < last.term || entry.term == 0 {
                return fail("an entry's term is below its predecessor's", entry.index);
            }
            last = LogPosition { index: entry.index, term: entry.term };
        }
        if last.term > hard.term && !entries.is_empty() {
            return fail("an entry's term is above the hard state's", last.index);
        }
        if start.index > applied.index {
            return fail("the log begins after the checkpoint", start.index);
        }
        let offset = applied.index - start.index;
        let term_at_applied = match offset {
            0 => Some(start.term),
            _ => entries.get(offset as usize - 1).map(|entry| entry.term),
        };
        if offset == 0 && start.term != applied.term {
            return fail("the log begins at another term than the checkpoint's", start.index);
        }
        let reset = term_at_applied != Some(applied.term);
        if reset {
            start = applied;
            entries.clear();
            last = applied;
        }
        if applied.term > hard.term {
            (hard.term, hard.vote) = (applied.term, 0);
        }
        hard.commit = hard.commit.max(applied.index);
        // A members entry is committed if another follows it. The replica thus applies all but the last before it
        // campaigns, whatever commit index was stored.
        let mut changes = entries.iter().rev().filter(|entry| is_members_entry(&entry.data));
        hard.commit = hard.commit.max(changes.nth(1).map_or(0, |entry| entry.index));
        if hard.commit > last.index {
            return fail("committed entries are missing from the log", hard.commit);
        }
        Ok(CheckedLog { hard_state: hard, start, entries, applied, reset })
    }
}
