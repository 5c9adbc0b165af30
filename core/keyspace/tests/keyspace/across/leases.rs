//! Guests, fences of other shards, and the stored names of locks.

use keyspace::{
    Command, Effect, Fence, LeaseCommand, LeaseOutcome, Outcome, PutLease, PutValue, Txn, TxnOp,
    lease::{self, GuestCommand, client_lock_name, lock_key, stored_lock_name},
    prefix_range,
};
use types::{LeaseId, Sharding, limits::SMALL_LEASE_KEYS_MAX};

use super::{Shards, grant, group, put};

/// A lease whose home is the first of three shards.
const ID: LeaseId = LeaseId(3);

fn admit(guests: u64) -> Command {
    GuestCommand::Admit { id: ID, guests, ttl_ms: 1_000 }.into()
}

fn end(guests: u64) -> Command {
    GuestCommand::End { id: ID, guests, within: None, expiry: None }.into()
}

fn with_guests(guests: u64) -> Shards {
    let mut shards = Shards::new(3);
    shards.run(&grant(ID), None);
    shards.run(&admit(guests), None);
    shards
}

#[test]
fn a_lease_ends_only_with_all_its_guests() {
    let mut shards = with_guests(0b010);
    let keys = [0, 1, 2].map(|shard| shards.key("a", shard));
    let early = shards.run(&put(&keys[2], "", Some(ID)), Some("k"));
    assert!(matches!(early, Outcome::Lease(LeaseOutcome::NotFound { .. })));
    shards.run(&admit(0b100), None);
    for key in &keys {
        assert!(matches!(shards.run(&put(key, "", Some(ID)), Some("k")), Outcome::Put { .. }));
    }
    assert_eq!([0, 1, 2].map(|shard| lease::count(shards.rows(shard), group(shard)).unwrap()), [1, 0, 0]);
    let revoke = Command::Lease(LeaseCommand::Revoke { id: ID });
    for command in [&revoke, &end(0b010)] {
        assert!(matches!(
            shards.run(command, Some("end")),
            Outcome::Lease(LeaseOutcome::HasGuests { guests: 0b110, .. })
        ));
    }
    let evicted = shards.run(&GuestCommand::Evict { id: ID, guests: 0b110 }.into(), None);
    assert!(matches!(evicted, Outcome::Lease(LeaseOutcome::Exists { .. })));
    let ended = shards.run(&end(0b110), Some("end"));
    assert!(matches!(ended, Outcome::Lease(LeaseOutcome::Ended { keys: 3, .. })));
    assert_eq!(shards.run(&revoke, Some("end")), ended);
    assert!(matches!(shards.run(&admit(0b110), None), Outcome::Lease(LeaseOutcome::NotFound { .. })));
    for (shard, key) in (0..).zip(keys) {
        assert_eq!(
            (shards.get(&key), lease::record(shards.rows(shard), group(shard), ID).unwrap()),
            (None, None)
        );
    }
}

#[test]
fn each_guest_checks_the_callers_grants() {
    let mut shards = with_guests(0b010);
    let keys = [shards.key("own/", 0), shards.key("other/", 1)];
    keys.iter().for_each(|key| drop(shards.run(&put(key, "", Some(ID)), None)));
    let within = Some(vec![prefix_range(b"own/")]);
    let outcome = shards.run(&GuestCommand::End { id: ID, guests: 0b010, within, expiry: None }.into(), None);
    assert!(matches!(outcome, Outcome::Lease(LeaseOutcome::Forbidden { .. })));
    assert!(keys.iter().all(|key| shards.get(key).is_some()));
}

#[test]
fn a_lease_ends_before_or_after_a_fenced_write() {
    let mut shards = with_guests(0b010);
    let name = stored_lock_name(&shards.key("job", 1), shards.sharding);
    let enter = LeaseCommand::Enter { name: name.clone(), lease: ID, value: None, leaves_gap: true };
    let fence = Fence { name, token: shards.run(&Command::Lease(enter), None).revision() };
    let write = put(&shards.key("a", 2), "", None);
    let fenced = shards.prepare(&write, Some(&fence)).unwrap();
    assert!(shards.prepare(&end(0b010), None).is_none());
    assert!(matches!(shards.commit(&fenced, None), Outcome::Put { revision: 1, .. }));
    let ending = shards.prepare(&end(0b010), None).unwrap();
    assert!(shards.prepare(&write, Some(&fence)).is_none());
    assert_eq!(shards.log(&put(&shards.key("new", 1), "", Some(ID)), None), Effect::Held);
    shards.commit(&ending, None);
    let late = shards.prepare(&write, Some(&fence)).unwrap();
    assert_eq!(shards.commit(&late, None), Outcome::Fenced { revision: 1, current: None });
}

#[test]
fn a_stored_name_keeps_the_shard_and_the_prefix() {
    let sharding = Sharding::xxh3(12);
    for name in ["a", "jobs/nightly", "a/a", "{order-17}/lock"].map(str::as_bytes) {
        let stored = stored_lock_name(name, sharding);
        assert_eq!(sharding.shard_of(&lock_key(&stored, ID)), sharding.shard_of(name));
        assert!(lock_key(&stored, ID).starts_with(&[name, b"/"].concat()));
        assert_eq!((client_lock_name(&stored), &stored_lock_name(name, Sharding::ONE)[..]), (name, name));
    }
}

#[test]
fn a_part_reserves_the_last_key_of_a_lease() {
    let mut shards = with_guests(0b010);
    let tag = String::from_utf8(shards.key("tag", 1)).unwrap();
    let leased = |number: u64| TxnOp::Put {
        key: format!("{{{tag}}}{number}").into(),
        value: PutValue::Given(Vec::new()),
        lease: PutLease::Given(Some(ID)),
        prev: false,
    };
    let txn = |then| Command::Txn(Txn { then, ..Txn::default() });
    shards.run(&txn((1..SMALL_LEASE_KEYS_MAX).map(leased).collect()), None);
    let attempt = shards.prepare(&txn(vec![leased(0), TxnOp::put(shards.key("a", 2), "")]), None).unwrap();
    assert!(matches!(
        shards.run(&txn(vec![leased(SMALL_LEASE_KEYS_MAX)]), None),
        Outcome::Lease(LeaseOutcome::Full { .. })
    ));
    assert!(matches!(shards.commit(&attempt, None), Outcome::Across { .. }));
}
