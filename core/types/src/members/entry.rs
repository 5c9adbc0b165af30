//! The log entry that changes a group's members, and the rules for valid members.
//!
//! The layout is in `core/keyspace/FORMAT.md`. Members have exactly one encoding, and decoding rejects all
//! other bytes.

use super::{Members, Replica, ReplicaId};
use crate::{Entry, NodeId};

/// The kind of the entry, among the kinds of commands.
pub const ENTRY_KIND: u8 = 56;
/// The format version of commands, and the kind.
const PREFIX: [u8; 2] = [1, ENTRY_KIND];
const TRUNCATED: &str = "the members are truncated";

/// Whether the data of a log entry has the kind that changes the members.
pub fn is_members_entry(data: &[u8]) -> bool {
    data.starts_with(&PREFIX)
}

impl Members {
    /// The data of a log entry that replaces the members of [`Members::index`] by these lists. Written from cluster
    /// version 7 on.
    ///
    /// # Panics
    /// If a list is longer than [`Members::check`] allows.
    pub fn to_entry(&self) -> Vec<u8> {
        let mut data = PREFIX.to_vec();
        data.extend(self.index.to_le_bytes());
        data.extend(self.topology_revision.to_le_bytes());
        for list in self.lists() {
            data.push(u8::try_from(list.len()).expect("valid members have short lists"));
            for replica in list {
                data.extend(replica.node.0.to_le_bytes());
                data.extend(replica.id.0.to_le_bytes());
            }
        }
        data
    }

    /// Decodes and checks what [`Members::to_entry`] wrote. `None` for an entry of another kind.
    pub fn from_entry(data: &[u8]) -> Option<Result<Members, &'static str>> {
        data.strip_prefix(&PREFIX).map(decode)
    }

    /// The members that an entry puts in the place of these. `None` if the entry changes nothing: it has another kind,
    /// is invalid, or replaces other members.
    pub fn after(&self, entry: &Entry) -> Option<Members> {
        let next = Members::from_entry(&entry.data)?.ok()?;
        (next.index == self.index).then_some(Members { index: entry.index, ..next })
    }

    /// Checks that a group can have these members.
    ///
    /// # Errors
    /// The violated rule.
    pub fn check(&self) -> Result<(), &'static str> {
        if self.voters.is_empty() {
            return Err("the members have no voter");
        }
        for list in self.lists() {
            if list.len() > usize::from(u8::MAX) {
                return Err("a list of members has more than 255 nodes");
            }
            if !list.is_sorted_by(|first, second| first.node < second.node) {
                return Err("a list of members is not sorted, or has a node twice");
            }
        }
        if self.voters == self.outgoing {
            return Err("a joint change has the same voters in both sets");
        }
        for (position, replica) in self.all().enumerate() {
            if replica.id.0 == 0 || replica.id == ReplicaId::UNADMITTED {
                return Err("a member has a reserved replica ID");
            }
            if self.all().take(position).any(|other| other.node == replica.node || other.id == replica.id) {
                return Err("two members have the same node number or replica ID");
            }
        }
        Ok(())
    }

    /// Checks that one entry may lead from these members to `next`: every quorum of the one meets every quorum of the
    /// other (thesis 4.3). Learners change freely.
    ///
    /// # Errors
    /// The violated rule.
    pub fn check_change(&self, next: &Members) -> Result<(), &'static str> {
        let keeps_or_leaves =
            next.voters == self.voters && (!next.is_joint() || next.outgoing == self.outgoing);
        let enters = !self.is_joint() && next.outgoing == self.voters;
        if keeps_or_leaves || enters { Ok(()) } else { Err("voters change only through a joint step") }
    }

    fn lists(&self) -> [&[Replica]; 3] {
        [&self.voters, &self.outgoing, &self.learners]
    }
}

fn decode(mut body: &[u8]) -> Result<Members, &'static str> {
    let members = Members {
        index: take_number(&mut body)?,
        topology_revision: take_number(&mut body)?,
        voters: take_list(&mut body)?,
        outgoing: take_list(&mut body)?,
        learners: take_list(&mut body)?,
    };
    if !body.is_empty() {
        return Err("bytes follow the members");
    }
    members.check()?;
    Ok(members)
}

fn take<const N: usize>(body: &mut &[u8]) -> Result<[u8; N], &'static str> {
    let (bytes, rest) = body.split_first_chunk::<N>().ok_or(TRUNCATED)?;
    *body = rest;
    Ok(*bytes)
}

