//! Entries that record the shard's clock, and the times on it.

use keyspace::{
    Command, LeaseCommand, Terms,
    clock::{self, ClockEntry, LeaseEnd, OUTAGES_MAX, Outage, RevisionAge, Stamp},
    entry::encode_entry,
    lease,
};
use proptest::{collection::vec, option, prelude::*};
use storage::ReadRows;
use types::{GroupId, LeaseId, LogPosition};

use crate::memory::MemoryRows;

const GROUP: GroupId = GroupId(7);
const TERM: u64 = 3;

fn apply(rows: &mut MemoryRows, data: &[u8]) {
    let position = LogPosition { index: rows.state(GROUP).applied_index + 1, term: TERM };
    keyspace::apply(rows, GROUP, position, data).unwrap();
    assert_eq!(rows.state(GROUP).state_hash, rows.recount(GROUP).0);
}

fn grant(id: u64, clock_ms: Option<u64>) -> Vec<u8> {
    let grant = LeaseCommand::Grant { id: Some(LeaseId(id)), ttl_ms: 1_000, beside: Vec::new(), owner: None };
    encode_entry(&Terms { clock_ms, ..Terms::default() }, &Command::Lease(grant))
}

fn end_of(rows: &MemoryRows, id: u64) -> Option<u64> {
    lease::record(rows, GROUP, LeaseId(id)).unwrap().unwrap().ends_ms
}

#[test]
fn only_a_stamped_grant_records_the_clock_and_an_end() {
    let mut rows = MemoryRows::default();
    apply(&mut rows, &grant(1, None));
    assert_eq!((clock::stamp(&rows, GROUP), end_of(&rows, 1)), (Ok(None), None));
    apply(&mut rows, &grant(2, Some(500)));
    assert_eq!(clock::stamp(&rows, GROUP), Ok(Some(Stamp { now_ms: 500, term: TERM })));
    assert_eq!(end_of(&rows, 2), Some(1_500));
    assert_eq!([None, Some(500)].map(|stamp| clock::reading_in(&grant(1, stamp))), [None, Some(500)]);
}

#[test]
fn an_end_only_grows_and_belongs_to_one_grant() {
    let mut rows = MemoryRows::default();
    apply(&mut rows, &grant(1, None));
    for (granted, ends_ms, recorded) in
        [(2, 900, None), (1, 900, Some(900)), (1, 800, Some(900)), (1, 901, Some(901))]
    {
        let leases = vec![LeaseEnd { id: 1, granted, ends_ms }, LeaseEnd { id: 2, granted, ends_ms }];
        apply(&mut rows, &ClockEntry { leases, ..ClockEntry::default() }.to_entry());
        assert_eq!(end_of(&rows, 1), recorded);
    }
    assert_eq!((lease::count(&rows, GROUP), rows.state(GROUP).revision), (Ok(1), 0));
}

#[test]
fn only_the_newest_outages_and_ages_are_kept() {
    let mut rows = MemoryRows::default();
    let outage = |number| Outage { from_ms: number, to_ms: number + 1 };
    for now_ms in 0..100 {
        let entry = ClockEntry {
            now_ms,
            outage: Some(outage(now_ms)),
            revision: Some(2 * now_ms),
            ..ClockEntry::default()
        };
        apply(&mut rows, &entry.to_entry());
    }
    assert_eq!(clock::outages(&rows, GROUP), Ok((100 - OUTAGES_MAX as u64..100).map(outage).collect()));
    let ages = (36..100).map(|at_ms| RevisionAge { at_ms, revision: 2 * at_ms });
    assert_eq!(clock::revision_ages(&rows, GROUP), Ok(ages.collect()));
}

fn entries() -> impl Strategy<Value = ClockEntry> {
    let outage = any::<(u64, u64)>().prop_map(|(from_ms, to_ms)| Outage { from_ms, to_ms });
    let end = (0..3_u64, 0..3_u64, any::<u64>()).prop_map(|(id, granted, ends_ms)| LeaseEnd {
        id,
        granted,
        ends_ms,
    });
    let deadlines =
        any::<(u64, u64)>().prop_map(|(lead_ms, origin_ms)| clock::DeadlineClock { lead_ms, origin_ms });
    (any::<u64>(), option::of(outage), any::<Option<u64>>(), vec(end, 0..4), option::of(deadlines)).prop_map(
        |(now_ms, outage, revision, leases, deadlines)| ClockEntry {
            now_ms,
            outage,
            revision,
            leases,
            deadlines,
        },
    )
}

proptest! {
    #[test]
    fn an_entry_is_decoded_as_it_was_encoded(entry in entries()) {
        let data = entry.to_entry();
        prop_assert_eq!(clock::reading_in(&data), Some(entry.now_ms));
        prop_assert_eq!(ClockEntry::from_entry(&data), Some(Ok(entry)));
    }

    #[test]
    fn a_damaged_entry_is_applied_or_changes_nothing(
        entry in entries(),
        at in any::<usize>(),
        tail in vec(any::<u8>(), 0..8),
    ) {
        let mut data = entry.to_entry();
        data.truncate(2 + at % (data.len() - 1));
        data.extend(tail);
        let mut rows = MemoryRows::default();
        apply(&mut rows, &grant(1, None));
        let before = rows.clone();
        let applied = keyspace::apply(&mut rows, GROUP, LogPosition { index: 2, term: TERM }, &data);
        prop_assert_eq!(applied.is_err(), rows == before);
    }
}
