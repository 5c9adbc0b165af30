//! The commits of transaction functions, in any number of shards: digests of listed ranges, and shared idempotency keys.

use std::collections::BTreeMap;

use keyspace::{
    Command, Compare, Effect, Item, KeyRange, Keys, Outcome, Query, QueryAnswer, RangeDigest, Relation,
    Target, Txn, TxnOp, TxnOutcome, answer, merge_pages,
};
use proptest::{collection::vec, prelude::*};

use super::{Shards, group, put};

fn keys() -> impl Strategy<Value = Vec<u8>> {
    vec(0..3_u8, 1..4)
}

fn has_succeeded(outcome: &Outcome) -> bool {
    matches!(outcome.txn(), Some(TxnOutcome::Done { succeeded: true, .. }))
}

/// A write of a key that depends on a listed range.
fn guarded(range: &KeyRange, listed: &[Item], key: &[u8]) -> Command {
    let digests = listed.iter().map(|item| RangeDigest::of_key(&item.key, item.row.mod_revision));
    let target = Target::Digest(digests.fold(RangeDigest::default(), |sum, digest| sum + digest));
    let compares = vec![Compare { keys: Keys::Range(range.clone()), target, relation: Relation::Equal }];
    Command::Txn(Txn { compares, then: vec![TxnOp::put(key, "")], otherwise: Vec::new() })
}

impl Shards {
    fn list(&self, range: &KeyRange, limit: u32, descending: bool) -> Vec<Item> {
        let (mut all, mut rest) = (Vec::new(), Some(range.clone()));
        while let Some(range) = rest {
            let query =
                Query::Range { range: range.clone(), limit: limit.div_ceil(2), keys_only: true, descending };
            let pages =
                (0..self.sharding.shards).map(|shard| match answer(self.rows(shard), group(shard), &query) {
                    Ok(QueryAnswer::Range { items, next, .. }) => (items, next),
                    other => panic!("{other:?}"),
                });
            let (items, next) = merge_pages(pages.collect(), limit, descending);
            assert!(items.len() <= limit as usize && (!items.is_empty() || next.is_none()));
            all.extend(items);
            rest = next.map(|next| range.rest(next, descending));
        }
        all
    }

    /// The outcome of a request; `None` if another request has used its idempotency key.
    fn run_once(&mut self, command: &Command) -> Option<Outcome> {
        let attempt = self.spans(command).then(|| self.prepare(command, None).unwrap());
        let effect = match &attempt {
            Some(attempt) => self.decide(attempt, Some("order")),
            None => self.log(command, Some("order")),
        };
        match (effect, attempt) {
            (Effect::Done { outcome, .. }, Some(attempt)) => Some(self.finish(&attempt, outcome)),
            (Effect::Done { outcome, .. }, None) => Some(outcome),
            (effect, attempt) => {
                assert_eq!(effect, Effect::KeyReused);
                self.release(&attempt?);
                None
            }
        }
    }
}

proptest! {
    #[test]
    fn a_digest_holds_exactly_while_its_range_is_unchanged(
        (count, limit, descending) in (1..5_u32, 1..6_u32, any::<bool>()),
        rounds in vec((keys(), keys(), vec((keys(), prop::bool::weighted(0.7)), 0..4)), 1..20),
    ) {
        // The model has the round of each key's last write.
        let (mut shards, mut model) = (Shards::new(count), BTreeMap::<Vec<u8>, usize>::new());
        for (round, (one, other, writes)) in rounds.into_iter().enumerate() {
            let bounds = one.clone().min(other.clone())..one.max(other);
            let range = KeyRange { start: bounds.start.clone(), end: Some(bounds.end.clone()) };
            let (mut listed, before) = (shards.list(&range, limit, descending), model.clone());
            if descending {
                listed.reverse();
            }
            prop_assert!(listed.iter().map(|item| &item.key).eq(model.range(bounds.clone()).map(|(key, _)| key)));
            for (key, is_put) in writes {
                let op = if is_put { TxnOp::put(key.clone(), "") } else { TxnOp::delete(Keys::One(key.clone())) };
                shards.run(&Command::Txn(Txn { then: vec![op], ..Txn::default() }), None);
                _ = if is_put { model.insert(key, round) } else { model.remove(&key) };
            }
            let result = format!("result/{round}").into_bytes();
            let holds = has_succeeded(&shards.run(&guarded(&range, &listed, &result), None));
            prop_assert_eq!(holds, model.range(bounds.clone()).eq(before.range(bounds)));
            prop_assert_eq!(holds, shards.get(&result).is_some());
        }
    }

    #[test]
    fn only_the_first_success_under_a_key_applies(count in 1..5_u32, runs in vec((keys(), 0..3_u8), 1..12)) {
        let (mut shards, mut first) = (Shards::new(count), None);
        shards.run(&put(b"text", "text", None), None);
        for (key, ending) in runs {
            // A run succeeds, fails its compare, or is refused.
            let relation = if ending == 1 { Relation::Equal } else { Relation::Less };
            let compares = vec![Compare { keys: Keys::One(key.clone()), target: Target::Version(99), relation }];
            let counter = if ending == 2 { b"text".to_vec() } else { key.clone() };
            let mut txn = Txn { compares, then: vec![TxnOp::Increment { key: counter, by: 1 }], ..Txn::default() };
            txn.remember_success();
            let command = Command::Txn(txn);
            let outcome = shards.run_once(&command);
            match &first {
                Some((same, response)) if *same == command => prop_assert_eq!(&outcome, response),
                Some(_) => prop_assert_eq!(outcome, None),
                None => {
                    prop_assert_eq!(outcome.as_ref().map(has_succeeded), Some(ending == 0));
                    first = (ending == 0).then_some((command, outcome));
                }
            }
            let writes: u64 = shards.list(&KeyRange::default(), 9, false).iter().map(|item| item.row.version).sum();
            prop_assert_eq!(writes, 1 + u64::from(first.is_some()));
        }
    }
}

#[test]
fn a_prepared_digest_keeps_new_keys_out() {
    let mut shards = Shards::new(2);
    let command = guarded(&keyspace::prefix_range(b"seat/"), &[], &shards.key("order/", 0));
    let attempt = shards.prepare(&command, None).unwrap();
    assert_eq!(shards.log(&put(&shards.key("seat/", 1), "", None), None), Effect::Held);
    shards.run(&put(&shards.key("seat/", 0), "", None), None);
    assert!(!has_succeeded(&shards.commit(&attempt, None)));
}

#[test]
fn the_digests_in_stored_entries_keep_their_meaning() {
    assert_eq!(RangeDigest::of_key(b"seat/1", 7).to_string(), "aa9053db5475139976d6dae4c18bbd67");
}
