//! Switches a replica to [`Rules::Concurrent`], and drops the floors that these rules leave ([`crate::floors`]).

use types::Now;
use values::{Kind, Rules};

use super::Replica;
use crate::{
    conditions::DiskAllowance,
    floors,
    outbox::Peer,
    record::{Change, Record},
    rows::{ReplicaFailure, Rows},
};

impl Replica {
    /// Applies clients' operations by [`Rules::Concurrent`] from now on. Allowed once all replicas run releases that
    /// read the resulting values, from cluster version 7 on. Repeated calls do nothing.
    pub fn use_concurrent_rules(&mut self) {
        let is_switch = |(record, _): &(Record, _)| matches!(record, Record::ConcurrentRules);
        if self.state.rules != Rules::Concurrent && !self.unwritten.iter().any(is_switch) {
            self.log(Record::ConcurrentRules, None);
        }
    }

    /// Drops a batch of this replica's spent floors, and of those that retired actors have left.
    pub(super) fn drop_floors<R: Rows>(
        &mut self,
        now: Now,
        rows: &R,
    ) -> Result<(), ReplicaFailure<R::Error>> {
        let has_floors = matches!(self.kind, Kind::Counter | Kind::Map | Kind::SortedSet);
        let drops = |(record, _): &(Record, _)| {
            matches!(record, Record::Own { change: Change::DropFloors { .. }, .. })
        };
        // Values that are ahead of the seen changes cannot be changed yet.
        if !has_floors
            || !self.serves()
            || self.conditions.room < DiskAllowance::Removals
            || !self.state.after.is_empty()
            || self.unwritten.iter().any(drops)
        {
            return Ok(());
        }
        let actors = self.state.seen.dots().map(|dot| dot.actor);
        let actors: Vec<u64> = actors.filter(|actor| self.has_all_increments(now.mono_ms, *actor)).collect();
        for actor in actors {
            for (key, names) in floors::spent(rows, actor)? {
                let at = self.clock.tick(now.wall_ms);
                self.log(Record::Own { at, key, change: Change::DropFloors { actor, names } }, None);
            }
        }
        Ok(())
    }

    /// Whether no increment of an actor can arrive any more. That holds for this replica's own actor. It also holds for
    /// the actor of a lost disk, once every peer has another actor and the same changes of the lost one. A peer in
    /// another generation shows that the actor may belong to a replica that this one does not know.
    fn has_all_increments(&self, now_ms: u64, actor: u64) -> bool {
        let agrees = |peer: &Peer| {
            let is_other = peer.have.as_ref().is_some_and(|have| have.actor != actor);
            peer.is_there_in(now_ms, self.outbox.generation())
                && is_other
                && peer.holds(actor) == self.state.seen.get(actor)
        };
        types::has_bug!(self.state.planted == Some(types::Planted::FloorDroppedEarly))
            || self.state.actor == Some(actor)
            || self.outbox.peers.values().all(agrees)
    }
}
