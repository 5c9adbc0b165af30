//! Drains the engine's outputs, and releases messages that waited for the disk.
//!
//! The engine numbers its outputs. An output with entries, a snapshot, a new term or a new vote becomes a write. An
//! output with only a new commit index does not: the index is part of the next write, or is written alone after a
//! pause. A majority can recompute the commit index after a crash. A node that restarts alone knows only the one on
//! its disk, and serves reads up to there. A follower's messages wait for the write of their own output, or for the
//! last write before it.

use raft::eraftpb::{self, MessageType};
use raft::{Ready, StateRole};
use types::{GroupWrite, HardState, LogPosition, ReplicaId};
use wire::message::RaftMessage;

use crate::convert::to_wire;
use crate::group::{COMMIT_WRITTEN_AFTER_TICKS, PendingWrite, RaftGroup};
use crate::output::{GroupOutput, GroupReady};

impl RaftGroup {
    /// Appends all pending outputs to `out`.
    pub fn poll(&mut self, out: &mut GroupOutput) {
        for message in std::mem::take(&mut self.released) {
            self.emit(message, out);
        }
        while self.engine.has_ready() {
            self.drain_one(out);
            self.settle();
        }
        if self.commit_unwritten_ticks >= COMMIT_WRITTEN_AFTER_TICKS {
            self.take_commit_write(out);
        }
        out.wants_checkpoint |= self.engine.store().take_wants_checkpoint();
    }

    /// Whether [`RaftGroup::poll`] may have messages, writes or entries.
    pub fn has_output(&self) -> bool {
        !self.released.is_empty()
            || self.engine.has_ready()
            || self.commit_unwritten_ticks >= COMMIT_WRITTEN_AFTER_TICKS
    }

    /// Records that the write with this number, and every earlier one, is durable. If the number was in
    /// [`GroupOutput::install`], the snapshot must be installed too.
    ///
    /// # Panics
    ///
    /// If no write with this number was output.
    pub fn persisted(&mut self, ready: u64) {
        let mut through = None;
        let mut installed = None;
        while let Some(write) = self.outstanding.pop_front_if(|write| write.ready <= ready) {
            through = Some(write.through);
            self.durable_term = write.hard_state.term;
            self.durable_commit = self.durable_commit.max(write.hard_state.commit);
            installed = write.install.or(installed);
            self.released.extend(write.messages);
        }
        let Some(through) = through else { return };
        assert!(ready <= through, "write {ready} was never handed out");
        self.reset_outstanding = self.reset_outstanding.filter(|reset| *reset > ready);
        self.engine.on_persist_ready(through);
        if let Some(position) = installed {
            self.engine.advance_apply_to(position.index);
            let members = self.snapshot_members.take().expect("an accepted snapshot has members");
            self.engine.mut_store().set_snapshot(position, &members);
            self.set_members(members);
        }
        self.settle();
    }

    /// Whether the commit index is above the one on disk.
    pub(crate) fn is_commit_unwritten(&self) -> bool {
        self.engine.raft.raft_log.committed > self.written_hard_state.commit
    }

    /// Writes only the commit index. All entries up to it are on disk, since nothing else is being written.
    fn take_commit_write(&mut self, out: &mut GroupOutput) {
        let is_idle = self.outstanding.is_empty() && self.reset_first.is_none() && self.last_ready > 0;
        if !is_idle || !self.is_commit_unwritten() {
            return;
        }
        types::planted!(if self.planted == Some(types::Planted::CommitWrittenLate) {
            return;
        });
        self.commit_unwritten_ticks = 0;
        let hard_state = HardState { commit: self.engine.raft.raft_log.committed, ..self.written_hard_state };
        self.written_hard_state = hard_state;
        types::planted!(let hard_state = self.damaged_hard_state(hard_state));
        let hard_state = Some(hard_state);
        let write = GroupWrite { group: self.group, reset: None, entries: Vec::new(), hard_state };
        let (ready, hard_state) = (self.last_ready, self.written_hard_state);
        out.writes.push(GroupReady { ready, write });
        let messages = Vec::new();
        self.outstanding.push_back(PendingWrite {
            ready,
            through: ready,
            hard_state,
            install: None,
            messages,
        });
    }

