//! Tests of the timers of leases.

use super::*;

const A: LeaseId = LeaseId(10);
const B: LeaseId = LeaseId(11);

fn record(ttl_ms: u64) -> LeaseRecord {
    LeaseRecord { ttl_ms, keys: 0, granted: 3, until_ms: None, ends_ms: None, owner: None }
}

fn whole(record: &LeaseRecord) -> u64 {
    record.ttl_ms
}

fn ended(id: LeaseId) -> LeaseOutcome {
    LeaseOutcome::Ended { revision: 1, id, keys: 0 }
}

#[test]
fn a_new_leader_starts_a_timer_for_every_lease() {
    let mut leases = Leases::default();
    leases.begin(4);
    leases.inherit(1_000, vec![(A, record(500)), (B, record(2_000))], None, whole);
    assert!(leases.counts_in(4) && !leases.counts_in(5));
    assert_eq!(leases.due(1_499), []);
    assert_eq!(leases.due(1_500), [(A, 3)]);
    assert_eq!(leases.remaining_ms(B, 1_500), Some(1_500));
}

#[test]
fn a_keep_alive_counts_from_when_it_was_asked() {
    let mut leases = Leases::default();
    leases.begin(4);
    leases.inherit(0, vec![(A, record(500))], None, whole);
    assert_eq!(leases.keep_alive(A, 300), KeepAliveOutcome::Alive(500));
    assert_eq!(leases.due(799), []);
    assert_eq!(leases.due(800), [(A, 3)]);
    // Rounds may end in another order than they began in. No round shortens the lease.
    assert_eq!(leases.keep_alive(A, 200), KeepAliveOutcome::Alive(500));
    assert_eq!(leases.due(799), []);
    assert_eq!(leases.keep_alive(B, 300), KeepAliveOutcome::Unknown);
}

#[test]
fn no_time_counts_before_all_leases_were_read() {
    let mut leases = Leases::default();
    leases.begin(4);
    leases.inherit(1_000, vec![(A, record(500))], Some(A), whole);
    assert!(!leases.counts_in(4));
    // Grants and ends during the read are tracked: of a lease that will be read, and of a lease that never will.
    let granted = LeaseOutcome::Granted { revision: 1, id: B, ttl_ms: 300, granted: 9 };
    assert_eq!(leases.applied(1_010, &granted), [0_u64; 0]);
    assert_eq!(leases.applied(1_020, &ended(A)), [0_u64; 0]);
    leases.inherit(1_030, vec![(B, record(300))], None, whole);
    assert!(leases.counts_in(4));
    assert_eq!(leases.due(1_329), []);
    assert_eq!(leases.due(1_330), [(B, 3)]);
    assert_eq!(leases.keep_alive(A, 1_031), KeepAliveOutcome::Unknown);
}

#[test]
fn from_its_end_on_no_keep_alive_counts() {
    let mut leases = Leases::default();
    leases.begin(4);
    leases.inherit(0, vec![(A, record(500)), (B, record(500))], None, whole);
    leases.expiring(A);
    assert_eq!(leases.keep_alive(A, 499), KeepAliveOutcome::Ending);
    assert_eq!(leases.remaining_ms(A, 100), Some(0));
    leases.hold(A, 7);
    assert_eq!(leases.due(600), [(B, 3)]);
    assert_eq!(leases.applied(510, &ended(B)), [0_u64; 0]);
    assert_eq!(leases.applied(510, &ended(A)), [7]);
    assert_eq!(leases.keep_alive(A, 499), KeepAliveOutcome::Unknown);
}

#[test]
fn a_lease_that_is_granted_anew_is_another() {
    let mut leases = Leases::default();
    leases.begin(4);
    leases.inherit(0, vec![(A, record(500))], None, whole);
    leases.expiring(A);
    leases.hold(A, 7);
    let granted = LeaseOutcome::Granted { revision: 1, id: A, ttl_ms: 300, granted: 9 };
    assert_eq!(leases.applied(600, &granted), [7]);
    assert_eq!(leases.due(900), [(A, 9)]);
    assert_eq!(leases.keep_alive(A, 700), KeepAliveOutcome::Alive(300));
}

#[test]
fn a_former_leader_forgets_all_leases() {
    let mut leases = Leases::default();
    leases.begin(4);
    leases.inherit(0, vec![(A, record(500))], None, whole);
    leases.expiring(A);
    leases.hold(A, 7);
    assert_eq!(leases.clear(), [7]);
    assert!(!leases.counts_in(4));
    assert_eq!(leases.due(u64::MAX), []);
    assert_eq!(
        leases.applied(0, &LeaseOutcome::Granted { revision: 1, id: B, ttl_ms: 1, granted: 1 }),
        [0_u64; 0]
    );
    assert_eq!(leases.keep_alive(B, 0), KeepAliveOutcome::Unknown);
}
