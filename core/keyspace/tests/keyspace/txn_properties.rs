//! Properties of transactions: compares them with a plain model, and checks their encoding. A failure prints its
//! seed and a shrunk case.

use std::collections::BTreeMap;

use keyspace::{
    Command, Compare, Effect, Item, KeyRange, Keys, LeaseAnswer, LeaseCommand, LeaseQuery, Outcome, PutLease,
    PutValue, Query, QueryAnswer, Relation, Target, Txn, TxnOp, TxnOutcome, TxnRefusal, TxnResult, answer,
    apply, codec, history::NotReadable,
};
use proptest::collection::vec;
use proptest::prelude::*;
use storage::{ReadRows, Row};
use types::{GroupId, LeaseId, LogPosition, limits::RESERVED_KEY_PREFIX};

use crate::{memory::MemoryRows, properties::rows};

const GROUP: GroupId = GroupId(7);
/// Number of existing leases, counted from 1.
pub const LEASES: u64 = 2;

fn keys() -> impl Strategy<Value = Vec<u8>> {
    prop_oneof![4 => vec(97..100_u8, 1..2), 1 => vec(97..99_u8, 2..3)]
}

fn ranges() -> impl Strategy<Value = KeyRange> {
    (keys(), proptest::option::of(keys())).prop_map(|(start, end)| {
        let end = end.map(|end| end.max(start.clone()));
        KeyRange { start, end }
    })
}

fn many_keys() -> impl Strategy<Value = Keys> {
    prop_oneof![2 => keys().prop_map(Keys::One), 1 => ranges().prop_map(Keys::Range)]
}

fn values() -> impl Strategy<Value = Vec<u8>> {
    prop_oneof![(-3..4_i64).prop_map(|n| n.to_string().into_bytes()), vec(97..99_u8, 0..2)]
}

fn compares() -> impl Strategy<Value = Compare> {
    let targets = prop_oneof![
        (0..4_u64).prop_map(Target::Version),
        (0..12_u64).prop_map(Target::CreateRevision),
        (0..12_u64).prop_map(Target::ModRevision),
        values().prop_map(Target::Value),
        (0..=LEASES).prop_map(Target::Lease),
    ];
    let relations = prop_oneof![
        Just(Relation::Equal),
        Just(Relation::NotEqual),
        Just(Relation::Greater),
        Just(Relation::Less)
    ];
    (many_keys(), targets, relations).prop_map(|(keys, target, relation)| Compare { keys, target, relation })
}

fn put_values() -> impl Strategy<Value = PutValue> {
    prop_oneof![3 => values().prop_map(PutValue::Given), 1 => Just(PutValue::Keep)]
}

fn put_leases() -> impl Strategy<Value = PutLease> {
    let given = proptest::option::of((1..=LEASES).prop_map(LeaseId)).prop_map(PutLease::Given);
    prop_oneof![3 => given, 1 => Just(PutLease::Keep), 1 => Just(PutLease::KeepIfAny)]
}

fn ops() -> impl Strategy<Value = TxnOp> {
    prop_oneof![
        3 => (keys(), put_values(), put_leases(), any::<bool>())
            .prop_map(|(key, value, lease, prev)| TxnOp::Put { key, value, lease, prev }),
        2 => (keys(), -3..4_i64).prop_map(|(key, by)| TxnOp::Increment { key, by }),
        2 => keys().prop_map(|key| TxnOp::Get { key }),
        2 => (ranges(), 0..4_u32, any::<(bool, bool)>(), proptest::option::weighted(0.2, 0..12_u64))
            .prop_map(|(range, limit, (keys_only, count), at)| TxnOp::Range { range, limit, keys_only, count, at }),
        1 => (many_keys(), any::<bool>()).prop_map(|(keys, prev)| TxnOp::Delete { keys, prev }),
    ]
}

pub fn txns() -> impl Strategy<Value = Txn> {
    let flat = (vec(compares(), 0..2), vec(ops(), 0..4), vec(ops(), 0..3))
        .prop_map(|(compares, then, otherwise)| Txn { compares, then, otherwise });
    flat.prop_recursive(2, 16, 2, |inner| {
        let op = prop_oneof![2 => ops(), 1 => inner.prop_map(TxnOp::Txn)];
        (vec(compares(), 0..3), vec(op.clone(), 0..4), vec(op, 0..3))
            .prop_map(|(compares, then, otherwise)| Txn { compares, then, otherwise })
    })
}