    fn drain_one(&mut self, out: &mut GroupOutput) {
        let mut ready = self.engine.ready();
        let number = ready.number();
        self.last_ready = number;
        let mut now = ready.take_messages();
        let mut later = ready.take_persisted_messages();
        // A sole voter leads before its term is durable. After a crash it would lead that term again, and give its
        // learners other entries with the same indexes and term.
        if self.engine.raft.term > self.durable_term {
            later.append(&mut now);
        }
        for read in ready.take_read_states() {
            let round = read_id(&read.request_ctx);
            self.read_lease.confirm(round);
            out.reads.push((round, read.index));
        }
        let committed = ready.take_committed_entries();
        let write = self.take_write(&mut ready);
        // From here on the cache has everything that the engine has output.
        self.engine.advance_append_async(ready);
        for entry in committed {
            let entry = self.engine.store().get(entry.index);
            out.committed.push(entry.cloned().expect("a committed entry is in the log cache"));
        }
        for message in now {
            self.emit(message, out);
        }
        // A round confirms only a durable term, but need not wait for entries (thesis 6.4).
        let durable_term = self.durable_term;
        let early = |message: &mut eraftpb::Message| {
            message.get_msg_type() == MessageType::MsgHeartbeatResponse && message.term <= durable_term
        };
        for message in later.extract_if(.., early) {
            self.emit(message, out);
        }
        match write {
            Some((write, install)) => {
                if let Some(position) = install {
                    out.install = Some((number, position));
                }
                if write.reset.is_some() {
                    self.reset_outstanding = Some(number);
                }
                out.writes.push(GroupReady { ready: number, write });
                self.outstanding.push_back(PendingWrite {
                    ready: number,
                    through: number,
                    hard_state: self.written_hard_state,
                    install,
                    messages: later,
                });
                types::planted!(
                    if self.planted == Some(types::Planted::AckBeforeFsync) && !self.installing() {
                        self.persisted(number);
                        for message in std::mem::take(&mut self.released) {
                            self.emit(message, out);
                        }
                    }
                );
            }
            None => match self.outstanding.back_mut() {
                Some(last) => {
                    last.through = number;
                    last.messages.extend(later);
                }
                None => {
                    self.engine.on_persist_ready(number);
                    for message in later {
                        self.emit(message, out);
                    }
                }
            },
        }
    }

    /// The write for this output of the engine, with the position of a snapshot in it.
    fn take_write(&mut self, ready: &mut Ready) -> Option<(GroupWrite, Option<LogPosition>)> {
        if !ready.must_sync() {
            return None;
        }
        let metadata = ready.snapshot().get_metadata();
        let position = LogPosition { index: metadata.index, term: metadata.term };
        let install = (!ready.snapshot().is_empty()).then_some(position);
        let reset_first = self.reset_first.take();
        let hard_state = self.engine.raft.hard_state();
        let hard_state =
            HardState { term: hard_state.term, vote: hard_state.vote, commit: hard_state.commit };
        let cache = self.engine.mut_store();
        if let Some(position) = install {
            cache.reset(position);
        }
        let reset = install.or(reset_first);
        let entries = cache.append(&ready.take_entries());
        let changed = reset.is_some() || hard_state != self.written_hard_state;
        types::planted!(let changed = changed || self.planted == Some(types::Planted::TermNotPersisted));
        self.written_hard_state = hard_state;
        types::planted!(let hard_state = self.damaged_hard_state(hard_state));
        let hard_state = changed.then_some(hard_state);
        Some((GroupWrite { group: self.group, reset, entries, hard_state }, install))
    }

    fn emit(&mut self, message: eraftpb::Message, out: &mut GroupOutput) {
        let Some(to) = self.node_of(message.to) else { return };
        let kind = message.get_msg_type();
        if kind == MessageType::MsgRequestVote {
            self.vote_asked_term = self.vote_asked_term.max(message.term);
        }
        if kind == MessageType::MsgTimeoutNow {
            assert!(self.read_lease.handed_over(message.term), "a campaign is called for under a lease");
        }
        let from = self.own.id;
        types::planted!(let from = self.addressed_as.unwrap_or(from));
        let (from_replica, to_replica) = (from.to_field(self.own.node), ReplicaId(message.to).to_field(to));
        let message = RaftMessage { from_replica, to_replica, ..to_wire(message) };
        if kind != MessageType::MsgSnapshot {
            out.messages.push((to, message));
        } else if self.engine.raft.state == StateRole::Leader && message.term == self.engine.raft.term {
            out.send_snapshot.push((to, message));
        }
    }
}

/// The counter at the end of a read's context.
fn read_id(context: &[u8]) -> u64 {
    let counter = context.last_chunk().expect("read contexts are ours, of 24 bytes");
    u64::from_be_bytes(*counter)
}
