//! The classic protocol. All members join, one of them computes the assignments, and all fetch theirs. Metadata and
//! assignments are opaque, so eager and cooperative rebalancing differ only in the clients.

mod handover;
mod join;
mod member;
mod sync;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use stream::GroupSummary;

use self::member::Member;
pub(super) use self::member::Profile as ClassicProfile;
use super::{
    Committer, Departure, Reply, State, effects::Effects, group::Arrival, joiners::ExpectedIds, messages::*,
    roster,
};
use crate::Code;

/// The protocol type of consumers.
pub(super) const CONSUMERS: &str = "consumer";

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
enum Phase {
    /// Also the phase of an empty group.
    #[default]
    Stable,
    Joining,
    Syncing,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Classic {
    generation: i32,
    phase: Phase,
    protocol_type: String,
    protocol: String,
    leader: String,
    members: BTreeMap<String, Member>,
    /// Rebalances wait for these members.
    #[serde(skip)]
    expected: ExpectedIds,
    /// The time by which all members must have joined, or after that must have sent SyncGroup.
    #[serde(skip)]
    rebalance_end_ms: Option<u64>,
    /// The time until which a first rebalance waits for more members.
    #[serde(skip)]
    gathering_end_ms: Option<u64>,
}

impl Classic {
    /// An empty group whose generations continue after this one.
    pub(super) fn after(generation: i32) -> Classic {
        Classic { generation, ..Classic::default() }
    }

    /// Starts the timers of a loaded group.
    pub(super) fn resume(&mut self, now_ms: u64) {
        for member in self.members.values_mut() {
            member.heard_ms = now_ms;
            member.owes_sync = self.phase == Phase::Syncing;
        }
        if self.phase != Phase::Stable {
            self.start_rebalance_timer(now_ms);
        }
    }

    fn start_rebalance_timer(&mut self, now_ms: u64) {
        self.rebalance_end_ms =
            self.members.values().map(|member| now_ms + member.profile.rebalance_ms).max();
    }

    /// Checks that a request comes from a member of this generation, and renews its session.
    fn hear(&mut self, now_ms: u64, id: &str, instance: Option<&str>, generation: i32) -> Result<(), Code> {
        roster::check(&self.members, id, instance)?;
        if generation != self.generation {
            return Err(Code::ILLEGAL_GENERATION);
        }
        self.member(id).heard_ms = now_ms;
        Ok(())
    }

    fn member(&mut self, id: &str) -> &mut Member {
        self.members.get_mut(id).expect("the caller has checked the ID")
    }

    pub(super) fn heartbeat(
        &mut self,
        arrival: &Arrival,
        request: &HeartbeatRequest,
        out: &mut Effects,
    ) -> Result<(), Code> {
        let instance = request.group_instance_id.as_deref();
        self.hear(arrival.now_ms, &request.member_id, instance, request.generation_id)?;
        if self.phase == Phase::Joining {
            return Err(Code::REBALANCE_IN_PROGRESS);
        }
        out.reply(arrival.ticket, Reply::Heartbeat(HeartbeatResponse::default()));
        Ok(())
    }

    pub(super) fn check_commit(&mut self, now_ms: u64, by: Committer<'_>) -> Result<(), Code> {
        self.hear(now_ms, by.member, by.instance, by.generation)?;
        if self.phase == Phase::Syncing && !by.transactional {
            return Err(Code::REBALANCE_IN_PROGRESS);
        }
        Ok(())
    }

    pub(super) fn leave(
        &mut self,
        now_ms: u64,
        leaving: &LeavingMember,
        out: &mut Effects,
    ) -> Result<(), Code> {
        if !self.expected.remove(&leaving.member_id) {
            let (id, why) = roster::leaver(&self.members, leaving)?;
            self.remove(now_ms, &id, why, out);
        }
        Ok(())
    }

    pub(super) fn remove_all(&mut self, now_ms: u64, why: &Departure, out: &mut Effects) {
        while let Some(id) = self.members.keys().next().cloned() {
            self.remove(now_ms, &id, why.clone(), out);
        }
    }