fn results() -> impl Strategy<Value = TxnResult> {
    let item = || {
        (keys(), rows(values()), any::<u64>()).prop_map(|(key, row, value_bytes)| Item {
            key,
            row,
            value_bytes,
            redis_only: None,
            expires: false,
        })
    };
    let leaf = prop_oneof![
        (any::<(u64, u64)>(), proptest::option::of(rows(values())))
            .prop_map(|((create_revision, version), prev)| TxnResult::Put { create_revision, version, prev }),
        any::<(i64, u64, u64)>().prop_map(|(value, create_revision, version)| TxnResult::Increment {
            value,
            create_revision,
            version
        }),
        proptest::option::of(rows(values())).prop_map(|row| TxnResult::Get { row }),
        (vec(item(), 0..3), proptest::option::of(keys()), proptest::option::of(any::<u64>()))
            .prop_map(|(items, next, count)| TxnResult::Range { items, next, count }),
        (any::<u64>(), vec(item(), 0..3)).prop_map(|(keys, prev)| TxnResult::Deleted { keys, prev }),
    ];
    leaf.prop_recursive(3, 12, 3, |inner| {
        (any::<bool>(), vec(inner, 0..3))
            .prop_map(|(succeeded, results)| TxnResult::Txn { succeeded, results })
    })
}

fn outcomes() -> impl Strategy<Value = TxnOutcome> {
    let refusals = prop_oneof![
        Just(TxnRefusal::TooManyKeys),
        Just(TxnRefusal::DeletesTooMany),
        Just(TxnRefusal::TooManyBytes),
        Just(TxnRefusal::SupersedesTooMuch),
        keys().prop_map(|key| TxnRefusal::NotANumber { key }),
        keys().prop_map(|key| TxnRefusal::Overflow { key }),
        keys().prop_map(|key| TxnRefusal::KeyNotFound { key }),
    ];
    prop_oneof![
        3 => (any::<u64>(), any::<bool>(), vec(results(), 0..4)).prop_map(|(revision, succeeded, results)| {
            TxnOutcome::Done { revision, succeeded, results }
        }),
        1 => (any::<u64>(), refusals)
            .prop_map(|(revision, refusal)| TxnOutcome::Refused { revision, refusal }),
        1 => any::<(u64, u64, u64)>().prop_map(|(revision, asked, floor)| {
            let refusal = TxnRefusal::NotReadable(NotReadable { asked, revision, floor });
            TxnOutcome::Refused { revision, refusal }
        }),
    ]
}

type State = BTreeMap<Vec<u8>, Row>;

fn within<'a>(rows: &'a State, keys: &'a Keys) -> impl Iterator<Item = (&'a Vec<u8>, &'a Row)> {
    rows.iter().filter(move |(key, _)| match keys {
        Keys::One(one) => one == *key,
        Keys::Range(range) => **key >= range.start && range.end.as_ref().is_none_or(|end| *key < end),
    })
}

fn item((key, row): (&Vec<u8>, &Row)) -> Item {
    Item::of(key.clone(), row.clone())
}

/// A keyspace as one map, which is changed directly and restored when a transaction is rejected.
#[derive(Clone, Default)]
struct Model {
    rows: State,
    /// The states at all earlier revisions.
    past: Vec<State>,
    revision: u64,
}

impl Model {
    fn txn(&mut self, txn: &Txn) -> Option<(bool, Vec<TxnResult>)> {
        let before = self.clone();
        let done = self.run(txn, &before);
        match &done {
            Some(_) if self.rows != before.rows => {
                self.revision += 1;
                self.past.push(before.rows);
            }
            Some(_) => {}
            None => *self = before,
        }
        done
    }

    fn run(&mut self, txn: &Txn, before: &Model) -> Option<(bool, Vec<TxnResult>)> {
        let succeeded = txn.compares.iter().all(|compare| before.holds(compare));
        let ops = if succeeded { &txn.then } else { &txn.otherwise };
        let results: Option<Vec<TxnResult>> = ops.iter().map(|op| self.op(op, before)).collect();
        Some((succeeded, results?))
    }

    fn holds(&self, compare: &Compare) -> bool {
        let relates = |ordering: std::cmp::Ordering| match compare.relation {
            Relation::Equal => ordering.is_eq(),
            Relation::NotEqual => ordering.is_ne(),
            Relation::Greater => ordering.is_gt(),
            Relation::Less => ordering.is_lt(),
        };
        let one = |row: Option<&Row>| match &compare.target {
            Target::Version(given) => relates(row.map_or(0, |row| row.version).cmp(given)),
            Target::CreateRevision(given) => relates(row.map_or(0, |row| row.create_revision).cmp(given)),
            Target::ModRevision(given) => relates(row.map_or(0, |row| row.mod_revision).cmp(given)),
            Target::Lease(given) => {
                relates(row.and_then(|row| row.lease).map_or(0, |lease| lease.0).cmp(given))
            }
            Target::Value(given) => row.is_some_and(|row| relates(row.value.cmp(given))),
            Target::Digest(_) | Target::UnusedIdempotencyKey => {
                unreachable!("across/functions.rs has these compares")
            }
            Target::Members(_) | Target::Boundary => {
                unreachable!("only merged transactions have these marks")
            }
            Target::Number(_) => unreachable!("transactions_numbers.txt has these compares"),
        };
        let found: Vec<&Row> = within(&self.rows, &compare.keys).map(|(_, row)| row).collect();
        if found.is_empty() { one(None) } else { found.into_iter().all(|row| one(Some(row))) }
    }

