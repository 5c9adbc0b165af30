//! An entry without raised limits has its released effect, and the same command passes with the leader's limits.

use keyspace::{
    Command, Effect, EntryLimits, Expect, Keys, LeaseCommand, LeaseOutcome, Outcome, Terms, Txn, TxnOp,
    TxnOutcome, TxnRefusal, apply, changes_more_than, entry::encode_entry, prefix_range,
};
use storage::ReadRows;
use types::{
    GroupId, LeaseId, LogPosition,
    limits::{OLD_LEASES_MAX, SMALL_LEASE_KEYS_MAX, TXN_KEYS_MAX},
};

use crate::memory::MemoryRows;

const GROUP: GroupId = GroupId(64);

/// Applies a command with the limits for this spare disk space, or else as a released leader proposes it.
fn run(rows: &mut MemoryRows, command: &Command, spare_bytes: Option<u64>) -> Outcome {
    let limits = spare_bytes.map_or(EntryLimits::First, |bytes| EntryLimits::of(command, || bytes));
    let position = LogPosition { index: rows.state(GROUP).applied_index + 1, term: 1 };
    match apply(rows, GROUP, position, &encode_entry(&Terms { limits, ..Terms::default() }, command)) {
        Ok(Some(Effect::Done { outcome, .. })) => outcome,
        other => panic!("{other:?}"),
    }
}

fn put(number: u64, value_bytes: usize, lease: Option<LeaseId>) -> Command {
    Command::Put {
        key: format!("k{number}").into(),
        value: vec![0; value_bytes],
        expect: Expect::Anything,
        lease,
    }
}

fn filled(keys: u64, value_bytes: usize) -> MemoryRows {
    let mut rows = MemoryRows::default();
    (0..keys).for_each(|number| drop(run(&mut rows, &put(number, value_bytes, None), None)));
    rows
}

fn delete_all(rows: &mut MemoryRows, spare_bytes: Option<u64>) -> Option<TxnRefusal> {
    let then = vec![TxnOp::delete(Keys::Range(prefix_range(b"k")))];
    let outcome = run(rows, &Command::Txn(Txn { then, ..Txn::default() }), spare_bytes);
    let refusal =
        if let Outcome::Txn(TxnOutcome::Refused { refusal, .. }) = outcome { Some(refusal) } else { None };
    assert_eq!(rows.state(GROUP).keys > 0, refusal.is_some());
    refusal
}

#[test]
fn deleted_values_have_no_limit() {
    let mut rows = filled(33, 1024 * 1024);
    assert_eq!(delete_all(&mut rows, None), Some(TxnRefusal::SupersedesTooMuch));
    assert_eq!(delete_all(&mut rows, Some(0)), None);
}

#[test]
fn more_keys_are_deleted_if_the_disks_have_room() {
    let mut rows = filled(TXN_KEYS_MAX + 1, 0);
    assert_eq!(delete_all(&mut rows, None), Some(TxnRefusal::TooManyKeys));
    assert_eq!(delete_all(&mut rows, Some(0)), Some(TxnRefusal::DeletesTooMany));
    assert_eq!(delete_all(&mut rows, Some(1 << 30)), None);
}

#[test]
fn a_shard_has_more_leases_and_a_lease_more_keys() {
    let (mut rows, id) = (MemoryRows::default(), LeaseId(1));
    let grant = |id| {
        Command::Lease(LeaseCommand::Grant {
            id: Some(LeaseId(id)),
            ttl_ms: 9_000,
            beside: Vec::new(),
            owner: None,
        })
    };
    let is_full = |outcome| matches!(outcome, Outcome::Lease(LeaseOutcome::Full { .. }));
    let mut exceed = |limit: u64, command: &dyn Fn(u64) -> Command| {
        assert_eq!(
            (1..=limit + 1).find(|number| is_full(run(&mut rows, &command(*number), None))),
            Some(limit + 1)
        );
        assert!(!is_full(run(&mut rows, &command(limit + 1), Some(0))));
    };
    exceed(OLD_LEASES_MAX, &grant);
    exceed(SMALL_LEASE_KEYS_MAX, &|number| put(number, 0, Some(id)));
    let revoke = encode_entry(&Terms::default(), &Command::Lease(LeaseCommand::Revoke { id }));
    assert_eq!(changes_more_than(&rows, GROUP, &revoke, 4_096), Ok(true), "a job ends a large lease");
}
