//! Checks the staleness of reads in a leaderless keyspace.
//!
//! Guarantee G-AGE, checked from outside: a read includes everything that any node had acknowledged or returned
//! longer ago than the staleness that the read reports.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    clients::leaderless::marks::Mark,
    machine::clock::Clock,
    world::{failure::Violation, plan::MS},
};

/// Returns the marks of a key that a read must include, given the staleness in its receipt. These marks were in a
/// response before `taken_us`, when the node received the read, minus the staleness by the node's clock.
pub fn due<'a>(
    answered_us: &'a BTreeMap<Mark, u64>,
    key: u64,
    taken_us: u64,
    staleness_ms: Option<u64>,
    clock: &Clock,
) -> impl Iterator<Item = (&'a Mark, u64)> + use<'a> {
    // The difference of two readings in whole milliseconds is too short by less than two milliseconds.
    let most_us = |ms: u64| clock.virtual_us_max((ms + 2) * MS);
    let since_us = staleness_ms.map_or(0, |ms| taken_us.saturating_sub(most_us(ms)));
    let all = answered_us.iter().map(|(mark, at_us)| (mark, *at_us));
    all.filter(move |(mark, at_us)| mark.0 == key && *at_us < since_us)
}

/// Checks that a read found all marks that it must include.
pub fn check<'a>(
    mut due: impl Iterator<Item = (&'a Mark, u64)>,
    found: &BTreeSet<String>,
    (taken_us, staleness_ms): (u64, Option<u64>),
) -> Result<(), Violation> {
    match due.find(|(mark, _)| !found.contains(&mark.1)) {
        Some((missed, at_us)) => {
            let message = format!(
                "{missed:?} was answered {} ms before a read that misses it, and says to be {staleness_ms:?} ms old",
                taken_us.saturating_sub(at_us) / MS
            );
            Err(Violation::safety("answers_are_no_older_than_they_say", message))
        }
        None => Ok(()),
    }
}
