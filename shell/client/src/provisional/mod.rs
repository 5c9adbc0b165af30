//! Provisional writes of keyspaces with `on_partition = degrade`: their outcomes, the differences that they leave, and
//! reservations.
//!
//! A provisional write is never a plain success. An awaited write fails with
//! [`Code::Provisional`](crate::Code::Provisional), and [`or_provisional`](crate::WriteCall::or_provisional) returns
//! it as a variant of [`Accepted`].

mod accepted;
mod calls;
mod outcomes;
mod reservations;

pub(crate) use accepted::undecided_write;
pub use accepted::{Accepted, Reconcile};
pub use calls::Decision;
pub use outcomes::Outcomes;
pub use reservations::Reservation;

pub use crate::api::{
    keys::ProvisionalAck as Provisional,
    provisional::{
        Absent, Content, Difference, Differences, Drawn, Found, Holder, Outcome, Pending, Report,
        Reservations, Reserved, State, Undone, Write,
    },
};
