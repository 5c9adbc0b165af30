//! Progress reports, which tell a peer the changes that this replica has on disk.

use std::collections::BTreeSet;

use types::{NodeId, Now, clock::VersionVector};

use super::Replica;
use crate::{
    message::{Message, ProgressReport},
    record::Record,
};

impl Replica {
    /// Sends a report. An urgent one requests a report in return.
    pub(super) fn tell(&mut self, to: NodeId, is_urgent: bool) {
        let Some(actor) = self.state.actor else { return };
        let (seen, hash) = (self.state.seen.clone(), self.state.hash());
        let have = ProgressReport {
            actor,
            seen,
            pending: if self.conditions.reports_pending { self.pending() } else { VersionVector::default() },
            first: self.outbox.first(),
            hash,
            listed: self.state.list.digest,
            question: self.fresh.question(),
            answers: if self.may_answer(to) { self.fresh.question_of(to) } else { 0 },
            is_urgent,
            generation: self.outbox.generation(),
        };
        self.send(to, &Message::Have(have));
    }

    /// The changes that this replica has not applied, and may still apply even if their writer's disk is lost.
    pub(super) fn pending(&self) -> VersionVector {
        let fetched = self.unwritten.iter().filter_map(|(record, _)| match record {
            Record::Merged { seen, after, .. } => Some([seen, after]),
            _ => None,
        });
        let on_the_way =
            fetched.flatten().chain([&self.logged, &self.state.after]).flat_map(VersionVector::dots);
        let mut pending = VersionVector::default();
        for dot in on_the_way.chain(self.waiting.dots()).filter(|dot| !self.state.seen.contains(*dot)) {
            pending.add(dot).expect("it was met");
        }
        pending
    }

    /// Exchanges reports at once when a peer leaves or returns. The reports show which changes of a lost peer must be
    /// recovered from the others, and which changes a returning peer lacks.
    pub(super) fn follow_links(&mut self, now: Now, away: &[NodeId]) {
        let mut has_changed = false;
        for (node, peer) in &mut self.outbox.peers {
            has_changed |= peer.follow_link(away.contains(node));
        }
        if has_changed {
            self.ask_all(now, true);
        }
    }

    /// Reports to the peers whose changes were just written, since their clients may wait for these copies. The report
    /// cannot wait for an idle log: a busy replica always has unwritten records.
    pub(super) fn acknowledge(&mut self, writers: BTreeSet<NodeId>) {
        for writer in writers {
            self.owed.remove(&writer);
            self.tell(writer, false);
        }
    }
}