fn take_number(body: &mut &[u8]) -> Result<u64, &'static str> {
    take(body).map(u64::from_le_bytes)
}

fn take_list(body: &mut &[u8]) -> Result<Vec<Replica>, &'static str> {
    let [count] = take::<1>(body)?;
    (0..count)
        .map(|_| Ok(Replica { node: NodeId(take_number(body)?), id: ReplicaId(take_number(body)?) }))
        .collect()
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};

    use super::*;

    fn founders(nodes: &[u64]) -> Vec<Replica> {
        nodes.iter().map(|node| Replica::founder(NodeId(*node))).collect()
    }

    fn members(voters: &[u64], outgoing: &[u64], learners: &[u64]) -> Members {
        let (voters, outgoing, learners) = (founders(voters), founders(outgoing), founders(learners));
        Members { index: 9, topology_revision: 4, voters, outgoing, learners }
    }

    /// Any members on four nodes. Each node is absent, a learner, or a voter of one or both sets.
    fn valid() -> impl Strategy<Value = Members> {
        let build = |roles: Vec<u8>| {
            let having = |wanted: &[u8]| -> Vec<u64> {
                (0..4).filter(|node| wanted.contains(&roles[*node as usize])).collect()
            };
            members(&having(&[1, 2]), &having(&[2, 3]), &having(&[4]))
        };
        vec(0..5_u8, 4).prop_map(build).prop_filter("valid members", |members| members.check().is_ok())
    }

    #[test]
    fn the_layout_is_fixed() {
        let number = |number: u64| number.to_le_bytes().to_vec();
        let parts = [vec![1, 56], number(9), number(4), vec![1], number(2), number(3), vec![0, 0]];
        assert_eq!(members(&[2], &[], &[]).to_entry(), parts.concat());
    }

    #[test]
    fn inconsistent_members_are_rejected() {
        let with_learner = |node, id| Members {
            learners: vec![Replica { node: NodeId(node), id: ReplicaId(id) }],
            ..members(&[0], &[], &[])
        };
        let cases = [
            (members(&[], &[0], &[1]), "no voter"),
            (members(&[1, 0], &[], &[]), "not sorted"),
            (members(&[0], &[], &[1, 1]), "a node twice"),
            (members(&[0], &[0], &[]), "both sets"),
            (members(&[0], &[1], &[1]), "the same node"),
            (with_learner(0, 7), "the same node"),
            (with_learner(1, 1), "the same node number or replica ID"),
            (with_learner(1, 0), "reserved"),
            (with_learner(1, u64::MAX), "reserved"),
        ];
        for (members, reason) in cases {
            let error = Members::from_entry(&members.to_entry()).unwrap().unwrap_err();
            assert!(error.contains(reason), "{members:?}: {error}");
        }
    }

    #[test]
    fn an_entry_replaces_only_the_members_that_it_names() {
        let (current, next) = (members(&[0], &[], &[]), members(&[0], &[], &[1]));
        let entry = Entry { index: 12, term: 2, data: next.to_entry().into() };
        let changed = current.after(&entry).unwrap();
        assert_eq!(changed, Members { index: 12, ..next });
        assert_eq!(changed.after(&entry), None);
    }

    proptest! {
        #[test]
        fn members_have_one_encoding(members in valid(), at in any::<usize>(), byte in any::<u8>()) {
            let mut data = members.to_entry();
            prop_assert_eq!(Members::from_entry(&data), Some(Ok(members)));
            let at = 2 + at % (data.len() - 2);
            prop_assert_eq!(Members::from_entry(&data[..at]), Some(Err(TRUNCATED)));
            prop_assert!(Members::from_entry(&[&data[..], &[byte]].concat()).unwrap().is_err());
            data[at] = byte;
            if let Some(Ok(damaged)) = Members::from_entry(&data) {
                prop_assert_eq!(damaged.to_entry(), data);
            }
        }

        #[test]
        fn quorums_meet_across_an_allowed_change(current in valid(), nexts in vec(valid(), 20)) {
            for next in nexts.iter().filter(|next| current.check_change(next).is_ok()) {
                for side in 0..16_u64 {
                    let is_inside = |node: NodeId| (side >> node.0) & 1 == 1;
                    prop_assert!(!(current.is_quorum(is_inside) && next.is_quorum(|node| !is_inside(node))));
                }
            }
        }
    }
}
