//! Deliveries to members of a native group. A member reads an offer and its records, and then claims them. The claim
//! leases the partition, so that one member at a time processes its records, in order.
//!
//! Guarantee G-DELIVERY: a group's offset moves past a record only after the record was delivered. With `at_most_once`,
//! a group instead never receives a record twice.

use std::collections::BTreeMap;

use super::{
    Machine, Step, require,
    rows::Rows,
    schema::{Lease, Place, Progress, Timer, key},
};
use crate::{
    Answer, Bounds, ChangeResult, Contract, Delivery, Offer, Partition, Purpose, Refusal, RuleSet, batch,
};

/// Most ranges with different numbers of deliveries in a partition. Beyond it, the furthest records count as new.
pub(super) const DELIVERY_RANGES_MAX: usize = 64;

fn offer_of(bounds: Bounds, progress: &Progress) -> Offer {
    let from = progress.next().max(bounds.start);
    let (end, attempts) = progress.delivered(from);
    let (partition, until) = (progress.place.1, end.min(bounds.stable));
    // Before the first claim, the token is the stream's ID, which differs from that of a deleted stream with the same
    // name.
    let token = progress.stamp.max(progress.place.0);
    Offer { partition, token, committed: progress.next(), from, until, attempts }
}

/// Whether the last delivery says nothing against the record at `offset`: it ended before that record, or also had
/// earlier records, which were committed.
fn is_untried(progress: &Progress, offset: u64) -> bool {
    progress.claim.is_some_and(|(token, until)| until <= offset || progress.settled == Some((token, offset)))
}

/// Whether retention or a trim has removed records that the group still has to process. A group that has neither an
/// offset nor a delivery in the partition begins at its `start`.
pub(super) fn is_overtaken(progress: &Progress, contract: &Contract, start: u64) -> bool {
    contract.delivery != Delivery::AtMostOnce
        && match &progress.committed {
            Some(committed) => committed.next < start,
            None => progress.claim.is_some_and(|(_, until)| until <= start),
        }
}

impl Rows<'_> {
    /// A spread stream needs its `id`, and the bounds of the partitions that are `elsewhere`. An
    /// [overtaken](is_overtaken) group is refused with `OutOfRange`, unless another member may still commit.
    pub fn offer(
        &self,
        group: &str,
        stream: &str,
        member: &str,
        id: Option<u64>,
        elsewhere: &[(u32, Bounds)],
    ) -> Step<Answer> {
        let stream = self.stream(stream)?;
        require(id == self.is_spread(&stream)?.then_some(stream.id), Refusal::OtherShard)?;
        let elsewhere: BTreeMap<u32, Bounds> = elsewhere.iter().copied().collect();
        let group = self.native_group(group)?;
        let group = group.map_or(Ok(0), |group| group.check_kind(false).map(|()| group.id))?;
        let (mut offers, mut idle) = (Vec::new(), Vec::new());
        for partition in 0..stream.contract.partitions {
            let progress = self.progress(group, (stream.id, partition))?;
            let bounds = match elsewhere.get(&partition) {
                Some(bounds) => *bounds,
                None if self.owns(&stream, partition)? => self.log(progress.place)?.bounds(),
                None => continue,
            };
            let mut offer = offer_of(bounds, &progress);
            // A batch may have used up the attempts before the limit was set or lowered. Each record keeps one.
            if let Some(max) = stream.contract.deliveries_max().filter(|_| is_untried(&progress, offer.from))
            {
                offer.attempts = offer.attempts.min(max.saturating_sub(1));
            }
            match progress.lease {
                Some(lease) if lease.member.as_deref() != Some(member) => {}
                _ if is_overtaken(&progress, &stream.contract, bounds.start) => {
                    let Bounds { start, end, .. } = bounds;
                    return Err(Refusal::OutOfRange { offset: progress.next(), start, end }.into());
                }
                // A fetch beyond the end would be refused instead of waiting.
                _ if offer.from >= offer.until => idle.push((partition, offer.from.min(bounds.end))),
                None => offers.push(offer),
                Some(_) => {
                    offers = vec![offer];
                    break;
                }
            }
        }
        // Members that poll at the same time mostly get different partitions, and no partition starves.
        let round = self.get(&key::head())?.map_or(0, |head| head.last_id);
        let lot = batch::partition_of(
            &[member.as_bytes(), &round.to_be_bytes()].concat(),
            offers.len().max(1) as u32,
        );
        Ok(Answer::Offer {
            contract: Box::new(stream.contract),
            offer: offers.get(lot as usize).copied(),
            idle,
        })
    }

    pub fn exhausted(&self, group: &str, at: &Partition) -> Step<Answer> {
        let (stream, log) = self.any_partition(at)?;
        let progress = self.progress(self.group(group)?.id, log.place)?;
        // The last claim has read its records, whichever shard has them.
        let stable = progress.claim.map_or(0, |(_, until)| until);
        let offer = offer_of(Bounds { stable, ..log.bounds() }, &progress);
        let has_failed = offer.from < offer.until
            && progress.lease.as_ref().is_none_or(|lease| lease.member.is_none())
            && !is_untried(&progress, offer.from)
            && stream.contract.deliveries_max().is_some_and(|max| offer.attempts >= max);
        Ok(Answer::Offer {
            contract: Box::new(stream.contract),
            offer: has_failed.then_some(offer),
            idle: Vec::new(),
        })
    }
}

