//! Elections: etcd's `v3election`, over the keys of its clients' recipes; see [`super::lock`].

use keyspace::{
    Compare, Keys, LeaseQuery, LockHolder, LockWait, PutLease, PutValue, Relation, Target, Txn, TxnOp,
    lease::lock_key,
};
use types::LeaseId;

use super::{
    error::{Code, Refused},
    item::{lease, lease_shown},
    pb::v3electionpb::LeaderKey,
    revision::shown,
};

/// Error if there is no leader (`concurrency.ErrElectionNoLeader`).
pub const NO_LEADER: Refused = Refused::known(Code::Unknown, "election: no leader");
/// Error if the caller does not lead, or no longer leads (`concurrency.ErrElectionNotLeader`).
pub const NOT_LEADER: Refused = Refused::known(Code::Unknown, "election: not leader");
/// Error if the request does not identify the caller (`v3election.ErrMissingLeaderKey`).
pub const MISSING_LEADER_KEY: Refused = Refused::known(Code::Unknown, "\"leader\" field must be provided");

/// Query for the current leader.
pub fn leader(name: &[u8]) -> LeaseQuery {
    LeaseQuery::Lock { name: name.to_vec(), wait: LockWait::No }
}

/// Query that waits until there is a leader.
pub fn any_leader(name: &[u8]) -> LeaseQuery {
    LeaseQuery::Lock { name: name.to_vec(), wait: LockWait::Change { token: 0, mod_revision: 0 } }
}

/// The key of a leader.
pub fn key_of(name: &[u8], holder: &LockHolder) -> Vec<u8> {
    lock_key(name, holder.lease)
}

/// Proof of leadership that the winner presents when it proclaims or resigns.
pub fn leader_key(name: &[u8], lease: LeaseId, token: u64) -> LeaderKey {
    LeaderKey {
        name: name.to_vec().into(),
        key: lock_key(name, lease).into(),
        rev: shown(token),
        lease: lease_shown(lease),
    }
}

/// Sets the value of a leader's key if it still exists. The key keeps its lease.
pub fn proclaim(leader: &LeaderKey, value: Vec<u8>) -> Txn {
    let lease = lease(leader.lease).map_or(PutLease::Keep, |lease| PutLease::Given(Some(lease)));
    let (key, value) = (leader.key.to_vec(), PutValue::Given(value));
    in_place(leader, TxnOp::Put { key, value, lease, prev: false })
}

/// Deletes a candidate's key if it still exists.
pub fn resign(leader: &LeaderKey) -> Txn {
    in_place(leader, TxnOp::delete(Keys::One(leader.key.to_vec())))
}

fn in_place(leader: &LeaderKey, then: TxnOp) -> Txn {
    // 0 stands for a key that does not exist, on both sides. No key was created at etcd's revision 1 or before.
    let made = match leader.rev {
        0 => 0,
        rev => u64::try_from(rev).ok().filter(|rev| *rev > 1).map_or(u64::MAX, |rev| rev - 1),
    };
    let compare = Compare {
        keys: Keys::One(leader.key.to_vec()),
        target: Target::CreateRevision(made),
        relation: Relation::Equal,
    };
    Txn { compares: vec![compare], then: vec![then], otherwise: Vec::new() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leader_is_known_by_its_keys_creation() {
        let leader = leader_key(b"boss", LeaseId(0xab), 7);
        assert_eq!((&leader.key[..], leader.rev, leader.lease), (&b"boss/ab"[..], 8, 0xab));
        for (rev, made) in [(0, 0), (1, u64::MAX), (-3, u64::MAX), (2, 1)] {
            let txn = resign(&LeaderKey { rev, ..leader.clone() });
            assert_eq!(txn.compares[0].target, Target::CreateRevision(made), "{rev}");
        }
        let txn = resign(&leader);
        assert_eq!(txn.compares[0].target, Target::CreateRevision(7));
        assert_eq!(txn.then, [TxnOp::delete(Keys::One(b"boss/ab".to_vec()))]);
        let TxnOp::Put { lease, .. } = &proclaim(&leader, b"v".to_vec()).then[0] else { panic!("a put") };
        assert_eq!(*lease, PutLease::Given(Some(LeaseId(0xab))));
        let unnamed = LeaderKey { lease: 0, ..leader };
        let TxnOp::Put { lease, .. } = &proclaim(&unnamed, b"v".to_vec()).then[0] else { panic!("a put") };
        assert_eq!(*lease, PutLease::Keep);
    }
}
