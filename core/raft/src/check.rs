//! Validation of peer messages before they reach the engine.
//!
//! Guarantee G-PEER-BYTES: a peer's message is accepted or causes an error; it never stops the process.
//!
//! The engine trusts its peers and panics on messages that correct peers never send: a commit index beyond the log,
//! a vote that was not requested, a local message with a network sender. A peer can still send such a message
//! because of a bug, a damaged frame or malice. This module rejects everything that a correct peer cannot have
//! sent, as far as the replica's own state tells, before anything changes.

use raft::{INVALID_ID, Raft, StateRole};
use types::limits::FRAME_BYTES_MAX;
use types::{Members, NodeId, Replica, ReplicaId};
use wire::message::{RaftKind, RaftMessage};

use crate::cache::LogCache;
use crate::convert::announced_members;

/// Highest term that a peer may name, so that arithmetic on terms cannot overflow.
pub const TERM_MAX: u64 = 1 << 62;
/// Highest log index that a peer may name, for the same reason.
pub const INDEX_MAX: u64 = 1 << 62;
/// Longest context of a message, in bytes. This project's own contexts have 24.
pub const CONTEXT_BYTES_MAX: usize = 64;

/// Error for a rejected message. The group is unchanged.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StepError {
    /// No correct peer sends this message. The caller should close its connection.
    #[error("malformed Raft message of kind {kind} from node {from}: {reason}")]
    Malformed {
        /// The sender.
        from: NodeId,
        /// The message's kind, a `RaftKind`, if it is known.
        kind: i32,
        /// The violated rule.
        reason: &'static str,
    },
}

/// Treatment of a valid message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// Pass it to the engine.
    Step(RaftKind),
    /// Drop it: it is late or pointless, which happens on any network.
    Ignore,
    /// A vote request that arrives while votes are refused.
    TooSoon,
    /// A transfer of leadership that has to wait until the members allow a campaign.
    Postpone,
}

/// State that the checks need besides the engine's own.
pub(crate) struct Receiver<'a> {
    pub raft: &'a Raft<LogCache>,
    /// This node.
    pub node: NodeId,
    /// The applied members.
    pub members: &'a Members,
    /// Whether the message is a `TimeoutNow`, and the members do not allow a campaign now.
    pub cannot_take_over: bool,
    /// Whether an accepted snapshot is not installed yet.
    pub installing: bool,
    /// Highest term for which this node has requested votes since it started.
    pub vote_asked_term: u64,
    /// Whether this node must not vote now, because a leader may rely on that for its lease.
    pub refuses_votes: bool,
    /// Whether this node leaves leadership to others.
    pub aside: bool,
}

type Check = Result<(), &'static str>;

fn ensure(holds: bool, reason: &'static str) -> Check {
    if holds { Ok(()) } else { Err(reason) }
}