impl Machine<'_> {
    pub(super) fn claim(
        &mut self,
        group: &str,
        at: &Partition,
        stamp: u64,
        until: u64,
        purpose: Purpose,
    ) -> Step<ChangeResult> {
        let (stream, log) = self.rows.any_partition(at)?;
        self.rows.native_group(group)?;
        let mut progress = self.use_group(group, &stream, log.place)?;
        let bounds = match self.rows.owns(&stream, at.partition)? {
            true => log.bounds(),
            // The poll has read the records from their shard. All were delivered as often as the last one.
            false => Bounds { start: until.saturating_sub(1), stable: until, end: until, bytes: 0 },
        };
        let offer = offer_of(bounds, &progress);
        require(offer.token == stamp && offer.from < until && until <= offer.until, Refusal::Taken)?;
        let token = self.next_id();
        progress.claim = Some((token, until));
        types::planted!(let purpose = if has_bug!(CommittedAtDelivery) { Purpose::Skip } else { purpose });
        match purpose {
            Purpose::Deliver { member, lease_ms } if stream.contract.delivery != Delivery::AtMostOnce => {
                progress.deliveries.retain(|(end, _)| *end > until);
                if progress.deliveries.len() == DELIVERY_RANGES_MAX {
                    progress.deliveries.remove(0);
                }
                progress.deliveries.push((until, offer.attempts.saturating_add(1)));
                self.lease(&mut progress, Some(member), lease_ms);
            }
            Purpose::Deliver { .. } | Purpose::Skip => self.set_next(&stream, &mut progress, until)?,
            Purpose::DeadLetter(record) => {
                let target = self.rows.stream(stream.contract.dead_letter.as_ref().ok_or(Refusal::Taken)?)?;
                require(self.rules < RuleSet::Third || !self.rows.is_spread(&target)?, Refusal::OtherShard)?;
                self.append_dead_letter(&target, *record, None)?;
                self.set_next(&stream, &mut progress, until)?;
            }
        }
        self.save_progress(progress);
        Ok(ChangeResult::Claimed { token })
    }

    pub(super) fn settle(
        &mut self,
        group: &str,
        at: &Partition,
        token: u64,
        next: Option<u64>,
        retry_in_ms: Option<u64>,
    ) -> Step {
        let (stream, log) = self.rows.any_partition(at)?;
        let mut progress = self.rows.progress(self.rows.group(group)?.id, log.place)?;
        let committed = progress.next();
        let Some((_, until)) = progress.claim.filter(|(current, _)| *current == token) else {
            let is_done = |next| {
                progress.settled == Some((token, next))
                    || stream.contract.delivery == Delivery::AtMostOnce && next <= committed
            };
            return require(next.is_some_and(is_done), Refusal::Fenced);
        };
        if let Some(next) = next.filter(|next| *next > committed) {
            require(stream.contract.delivery != Delivery::ExactlyOnce, Refusal::NeedsTransaction)?;
            require(
                next <= until,
                Refusal::Invalid(format!("next is {next}, but the delivered records end at {until}")),
            )?;
            self.set_next(&stream, &mut progress, next)?;
            progress.settled = Some((token, next));
        }
        match retry_in_ms.filter(|_| progress.next() < until) {
            Some(0) => self.end_lease(&mut progress),
            Some(pause_ms) => self.lease(&mut progress, None, pause_ms),
            None => {
                let is_renewed = self.renew_lease(&mut progress);
                require(is_renewed || next.is_some(), Refusal::Fenced)?;
            }
        }
        self.save_progress(progress);
        Ok(())
    }

    fn lease(&mut self, progress: &mut Progress, member: Option<String>, lease_ms: u64) {
        self.end_lease(progress);
        let timer = self.arm(lease_ms, Timer::Lease(progress.group, progress.place));
        progress.lease = Some(Lease { member, lease_ms, timer });
    }

    /// Returns whether a member has the lease.
    pub(super) fn renew_lease(&mut self, progress: &mut Progress) -> bool {
        let Some(Lease { member: member @ Some(_), lease_ms, .. }) = progress.lease.clone() else {
            return false;
        };
        self.lease(progress, member, lease_ms);
        true
    }

    pub(super) fn end_lease(&mut self, progress: &mut Progress) {
        self.cancel(progress.lease.take().map(|lease| lease.timer));
    }

    /// Fences the last claim, and forgets the deliveries.
    pub(super) fn void_claim(&mut self, progress: &mut Progress) {
        self.end_lease(progress);
        (progress.claim, progress.settled, progress.deliveries) = (None, None, Vec::new());
    }

    /// The member can still commit until another claim fences it.
    pub(super) fn expire_lease(&mut self, group: u64, place: Place) -> Step {
        if let Some(progress) = self.rows.get(&key::progress(group, place))? {
            types::mark!("delivery_lease_ended");
            self.save_progress(Progress { lease: None, ..progress });
        }
        Ok(())
    }
}
