//! A merged transaction has the responses and the history of its members one after another, or no effect.

use keyspace::{
    Command, Compare, IdempotencyKey, KeyRange, Keys, Merged, Merger, Outcome, Relation, Target, Txn, TxnOp,
    TxnOutcome,
    history::{self, Events, PageRequest},
};
use proptest::{collection::vec, prelude::*};
use stream::{JobToken, Partition, TxnStep};

use super::{Shards, group, put};

fn keys(prefix: &'static str, count: u32) -> impl Strategy<Value = Vec<u8>> {
    (0..count).prop_map(move |number| format!("{prefix}{number}").into_bytes())
}

/// Compares and increments of ordinary keys are rare, since they fail once the key has a text.
fn txns() -> impl Strategy<Value = Txn> {
    let op = prop_oneof![
        8 => keys("key", 24).prop_map(|key| TxnOp::put(key, "text")),
        8 => keys("key", 24).prop_map(|key| TxnOp::delete(Keys::One(key))),
        8 => (keys("counter", 3), -3..4_i64).prop_map(|(key, by)| TxnOp::Increment { key, by }),
        1 => keys("key", 24).prop_map(|key| TxnOp::Increment { key, by: 1 }),
    ];
    let is_missing =
        |key| Compare { keys: Keys::One(key), target: Target::Version(0), relation: Relation::Equal };
    let compare = proptest::option::weighted(0.1, keys("key", 24).prop_map(is_missing));
    (compare, vec(op, 1..4)).prop_map(|(compare, then)| Txn {
        compares: Vec::from_iter(compare),
        then,
        otherwise: Vec::new(),
    })
}

fn finishing(txn: Txn) -> Command {
    let job = JobToken { at: Partition::new("s", 0), offset: 0, token: 1 };
    Command::StreamTxn { txn, streams: vec![TxnStep::Ack { group: "g".into(), job }].into() }
}

/// These shards have no jobs. The scenarios of whole nodes cover the acks and the idempotency records.
fn without_acks(command: &Command) -> Command {
    Command::StreamTxn { txn: command.txn().unwrap().clone(), streams: Vec::<TxnStep>::new().into() }
}

fn has_succeeded(outcome: &Outcome) -> bool {
    matches!(outcome.txn(), Some(TxnOutcome::Done { succeeded: true, .. }))
}

impl Shards {
    /// The events of each shard, with the versions before and after them.
    fn histories(&self) -> Vec<Events> {
        let range = KeyRange::default();
        let all = PageRequest { range: &range, prev: true, events_max: 10_000, bytes_max: 1 << 24 };
        Vec::from_iter(
            (0..self.sharding.shards)
                .map(|shard| history::events(self.rows(shard), group(shard), 1, all).unwrap()),
        )
    }

    /// Takes a revision in each shard, so that the revisions in earlier votes are not those of the Finishes.
    fn write_elsewhere(&mut self) {
        for shard in 0..self.sharding.shards {
            let command = put(&self.key("other", shard), "text", None);
            self.run(&command, None);
        }
    }
}

proptest! {
    #[test]
    fn merged_transactions_run_like_their_members(shards in 1..4_u32, requests in vec(vec(txns(), 2..12), 1..6)) {
        let (mut together, mut alone) = (Shards::new(shards), Shards::new(shards));
        for txns in requests {
            let valid = txns.into_iter().filter(|txn| txn.validate().is_ok()).map(finishing);
            let names = (0..u8::MAX).map(|number| IdempotencyKey::new(format!("job-{number}").into_bytes()).unwrap());
            let all = Vec::from_iter(names.zip(valid));
            let (mut merger, mut added) = (Merger::new(together.sharding), Vec::new());
            for (key, command) in &all {
                added.extend(merger.add(key, command).then(|| without_acks(command)));
            }
            let Some(Merged { command, members, .. }) = merger.finish() else { continue };
            command.validate().unwrap();
            let command = without_acks(&command);

            let attempt = together.spans(&command).then(|| together.prepare(&command, None).unwrap());
            together.write_elsewhere();
            alone.write_elsewhere();
            let whole = match attempt {
                Some(attempt) => together.commit(&attempt, None),
                None => together.run(&command, None),
            };
            let found: Vec<Outcome> = if has_succeeded(&whole) {
                members.iter().map(|member| member.outcome(&whole).unwrap()).collect()
            } else {
                prop_assert_eq!(together.histories(), alone.histories(), "a failure changes nothing");
                added.iter().map(|command| together.run(command, None)).collect()
            };
            let expected = Vec::from_iter(added.iter().map(|command| alone.run(command, None)));
            prop_assert_eq!(has_succeeded(&whole), expected.iter().all(has_succeeded));
            prop_assert_eq!(found, expected);
            prop_assert_eq!(together.histories(), alone.histories());
        }
    }
}
