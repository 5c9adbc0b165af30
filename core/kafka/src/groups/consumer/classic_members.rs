//! Members of the classic protocol in a KIP-848 group. The coordinator assigns their partitions too.
//!
//! Such a member's generation is its epoch. Its JoinGroup reports its partitions and moves it towards its target, and
//! its SyncGroup fetches the result. A heartbeat asks it to join again whenever it can make another step. No request
//! waits for other members.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{
    Consumer,
    assignor::Parts,
    member::{JOINING, Profile},
    subscription::Subscription,
};
use crate::{
    Code, Role, Topics,
    codec::{Topic, Writer},
    groups::{
        Departure, Reply,
        classic::{CONSUMERS, ClassicProfile},
        effects::Effects,
        group::Arrival,
        joiners::needs_id_first,
        messages::*,
        roster,
    },
};

/// The state that only a member of the classic protocol has. It is part of the stored format.
#[derive(Debug, Serialize, Deserialize)]
pub(in crate::groups) struct ClassicState {
    pub(super) profile: ClassicProfile,
    /// The protocol in the member's last response to JoinGroup. It names an assignor, which no client runs.
    pub(super) protocol: String,
    /// The time since which the member has to send JoinGroup or SyncGroup, and the reason for its removal otherwise.
    #[serde(skip)]
    pub(super) owed: Option<(u64, Departure)>,
}

impl ClassicState {
    /// An upper bound of the stored size.
    pub(super) fn bytes(&self, id: &str) -> usize {
        self.profile.bytes(id) + self.protocol.len()
    }

    /// The member's profile in the terms of KIP-848, if its metadata is a consumer's.
    pub(super) fn translated(&self) -> Option<Profile> {
        Some(Profile {
            instance: self.profile.instance.clone(),
            client: self.profile.client.clone(),
            rebalance_ms: self.profile.rebalance_ms,
            subscription: Subscription { names: self.profile.topics()?, pattern: None },
            ..Profile::default()
        })
    }
}

/// The named partitions that exist.
pub(super) fn existing(named: &[Topic<i32>], topics: &Topics) -> Parts {
    let mut parts = Parts::new();
    for topic in named {
        let Some(stream) = topics.get(&topic.name) else { continue };
        let indexes =
            topic.partitions.iter().filter(|index| index.cast_unsigned() < stream.contract.partitions);
        parts.extend(indexes.map(|index| (stream.id, *index)));
    }
    parts
}

impl Consumer {
    pub(in crate::groups) fn join(
        &mut self,
        arrival: &Arrival,
        request: JoinGroupRequest,
        topics: &Topics,
        out: &mut Effects,
    ) -> Result<(), Code> {
        let (id, former) = self.expected.identify(&self.members, arrival, &request)?;
        let (now_ms, former) = (arrival.now_ms, former.unwrap_or_else(|| id.clone()));
        if self.members.get(&id).is_some_and(|member| member.classic.is_none()) {
            return Err(Code::UNKNOWN_MEMBER_ID);
        }
        let profile = ClassicProfile::new(&request, arrival.client.clone());
        let protocol = profile.names().next().unwrap_or_default().to_owned();
        let classic = ClassicState { profile, protocol, owed: Some((now_ms, Departure::NoSync)) };
        // The classic members need a common protocol for the time when they are alone again.
        let others = self.members.iter().filter(|(other, _)| **other != former);
        let others = others.filter_map(|(_, other)| Some(&other.classic.as_ref()?.profile));
        let fits = request.protocol_type == CONSUMERS && classic.profile.agrees_with(others);
        let profile = classic.translated().filter(|_| fits).ok_or(Code::INCONSISTENT_GROUP_PROTOCOL)?;
        self.admit(&former, &profile, profile.bytes(&id) + classic.bytes(&id))
            .map_err(|failure| failure.code(Role::Coordinator))?;
        if needs_id_first(arrival, &request) {
            self.expected.announce(arrival, id, out);
            return Ok(());
        }
        let (owned, protocol_name) = (existing(&classic.profile.owned(), topics), classic.protocol.clone());
        self.enrol(&id, &former, profile, Some(classic), out);
        self.retarget(now_ms, topics, out);
        self.approach(now_ms, &id, JOINING, Some(&owned));
        // The response names no leader, so no member computes an assignment.
        let response = JoinGroupResponse {
            generation_id: self.members[&id].epoch,
            protocol_type: Some(request.protocol_type),
            protocol_name,
            member_id: id,
            ..Default::default()
        };
        out.reply(arrival.ticket, Reply::Join(response));
        Ok(())
    }

