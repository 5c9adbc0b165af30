//! Provisional writes of keyspaces with `on_partition = degrade`: their outcomes, the differences that they leave, and
//! reservations.
//!
//! A provisional write is never a plain success. An awaited write fails with
//! [`Code::Provisional`](crate::Code::Provisional), and [`or_provisional`](crate::WriteCall::or_provisional) returns
//! it as a variant of [`Accepted`].

mod accepted;
mod calls;
mod outcomes;
mod records;
mod reservations;

pub use accepted::{Accepted, Provisional, Reconcile};
pub use calls::Decision;
pub use outcomes::Outcomes;
pub use records::{
    Absent, Content, Difference, Differences, Found, Outcome, Pending, Report, State, Undone, Write,
};
pub use reservations::{Drawn, Holder, Reservation, Reservations, Reserved};
