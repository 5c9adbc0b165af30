//! The stored form of a group: [`Membership`] in postcard's encoding, whose first byte numbers the variant.
//!
//! The encoding goes by position, so the stored fields never change. A new format is a new variant at the end. Timers
//! are not stored: they start again at each load.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use stream::GroupSummary;

use super::{classic::Classic, consumer::Consumer};
use crate::{Code, Failure};

/// The members of a group, by their protocol.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Membership {
    Classic(Classic),
    Consumer(Consumer),
}

impl Membership {
    /// Decodes a state. A group that no Kafka client has joined has no bytes.
    pub(super) fn load(bytes: &[u8], now_ms: u64) -> Result<Membership, Failure> {
        if bytes.is_empty() {
            return Ok(Membership::Classic(Classic::after(0)));
        }
        let Ok((mut membership, [])) = postcard::take_from_bytes(bytes) else {
            let message = "this release cannot read the group's stored state; upgrade this node";
            return Err(Code::UNKNOWN_SERVER_ERROR.because(message));
        };
        match &mut membership {
            Membership::Classic(group) => group.resume(now_ms),
            Membership::Consumer(group) => group.resume(now_ms),
        }
        Ok(membership)
    }

    pub(super) fn encode(&self) -> Bytes {
        postcard::to_stdvec(self).expect("all collections know their length").into()
    }

    pub(super) fn summary(&self) -> GroupSummary {
        match self {
            Membership::Classic(group) => group.summary(),
            Membership::Consumer(group) => group.summary(),
        }
    }
}
