//! The assignment of shards and slots to masters. Nodes that know the same masters and leaders compute the same map.

use std::collections::BTreeMap;

use types::{NodeId, Sharding, shard::SLOTS};

use super::masters::Master;

/// The masters, and the owner of each shard.
#[derive(Debug)]
pub(super) struct SlotMap {
    pub(super) masters: Vec<Master>,
    sharding: Sharding,
    owners: Vec<NodeId>,
}

/// Consecutive slots of one master.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct SlotRange {
    pub(super) first: u16,
    pub(super) last: u16,
    pub(super) owner: NodeId,
}

impl SlotMap {
    /// A shard belongs to its leader. Without a leader among the responding masters, another master forwards its commands.
    pub(super) fn new(
        masters: Vec<Master>,
        sharding: Sharding,
        leader: impl Fn(u32) -> Option<NodeId>,
    ) -> SlotMap {
        let up: Vec<NodeId> =
            masters.iter().filter(|master| master.is_up).map(|master| master.node).collect();
        let owner = |shard| {
            leader(shard).filter(|leader| up.contains(leader)).unwrap_or(up[shard as usize % up.len()])
        };
        let owners = (0..sharding.shards).map(owner).collect();
        SlotMap { masters, sharding, owners }
    }

    pub(super) fn owner(&self, shard: u32) -> NodeId {
        self.owners[shard as usize]
    }

    pub(super) fn shards_of(&self, node: NodeId) -> Vec<u32> {
        (0..self.sharding.shards).filter(|shard| self.owner(*shard) == node).collect()
    }

    /// All slots, in order.
    pub(super) fn ranges(&self) -> Vec<SlotRange> {
        let up = self.masters.iter().filter(|master| master.is_up);
        let spare: BTreeMap<u16, NodeId> = up.map(|master| (master.spare_slot, master.node)).collect();
        let mut ranges: Vec<SlotRange> = Vec::new();
        for slot in 0..SLOTS {
            let owner = spare.get(&slot).copied().unwrap_or(self.owner(self.sharding.shard_of_slot(slot)));
            match ranges.last_mut() {
                Some(range) if range.owner == owner => range.last = slot,
                _ => ranges.push(SlotRange { first: slot, last: slot, owner }),
            }
        }
        ranges
    }
}

#[cfg(test)]
mod tests {
    use types::contract::KeyHash;

    use super::*;

    fn ranges(leaders: &[Option<u64>]) -> Vec<(u16, u16, u64)> {
        let master = |node: u16| Master {
            node: NodeId(node.into()),
            host: String::new(),
            port: node,
            is_up: node < 3,
            spare_slot: SLOTS - 1 - node,
        };
        let sharding = Sharding { shards: leaders.len() as u32, hash: KeyHash::Slots };
        let map =
            SlotMap::new((0..4).map(master).collect(), sharding, |shard| leaders[shard as usize].map(NodeId));
        map.ranges().iter().map(|range| (range.first, range.last, range.owner.0)).collect()
    }

    #[test]
    fn each_slot_has_a_master_and_each_master_keeps_one_slot() {
        assert_eq!(ranges(&[Some(2)]), [(0, 16_381, 2), (16_382, 16_382, 1), (16_383, 16_383, 0)]);
        assert_eq!(
            ranges(&[None, Some(7), Some(2), Some(2)]),
            [(0, 4_095, 0), (4_096, 8_191, 1), (8_192, 16_381, 2), (16_382, 16_382, 1), (16_383, 16_383, 0)]
        );
    }
}