    fn remove(&mut self, now_ms: u64, id: &str, why: Departure, out: &mut Effects) {
        let Some(mut member) = self.members.remove(id) else { return };
        member.dismiss(now_ms, id, Code::UNKNOWN_MEMBER_ID, out);
        out.left(id, &member.profile.client, why);
        self.begin_rebalance(now_ms, out);
    }

    fn begin_rebalance(&mut self, now_ms: u64, out: &mut Effects) {
        if self.phase == Phase::Joining {
            return;
        }
        for (id, member) in &mut self.members {
            member.dismiss(now_ms, id, Code::REBALANCE_IN_PROGRESS, out);
            (member.assignment, member.owes_sync) = (Bytes::new(), false);
        }
        self.phase = Phase::Joining;
        self.start_rebalance_timer(now_ms);
        out.changed = true;
    }

    /// Removes the members whose time is over, and ends the join phase if it can end.
    pub(super) fn advance(&mut self, now_ms: u64, out: &mut Effects) {
        self.expected.expire(now_ms);
        self.gathering_end_ms.take_if(|end_ms| *end_ms <= now_ms);
        let overdue = self.rebalance_end_ms.take_if(|end_ms| *end_ms <= now_ms).is_some();
        let departure = |member: &Member| {
            if member.expiry_ms()? <= now_ms {
                Some(Departure::Silent(member.profile.session_ms))
            } else if self.phase == Phase::Joining {
                // A static member that is restarting keeps its place until its session ends.
                (overdue && member.profile.instance.is_none()).then_some(Departure::NoJoin)
            } else {
                (overdue && member.owes_sync).then_some(Departure::NoSync)
            }
        };
        let late =
            self.members.iter().filter_map(|(id, member)| departure(member).map(|why| (id.clone(), why)));
        for (id, why) in late.collect::<Vec<_>>() {
            self.remove(now_ms, &id, why, out);
        }
        if self.phase == Phase::Joining {
            self.try_end_join(now_ms, out);
        }
    }

    pub(super) fn deadline_ms(&self) -> Option<u64> {
        let sessions = self.members.values().filter_map(Member::expiry_ms).chain(self.expected.deadline_ms());
        sessions.chain(self.rebalance_end_ms).chain(self.gathering_end_ms).min()
    }

    pub(super) fn subscribed(&self) -> Option<BTreeSet<String>> {
        let mut topics = BTreeSet::new();
        for member in self.members.values() {
            topics.extend(member.profile.topics().filter(|_| self.protocol_type == CONSUMERS)?);
        }
        Some(topics)
    }

    pub(super) fn state(&self) -> State {
        match self.phase {
            _ if self.members.is_empty() => State::Empty,
            Phase::Stable => State::Stable,
            Phase::Joining => State::PreparingRebalance,
            Phase::Syncing => State::CompletingRebalance,
        }
    }

    pub(super) fn summary(&self) -> GroupSummary {
        GroupSummary {
            kind: "classic".into(),
            protocol_type: self.protocol_type.clone(),
            generation: self.generation,
            members: self.members.len() as u32,
        }
    }

    pub(super) fn describe(&self) -> ClassicDescription {
        let protocol = (self.state() == State::Stable).then_some(&self.protocol);
        let members = self.members.iter().map(|(id, Member { profile, assignment, .. })| ClassicMember {
            member_id: id.clone(),
            group_instance_id: profile.instance.clone(),
            client_id: profile.client.id().to_owned(),
            client_host: profile.client.host().to_owned(),
            member_metadata: protocol.map(|name| profile.metadata(name)).unwrap_or_default(),
            member_assignment: assignment.clone(),
        });
        ClassicDescription {
            group_state: self.state().name(),
            protocol_type: self.protocol_type.clone(),
            protocol_data: protocol.cloned().unwrap_or_default(),
            members: members.collect(),
            ..Default::default()
        }
    }
}
