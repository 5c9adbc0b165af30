//! The file of measurements lists each planted bug, and no others.

use std::collections::BTreeSet;

use types::Planted;

#[test]
fn the_file_lists_every_bug_once() {
    let mut missing: BTreeSet<String> = Planted::ALL.iter().map(|bug| bug.name()).collect();
    for line in include_str!("../../../planted/bugs.tsv").lines().skip(1) {
        let cells: Vec<&str> = line.split('\t').collect();
        assert_eq!(cells.len(), 6, "{line}");
        assert!(missing.remove(cells[0]), "{} is unknown, or listed twice", cells[0]);
    }
    assert!(missing.is_empty(), "not listed: {missing:?}");
}

/// Bugs are selected by name on the command line.
#[test]
fn every_bug_is_known_by_its_name() {
    for bug in Planted::ALL {
        assert_eq!(Planted::named(&bug.name()), Some(*bug));
    }
    assert_eq!(Planted::VoteNotPersisted.name(), "vote-not-persisted");
    assert_eq!(Planted::named("VoteNotPersisted"), None);
}