impl Receiver<'_> {
    pub fn check(&self, from: Replica, message: &RaftMessage) -> Result<Verdict, StepError> {
        self.verdict(from, message).map_err(|reason| StepError::Malformed {
            from: from.node,
            kind: message.kind,
            reason,
        })
    }

    /// The sender need not be a member: this replica may lag behind the change that added its leader or a candidate.
    fn verdict(&self, from: Replica, message: &RaftMessage) -> Result<Verdict, &'static str> {
        let kind = RaftKind::try_from(message.kind).map_err(|_| "unknown kind")?;
        ensure(kind != RaftKind::Unspecified, "unknown kind")?;
        ensure(from.node != self.node && from.id.0 != self.raft.id, "it claims to be from this node")?;
        ensure(from.id != ReplicaId::UNADMITTED, "the sender is not admitted")?;
        let member = self.members.all().find(|member| member.id == from.id);
        ensure(member.is_none_or(|member| member == from), "another node has the sender's replica ID")?;
        check_bounds(kind, message)?;
        check_form(kind, message)?;
        if kind == RaftKind::Snapshot {
            self.check_snapshot_members(message)?;
        }
        let is_response = matches!(
            kind,
            RaftKind::AppendResponse
                | RaftKind::HeartbeatResponse
                | RaftKind::RequestVoteResponse
                | RaftKind::RequestPreVoteResponse
        );
        // The engine's members count here. They are ahead of the applied members while a snapshot is installed.
        if is_response && self.raft.prs().get(from.id.0).is_none() {
            return Ok(Verdict::Ignore);
        }
        self.check_against_state(kind, from.id, message)
    }

    fn check_snapshot_members(&self, message: &RaftMessage) -> Check {
        let members = announced_members(message)?;
        ensure(members.index <= message.snapshot_index, "a snapshot with members from after its position")?;
        let is_comparable = members.index == self.members.index && !self.members.voters.is_empty();
        ensure(!is_comparable || members == *self.members, "a snapshot of another membership")?;
        let is_misplaced = |member: Replica| member.id.0 == self.raft.id && member.node != self.node;
        ensure(!members.all().any(is_misplaced), "a snapshot with this replica on another node")
    }

    fn check_against_state(
        &self,
        kind: RaftKind,
        from: ReplicaId,
        message: &RaftMessage,
    ) -> Result<Verdict, &'static str> {
        let raft = self.raft;
        let leading = raft.state == StateRole::Leader;
        if message.term < raft.term {
            // The engine responds to old leaders and old pre-candidates, and drops other messages of old terms.
            return Ok(Verdict::Step(kind));
        }
        match kind {
            RaftKind::Append => {
                self.check_sender_leads(from, message)?;
                self.check_append(message)?;
            }
            RaftKind::Heartbeat => {
                self.check_sender_leads(from, message)?;
                ensure(
                    message.commit <= raft.raft_log.last_index(),
                    "it commits what this log lacks: this node lost what it had acknowledged, or the peer is broken",
                )?;
            }
            RaftKind::Snapshot => {
                self.check_sender_leads(from, message)?;
                let committed = raft.raft_log.committed;
                let contradicts = message.snapshot_index == committed
                    && !raft.raft_log.match_term(committed, message.snapshot_term);
                ensure(!contradicts, "it contradicts a committed entry")?;
                if self.installing {
                    return Ok(Verdict::Ignore);
                }
            }
            RaftKind::TimeoutNow => {
                self.check_sender_leads(from, message)?;
                if self.installing || self.aside {
                    return Ok(Verdict::Ignore);
                }
                if self.cannot_take_over {
                    return Ok(Verdict::Postpone);
                }
            }
            RaftKind::TransferLeader => {
                // A follower's engine would forward it, and panic because of its term.
                if !leading || message.term != raft.term {
                    return Ok(Verdict::Ignore);
                }
            }
            RaftKind::AppendResponse => {
                if leading && message.term == raft.term {
                    return self.check_append_response(kind, from, message);
                }
            }
            RaftKind::HeartbeatResponse => {
                if leading && message.term == raft.term {
                    let last = raft.raft_log.last_index();
                    ensure(message.commit <= last, "it reports a commit beyond the leader's log")?;
                }
            }
            RaftKind::RequestVoteResponse if !message.reject => {
                ensure(message.term == raft.term, "a vote for a term that was never campaigned for")?;
                let asked = raft.state != StateRole::Candidate || self.vote_asked_term >= raft.term;
                ensure(asked, "a vote that was never asked for")?;
            }
            RaftKind::RequestPreVoteResponse if !message.reject => {
                ensure(message.term <= raft.term + 1, "a pre-vote that was never asked for")?;
                if message.term == raft.term {
                    return Ok(Verdict::Ignore);
                }
            }
            // The leader that transfers its leadership has given up its lease. Any other leader led before it, and so
            // has no lease either.
            RaftKind::RequestVote if message.context == raft::CAMPAIGN_TRANSFER => {}
            RaftKind::RequestVote | RaftKind::RequestPreVote => {
                if self.refuses_votes {
                    return Ok(Verdict::TooSoon);
                }
            }
            RaftKind::RequestVoteResponse | RaftKind::RequestPreVoteResponse | RaftKind::Unspecified => {}
        }
        Ok(Verdict::Step(kind))
    }

    /// Checks that a term has at most one leader (thesis 3.4).
    fn check_sender_leads(&self, from: ReplicaId, message: &RaftMessage) -> Check {
        if message.term > self.raft.term {
            return Ok(());
        }
        ensure(self.raft.state != StateRole::Leader, "this node leads that term")?;
        let leader = self.raft.leader_id;
        ensure(leader == INVALID_ID || leader == from.0, "another node leads that term")
    }

    fn check_append(&self, message: &RaftMessage) -> Check {
        let log = &self.raft.raft_log;
        let contradicts = |index: u64, term: u64| {
            index <= log.committed && index + 1 >= log.first_index() && !log.match_term(index, term)
        };
        ensure(!contradicts(message.index, message.log_term), "it contradicts a committed entry")?;
        let overlap = message.entries.iter().take_while(|entry| entry.index <= log.committed);
        for entry in overlap {
            ensure(!contradicts(entry.index, entry.term), "it contradicts a committed entry")?;
        }
        Ok(())
    }

    fn check_append_response(
        &self,
        kind: RaftKind,
        from: ReplicaId,
        message: &RaftMessage,
    ) -> Result<Verdict, &'static str> {
        let last = self.raft.raft_log.last_index();
        ensure(message.index <= last, "it answers what was never sent")?;
        ensure(message.commit <= last, "it reports a commit beyond the leader's log")?;
        if message.request_snapshot > 0 {
            ensure(message.request_snapshot <= last, "it requests a snapshot of what was never sent")?;
            return Ok(Verdict::Step(kind));
        }
        let matched = self.raft.prs().get(from.0).map_or(0, |progress| progress.matched);
        // A rejection at or below the follower's acknowledged index is a late copy. The engine would lower `next`
        // to `matched` or below.
        if message.reject && message.index <= matched {
            return Ok(Verdict::Ignore);
        }
        Ok(Verdict::Step(kind))
    }
}

