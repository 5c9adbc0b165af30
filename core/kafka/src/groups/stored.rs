//! The stored form of a group: [`Membership`] in postcard's encoding, whose first byte numbers the variant.
//!
//! A KIP-848 group with classic members has the first byte [`MIXED`] instead, and their further state follows. A group
//! that a recovery has emptied has the first byte [`EMPTIED_MEMBERSHIP`], and a share group has [`SHARE`]. The byte
//! [`WITH_TOPICS`] and the group's [`KnownTopics`] can precede each of these forms.
//!
//! The encoding goes by position, so the stored fields never change. A new format has a new first byte. Timers are not
//! stored: they start again at each load.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use stream::{EMPTIED_MEMBERSHIP, GroupSummary, limits::MEMBERSHIP_BYTES_MAX};

use super::{
    classic::Classic,
    consumer::{ClassicState, Consumer},
    new_partitions::KnownTopics,
    share::Share,
};
use crate::{Code, Failure};

/// First byte of a group with members of both protocols.
const MIXED: u8 = 2;
/// First byte of a share group.
const SHARE: u8 = 4;
/// First byte of a group with its known topics. It needs cluster version 13.
const WITH_TOPICS: u8 = 5;

/// The members of a group, by their protocol.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Membership {
    Classic(Classic),
    Consumer(Consumer),
    #[serde(skip)]
    Share(Share),
}

impl Membership {
    /// Decodes a state. A group that no Kafka client has joined has no bytes.
    pub(super) fn load(bytes: &[u8], now_ms: u64) -> Result<(Membership, Option<KnownTopics>), Failure> {
        let decoded = match bytes {
            [] => Some((Membership::Classic(Classic::after(0)), None)),
            [WITH_TOPICS, rest @ ..] => postcard::take_from_bytes::<KnownTopics>(rest)
                .ok()
                .and_then(|(known, members)| Some((Membership::decode(members)?, Some(known)))),
            _ => Membership::decode(bytes).map(|membership| (membership, None)),
        };
        let Some((mut membership, known)) = decoded else {
            let message = "this release cannot read the group's stored state; upgrade this node";
            return Err(Code::UNKNOWN_SERVER_ERROR.because(message));
        };
        match &mut membership {
            Membership::Classic(group) => group.resume(now_ms),
            Membership::Consumer(group) => group.resume(now_ms),
            Membership::Share(group) => group.resume(now_ms),
        }
        Ok((membership, known))
    }

    fn decode(bytes: &[u8]) -> Option<Membership> {
        if let [EMPTIED_MEMBERSHIP, generation @ ..] = bytes {
            let generation = i32::from_le_bytes(generation.try_into().ok()?);
            return Some(Membership::Classic(Classic::after(generation)));
        }
        if let [SHARE, rest @ ..] = bytes {
            return stream::decode(rest).ok().map(Membership::Share);
        }
        let [MIXED, rest @ ..] = bytes else { return stream::decode(bytes).ok() };
        let (group, classic): (Consumer, Vec<(String, ClassicState)>) = stream::decode(rest).ok()?;
        group.with_classic_states(classic).map(Membership::Consumer)
    }

    /// The topics are left out if the members leave no room for them. Only this coordinator knows them then.
    pub(super) fn encode(&self, known: Option<KnownTopics>) -> Bytes {
        const SIZED: &str = "all collections know their length";
        let encoded = match self {
            Membership::Consumer(group) if !group.classic_states().is_empty() => {
                postcard::to_vec(&(MIXED, group, group.classic_states()))
            }
            Membership::Share(group) => postcard::to_vec(&(SHARE, group)),
            _ => postcard::to_vec(self),
        };
        let members = encoded.expect(SIZED);
        match known.map(|known| postcard::to_vec(&(WITH_TOPICS, known)).expect(SIZED)) {
            Some(topics) if topics.len() + members.len() <= MEMBERSHIP_BYTES_MAX => {
                [topics, members].concat().into()
            }
            _ => members.into(),
        }
    }

    pub(super) fn summary(&self) -> GroupSummary {
        match self {
            Membership::Classic(group) => group.summary(),
            Membership::Consumer(group) => group.summary(),
            Membership::Share(group) => group.summary(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_that_a_recovery_emptied_keeps_its_generation() {
        let summary = Membership::load(&[EMPTIED_MEMBERSHIP, 7, 1, 0, 0], 0).unwrap().0.summary();
        assert_eq!((summary.generation, summary.members), (263, 0));
    }
}
