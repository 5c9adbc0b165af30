//! Kafka's transactions in other shards than shard 0.
//!
//! Shard 0 notes a shard as a host of the transaction before it issues a permit, so every permit is followed by markers.
//! The permit makes the producer a *guest* of that shard, and only a guest's batches are accepted there. The markers
//! may overtake the permit. The guest therefore keeps the number of its last ended transaction, and no permit up to
//! that number opens a transaction that nobody would end.

use std::collections::BTreeMap;

use super::{
    Machine, Step, require,
    rows::Rows,
    schema::{Guest, Place, Timer, Transaction, key},
    split,
};
use crate::{Markers, Partition, Permit, Producer, Refusal, limits::PRODUCER_IDLE_MS};

/// Most stranded guests in one answer.
const STRANDED_MAX: usize = 256;

impl Guest {
    /// Whether a new batch belongs to the open transaction.
    pub fn admits(&self, producer: Producer, place: Place) -> bool {
        self.open.as_ref().is_some_and(|open| {
            open.producer == producer
                && open.transaction > self.ended
                && open.partitions.binary_search(&place).is_ok()
        })
    }
}

impl Rows<'_> {
    /// Whether a producer needs no further permit for some partitions of this shard.
    pub fn is_admitted(&self, producer: Producer, partitions: &[Partition]) -> Step<bool> {
        let guest = self.get(&key::guest(producer.id))?.unwrap_or_default();
        partitions.iter().try_fold(true, |all, at| match split(self.partition(at))? {
            Ok((_, log)) => Ok(all && (self.shard() == 0 || guest.admits(producer, log.place))),
            Err(Refusal::OtherShard) => Err(Refusal::OtherShard.into()),
            // The batch gets this refusal too.
            Err(_) => Ok(all),
        })
    }

    pub fn has_open_guest(&self, producer: i64) -> Step<bool> {
        Ok(self.get(&key::guest(producer))?.is_some_and(|guest| guest.open.is_some()))
    }

    /// The aborts of some transactions that have been open since a recovery.
    pub fn stranded(&self) -> Step<Vec<Markers>> {
        let mut aborts = Vec::new();
        if self.shard_row()?.skipped > 0 {
            self.scan(key::guest(0).onwards(0), |_, guest| {
                if let (Some(Permit { producer, transaction, .. }), true) = (guest.open, guest.is_stranded) {
                    let shards = vec![self.shard()];
                    aborts.push(Markers { producer, transaction, commit: false, fences: true, shards });
                }
                aborts.len() < STRANDED_MAX
            })?;
        }
        Ok(aborts)
    }
}

