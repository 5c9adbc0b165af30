//! The meta group's rows about lost writes.
//!
//! - `lost/`, group, term and index (8 bytes each, big-endian): one write that its leader may have acknowledged before
//!   it was committed, and whose entry is about to leave that leader's log.
//! - `lost-bound/`, group and term: a bound of the writes that may be lost, while they are not known exactly.
//! - `lost-more/`, group, term and node: a count of the writes beyond [`LOST_WRITES_MAX`].
//! - `lost-recovery/`, group and number: the risks that a recovery or the removal of a lost disk stated for a keyspace.

use keyspace::{KeyRange, prefix_range};
use prost::Message;
use types::{GroupId, NodeId, Replica, ReplicaId};

use crate::api::lost_writes::{LostBound, LostItem, LostWrite, RecoveryRisks, UnlistedLosses};

const LOST: &[u8] = b"lost/";
const BOUND: &[u8] = b"lost-bound/";
const MORE: &[u8] = b"lost-more/";
const RECOVERY: &[u8] = b"lost-recovery/";

/// Distance between an item's group in a backup and after the restore. No cluster reaches such a group, so no leader
/// decides or removes a restored item, and it takes the place of no other item.
const RESTORED_GROUPS: u64 = 1 << 44;
/// End of the groups that an item may have in a backup.
const GROUPS_END: u64 = 1 << 53;

/// Most lost writes that are listed one by one, in the whole cluster. Further writes are counted.
pub const LOST_WRITES_MAX: usize = 10_000;

#[derive(Clone, PartialEq, Message)]
struct WriteRow {
    #[prost(string, tag = "1")]
    keyspace: String,
    #[prost(uint64, tag = "2")]
    leader: u64,
    #[prost(bytes = "vec", tag = "3")]
    key: Vec<u8>,
    #[prost(bool, tag = "4")]
    deletes: bool,
    #[prost(uint64, tag = "5")]
    wall_ms: u64,
    #[prost(string, tag = "6")]
    client: String,
    #[prost(string, tag = "7")]
    request_id: String,
    #[prost(bool, tag = "8")]
    acknowledged: bool,
    #[prost(bool, tag = "9")]
    decided: bool,
}

#[derive(Clone, PartialEq, Message)]
struct BoundRow {
    #[prost(string, tag = "1")]
    keyspace: String,
    #[prost(uint64, tag = "2")]
    after_index: u64,
    #[prost(uint64, repeated, tag = "3")]
    nodes: Vec<u64>,
    #[prost(uint64, tag = "4")]
    since_wall_ms: u64,
    #[prost(uint64, tag = "5")]
    elected_wall_ms: u64,
    /// The replica IDs of `nodes`, in the form of [`ReplicaId::to_field`]. Empty if all are founders.
    #[prost(uint64, repeated, tag = "6")]
    replicas: Vec<u64>,
}

#[derive(Clone, PartialEq, Message)]
struct MoreRow {
    #[prost(string, tag = "1")]
    keyspace: String,
    #[prost(uint64, tag = "2")]
    writes: u64,
}

#[derive(Clone, PartialEq, Message)]
struct RecoveryRow {
    #[prost(string, tag = "1")]
    keyspace: String,
    #[prost(uint64, repeated, tag = "2")]
    nodes: Vec<u64>,
    #[prost(uint64, tag = "3")]
    wall_ms: u64,
    #[prost(string, repeated, tag = "4")]
    risks: Vec<String>,
}

/// The rows of all lost writes, without bounds and counts.
pub(crate) fn all_writes() -> KeyRange {
    prefix_range(LOST)
}

/// The rows of everything that is listed.
pub(crate) fn everything() -> KeyRange {
    let end = prefix_range(MORE).end;
    KeyRange { start: BOUND.to_vec(), end: end.max(prefix_range(LOST).end) }
}

/// The rows of a group's bounds.
pub(crate) fn bounds_of(group: GroupId) -> KeyRange {
    prefix_range(&[BOUND, &group.0.to_be_bytes()].concat())
}

/// The replicas that the row of a bound names; none if the row is damaged.
pub(crate) fn replicas_of_bound(value: &[u8]) -> Vec<Replica> {
    let row = BoundRow::decode(value).unwrap_or_default();
    let fields = row.replicas.into_iter().chain(std::iter::repeat(0));
    let nodes = row.nodes.into_iter().map(NodeId).zip(fields);
    nodes.map(|(node, field)| Replica { node, id: ReplicaId::from_field(field, node) }).collect()
}

/// Whether a row of the meta group is about lost writes.
pub(crate) fn is_about_lost(key: &[u8]) -> bool {
    [LOST, BOUND, MORE, RECOVERY].iter().any(|prefix| key.starts_with(prefix))
}

fn numbers<const N: usize>(rest: &[u8]) -> Option<[u64; N]> {
    let (numbers, left) = rest.as_chunks::<8>();
    let numbers: &[[u8; 8]; N] = numbers.try_into().ok()?;
    left.is_empty().then(|| numbers.map(u64::from_be_bytes))
}

