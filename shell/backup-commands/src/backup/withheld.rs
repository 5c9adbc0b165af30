//! Withholds the reservations whose spends a backup may lack.
//!
//! The nodes return each restored reservation to its counter. If the holder had spent from it unseen, the counter would
//! then be too high. Such a reservation is therefore restored only with the amount that the backup's pending spends and
//! releases take. The rest stays subtracted from the counter, until an operator returns it.

use std::collections::{BTreeMap, BTreeSet};

use backup::{
    KeyspaceContent, Kind, Section, SectionBuilder,
    state_records::{PendingWrite, ProvisionalEnd, Reservation},
};
use cli_support::output::readable;
use keyspace::provisional::Write;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode};
use serde_json::{Value, json};

/// Bytes of a key that are escaped in a command. The shell and the parser of options interpret no other byte.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'/').remove(b'.').remove(b'_').remove(b':').remove(b'-');

/// A keyspace's pending spends and releases.
#[derive(Default)]
pub struct PendingDraws {
    /// The sum for each reservation: by counter, node and disk.
    sums: BTreeMap<(Vec<u8>, u64, u64), u64>,
    /// The disks whose pending writes the backup has. A disk has another random number in each shard.
    disks: BTreeSet<u64>,
}

/// The part of a reservation that did not return to its counter.
pub struct WithheldAmount {
    /// The keyspace's name in the target cluster.
    pub keyspace: String,
    key: Vec<u8>,
    node: u64,
    amount: u64,
    /// Whether the operator has dropped the reservation.
    is_dropped: bool,
}

impl PendingDraws {
    /// Adds a section of pending writes. The nodes reject the writes that cannot be read here.
    pub fn add(&mut self, section: &Section) {
        let records = section.records::<PendingWrite>().flatten();
        for write in records.filter_map(|pending| Write::decode(&pending.write).ok()) {
            if let Some(draw) = write.draw {
                let sum = self.sums.entry((write.key().to_vec(), write.id.node.0, draw.disk)).or_default();
                *sum = sum.saturating_add(draw.amount);
            }
        }
    }

    /// Adds the section that ends a shard's pending writes.
    pub fn add_disks(&mut self, section: &Section) {
        self.disks.extend(section.records::<ProvisionalEnd>().flatten().flat_map(|end| end.disks));
    }

    /// Splits a section of reservations into the sections to restore, and the amounts to withhold from `keyspace`.
    /// `has_reconciled` says whether the backup has all reconciled spends of a node.
    pub fn split(
        &self,
        section: &Section,
        keyspace: &str,
        has_reconciled: impl Fn(u64) -> bool,
    ) -> (Vec<Section>, Vec<WithheldAmount>) {
        let (mut filling, mut sections, mut withheld) =
            (SectionBuilder::new(Kind::Reservations), Vec::new(), Vec::new());
        for mut reservation in section.records::<Reservation>().flatten() {
            let (key, node) = (reservation.key.clone(), reservation.node);
            let drawn = self.sums.get(&(key.clone(), node, reservation.disk)).copied().unwrap_or(0);
            let has_spends = self.disks.contains(&reservation.disk) && has_reconciled(node);
            if drawn < reservation.remaining && !has_spends {
                let amount = reservation.remaining - drawn;
                withheld.push(WithheldAmount {
                    keyspace: keyspace.to_owned(),
                    key,
                    node,
                    amount,
                    is_dropped: false,
                });
                reservation.remaining = drawn;
            }
            if reservation.remaining > 0 {
                sections.extend(filling.push(&reservation));
            }
        }
        sections.extend(filling.finish());
        (sections, withheld)
    }

    /// The amounts of a section of reservations that is not restored.
    pub fn dropped(&self, section: &Section, keyspace: &str) -> Vec<WithheldAmount> {
        let (_, amounts) = self.split(section, keyspace, |_| false);
        amounts.into_iter().map(|amount| WithheldAmount { is_dropped: true, ..amount }).collect()
    }
}

/// Whether a shard's copy has all spends that are no longer pending on a node. A copy without a majority may lack some.
pub fn has_reconciled_spends(content: &KeyspaceContent, shard: u32, node: u64) -> bool {
    content.shards.iter().any(|copy| copy.shard == shard && (copy.local.is_none() || copy.node == node))
}

impl WithheldAmount {
    /// The command that returns the whole amount.
    fn command(&self) -> String {
        let mut key = percent_encode(&self.key, ESCAPED).to_string();
        if key.starts_with('-') {
            key.replace_range(..1, "%2D");
        }
        let percent = if key.contains('%') { " --percent" } else { "" };
        format!("quorate value incr {key} {}{percent} --keyspace {}", self.amount, self.keyspace)
    }

    /// A sentence with the counter, the amount and the command.
    pub fn note(&self) -> String {
        let WithheldAmount { keyspace, key, node, amount, is_dropped } = self;
        let cause = if *is_dropped { "--drop omits the reservation" } else { "the backup may lack spends" };
        format!(
            "keyspace {keyspace}: an amount of {amount} was not returned to the counter {}, since {cause} of \
             node {node}; `{}` returns it, so first subtract the missing spends from that number",
            readable(key),
            self.command()
        )
    }

    /// An item of the field `withheld`.
    pub fn json(&self) -> Value {
        json!({
            "keyspace": self.keyspace, "key": readable(&self.key), "node": self.node, "amount": self.amount,
            "command": self.command(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_passes_any_key_through_a_shell() {
        let command = |key: &[u8]| {
            WithheldAmount {
                keyspace: "stock".to_owned(),
                key: key.to_vec(),
                node: 2,
                amount: 7,
                is_dropped: false,
            }
            .command()
        };
        assert_eq!(command(b"pens/red-1"), "quorate value incr pens/red-1 7 --keyspace stock");
        assert_eq!(command(b"-a $b\0"), "quorate value incr %2Da%20%24b%00 7 --percent --keyspace stock");
    }
}
