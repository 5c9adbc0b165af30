//! Writes that are acknowledged before they are committed, and the list of lost writes.
//!
//! Guarantee G-LOST, checked from outside: after all faults are healed, each write that was acknowledged as being
//! on its leader's disk is in the committed history or on the list. No listed write is in the history, and no write
//! is listed that no disk ever had. Writes of a deleted keyspace are exempt.

use std::collections::{BTreeMap, BTreeSet};

use keyspace::{Command, Expect};
use node::{
    Op,
    lost_writes::{LostItem, LostWrite},
};
use types::{GroupId, Receipt, contract::Ack};

use crate::{
    checks::{invariants::CheckOutcome, oracle::Oracle},
    clients::ClientOp,
    machine::host::Host,
    world::{dice::Dice, failure::Violation},
};

/// Number of keys with writes that may be acknowledged early. No history contains these keys.
const KEYS: u64 = 4;

/// Draws a write that may be acknowledged before it is committed, on a key without other operations.
pub(crate) fn client_op(dice: &mut Dice, value: String) -> ClientOp {
    let key = format!("early{}", dice.below(KEYS));
    ClientOp::Early { key, value, ack: if dice.chance(250) { Ack::None } else { Ack::Leader } }
}

pub(crate) fn op(key: &str, value: &str) -> Op {
    let (key, value) = (key.as_bytes().to_vec(), value.as_bytes().to_vec());
    Op::Command(Command::Put { key, value, expect: Expect::Anything, lease: None })
}

/// Writes acknowledged before they were committed, and what became of them.
#[derive(Debug, Default)]
pub(crate) struct EarlyWrites {
    acknowledged: Vec<String>,
    /// Number of acknowledged writes that are lost.
    pub lost: u64,
    /// Number of lost writes that were on a lost disk, or on a disk that lost them.
    pub forgotten: u64,
    /// Number of writes on the list of lost writes at the end.
    pub listed: u64,
}

impl EarlyWrites {
    /// Records a write that was acknowledged before it was applied, and checks its receipt.
    ///
    /// # Errors
    /// If the receipt claims more than the disks hold.
    pub fn on_accepted(
        &mut self,
        oracle: &Oracle,
        hosts: &[Host],
        (value, ack): (&str, Ack),
        receipt: &Receipt,
    ) -> Result<(), Violation> {
        let acks = receipt.acks;
        let required = u32::from(ack == Ack::Leader);
        let modest = receipt.revision.is_none()
            && receipt.delivered == types::Guarantee::Eventual
            && acks.required == required
            // A deposed leader may know only members from long ago.
            && oracle.membership.all_members().any(|members| members.voter_count() == acks.of)
            && acks.got >= required;
        if !modest {
            return Err(Violation::safety("receipt_is_enough", format!("{ack}: {receipt:?}")));
        }
        if ack != Ack::Leader {
            return Ok(());
        }
        self.acknowledged.push(value.to_owned());
        let places = oracle.places(value.as_bytes());
        let holders = |(group, index, term): &(GroupId, u64, u64)| {
            let had = |host: &Host| host.held_before_erasure(*group, *index, *term);
            hosts.iter().filter(|host| host.durable.holds(*group, *index, *term) || had(host)).count()
        };
        let held = places.iter().map(holders).max().unwrap_or(0);
        if oracle.look_inside && held < acks.durable.max(1) as usize {
            return Err(Violation::safety(
                "receipt_is_true",
                format!("{held} disks have the write at {places:?}: {receipt:?}"),
            ));
        }
        Ok(())
    }

    /// Checks the list of lost writes after all faults are healed.
    ///
    /// # Errors
    /// If the list lacks a lost write, or names a write that is not lost. If nodes have changed, also if no bound
    /// covers a write of a lost disk.
    pub fn check_list(
        &mut self,
        oracle: &Oracle,
        hosts: &[Host],
        listed: &[LostItem],
        living: &BTreeSet<GroupId>,
    ) -> Result<(), Violation> {
        let writes = listed.iter().filter_map(|item| match item {
            LostItem::Write(write) => Some(((write.group, write.index, write.term), write)),
            LostItem::Bound(_) | LostItem::More(_) | LostItem::Recovery(_) => None,
        });
        let writes: BTreeMap<(GroupId, u64, u64), &LostWrite> = writes.collect();
        let counted: BTreeSet<(GroupId, u64)> = listed
            .iter()
            .filter_map(|item| match item {
                LostItem::More(more) => Some((more.group, more.term)),
                _ => None,
            })
            .collect();
        self.listed = writes.len() as u64;
        for value in &self.acknowledged {
            let places = oracle.places(value.as_bytes());
            let committed = |(group, index, term): &(GroupId, u64, u64)| {
                oracle.committed_term(*group, *index) == Some(*term)
            };
            // The writes of a deleted keyspace are deleted with it and need not be listed.
            let deleted = !places.is_empty() && places.iter().all(|(group, ..)| !living.contains(group));
            if deleted || places.iter().any(committed) {
                continue;
            }
            self.lost += 1;
            let known = |place: &(GroupId, u64, u64)| {
                writes.contains_key(place) || counted.contains(&(place.0, place.2))
            };
            // A node that lost its data cannot list the writes in it.
            let forgotten = |(group, index, term): &(GroupId, u64, u64)| {
                hosts.iter().any(|host| host.lost(*group, *index, *term))
            };
            if places.iter().any(forgotten) {
                self.forgotten += 1;
                let covers = |item: &LostItem| match item {
                    LostItem::Bound(bound) => places.iter().any(|place| place.0 == bound.group),
                    _ => false,
                };
                let has_changed = oracle.membership.newest().revision > 0;
                if has_changed && !places.iter().any(known) && !listed.iter().any(covers) {
                    let message =
                        format!("{value:.20} at {places:?} was lost with a disk, and no bound is listed");
                    Err(Violation::safety("drained_loses_nothing", message)).unless_left_out()?;
                }
                continue;
            }
            if !places.iter().any(known) {
                let message =
                    format!("{value:.20} was acknowledged, and is neither committed nor listed: {places:?}");
                Err(Violation::safety("lost_writes_are_listed", message)).unless_left_out()?;
            }
        }
        for ((group, index, term), write) in writes {
            let committed = oracle.committed_term(group, index) == Some(term);
            if (committed && write.decided) || !oracle.was_in_a_log(group, index, term) {
                let message = format!("committed: {committed}, listed as {write:?}");
                Err(Violation::safety("listed_writes_are_lost", message)).unless_left_out()?;
            }
        }
        Ok(())
    }
}
