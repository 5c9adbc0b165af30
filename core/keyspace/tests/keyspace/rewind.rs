//! Rewinds, and the time marks that find their revisions. Every request and response passes through its encoding.

use std::collections::BTreeMap;

use keyspace::{
    Command, Effect, Expect, KeyRange, LeaseCommand, Outcome, Query, QueryAnswer, Terms, TxnOutcome,
    TxnRefusal, TxnResult, codec,
    entry::encode_entry,
    history::{MARK_SPAN_MS, MARKS_UNJOINED, RevisionAtTime, count_marks},
    rewind::{KeyDifference, REWIND_KEYS_MAX, Rewind, RewindAnswer, RewindQuery},
};
use proptest::{collection::vec, option, prelude::*};
use storage::ReadRows;
use types::{GroupId, LeaseId, LogPosition};

use crate::memory::MemoryRows;

const GROUP: GroupId = GroupId(7);

#[derive(Default)]
struct Shard(MemoryRows);

impl Shard {
    fn run(&mut self, mark_ms: Option<u64>, command: Command) -> Outcome {
        let position = LogPosition { index: self.0.state(GROUP).applied_index + 1, term: 1 };
        let data = encode_entry(&Terms { mark_ms, ..Terms::default() }, &command);
        match keyspace::apply(&mut self.0, GROUP, position, &data).unwrap() {
            Some(Effect::Done { outcome, .. }) => {
                codec::decode_outcome(&codec::encode_outcome(&outcome)).unwrap()
            }
            other => panic!("{other:?}"),
        }
    }

    fn revision(&self) -> u64 {
        self.0.state(GROUP).revision
    }

    fn ask(&self, query: RewindQuery) -> QueryAnswer {
        let query = codec::decode_query(&codec::encode_query(&Query::Rewind(query))).unwrap();
        codec::decode_answer(&codec::encode_answer(&keyspace::answer(&self.0, GROUP, &query).unwrap()))
            .unwrap()
    }

    /// `None` if the time is compacted.
    fn at(&self, at_ms: u64) -> Option<RevisionAtTime> {
        match self.ask(RewindQuery::Time { shard: 0, at_ms }) {
            QueryAnswer::Rewind(RewindAnswer::Time(found)) => Some(found),
            _ => None,
        }
    }

    fn differences(&self, to: u64, from: u64) -> Vec<KeyDifference> {
        let (mut items, mut next) = (Vec::new(), Some(Vec::new()));
        while let Some(start) = next {
            let range = KeyRange { start, end: None };
            let answer = self.ask(RewindQuery::Differences {
                shard: 0,
                to,
                from: Some(from),
                range,
                restores_deadlines: true,
            });
            let QueryAnswer::Rewind(RewindAnswer::Differences(page)) = answer else { panic!("{answer:?}") };
            items.extend(page.items);
            next = page.next;
        }
        items
    }

    /// Rewinds all keys that differ, and returns the skipped keys.
    fn rewind(&mut self, to: u64, from: u64, drops_leases: bool) -> Vec<Vec<u8>> {
        let mut left: Vec<_> = self.differences(to, from).into_iter().map(|item| item.key).collect();
        let mut skipped = Vec::new();
        while !left.is_empty() {
            let keys = left.iter().take(REWIND_KEYS_MAX).cloned().collect();
            let command =
                Command::Rewind(Rewind { shard: 0, to, from, drops_leases, keys, restores_deadlines: true });
            command.validate().unwrap();
            let outcome = self.run(None, command);
            let Outcome::Txn(TxnOutcome::Done { results, .. }) = outcome else { panic!("{outcome:?}") };
            let done = left.drain(..results.len()).zip(results);
            let is_skipped = |result: &TxnResult| matches!(result, TxnResult::Txn { succeeded: false, .. });
            skipped.extend(done.filter(|(_, result)| is_skipped(result)).map(|(key, _)| key));
        }
        assert_eq!(self.0.state(GROUP).state_hash, self.0.recount(GROUP).0);
        skipped
    }

