//! Provisional writes of keyspaces with `on_partition = degrade`: their outcomes, the differences that they leave, and
//! reservations.

mod differences;
mod reservations;
mod writes;

pub use differences::{Acknowledged, Difference, Differences, Found, UndoAnswer, Undone};
pub use reservations::{DrawAnswer, Drawn, Holder, ReservationChange, Reservations, Reserved};
pub use writes::{
    Absent, Content, DecisionAnswer, DecisionRequest, Outcome, OutcomesStarted, Pending, Report, State, Write,
};
