//! Maximum age of a replica's state.
//!
//! Guarantee G-AGE: every change that any replica acknowledged longer ago than the reported age is here. This replica
//! sends the others numbered questions. A report that a peer sends after it received a question is at least as new as
//! the moment of the question. Once all changes in the report are here, this replica is as new, as far as that peer is
//! concerned. Times of other clocks, or from before a restart, are never used.
//!
//! Only reports of this replica's generation count. A new holder accepts changes only after a quorum has its generation
//! on disk, so a replica that does not know the new holder proves no age that covers such a change.

use std::collections::{BTreeMap, VecDeque};

use types::{NodeId, Now, clock::VersionVector};

use super::Replica;
use crate::{
    message::ProgressReport,
    rows::{ReplicaFailure, Rows},
};

/// Number of recent questions whose answers are still accepted. They cover about half a minute.
const QUESTIONS_MAX: usize = 64;

/// Shortest interval at which waiting reads request progress reports, in milliseconds.
const ASK_AGAIN_MS: u64 = 50;

/// State from which the maximum age of this replica's values is computed.
#[derive(Clone, Debug, Default)]
pub(super) struct Freshness {
    /// Numbers of questions with the times at which they were sent, oldest first.
    asked: VecDeque<(u64, u64)>,
    peers: BTreeMap<NodeId, Peer>,
}

#[derive(Clone, Debug, Default)]
struct Peer {
    /// The peer's last question, which is echoed back to it.
    question: u64,
    /// This replica has all changes that the peer had at this time.
    as_of_ms: Option<u64>,
    /// The changes that the peer had received at that time, and not yet applied.
    pending: VersionVector,
    /// A later time with the peer's report, while some of the changes that the peer had then are still missing here.
    next: Option<(u64, ProgressReport)>,
}

impl Freshness {
    /// Records that all peers are about to be sent a question with this unused number.
    pub fn ask(&mut self, now_ms: u64, question: u64) {
        if self.asked.len() == QUESTIONS_MAX {
            self.asked.pop_front();
        }
        self.asked.push_back((question, now_ms));
    }

    /// Overwrites the time at which a question was sent with `now_ms`.
    #[cfg(feature = "planted")]
    pub fn was_asked(&mut self, now_ms: u64, question: u64) {
        let asked = self.asked.iter_mut().find(|(asked, _)| *asked == question);
        asked.into_iter().for_each(|(_, asked_ms)| *asked_ms = now_ms);
    }

    /// The last question's number; 0 before the first.
    pub fn question(&self) -> u64 {
        self.asked.back().map_or(0, |(question, _)| *question)
    }

    /// The last question of another replica.
    pub fn question_of(&self, peer: NodeId) -> u64 {
        self.peers.get(&peer).map_or(0, |peer| peer.question)
    }

    /// Forgets all times, and the peers that do not stay.
    pub fn begin_again(&mut self, stays: impl Fn(NodeId) -> bool) {
        self.asked.clear();
        self.peers.retain(|node, _| stays(*node));
        self.peers.values_mut().for_each(|peer| (peer.as_of_ms, peer.next) = (None, None));
    }

    /// Whether this replica has all changes that a peer had at some time.
    pub fn is_up_to_date_with(&self, peer: NodeId) -> bool {
        self.peers.get(&peer).is_some_and(|peer| peer.as_of_ms.is_some())
    }

    /// Records a peer's report. `generation` is this replica's generation.
    pub fn heard(&mut self, from: NodeId, report: &ProgressReport, generation: u64) {
        let peer = self.peers.entry(from).or_default();
        peer.question = report.question;
        if report.generation != generation {
            return;
        }
        let Some((_, asked_ms)) = self.asked.iter().find(|(asked, _)| *asked == report.answers) else {
            return;
        };
        if peer.next.is_none() && peer.as_of_ms.is_none_or(|as_of_ms| as_of_ms < *asked_ms) {
            peer.next = Some((*asked_ms, report.clone()));
        }
    }

    /// Advances each peer's time if this replica has now seen all changes in the peer's report.
    pub fn seen(&mut self, seen: &VersionVector) {
        for peer in self.peers.values_mut() {
            let all_here =
                |(_, report): &mut (u64, ProgressReport)| report.seen.dots().all(|dot| seen.contains(dot));
            if let Some((as_of_ms, report)) = peer.next.take_if(all_here) {
                (peer.as_of_ms, peer.pending) = (Some(as_of_ms), report.pending);
            }
        }
    }

    /// The changes that each peer had not yet applied at the time up to which this replica has the peer's changes.
    pub fn pending(&self) -> impl Iterator<Item = &VersionVector> {
        self.peers.values().map(|peer| &peer.pending)
    }

    /// Greatest age of this replica's values, given the peers that make changes; `None` while the age is unknown.
    pub fn age_ms(&self, now_ms: u64, writers: &[NodeId]) -> Option<u64> {
        let age_ms = |node: &NodeId| Some(now_ms - self.peers.get(node)?.as_of_ms?);
        writers.iter().try_fold(0, |greatest_ms: u64, node| Some(greatest_ms.max(age_ms(node)?)))
    }
}

impl Replica {
    /// See [`Freshness::age_ms`].
    pub(super) fn age_ms(&self, now_ms: u64) -> Option<u64> {
        self.fresh.age_ms(now_ms, &self.outbox.placement.writers)
    }

    /// Sends this replica's progress to all peers, and requests theirs.
    pub(super) fn ask_all(&mut self, now: Now, is_urgent: bool) {
        let question = self.next_question();
        self.fresh.ask(now.mono_ms, question);
        let peers: Vec<NodeId> = self.outbox.peers.keys().copied().collect();
        peers.into_iter().for_each(|to| self.tell(to, is_urgent));
    }

    /// Carries out reads for which this replica's copy is new enough now, and asks again for the others.
    pub(super) fn news_came<R: Rows>(&mut self, now: Now, rows: &R) -> Result<(), ReplicaFailure<R::Error>> {
        let waits = self.requests.causes.iter().any(|(.., request)| request.age_ms_max().is_some());
        if waits { self.causes_came(now, rows) } else { Ok(()) }
    }

    /// Requests progress reports for a waiting read.
    pub(super) fn ask_for_news(&mut self, now: Now) {
        if self.fresh.asked.back().is_none_or(|(_, asked_ms)| now.mono_ms - asked_ms >= ASK_AGAIN_MS) {
            self.ask_all(now, true);
        }
    }
}
