//! Bugs that the probing client finds.

use sim::{
    catalogue::{SEEDS_MAX, find},
    invariants::OmittedInvariants,
};
use types::Planted;

use super::{is_caught, passes_without};

#[test]
fn trusting_a_wrong_clock_is_caught() {
    is_caught(Planted::WrongClockTrusted, "lives_ignore_a_wrong_clock");
}

#[test]
fn dropping_a_long_value_is_caught() {
    is_caught(Planted::LongValueDropped, "one_key_stops_no_others");
}

/// The receipts of other clients may show the position first.
#[test]
fn trusting_a_foreign_position_is_caught() {
    let (bug, mut left_out) = (Planted::ForeignPositionTrusted, OmittedInvariants::NOTHING);
    left_out.leave_out("family:receipts").expect("there is one");
    let found = find(bug, 0..SEEDS_MAX, left_out).expect("there is such a scenario").expect("it is caught");
    assert_eq!(found.invariant, "foreign_positions_are_dropped");
    passes_without(bug, found.seed);
}
