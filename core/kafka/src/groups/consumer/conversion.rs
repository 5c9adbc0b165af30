//! Conversions of a group with members between the two protocols. Each member keeps its partitions, and its generation
//! or epoch stays valid, so it can commit throughout.

use super::{
    Consumer,
    assignor::Parts,
    classic_members::{ClassicState, existing},
    member::Member,
};
use crate::{
    Code, Failure, Topics,
    codec::{Reader, Wire},
    groups::{classic::Classic, limits::CONSUMER_BYTES_MAX, messages::ConsumerAssignment},
};

/// Assignors whose members need nothing but their partitions. librdkafka adds user data to their assignments.
const STANDARD_ASSIGNORS: [&str; 4] = ["range", "roundrobin", "sticky", "cooperative-sticky"];

fn refusal(reason: &str) -> Failure {
    Code::GROUP_ID_NOT_FOUND.because(format!(
        "the heartbeat was not applied: {reason}; stop all members of the group before changing group.protocol"
    ))
}

impl Consumer {
    /// The group with the members of a stable classic group. All of them have to join again.
    pub(in crate::groups) fn from_classic(
        group: &Classic,
        topics: &Topics,
        now_ms: u64,
    ) -> Result<Consumer, Failure> {
        let (epoch, members) = (group.summary().generation, group.stable_members()?);
        let mut converted = Consumer::after(epoch);
        for own in &members {
            let custom = || {
                refusal(&format!("the coordinator cannot replace the group's assignor {:?}", own.protocol))
            };
            let assignment = if own.assignment.is_empty() {
                ConsumerAssignment::default()
            } else {
                ConsumerAssignment::read(&mut Reader::new(own.assignment.clone(), 0, false))
                    .map_err(|_| custom())?
            };
            let assigned = existing(&assignment.partitions, topics);
            let is_plain = assignment.user_data.is_empty() || STANDARD_ASSIGNORS.contains(&own.protocol);
            let classic =
                ClassicState { profile: own.profile.clone(), protocol: own.protocol.to_owned(), owed: None };
            let profile =
                classic.translated().filter(|_| is_plain && converted.hold(&assigned)).ok_or_else(custom)?;
            let member = Member {
                profile,
                epoch,
                target: assigned.clone(),
                assigned,
                heard_ms: own.heard_ms,
                revoking_since_ms: now_ms,
                classic: Some(classic),
                ..Member::default()
            };
            converted.members.insert(own.id.to_owned(), member);
        }
        // Between the two rounds of a cooperative rebalance, a member still has partitions that are in no assignment.
        let assigned = converted.held.clone();
        for own in &members {
            let revoking = &existing(&own.profile.owned(), topics) - &assigned;
            if !converted.hold(&revoking) {
                return Err(Classic::rebalancing());
            }
            converted.members.get_mut(own.id).expect("the first pass has added it").revoking = revoking;
        }
        if converted.members.iter().map(|(id, member)| member.bytes(id)).sum::<usize>() > CONSUMER_BYTES_MAX {
            return Err(refusal(&format!(
                "the members' names and metadata exceed {CONSUMER_BYTES_MAX} bytes"
            )));
        }
        converted.next_epoch();
        Ok(converted)
    }

    /// Marks partitions as held. Returns whether all of them were free.
    fn hold(&mut self, parts: &Parts) -> bool {
        parts.iter().all(|part| self.held.insert(*part))
    }

    /// The classic group with the same members, once all members are classic and have the newest epoch that was sent.
    /// A classic group has one generation, which must not fence any of them.
    pub(in crate::groups) fn to_classic(&self, now_ms: u64) -> Option<Classic> {
        let is_ready = |member: &Member| member.classic.is_some() && member.epoch == self.target_epoch;
        if self.members.is_empty() || !self.members.values().all(is_ready) {
            return None;
        }
        let members = self.classic_states().into_iter();
        let members =
            members.map(|(id, state)| (id.clone(), state.profile.clone(), self.members[id].heard_ms));
        Some(Classic::rejoining(self.target_epoch, members.collect(), now_ms))
    }
}
