//! Runs `testdata/explain/*.txt`: `explain NODES CONTRACT`, `----`, and its result, up to an empty line. A contract is
//! JSON. `UPDATE=1` rewrites the results; review the diff as a change of behaviour.

use planner::explain;
use types::Contract;

#[test]
fn scripts() {
    scripts::check(concat!(env!("CARGO_MANIFEST_DIR"), "/testdata/explain"), |script| {
        scripts::below(script, step)
    });
}

fn step(line: &str) -> String {
    let (nodes, json) = line.strip_prefix("explain ").unwrap().split_once(' ').unwrap();
    let said = explain(&serde_json::from_str(json).unwrap(), nodes.parse().unwrap());
    let lines = [
        format!("budget {}, with one slow {}", said.failures_survived, said.failures_survived_with_one_slow),
        format!("one failure: {}", said.one_failure),
        format!("two failures: {}", said.two_failures),
        format!("partition: {}", said.partition),
        format!("slow node: {}", said.slow_node),
    ];
    let notes = said.notes.iter().map(|note| format!("note: {note}"));
    lines.into_iter().chain(notes).collect::<Vec<_>>().join("\n")
}

/// `f = floor((n - 1) / 2)`, and one less while one replica is slow.
#[test]
fn budgets_are_those_of_majorities() {
    for (replicas, survived) in [(1, 0), (2, 0), (3, 1), (4, 1), (5, 2), (6, 2), (7, 3)] {
        let said = explain(&Contract::default(), replicas);
        assert_eq!((said.replicas, said.failures_survived), (replicas, survived));
        assert_eq!(said.failures_survived_with_one_slow, survived.saturating_sub(1));
        assert!(said.replicas - said.failures_survived >= said.majority);
        assert!(said.replicas - said.failures_survived - 1 < said.majority);
    }
}