    fn put(&mut self, key: &[u8], value: Vec<u8>, lease: Option<LeaseId>) -> (u64, u64) {
        let mod_revision = self.revision + 1;
        let (create_revision, version) =
            self.rows.get(key).map_or((mod_revision, 1), |row| (row.create_revision, row.version + 1));
        self.rows.insert(key.to_vec(), Row { create_revision, mod_revision, version, lease, value });
        (create_revision, version)
    }

    fn op(&mut self, op: &TxnOp, before: &Model) -> Option<TxnResult> {
        Some(match op {
            TxnOp::Put { key, value, lease, prev } => {
                let old = self.rows.get(key).cloned();
                let value = match value {
                    PutValue::Given(value) => value.clone(),
                    PutValue::Keep => old.clone()?.value,
                };
                let lease = match lease {
                    PutLease::Given(lease) => *lease,
                    PutLease::Keep => old.clone()?.lease,
                    PutLease::KeepIfAny => old.as_ref().and_then(|old| old.lease),
                    PutLease::Ttl(_) => None,
                };
                let (create_revision, version) = self.put(key, value, lease);
                TxnResult::Put { create_revision, version, prev: old.filter(|_| *prev) }
            }
            TxnOp::Increment { key, by } => {
                let (held, lease) = match self.rows.get(key) {
                    Some(row) => (std::str::from_utf8(&row.value).ok()?.parse().ok()?, row.lease),
                    None => (0_i64, None),
                };
                let value = held.checked_add(*by)?;
                let (create_revision, version) = self.put(key, value.to_string().into(), lease);
                TxnResult::Increment { value, create_revision, version }
            }
            TxnOp::Get { key } => TxnResult::Get { row: self.rows.get(key).cloned() },
            TxnOp::Range { range, limit, keys_only, count, at } => {
                let rows = match at {
                    Some(at) if *at == before.revision => &before.rows,
                    Some(at) => before.past.get(*at as usize)?,
                    None => &self.rows,
                };
                let keys = Keys::Range(range.clone());
                let shown = |found| {
                    let Item { key, row, value_bytes, redis_only, expires } = item(found);
                    let value = if *keys_only { vec![] } else { row.value.clone() };
                    Item { key, row: Row { value, ..row }, value_bytes, redis_only, expires }
                };
                let most = if *limit == 0 { usize::MAX } else { *limit as usize };
                let items = within(rows, &keys).take(most).map(shown).collect();
                let next = within(rows, &keys).nth(most).map(|(key, _)| key.clone());
                let count = count.then(|| within(rows, &keys).count() as u64);
                TxnResult::Range { items, next, count }
            }
            TxnOp::Delete { keys, prev } => {
                let found: Vec<Item> = within(&self.rows, keys).map(item).collect();
                found.iter().for_each(|item| drop(self.rows.remove(&item.key)));
                TxnResult::Deleted { keys: found.len() as u64, prev: if *prev { found } else { vec![] } }
            }
            TxnOp::Txn(txn) => {
                let (succeeded, results) = self.run(txn, before)?;
                TxnResult::Txn { succeeded, results }
            }
        })
    }

    /// Keys bound to a lease.
    fn leased(&self, lease: LeaseId) -> Vec<Vec<u8>> {
        let bound = self.rows.iter().filter(|(_, row)| row.lease == Some(lease));
        bound.map(|(key, _)| key.clone()).collect()
    }
}

