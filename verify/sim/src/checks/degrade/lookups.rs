//! Lookups of outcomes, pending writes, differences and reservations, against the replay at the index of the response.

use std::collections::BTreeSet;

use keyspace::provisional::{Difference, Holder, ProvisionalId, Reservation, Verdict, Write};
use node::degrade::{Lookup, LookupAnswer, WriteState};

use super::{
    content::Content,
    replay::{DecisionRecord, Version, same_decision},
    require,
    responses::Response,
};
use crate::world::failure::Violation;

impl Response<'_> {
    pub(super) fn check_lookup(&self, lookup: &Lookup, answer: &LookupAnswer) -> Result<(), Violation> {
        let replay = &self.shard.replay;
        match (lookup, answer) {
            (Lookup::Write(id), LookupAnswer::Write(state)) => self.check_state(*id, state),
            (Lookup::Pending { .. }, LookupAnswer::Pending { writes, .. }) => {
                let ids = |writes: Vec<&Write>| writes.iter().map(|write| write.id).collect::<BTreeSet<_>>();
                let found = ids(writes.iter().collect());
                require(self.pendings().any(|pending| ids(pending) == found), || {
                    Violation::safety("one_outcome", self.against(self.pendings().next().map(ids)))
                })
            }
            (Lookup::Decisions { after, .. }, LookupAnswer::Decisions { decisions, last }) => {
                let all = replay.decided.iter().take_while(|decided| decided.index <= self.index);
                let due: Vec<_> = all.clone().skip(*after as usize).map(|decided| decided.decision).collect();
                let agrees = (decisions.len(), *last as usize) == (due.len(), all.count())
                    && decisions.iter().zip(&due).all(|(found, due)| same_decision(*found, *due));
                require(agrees, || Violation::safety("one_outcome", self.against(due)))
            }
            (Lookup::Differences { after, .. }, LookupAnswer::Differences { differences, status, .. }) => {
                let held = self.listed().filter(|decided| decided.decision.verdict == Verdict::Held).count();
                let counts = (self.listed().count() as u64, held as u64);
                require((status.differences, status.held) == counts, || {
                    Violation::safety("differences_are_complete", self.against(counts))
                })?;
                let due = self.listed().filter(|decided| decided.decision.number > *after);
                self.check_differences(differences.iter().collect(), due.collect())
            }
            (Lookup::Reservations { key }, LookupAnswer::Reservations { reservations, available }) => {
                self.check_reservations(key, reservations, *available)
            }
            _ => require(false, || Violation::safety("answers_fit", self.against(lookup))),
        }
    }

    fn listed(&self) -> impl Iterator<Item = &DecisionRecord> {
        let replay = &self.shard.replay;
        replay.steps[self.index as usize]
            .state
            .listed
            .iter()
            .map(|number| &replay.decided[*number as usize - 1])
    }

    fn check_state(&self, id: ProvisionalId, state: &WriteState) -> Result<(), Violation> {
        let decided = self.shard.replay.decided_by(id.dot, self.index);
        let mut was_pending = self.pendings().map(|pending| pending.iter().any(|write| write.id == id));
        let agrees = match (state, decided) {
            (WriteState::Decided(decision, difference), Some(decided)) => {
                let due = self.listed().filter(|listed| listed.write.id == id);
                self.check_differences(difference.as_deref().into_iter().collect(), due.collect())?;
                same_decision(*decision, decided.decision)
            }
            (WriteState::Pending, None) => was_pending.any(|was| was),
            (WriteState::Unknown(_), None) => was_pending.any(|was| !was),
            _ => false,
        };
        require(agrees, || Violation::safety("one_outcome", self.against(decided)))
    }

    fn check_differences(&self, found: Vec<&Difference>, due: Vec<&DecisionRecord>) -> Result<(), Violation> {
        let shown = |write: &Write| {
            (write.id, write.time, write.command.clone(), write.request_id.clone(), write.base.revision)
        };
        let agrees = |(listed, due): (&&Difference, &&DecisionRecord)| {
            let version = listed.found.as_ref().map(|found| Version {
                revision: found.revision,
                content: Content::of_bytes(
                    self.world.degraders.contract.values,
                    found.value.as_deref().unwrap_or_default(),
                ),
            });
            same_decision(listed.decision, due.decision)
                && shown(&listed.write) == shown(&due.write)
                && version == due.found
        };
        require(found.len() == due.len() && found.iter().zip(&due).all(agrees), || {
            Violation::safety("differences_are_complete", self.against(&due))
        })
    }

    fn check_reservations(&self, key: &[u8], found: &[Reservation], available: u64) -> Result<(), Violation> {
        let all = self.shard.replay.steps[self.index as usize].state.reserved.iter();
        let due: Vec<_> = all
            .filter(|((counter, ..), remaining)| counter == key && **remaining > 0)
            .map(|(&(_, node, disk), &remaining)| Reservation { holder: Holder { node, disk }, remaining })
            .collect();
        // The amount is that of the node that was asked, even if another has answered.
        let own = due.iter().filter(|reservation| reservation.holder.node == self.sent.node);
        let is_left = |pending: Vec<&Write>| {
            let draws = pending.iter().filter(|write| write.key() == key).filter_map(|write| write.draw);
            let drawn =
                |disk| draws.clone().filter(|draw| draw.disk == disk).map(|draw| draw.amount).sum::<u64>();
            own.clone().any(|own| own.remaining == available + drawn(own.holder.disk))
        };
        // A new disk does not inherit a reservation.
        let may_have_none = own.clone().count() <= self.host.lost_disks.len();
        let agrees = found == due && (available == 0 && may_have_none || self.pendings().any(is_left));
        require(agrees, || Violation::safety("reservations_are_kept", self.against(&due)))
    }
}