impl Machine<'_> {
    /// Issues permits for the shards of some partitions. A partition that is missing or has not joined gets no permit,
    /// so only its own batch is refused.
    pub(super) fn enlist(
        &mut self,
        producer: Producer,
        partitions: &[Partition],
        joins: bool,
    ) -> Step<BTreeMap<u32, Permit>> {
        let row = self.rows.get(&key::producer(producer.id))?.filter(|row| row.transactional_id.is_some());
        let mut row = row.ok_or(Refusal::UnknownProducer)?;
        row.check(producer)?;
        let (shards, mut permits) = (self.rows.shard_row()?.shards, BTreeMap::new());
        for at in partitions {
            let Ok((stream, log)) = split(self.rows.any_partition(at))? else { continue };
            if joins {
                self.add_partition(&mut row, log.place)?;
            }
            if let (Some(open), shard @ 1..) = (&row.open, stream.shard_of(at.partition, shards)) {
                permits
                    .insert(shard, Permit { producer, transaction: open.number(), partitions: Vec::new() });
            }
        }
        // A shard also gets its other joined partitions, which saves their first batches this step. It ignores those of
        // streams that are not spread.
        for &(id, partition) in row.open.iter().flat_map(|open| &open.partitions) {
            if let Some(permit) = permits.get_mut(&crate::shard_of(id, partition, shards)) {
                permit.partitions.push((id, partition));
            }
        }
        if !permits.is_empty() {
            let mut hosts = self.rows.get(&key::hosts(producer.id))?.unwrap_or_default();
            hosts.extend(permits.keys());
            self.rows.put(key::hosts(producer.id), &hosts);
        }
        self.save_producer(&mut row);
        Ok(permits)
    }

    /// Decides the markers for the hosts of a transaction that ends. They need no vote, since no host can refuse them.
    pub(super) fn dismiss_guests(
        &mut self,
        producer: Producer,
        open: &Transaction,
        commit: bool,
        fences: bool,
    ) -> Step {
        if let Some(hosts) = self.rows.get(&key::hosts(producer.id))? {
            self.rows.delete(key::hosts(producer.id));
            let shards = hosts.into_iter().collect();
            self.markers.push(Markers { producer, transaction: open.number(), commit, fences, shards });
            // The transaction may have cut earlier trims short.
            for &(id, partition) in &open.partitions {
                if let Some(stream) = self.rows.stream_by_id(id)? {
                    self.list_for_trim(&stream, partition)?;
                }
            }
        }
        Ok(())
    }

    fn use_guest(&mut self, producer: i64) -> Step<Guest> {
        require(self.rows.shard() > 0, Refusal::OtherShard)?;
        let known = self.rows.get(&key::guest(producer))?;
        if known.is_none() {
            self.arm(PRODUCER_IDLE_MS, Timer::Guest(producer));
        }
        Ok(Guest { used_ms: self.head.clock_ms, ..known.unwrap_or_default() })
    }

    pub(super) fn admit(&mut self, mut permit: Permit) -> Step {
        let Producer { id, epoch } = permit.producer;
        let mut guest = self.use_guest(id)?;
        if permit.transaction <= guest.ended {
            types::mark!("late_permit_refused");
            return Err(Refusal::Taken.into());
        }
        if let Some(open) = guest.open.take() {
            // The markers of the earlier transaction are still on their way.
            require(open.transaction == permit.transaction, Refusal::Taken)?;
            permit.partitions.extend(open.partitions);
        }
        permit.partitions.sort();
        permit.partitions.dedup();
        let guest = Guest { epoch: epoch.max(guest.epoch), open: Some(permit), is_stranded: false, ..guest };
        self.rows.put(key::guest(id), &guest);
        Ok(())
    }

    pub(super) fn mark(&mut self, Markers { producer, transaction, commit, fences, .. }: Markers) -> Step {
        let mut guest = self.use_guest(producer.id)?;
        if let Some(open) = guest.open.take_if(|open| open.transaction == transaction) {
            types::mark!("guest_marked");
            self.write_markers(&open.partitions, producer, commit)?;
        } else if has_bug!(EndOvertakesGuest) {
            return Ok(());
        }
        guest.ended = guest.ended.max(transaction);
        guest.epoch = guest.epoch.max(producer.epoch.saturating_add(fences.into()));
        self.rows.put(key::guest(producer.id), &guest);
        Ok(())
    }

    /// Stops the batches of all guests in a recovery. Only shard 0 knows whether their transactions were committed, so
    /// its leader sends the markers.
    pub(super) fn strand_guests(&mut self) -> Step {
        for (key, guest) in self.rows.take(key::guest(0).onwards(0), usize::MAX)? {
            if let Some(open) = &guest.open {
                self.rows.put(
                    key,
                    &Guest { ended: guest.ended.max(open.transaction), is_stranded: true, ..guest },
                );
            }
        }
        Ok(())
    }

    /// Forgets an idle guest. A permit that it would refuse has long passed its deadline.
    pub(super) fn expire_guest(&mut self, producer: i64) -> Step {
        let Some(guest) = self.rows.get(&key::guest(producer))? else { return Ok(()) };
        if guest.open.is_none() && self.head.clock_ms >= guest.used_ms + PRODUCER_IDLE_MS {
            self.rows.delete(key::guest(producer));
        } else {
            self.arm(PRODUCER_IDLE_MS, Timer::Guest(producer));
        }
        Ok(())
    }
}