    fn values(&self) -> BTreeMap<Vec<u8>, Vec<u8>> {
        let mut values = BTreeMap::new();
        let mut visit = |key: &[u8], row: storage::Row| values.insert(key.to_vec(), row.value).is_none();
        self.0.scan(GROUP, &[], Some(&[0xff]), &mut visit).unwrap();
        values
    }

    /// Puts or deletes keys of one byte. Returns the keys that got a new revision.
    fn change(&mut self, changes: &[(u8, Option<u8>)]) -> Vec<Vec<u8>> {
        let mut changed = Vec::new();
        for &(key, value) in changes {
            let before = self.revision();
            self.run(None, value.map_or(delete([key]), |value| put([key], [value])));
            changed.extend((self.revision() > before).then(|| vec![key]));
        }
        changed
    }
}

fn put(key: impl Into<Vec<u8>>, value: impl Into<Vec<u8>>) -> Command {
    Command::Put { key: key.into(), value: value.into(), expect: Expect::Anything, lease: None }
}

fn delete(key: impl Into<Vec<u8>>) -> Command {
    Command::Delete { key: key.into(), expect: Expect::Anything }
}

fn changes() -> impl Strategy<Value = Vec<(u8, Option<u8>)>> {
    vec((0..8_u8, option::of(0..3_u8)), 0..12)
}

proptest! {
    #[test]
    fn a_rewind_restores_exactly_the_keys_that_nobody_changed_since(
        (good, bad, meanwhile) in (changes(), changes(), changes()),
    ) {
        let mut shard = Shard::default();
        shard.change(&good);
        let (to, earlier) = (shard.revision(), shard.values());
        shard.change(&bad);
        let (from, shown) = (shard.revision(), shard.values());
        let changed = shard.change(&meanwhile);
        let (undone, current) = (shard.revision(), shard.values());

        let skipped = shard.rewind(to, from, false);
        let (after, rewound) = (shard.revision(), shard.values());
        for key in (0..8_u8).map(|key| vec![key]) {
            let wanted = if changed.contains(&key) { &current } else { &earlier };
            prop_assert_eq!(rewound.get(&key), wanted.get(&key));
            let is_left = shown.get(&key) != earlier.get(&key) && rewound.get(&key) != earlier.get(&key);
            prop_assert_eq!(skipped.contains(&key), is_left);
        }
        prop_assert_eq!(shard.rewind(to, from, false), skipped);
        prop_assert_eq!(shard.revision(), after, "a repetition writes nothing");
        prop_assert!(shard.rewind(undone, after, false).is_empty());
        prop_assert_eq!(shard.values(), current);
    }
}

#[test]
fn many_keys_and_large_values_take_several_pages_and_commands() {
    let mut shard = Shard::default();
    let keys = || (0..2_500_u16).map(u16::to_be_bytes);
    for key in keys().step_by(2) {
        shard.run(None, put(key, vec![1; if key < [0, 8] { 1 << 20 } else { 1 }]));
    }
    let (to, earlier) = (shard.revision(), shard.values());
    for key in keys() {
        shard.run(None, if key[1] % 2 == 0 { delete(key) } else { put(key, "new") });
    }
    assert_eq!(shard.differences(to, shard.revision()).len(), 2_500);
    assert!(shard.rewind(to, shard.revision(), false).is_empty());
    assert!(shard.values() == earlier);
}

