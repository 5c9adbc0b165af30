//! Proposals: the leader appends commands to its log.

use bytes::Bytes;
use raft::StateRole;
use raft::eraftpb::{self, MessageType};
use types::{NodeId, members::is_members_entry};

use crate::cache::entry_bytes;
use crate::group::RaftGroup;

/// Positions of proposed commands: consecutive indexes of one term. A new leader may still replace them. A command
/// is committed when an entry with its index and this term is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProposalPosition {
    /// Index of the first command.
    pub first_index: u64,
    /// Term of all commands.
    pub term: u64,
}

/// Reasons why nothing was proposed. The log is unchanged, so a retry is safe.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// This node does not lead. Send the command to the leader.
    #[error("this node does not lead the group")]
    NotLeader {
        /// The leader, if known.
        leader: Option<NodeId>,
    },
    /// Too many bytes wait for commit or application. Retry later.
    #[error("too many entry bytes wait to be applied")]
    Overloaded,
    /// Leadership is being transferred. Retry soon, at the new leader.
    #[error("leadership is being transferred")]
    Transferring,
    /// The members cannot change before this leader has committed an entry of its term and applied the last change.
    /// Retry soon.
    #[error("an earlier change of the members may still be in progress")]
    ChangePending,
    /// The proposed members are invalid, or cannot follow the current ones.
    #[error("the members cannot change: {reason}")]
    InvalidMembers {
        /// The violated rule.
        reason: &'static str,
    },
}

impl RaftGroup {
    /// Appends commands to the leader's log as one batch, at consecutive indexes.
    ///
    /// # Panics
    ///
    /// If there are no commands, or one is empty: empty entries are the leader's own. Members entries are
    /// appended only by [`RaftGroup::propose_members`].
    pub fn propose(&mut self, commands: Vec<Bytes>) -> Result<ProposalPosition, ProposeError> {
        let is_command = |data: &Bytes| !data.is_empty() && !is_members_entry(data);
        assert!(!commands.is_empty() && commands.iter().all(is_command));
        self.check_accepts_proposals()?;
        let unapplied = self.unapplied_bytes();
        let new: u64 = commands.iter().map(|command| entry_bytes(command.len())).sum();
        if unapplied > 0 && unapplied.saturating_add(new) > self.unapplied_bytes_max {
            types::mark!("proposal_too_large_for_now");
            return Err(ProposeError::Overloaded);
        }
        self.append(commands)
    }

    /// The data of an entry in memory, which may have been proposed since the last poll.
    pub fn data_at(&self, index: u64) -> Option<&[u8]> {
        let new = self.engine.raft.raft_log.unstable_entries();
        match new.first().and_then(|first| index.checked_sub(first.index)) {
            Some(offset) => new.get(offset as usize).map(|entry| &entry.data[..]),
            None => self.entry(index).map(|entry| &entry.data[..]),
        }
    }

    pub(crate) fn check_accepts_proposals(&self) -> Result<(), ProposeError> {
        let raft = &self.engine.raft;
        if raft.state != StateRole::Leader {
            return Err(ProposeError::NotLeader { leader: self.leader() });
        }
        if raft.lead_transferee.is_some() {
            return Err(ProposeError::Transferring);
        }
        Ok(())
    }

    /// Appends entries on a leader that accepts proposals.
    pub(crate) fn append(&mut self, commands: Vec<Bytes>) -> Result<ProposalPosition, ProposeError> {
        let raft = &self.engine.raft;
        let (count, term) = (commands.len() as u64, raft.term);
        let first_index = raft.raft_log.last_index() + 1;
        let mut message = eraftpb::Message::default();
        message.set_msg_type(MessageType::MsgPropose);
        message.from = raft.id;
        let entries = commands.into_iter().map(|data| eraftpb::Entry { data, ..Default::default() });
        message.set_entries(entries.collect::<Vec<_>>().into());
        match self.engine.step(message) {
            Ok(()) => {}
            Err(raft::Error::ProposalDropped) => return Err(ProposeError::Overloaded),
            Err(error) => panic!("the engine refused a proposal: {error}"),
        }
        self.settle();
        assert_eq!(self.engine.raft.raft_log.last_index() + 1, first_index + count);
        Ok(ProposalPosition { first_index, term })
    }
}