impl LostWrite {
    /// Decodes a row from the rest of its key and its value.
    fn decode(rest: &[u8], value: &[u8]) -> Option<LostWrite> {
        let [group, term, index] = numbers(rest)?;
        let row = WriteRow::decode(value).ok()?;
        Some(LostWrite {
            group: GroupId(group),
            term,
            index,
            keyspace: row.keyspace,
            leader: NodeId(row.leader),
            key: row.key,
            deletes: row.deletes,
            wall_ms: row.wall_ms,
            client: row.client,
            request_id: row.request_id,
            acknowledged: row.acknowledged,
            decided: row.decided,
        })
    }

    /// Key of the item's row.
    pub(crate) fn row_key(&self) -> Vec<u8> {
        [LOST, &[self.group.0, self.term, self.index].map(u64::to_be_bytes).concat()].concat()
    }

    /// The row's value.
    pub(crate) fn row_value(&self) -> Vec<u8> {
        let row = WriteRow {
            keyspace: self.keyspace.clone(),
            leader: self.leader.0,
            key: self.key.clone(),
            deletes: self.deletes,
            wall_ms: self.wall_ms,
            client: self.client.clone(),
            request_id: self.request_id.clone(),
            acknowledged: self.acknowledged,
            decided: self.decided,
        };
        row.encode_to_vec()
    }
}

impl LostBound {
    pub(crate) fn row_key(&self) -> Vec<u8> {
        [BOUND, &[self.group.0, self.term].map(u64::to_be_bytes).concat()].concat()
    }

    /// The row's value. `replicas` are those of the bound's nodes, in the same order.
    pub(crate) fn row_value(&self, replicas: &[Replica]) -> Vec<u8> {
        let fields: Vec<u64> = replicas.iter().map(|replica| replica.id.to_field(replica.node)).collect();
        let row = BoundRow {
            keyspace: self.keyspace.clone(),
            after_index: self.after_index,
            nodes: self.nodes.iter().map(|node| node.0).collect(),
            since_wall_ms: self.since_wall_ms,
            elected_wall_ms: self.elected_wall_ms,
            replicas: if fields.iter().all(|field| *field == 0) { Vec::new() } else { fields },
        };
        row.encode_to_vec()
    }
}

impl UnlistedLosses {
    pub(crate) fn row_key(&self) -> Vec<u8> {
        [MORE, &[self.group.0, self.term, self.leader.0].map(u64::to_be_bytes).concat()].concat()
    }

    pub(crate) fn row_value(&self) -> Vec<u8> {
        MoreRow { keyspace: self.keyspace.clone(), writes: self.writes }.encode_to_vec()
    }
}

impl RecoveryRisks {
    pub(crate) fn row_key(&self) -> Vec<u8> {
        [RECOVERY, &[self.group.0, self.number].map(u64::to_be_bytes).concat()].concat()
    }

    pub(crate) fn row_value(&self) -> Vec<u8> {
        let (keyspace, risks) = (self.keyspace.clone(), self.risks.clone());
        let nodes = self.nodes.iter().map(|node| node.0).collect();
        RecoveryRow { keyspace, nodes, wall_ms: self.wall_ms, risks }.encode_to_vec()
    }
}

impl LostItem {
    /// Decodes a row; `None` for a row that is about something else, or damaged.
    pub(crate) fn decode(key: &[u8], value: &[u8]) -> Option<LostItem> {
        if let Some(rest) = key.strip_prefix(LOST) {
            return LostWrite::decode(rest, value).map(LostItem::Write);
        }
        if let Some(rest) = key.strip_prefix(RECOVERY) {
            let [group, number] = numbers(rest)?;
            let RecoveryRow { keyspace, nodes, wall_ms, risks } = RecoveryRow::decode(value).ok()?;
            let (group, nodes) = (GroupId(group), nodes.into_iter().map(NodeId).collect());
            return Some(LostItem::Recovery(RecoveryRisks {
                group,
                keyspace,
                number,
                nodes,
                wall_ms,
                risks,
            }));
        }
        if let Some(rest) = key.strip_prefix(BOUND) {
            let [group, term] = numbers(rest)?;
            let row = BoundRow::decode(value).ok()?;
            return Some(LostItem::Bound(LostBound {
                group: GroupId(group),
                keyspace: row.keyspace,
                term,
                after_index: row.after_index,
                nodes: row.nodes.into_iter().map(NodeId).collect(),
                since_wall_ms: row.since_wall_ms,
                elected_wall_ms: row.elected_wall_ms,
            }));
        }
        let [group, term, leader] = numbers(key.strip_prefix(MORE)?)?;
        let row = MoreRow::decode(value).ok()?;
        let (group, leader) = (GroupId(group), NodeId(leader));
        Some(LostItem::More(UnlistedLosses {
            group,
            keyspace: row.keyspace,
            term,
            leader,
            writes: row.writes,
        }))
    }

