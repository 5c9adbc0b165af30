//! Strong reads at the leader: one ReadIndex round confirms for all waiting reads that this node still leads.
//!
//! A read that a follower forwarded needs no round if the follower and the leader are a quorum. The follower sent it
//! after the read began, and was then in this leader's term, as the leader was when the read arrived. So no later term
//! had a leader when the read began, which is all that a round proves.

use raft_group::ReadError;
use storage::ReadRows;
use types::Acks;

use super::StrongReads;
use crate::{
    api::Request,
    engine::EngineContext,
    raft::{
        replica::{LocalReplica, members},
        requests::{ConfirmedReads, ReadEvidence, Requests},
    },
    request::ForwardId,
};

/// ReadIndex rounds under way per group. Reads that come meanwhile share the next round.
pub(super) const READ_ROUNDS_MAX: usize = 8;
/// While rounds take less time than this, reads wait for the end of the current round and share the next one.
const QUICK_ROUND_MS: u64 = 3;
/// Age at which an unconfirmed ReadIndex round is repeated under a new number, in milliseconds.
const READ_RETRY_MS: u64 = 300;
/// Number of already answered reads that may stay in the queues before they are purged. Reads time out there, for
/// example, while a full disk holds up applying.
const READS_ANSWERED_MAX: usize = 1_024;

impl StrongReads {
    /// Takes a strong read at the leader. The read waits for a confirmation, unless the follower that forwarded it
    /// completes a majority.
    pub fn take(
        &mut self,
        context: &EngineContext<'_>,
        replica: &LocalReplica,
        id: u64,
        sender: Option<ForwardId>,
        request: &Request,
    ) {
        // With read leases, reads must go through the queue, since they renew the lease.
        let is_confirmed = sender.is_some_and(|sender| Self::is_quorum_with(context, replica, sender))
            && !context.directory.contract_of(request).lease_reads;
        let Some(index) = replica.raft.committed_in_term().filter(|_| is_confirmed) else {
            return self.waiting.push(id);
        };
        types::mark!("read_confirmed_by_forward");
        let (term, asked_ms) = (replica.raft.term(), context.now.mono_ms);
        let backing = ReadEvidence::Majority(members::confirmed_by(replica.raft.members()));
        self.confirmed.push_back(ConfirmedReads { index, term, asked_ms, ids: vec![id], backing });
    }

    /// Whether this leader and the sender of a read are a quorum. The sender counts only if its forward names the replica
    /// that the members have on its node.
    fn is_quorum_with(context: &EngineContext<'_>, replica: &LocalReplica, forward: ForwardId) -> bool {
        let (sender, Some(member)) = (forward.from, forward.member) else {
            return types::has_bug!(context.has_bug(types::Planted::RouteConfirmsRead));
        };
        let members = replica.raft.members();
        types::planted!(if context.has_bug(types::Planted::FollowerIsMajority)
            || (context.has_bug(types::Planted::LearnerConfirmsRead) && !members.is_voter(sender))
        {
            return true;
        });
        members.is_quorum(|node| node == context.config.node || node == sender)
            && members.replica_of(sender) == Some(member)
    }

    /// Confirms the leadership for the waiting reads, by the lease or by a round.
    pub fn confirm(
        &mut self,
        context: &mut EngineContext<'_>,
        replica: &mut LocalReplica,
        requests: &mut Requests,
    ) {
        // Twice the open requests, so that a purge removes at least half of the numbers that it reads.
        let count_max = 2 * context.pending_requests + READS_ANSWERED_MAX;
        self.purge(count_max, |id| requests.get(*id).is_some());
        self.repeat_late_read(context, replica);
        self.read_by_lease(context, replica, requests);
        types::planted!(super::planted::unconfirmed(self, context, replica, requests));
        self.begin_read_round(context, replica, requests);
    }

    /// Begins a round for the waiting reads, unless they should wait for a round that is under way.
    fn begin_read_round(
        &mut self,
        context: &mut EngineContext<'_>,
        replica: &mut LocalReplica,
        requests: &mut Requests,
    ) {
        let ends_soon = |(asked_ms, _): &(u64, _)| {
            self.last_round_ms < QUICK_ROUND_MS && context.now.mono_ms < asked_ms + QUICK_ROUND_MS
        };
        let rounds = &self.rounds;
        if self.waiting.is_empty() || rounds.len() >= READ_ROUNDS_MAX || rounds.values().any(ends_soon) {
            return;
        }
        match replica.raft.read_index(context.now.mono_ms) {
            Ok(read) => {
                let ids = std::mem::take(&mut self.waiting);
                types::planted!(let ids = [self.rounds.remove(&read).unwrap_or_default().1, ids].concat());
                self.rounds.insert(read, (context.now.mono_ms, ids));
            }
            Err(ReadError::NotReady) => {}
            Err(ReadError::NotLeader { .. }) => {
                for id in std::mem::take(&mut self.waiting) {
                    requests.retry(context, id);
                }
            }
        }
    }

    /// Handles the rounds that a majority has confirmed, each with its read index. Returns whether reads waited for the
    /// next round.
    pub fn confirm_rounds(
        &mut self,
        context: &mut EngineContext<'_>,
        replica: &mut LocalReplica,
        requests: &mut Requests,
        rounds: impl Iterator<Item = (u64, u64)>,
        acks: Acks,
    ) -> bool {
        let (term, backing) = (replica.raft.term(), ReadEvidence::Majority(acks));
        for (round, index) in rounds {
            let Some((asked_ms, ids)) = self.rounds.remove(&round) else { continue };
            replica.staleness.prove(index, asked_ms, context.store.state(replica.id()).applied_index);
            self.last_round_ms = context.now.mono_ms.saturating_sub(asked_ms);
            self.confirmed.push_back(ConfirmedReads { index, term, asked_ms, ids, backing });
        }
        let has_waiting = !self.waiting.is_empty();
        self.begin_read_round(context, replica, requests);
        has_waiting
    }

    /// Begins another round if the newest one is late, since its messages may be lost. The confirmation of a round also
    /// confirms the rounds before it.
    fn repeat_late_read(&mut self, context: &mut EngineContext<'_>, replica: &mut LocalReplica) {
        let newest_ms = self.rounds.values().map(|(asked_ms, _)| *asked_ms).max();
        let Some(newest_ms) = newest_ms.map(|newest_ms| newest_ms.max(self.repeated_ms)) else {
            return;
        };
        if context.now.mono_ms >= newest_ms + READ_RETRY_MS
            && replica.raft.read_index(context.now.mono_ms).is_ok()
        {
            types::mark!("read_round_repeated");
            self.repeated_ms = context.now.mono_ms;
        }
    }

    /// Removes the next confirmed reads, if the state has reached their index.
    pub fn take_reached(&mut self, applied_index: u64) -> Option<ConfirmedReads> {
        self.confirmed.pop_front_if(|reads| reads.index <= applied_index)
    }

    pub fn has_confirmed(&self) -> bool {
        !self.confirmed.is_empty()
    }
}
