//! The records of share consumers (KIP-932) as the jobs of a shared group. [`groups`](crate::groups) has the members.
//!
//! | Kafka | shared group |
//! |---|---|
//! | acquisition lock, delivery count | lease, attempts |
//! | accept, gap | `Ack` |
//! | release | `Fail` |
//! | reject | `Reject`, or `Ack` in a plain topic |
//! | renew (KIP-1222) | `Renew` |
//!
//! An acknowledgement names no token, so the member's session keeps the tokens, in its [`Locks`].

mod holder;
mod locks;
mod messages;
mod pace;
mod sessions;
#[cfg(test)]
mod tests;

use stream::{Delivery, Refusal, Stream};

pub use holder::{Holder, Settlement};
pub use locks::{ACCEPT, LOCKS_MAX, Locks, REJECT, RELEASE, RENEW, in_entries};
pub use messages::*;
pub use sessions::{CLOSES, OPENS, PartitionId, Session, SessionClock, Sessions};

use crate::{Code, Failure};

/// Refuses a topic whose records must not be delivered twice.
pub fn check_delivery(stream: &Stream) -> Result<(), Failure> {
    if stream.contract.delivery != Delivery::AtMostOnce {
        return Ok(());
    }
    Err(Code::INVALID_REQUEST.because(format!(
        "topic {} has delivery = at_most_once, but a share group repeats records; use at_least_once",
        stream.name
    )))
}

/// The failure of a request that takes a consumer group for a share group.
pub fn other_kind() -> Failure {
    Code::GROUP_ID_NOT_FOUND.because("the group is not a share group; use another group.id")
}

/// The failure as a request about a share group reports it.
pub fn for_share_group(failure: Failure) -> Failure {
    if matches!(failure, Failure::Refused(Refusal::OtherKind { .. })) { other_kind() } else { failure }
}