#[test]
fn a_key_returns_to_its_lease_and_needs_consent_to_lose_it() {
    let mut shard = Shard::default();
    for id in [1, 2] {
        let (lease, key) = (Some(LeaseId(id)), vec![id as u8]);
        shard.run(
            None,
            Command::Lease(LeaseCommand::Grant { id: lease, ttl_ms: 5_000, beside: Vec::new(), owner: None }),
        );
        shard.run(None, Command::Put { key, value: b"v".to_vec(), expect: Expect::Anything, lease });
    }
    let to = shard.revision();
    shard.run(None, delete([1]));
    shard.run(None, Command::Lease(LeaseCommand::Revoke { id: LeaseId(2) }));
    let from = shard.revision();
    let leases =
        |shard: &Shard| [1, 2].map(|key| shard.0.meta(GROUP, &[key]).unwrap().map(|meta| meta.lease));
    assert_eq!(shard.rewind(to, from, false), [[2]]);
    assert_eq!(leases(&shard), [Some(Some(LeaseId(1))), None]);
    assert!(shard.rewind(to, from, true).is_empty());
    assert_eq!(leases(&shard), [Some(Some(LeaseId(1))), Some(None)]);
    assert!(shard.differences(to, shard.revision()).is_empty());
}

#[test]
fn a_compaction_that_overtakes_a_rewind_stops_it() {
    let mut shard = Shard::default();
    shard.change(&[(1, Some(1)), (1, Some(2))]);
    shard.run(None, Command::Compact { revision: 2, shard: None });
    let rewind = Rewind { shard: 0, to: 1, from: 2, keys: vec![vec![1]], ..Rewind::default() };
    let outcome = shard.run(None, Command::Rewind(rewind));
    assert!(matches!(
        outcome,
        Outcome::Txn(TxnOutcome::Refused { revision: 2, refusal: TxnRefusal::NotReadable(_) })
    ));
}

#[test]
fn a_time_finds_the_last_revision_whose_span_has_ended() {
    let mut shard = Shard::default();
    for mark_ms in [None, Some(10_000), None, Some(14_000), Some(11_000)] {
        shard.run(mark_ms, put("k", "v"));
    }
    let found =
        |at_ms| shard.at(at_ms).map(|found| (found.revision, found.as_of_ms, found.is_ambiguous)).unwrap();
    assert_eq!(found(9_999), (1, None, false));
    assert_eq!(found(9_999 + MARK_SPAN_MS), (1, Some(10_000), false));
    assert_eq!(found(10_000 + MARK_SPAN_MS), (3, Some(10_000 + MARK_SPAN_MS), false));
    assert_eq!(found(12_000), (3, Some(12_000), true), "the clock jumped back before the last write");
    assert_eq!(found(20_000), (5, Some(20_000), false));
}

#[test]
fn marks_leave_with_the_history_but_an_idle_time_stays_known() {
    let mut shard = Shard::default();
    for second in 1..=5 {
        shard.run(Some(second * 1_000), put("k", "v"));
    }
    shard.run(None, Command::Compact { revision: 5, shard: None });
    shard.run(None, Command::Reclaim { events_max: 256 });
    assert_eq!(count_marks(&shard.0, GROUP), Ok(1));
    shard.run(Some(9_000_000), delete("k"));
    assert_eq!([1, 5_000].map(|at_ms| shard.at(at_ms)), [None, None]);
    assert_eq!(shard.at(8_000_000).map(|found| (found.revision, found.as_of_ms)), Some((5, Some(8_000_000))));
}

#[test]
fn old_marks_are_joined_and_never_give_a_later_write() {
    let (mut shard, writes) = (Shard::default(), 4 * MARKS_UNJOINED);
    for second in 1..=writes {
        shard.run(Some(second * 1_000), put(second.to_be_bytes(), "v"));
    }
    assert_eq!(count_marks(&shard.0, GROUP), Ok(2 * MARKS_UNJOINED as usize));
    for second in (1..=writes).step_by(1_001) {
        let lacking = second.checked_sub(shard.at(second * 1_000 + 999).unwrap().revision).unwrap();
        assert!(lacking <= if writes - second < MARKS_UNJOINED { 0 } else { 3 }, "{second}: {lacking}");
    }
}