/// Checks sizes and ranges, so that nothing later overflows or grows without bound.
fn check_bounds(kind: RaftKind, message: &RaftMessage) -> Check {
    ensure(message.term > 0, "term 0")?;
    let terms = [message.term, message.log_term, message.commit_term, message.snapshot_term];
    ensure(terms.iter().all(|term| *term <= TERM_MAX), "a term out of range")?;
    let indexes = [message.index, message.commit, message.reject_hint, message.snapshot_index];
    ensure(indexes.iter().all(|index| *index <= INDEX_MAX), "an index out of range")?;
    ensure(message.context.len() <= CONTEXT_BYTES_MAX, "an overlong context")?;
    let requests =
        kind == RaftKind::AppendResponse && message.reject && message.request_snapshot <= INDEX_MAX;
    ensure(message.request_snapshot == 0 || requests, "it requests a snapshot out of turn")?;
    ensure(message.priority == 0, "it has an election priority")?;
    ensure(message.entries.is_empty() || kind == RaftKind::Append, "unexpected entries")?;
    let entry_bytes: usize = message.entries.iter().map(|entry| entry.data.len()).sum();
    ensure(entry_bytes <= FRAME_BYTES_MAX, "more entry bytes than a frame holds")
}

/// Checks that the fields are consistent with each other, in any state of the group.
fn check_form(kind: RaftKind, message: &RaftMessage) -> Check {
    match kind {
        RaftKind::Append => {
            ensure((message.index == 0) == (message.log_term == 0), "index and term disagree")?;
            ensure(message.log_term <= message.term, "an entry from a later term")?;
            let (mut index, mut term) = (message.index, message.log_term.max(1));
            for entry in &message.entries {
                ensure(entry.index == index + 1, "entries do not connect")?;
                ensure(entry.term >= term, "an entry's term is below its predecessor's")?;
                ensure(entry.term <= message.term, "an entry from a later term")?;
                (index, term) = (entry.index, entry.term);
            }
            Ok(())
        }
        RaftKind::AppendResponse if message.reject => {
            let fits = message.reject_hint <= message.index || message.request_snapshot > 0;
            ensure(fits, "its hint is beyond what it refuses")?;
            ensure(message.log_term <= message.term, "an entry from a later term")
        }
        RaftKind::RequestVote | RaftKind::RequestPreVote => {
            ensure((message.index == 0) == (message.log_term == 0), "index and term disagree")?;
            ensure(message.log_term < message.term, "a candidate with entries of its own term")?;
            ensure(message.commit <= message.index, "a commit beyond the candidate's log")?;
            ensure(message.commit_term <= message.log_term, "a commit beyond the candidate's log")?;
            ensure((message.commit == 0) == (message.commit_term == 0), "commit and its term disagree")?;
            let context = &message.context[..];
            let known = context.is_empty() || context == raft::CAMPAIGN_TRANSFER;
            ensure(known, "an unknown kind of campaign")
        }
        RaftKind::RequestVoteResponse | RaftKind::RequestPreVoteResponse => {
            ensure(message.commit_term <= message.term, "a commit from a later term")
        }
        RaftKind::Snapshot => {
            let position = message.snapshot_index > 0 && message.snapshot_term > 0;
            ensure(position, "a snapshot without a position")?;
            ensure(message.snapshot_term <= message.term, "a snapshot from a later term")
        }
        _ => Ok(()),
    }
}