proptest! {
    /// A transaction has the outcome and effect that the model predicts, and the hash and counts match the rows. A
    /// read-only transaction has the same outcome as a query.
    #[test]
    fn transactions_do_what_the_model_says(txns in vec(txns(), 1..24)) {
        let (mut rows, mut model) = (MemoryRows::default(), Model::default());
        for index in 1..=LEASES {
            let grant = LeaseCommand::Grant { id: Some(LeaseId(index)), ttl_ms: 1_000, beside: Vec::new(), owner: None };
            let data = codec::encode_command(&Command::Lease(grant));
            apply(&mut rows, GROUP, LogPosition { index, term: 1 }, &data).unwrap();
        }
        for (index, txn) in (LEASES + 1..).zip(txns.iter().filter(|txn| txn.validate().is_ok())) {
            let asked = txn.is_read_only().then(|| answer(&rows, GROUP, &Query::Txn(txn.clone())).unwrap());
            let data = codec::encode_command(&Command::Txn(txn.clone()));
            let outcome = apply(&mut rows, GROUP, LogPosition { index, term: 1 }, &data).unwrap();
            let Some(Effect::Done { outcome: Outcome::Txn(outcome), .. }) = outcome else { panic!("{outcome:?}") };
            let expected = model.txn(txn);
            match (&outcome, expected) {
                (TxnOutcome::Done { revision, succeeded, results }, Some(expected)) => {
                    prop_assert_eq!((*succeeded, results), (expected.0, &expected.1));
                    prop_assert_eq!(*revision, model.revision);
                }
                (TxnOutcome::Refused { revision, .. }, None) => prop_assert_eq!(*revision, model.revision),
                (found, expected) => prop_assert!(false, "{:?} instead of {:?}", found, expected),
            }
            if let Some(asked) = asked {
                prop_assert_eq!(asked, QueryAnswer::Txn(outcome));
            }
            let state = rows.state(GROUP);
            prop_assert_eq!((state.state_hash, state.keys, state.bytes), rows.recount(GROUP));
            prop_assert_eq!(state.revision, model.revision);
            let mut found = BTreeMap::new();
            rows.scan(GROUP, &[], Some(&RESERVED_KEY_PREFIX), &mut |key, row| {
                found.insert(key.to_vec(), row);
                true
            }).unwrap();
            prop_assert_eq!(&found, &model.rows);
            for lease in (1..=LEASES).map(LeaseId) {
                let shown = answer(&rows, GROUP, &Query::Lease(LeaseQuery::Show { id: lease })).unwrap();
                let QueryAnswer::Lease(LeaseAnswer::Lease { keys, .. }) = shown else { panic!("{shown:?}") };
                prop_assert_eq!(keys, model.leased(lease));
            }
        }
    }

    #[test]
    fn transactions_survive_encoding(txn in txns()) {
        let command = Command::Txn(txn.clone());
        prop_assert_eq!(codec::decode_command(&codec::encode_command(&command)), Ok(command));
        let query = Query::Txn(txn);
        prop_assert_eq!(codec::decode_query(&codec::encode_query(&query)), Ok(query));
    }

    #[test]
    fn outcomes_survive_encoding(outcome in outcomes()) {
        let first = Outcome::Txn(outcome.clone());
        prop_assert_eq!(codec::decode_outcome(&codec::encode_outcome(&first)), Ok(first));
        let second = QueryAnswer::Txn(outcome);
        prop_assert_eq!(codec::decode_answer(&codec::encode_answer(&second)), Ok(second));
    }

    /// A transaction with one byte changed, removed or added is an error, or is the canonical encoding of another
    /// transaction.
    #[test]
    fn damaged_transactions_are_errors_or_others(
        txn in txns(),
        at in any::<prop::sample::Index>(),
        byte in any::<u8>(),
    ) {
        let command = Command::Txn(txn);
        let data = codec::encode_command(&command);
        let mut changed = data.clone();
        let at = at.index(data.len());
        changed[at] = byte;
        if let Ok(other) = codec::decode_command(&changed) {
            prop_assert_eq!(codec::encode_command(&other), changed);
        }
        prop_assert!(codec::decode_command(&data[..at]).is_err());
        prop_assert!(codec::decode_command(&[data.as_slice(), &[0]].concat()).is_err());
    }
}

/// A few bytes cannot claim many parts or unlimited nesting.
#[test]
fn bombs_are_refused() {
    let head = |parts: u8| [6, 0x10, 0xff, 0xff, 0xff, 0xff, parts];
    let get = [0x02, 0x08, 0x02];
    let data = [&[1, codec::kind::TXN][..], &head(0x0f), &get.repeat(300_000)].concat();
    let error = codec::decode_command(&data).unwrap_err().to_string();
    assert_eq!(error, "command is malformed: more parts than any transaction has");
    let nested = [&[2, 0x10, 1][..], &[2, 0x08, 5]].concat();
    let data = [&[1, codec::kind::TXN][..], &nested.repeat(1_000)].concat();
    let error = codec::decode_command(&data).unwrap_err().to_string();
    assert_eq!(error, "command is malformed: transactions nest too deep");
}