    pub(in crate::groups) fn sync(
        &mut self,
        arrival: &Arrival,
        request: SyncGroupRequest,
        topics: &Topics,
        out: &mut Effects,
    ) -> Result<(), Code> {
        let id = &request.member_id;
        self.hear(arrival.now_ms, id, request.group_instance_id.as_deref(), request.generation_id)?;
        let name = |TopicPartitions { topic_id, partitions }| {
            Some(Topic { name: topics.by_id(topic_id)?.name.clone(), partitions })
        };
        let partitions = self.by_topic(&self.members[id].assigned).into_iter().filter_map(name).collect();
        let classic = self.classic(id);
        if request.protocol_type.is_some_and(|named| named != CONSUMERS)
            || request.protocol_name.is_some_and(|named| named != classic.protocol)
        {
            return Err(Code::INCONSISTENT_GROUP_PROTOCOL);
        }
        classic.owed.take_if(|(_, why)| *why == Departure::NoSync);
        let assignment = ConsumerAssignment { version: 0, partitions, user_data: Bytes::new() };
        let response = SyncGroupResponse {
            protocol_type: Some(CONSUMERS.to_owned()),
            protocol_name: Some(classic.protocol.clone()),
            assignment: Writer::new(0, false).nested(&assignment).into(),
            ..Default::default()
        };
        out.reply(arrival.ticket, Reply::Sync(response));
        Ok(())
    }

    pub(in crate::groups) fn classic_heartbeat(
        &mut self,
        arrival: &Arrival,
        request: &HeartbeatRequest,
        out: &mut Effects,
    ) -> Result<(), Code> {
        let id = &request.member_id;
        self.hear(arrival.now_ms, id, request.group_instance_id.as_deref(), request.generation_id)?;
        let member = &self.members[id];
        // An eager consumer stops working for each join, so it joins only once all its new partitions are free.
        let can_acquire = member.assigned != member.target
            && member.target.difference(&member.assigned).all(|part| !self.held.contains(part));
        if member.epoch != self.epoch || !member.revoking.is_empty() || can_acquire {
            self.classic(id).owed.get_or_insert((arrival.now_ms, Departure::NoJoin));
            return Err(Code::REBALANCE_IN_PROGRESS);
        }
        out.reply(arrival.ticket, Reply::Heartbeat(HeartbeatResponse::default()));
        Ok(())
    }

    /// Checks that a request comes from a classic member with this generation, and renews its session.
    pub(super) fn hear(
        &mut self,
        now_ms: u64,
        id: &str,
        instance: Option<&str>,
        generation: i32,
    ) -> Result<(), Code> {
        roster::check(&self.members, id, instance)?;
        let member = self
            .members
            .get_mut(id)
            .filter(|member| member.classic.is_some())
            .ok_or(Code::UNKNOWN_MEMBER_ID)?;
        if generation != member.epoch {
            return Err(Code::ILLEGAL_GENERATION);
        }
        member.heard_ms = now_ms;
        Ok(())
    }

    fn classic(&mut self, id: &str) -> &mut ClassicState {
        self.members
            .get_mut(id)
            .and_then(|member| member.classic.as_mut())
            .expect("the caller has checked the ID")
    }

    /// The stored state of the classic members, by ID.
    pub(in crate::groups) fn classic_states(&self) -> Vec<(&String, &ClassicState)> {
        self.members.iter().filter_map(|(id, member)| Some((id, member.classic.as_ref()?))).collect()
    }

    /// Adds the stored state of the classic members; `None` if one of them is not a member.
    pub(in crate::groups) fn with_classic_states(
        mut self,
        states: Vec<(String, ClassicState)>,
    ) -> Option<Consumer> {
        for (id, state) in states {
            self.members.get_mut(&id)?.classic = Some(state);
        }
        Some(self)
    }
}
