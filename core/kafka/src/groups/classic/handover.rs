//! The members of a classic group, as they pass to the consumer protocol and return from it.

use bytes::Bytes;

use super::{CONSUMERS, Classic, ClassicProfile, Phase, member::Member};
use crate::{Code, Failure};

/// A member of a stable group.
pub(in crate::groups) struct StableMember<'a> {
    pub(in crate::groups) id: &'a str,
    pub(in crate::groups) profile: &'a ClassicProfile,
    pub(in crate::groups) protocol: &'a str,
    pub(in crate::groups) assignment: &'a Bytes,
    pub(in crate::groups) heard_ms: u64,
}

impl Classic {
    /// The members of a stable group of consumers. During a rebalance, the owners of partitions are unknown.
    pub(in crate::groups) fn stable_members(&self) -> Result<Vec<StableMember<'_>>, Failure> {
        if self.protocol_type != CONSUMERS {
            return Err(Code::GROUP_ID_NOT_FOUND.because(format!(
                "the heartbeat was not applied: the group's members have protocol type {:?}; use another group.id",
                self.protocol_type
            )));
        }
        if self.phase != Phase::Stable {
            return Err(Classic::rebalancing());
        }
        let members = self.members.iter().map(|(id, Member { profile, assignment, heard_ms, .. })| {
            StableMember { id, profile, protocol: &self.protocol, assignment, heard_ms: *heard_ms }
        });
        Ok(members.collect())
    }

    /// The failure after which a member of the consumer protocol retries.
    pub(in crate::groups) fn rebalancing() -> Failure {
        Code::COORDINATOR_LOAD_IN_PROGRESS
            .because("the heartbeat was not applied: the group's classic members are rebalancing; retry")
    }

    /// A group whose members all have this generation, and have to join again. Each member is given with its ID and the
    /// time of its last request.
    pub(in crate::groups) fn rejoining(
        generation: i32,
        members: Vec<(String, ClassicProfile, u64)>,
        now_ms: u64,
    ) -> Classic {
        let members = members
            .into_iter()
            .map(|(id, profile, heard_ms)| (id, Member { profile, heard_ms, ..Member::default() }));
        let mut group = Classic {
            phase: Phase::Joining,
            protocol_type: CONSUMERS.to_owned(),
            members: members.collect(),
            ..Classic::after(generation)
        };
        group.protocol = group.elect_protocol().to_owned();
        group.start_rebalance_timer(now_ms);
        group
    }
}
