//! The limits of a keyspace, before and after cluster version 10.

use stream::consume::Streams;
use stream::*;

use crate::replica::{Replica, at, done};

fn commit(group: &str, partitions: impl IntoIterator<Item = Partition>) -> Change {
    let offsets =
        partitions.into_iter().map(|at| Commit { at, offset: CommittedOffset::default() }).collect();
    Change::Commit { group: group.into(), offsets, reset: false }
}

#[test]
fn abandoned_groups_lock_out_no_group() {
    let (replica, _) = Replica::with(Contract::default());
    let commits = |group: &str| replica.change(commit(group, [at()])) == ChangeResult::Each(vec![Ok(())]);
    assert!((0..10_000).all(|number| commits(&number.to_string())) && !commits("new"));
    replica.rules.set(RuleSet::Third);
    assert!(commits("new"));
}

#[test]
fn one_commit_covers_all_streams_of_a_full_keyspace() {
    let (replica, mut streams) = (Replica::empty(0), 0);
    for rules in [RuleSet::Second, RuleSet::Third] {
        replica.rules.set(rules);
        let create = |number: u64| Change::Create { stream: number.to_string(), contract: Box::default() };
        while done(replica.command(create(streams).into())).unwrap().is_ok() {
            streams += 1;
        }
        assert_eq!(streams, rules.limits().streams);
    }
    let partition = |number: u64| Partition::new(number.to_string(), 0);
    replica.change(commit("g", (1..streams).map(partition)));
    let answer =
        done(replica.query(Query::Committed { group: "g".into(), partitions: vec![partition(streams - 1)] }));
    assert!(matches!(answer, Ok(Answer::Offsets { offsets, .. }) if offsets[0].committed.is_some()));

    let changes = |count: u64| match done(replica.query(Query::Changes { since: streams - count })) {
        Ok(Answer::Changes(changes)) => changes.map(|changes| changes.len()),
        other => panic!("{other:?}"),
    };
    assert_eq!([0, 1_024, 1_025].map(changes), [Some(0), Some(1_024), None]);
}

#[test]
fn only_the_fifth_rules_keep_a_transactions_records_without_a_key_together() {
    for (rules, are_together) in [(RuleSet::Fourth, false), (RuleSet::Fifth, true)] {
        let (replica, _) = Replica::with(Contract { partitions: 8, ..Contract::default() });
        replica.rules.set(rules);
        let partitions = |_| {
            let append = TxnStep::Append { stream: at().stream, record: NewRecord::default() };
            let positions = replica.transact(vec![append; 20]).unwrap();
            std::collections::BTreeSet::from_iter(positions.iter().map(|position| position.partition))
        };
        let used = Vec::from_iter((0..10).map(partitions));
        assert_eq!(used.iter().all(|partitions| partitions.len() == 1), are_together, "{used:?}");
        assert!(used.iter().any(|partitions| *partitions != used[0]), "all use {:?}", used[0]);
    }
}
