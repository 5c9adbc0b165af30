//! Saves the response to a commit notice: an append without entries, which only raises a follower's commit index.
//!
//! The follower has already acknowledged the entries when it received them, so the response would tell the leader
//! nothing new. Dropping it is safe, like any loss of a message. If the first acknowledgement was lost, the leader
//! repeats the append after each heartbeat. Only one of these appends can raise the commit index, so the next one gets
//! a response.

use raft::eraftpb::{Message, MessageType};

use crate::group::RaftGroup;

impl RaftGroup {
    /// Returns the index that a message commits, if the message is a commit notice.
    pub(crate) fn commit_notice(&self, message: &Message) -> Option<u64> {
        let raft = &self.engine.raft;
        let is_empty = message.get_msg_type() == MessageType::MsgAppend && message.entries.is_empty();
        // The follower has acknowledged an entry of this term to this leader, since no other node sends such entries.
        let is_acknowledged = message.term == raft.term && message.log_term == raft.term;
        let commit = message.commit.min(message.index);
        (is_empty && is_acknowledged && commit > raft.raft_log.committed).then_some(commit)
    }

    /// Drops the engine's response to the notice that it has just accepted.
    pub(crate) fn drop_response_to(&mut self, notice: Option<u64>) {
        let raft = &mut self.engine.raft;
        if notice == Some(raft.raft_log.committed) {
            raft.msgs.pop_if(|last| last.get_msg_type() == MessageType::MsgAppendResponse && !last.reject);
        }
    }
}