    /// Name for acknowledging the item: `write-`, `bound-` or `more-`, then the numbers of its row.
    pub fn id(&self) -> String {
        match self {
            LostItem::Write(at) => format!("write-{}-{}-{}", at.group, at.term, at.index),
            LostItem::Bound(at) => format!("bound-{}-{}", at.group, at.term),
            LostItem::Recovery(at) => format!("recovery-{}-{}", at.group, at.number),
            LostItem::More(at) => format!("more-{}-{}-{}", at.group, at.term, at.leader),
        }
    }

    /// The item's fields other than those of its [`LostItem::id`], as a backup has them.
    pub fn saved(&self) -> Vec<u8> {
        match self {
            LostItem::Write(write) => write.row_value(),
            LostItem::Bound(bound) => bound.row_value(&[]),
            LostItem::More(more) => more.row_value(),
            LostItem::Recovery(risks) => risks.row_value(),
        }
    }

    /// Decodes an item of a backup; `None` if it is damaged.
    pub fn from_saved(id: &str, saved: &[u8]) -> Option<LostItem> {
        let mut item = LostItem::decode(&LostItem::row_of(id)?, saved)?;
        (item.group_mut().0 < GROUPS_END).then_some(item)
    }

    /// The item as a restore lists it. The log that could decide a write is gone, so the write counts as lost.
    pub fn restored(mut self) -> LostItem {
        let group = self.group_mut();
        *group = GroupId(group.0.saturating_add(RESTORED_GROUPS));
        if let LostItem::Write(write) = &mut self {
            write.decided = true;
        }
        self
    }

    fn group_mut(&mut self) -> &mut GroupId {
        match self {
            LostItem::Write(LostWrite { group, .. })
            | LostItem::Bound(LostBound { group, .. })
            | LostItem::More(UnlistedLosses { group, .. })
            | LostItem::Recovery(RecoveryRisks { group, .. }) => group,
        }
    }

    /// The row of an item's name; `None` if the name is invalid.
    pub(crate) fn row_of(id: &str) -> Option<Vec<u8>> {
        let (kind, rest) = id.split_once('-')?;
        let (prefix, count) = match kind {
            "write" => (LOST, 3),
            "bound" => (BOUND, 2),
            "recovery" => (RECOVERY, 2),
            "more" => (MORE, 3),
            _ => return None,
        };
        let numbers: Vec<u64> = rest.split('-').map(str::parse).collect::<Result<_, _>>().ok()?;
        let row =
            [prefix, &numbers.iter().flat_map(|number| number.to_be_bytes()).collect::<Vec<_>>()].concat();
        (numbers.len() == count).then_some(row)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_says_what_was_put_into_it() {
        let write = LostWrite {
            group: GroupId(64),
            term: 3,
            index: 17,
            keyspace: "fast".into(),
            leader: NodeId(2),
            key: b"k".to_vec(),
            deletes: false,
            wall_ms: 5,
            client: "c".into(),
            request_id: "r".into(),
            acknowledged: true,
            decided: false,
        };
        let bound = LostBound {
            group: GroupId(64),
            keyspace: "fast".into(),
            term: 4,
            after_index: 16,
            nodes: vec![NodeId(2)],
            since_wall_ms: 1,
            elected_wall_ms: 2,
        };
        let more = UnlistedLosses {
            group: GroupId(64),
            keyspace: "fast".into(),
            term: 3,
            leader: NodeId(2),
            writes: 9,
        };
        let (keyspace, risks) = ("fast".into(), vec!["writes after revision 7 may be lost".into()]);
        let recovery = RecoveryRisks {
            group: GroupId(64),
            keyspace,
            number: 8,
            nodes: vec![NodeId(1)],
            wall_ms: 5,
            risks,
        };
        for id in [ReplicaId::of_founder(NodeId(2)), ReplicaId(9)] {
            let replicas = [Replica { node: NodeId(2), id }];
            assert_eq!(replicas_of_bound(&bound.row_value(&replicas)), replicas);
        }
        let rows = [
            (write.row_key(), write.row_value(), LostItem::Write(write)),
            (bound.row_key(), bound.row_value(&[Replica::founder(NodeId(2))]), LostItem::Bound(bound)),
            (more.row_key(), more.row_value(), LostItem::More(more)),
            (recovery.row_key(), recovery.row_value(), LostItem::Recovery(recovery)),
        ];
        let all = everything();
        for (key, value, item) in rows {
            assert_eq!(LostItem::decode(&key, &value).as_ref(), Some(&item));
            assert_eq!(LostItem::row_of(&item.id()), Some(key.clone()));
            assert!(all.start <= key && Some(&key) < all.end.as_ref(), "{}", item.id());
            assert!(is_about_lost(&key));
            assert_eq!(LostItem::from_saved(&item.id(), &item.saved()).as_ref(), Some(&item));
            assert_ne!(item.clone().restored().id(), item.id());
        }
        for bad in ["", "write", "write-1-2", "write-1-2-3-4", "bound-1-2-3", "other-1-2-3", "more-1-2-x"] {
            assert_eq!(LostItem::row_of(bad), None, "{bad}");
        }
        assert_eq!(LostItem::decode(b"keyspaces/x", b""), None);
        assert_eq!(LostItem::decode(b"lost/x", b""), None);
    }
}
