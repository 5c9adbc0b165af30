//! The join phase: admission of members, and the start of a generation.

use std::mem;

use super::{
    CONSUMERS, Classic, Phase,
    member::{BlockedRequest, Member, Profile},
};
use crate::{
    Code,
    groups::{
        Departure, Reply,
        effects::Effects,
        group::Arrival,
        joiners::needs_id_first,
        limits::{CLASSIC_BYTES_MAX, MEMBERS_MAX},
        messages::{JoinGroupRequest, JoinGroupResponse, JoinedMember},
    },
};

/// From this version a restarted leader can be instructed to compute no assignment (KIP-814).
const SKIP_ASSIGNMENT_VERSION: i16 = 9;

impl Classic {
    pub(in crate::groups) fn join(
        &mut self,
        arrival: &Arrival,
        request: JoinGroupRequest,
        out: &mut Effects,
    ) -> Result<(), Code> {
        let (id, former) = self.expected.identify(&self.members, arrival, &request)?;
        let profile = Profile::new(&request, arrival.client.clone());
        self.admit(&id, former.as_ref(), &request.protocol_type, &profile)?;
        match former {
            Some(former) if former == id => self.rejoin(arrival, &id, profile, out),
            Some(former) => self.replace(arrival, &former, &id, profile, out),
            None if needs_id_first(arrival, &request) => self.expected.announce(arrival, id, out),
            None => {
                if self.members.is_empty() || self.gathering_end_ms.is_some() {
                    self.gathering_end_ms = Some(arrival.now_ms.saturating_add(arrival.initial_delay_ms));
                }
                self.protocol_type = request.protocol_type;
                self.members.insert(id.clone(), Member { profile, ..Member::default() });
                self.await_generation(arrival, &id, out);
            }
        }
        Ok(())
    }

    /// Checks that a joining member is compatible with the other members and within the limits. It replaces `former`.
    fn admit(
        &self,
        id: &str,
        former: Option<&String>,
        protocol_type: &str,
        profile: &Profile,
    ) -> Result<(), Code> {
        let others = || self.members.iter().filter(|(other, _)| Some(*other) != former);
        if !profile.agrees_with(others().map(|(_, other)| &other.profile))
            || (!self.members.is_empty() && protocol_type != self.protocol_type)
        {
            return Err(Code::INCONSISTENT_GROUP_PROTOCOL);
        }
        let profiles: usize = others().map(|(other, member)| member.profile.bytes(other)).sum();
        let assignments: usize = self.members.values().map(|member| member.assignment.len()).sum();
        let full = others().count() + self.expected.count() >= MEMBERS_MAX;
        if full || profile.bytes(id) + profiles + assignments > CLASSIC_BYTES_MAX {
            return Err(Code::GROUP_MAX_SIZE_REACHED);
        }
        Ok(())
    }

    /// A member with unchanged metadata has only missed a response. The leader of a stable group is the exception: it
    /// joins because the topics have changed.
    fn rejoin(&mut self, arrival: &Arrival, id: &str, profile: Profile, out: &mut Effects) {
        let repeats = self.phase == Phase::Syncing || (self.phase == Phase::Stable && id != self.leader);
        let member = self.member(id);
        if repeats && member.profile.protocols == profile.protocols {
            member.heard_ms = arrival.now_ms;
            return out.reply(arrival.ticket, Reply::Join(self.joined(id)));
        }
        member.profile = profile;
        self.await_generation(arrival, id, out);
    }

    /// A restarted static member fences its former ID. It keeps the assignment if that still fits.
    fn replace(&mut self, arrival: &Arrival, former: &str, id: &str, profile: Profile, out: &mut Effects) {
        let mut member = self.members.remove(former).expect("it has the instance ID");
        member.dismiss(arrival.now_ms, former, Code::FENCED_INSTANCE_ID, out);
        out.left(former, &member.profile.client, Departure::Replaced);
        let same_topics = self.protocol_type != CONSUMERS || member.profile.topics() == profile.topics();
        self.members.insert(id.to_owned(), Member { profile, heard_ms: arrival.now_ms, ..member });
        let leads = self.leader == former;
        if leads {
            id.clone_into(&mut self.leader);
        }
        if self.phase != Phase::Stable || !same_topics || self.elect_protocol() != self.protocol {
            return self.await_generation(arrival, id, out);
        }
        let mut response = self.joined(id);
        if arrival.version >= SKIP_ASSIGNMENT_VERSION {
            response.skip_assignment = leads;
        } else if leads {
            (response.leader, response.members) = (former.to_owned(), Vec::new());
        }
        out.reply(arrival.ticket, Reply::Join(response));
    }

    /// The join itself needs no store, since its response waits for the store of the generation.
    fn await_generation(&mut self, arrival: &Arrival, id: &str, out: &mut Effects) {
        self.begin_rebalance(arrival.now_ms, out);
        let member = self.member(id);
        member.dismiss(arrival.now_ms, id, Code::REBALANCE_IN_PROGRESS, out);
        member.waiting = Some(BlockedRequest::Join(arrival.ticket));
    }

    /// Starts a generation once all members have joined. After the rebalance timeout, one joined member is enough.
    pub(super) fn try_end_join(&mut self, now_ms: u64, out: &mut Effects) {
        let next = self.generation.saturating_add(1);
        if self.members.is_empty() {
            let (protocol_type, expected) =
                (mem::take(&mut self.protocol_type), mem::take(&mut self.expected));
            *self = Classic { protocol_type, expected, ..Classic::after(next) };
            return;
        }
        let expects_more = self.gathering_end_ms.is_some() || self.expected.count() > 0;
        if self.rebalance_end_ms.is_some() && (expects_more || !self.members.values().all(Member::has_joined))
        {
            return;
        }
        let mut candidates = self.members.get_key_value(&self.leader).into_iter().chain(&self.members);
        let Some((leader, _)) = candidates.find(|(_, member)| member.has_joined()) else { return };
        self.leader = leader.clone();
        self.protocol = self.elect_protocol().to_owned();
        (self.generation, self.phase, self.gathering_end_ms) = (next, Phase::Syncing, None);
        self.start_rebalance_timer(now_ms);
        out.changed = true;
        for id in self.members.keys().cloned().collect::<Vec<_>>() {
            let member = self.member(&id);
            member.owes_sync = true;
            if let Some(BlockedRequest::Join(ticket)) = member.end_wait(now_ms) {
                out.reply(ticket, Reply::Join(self.joined(&id)));
            }
        }
    }

    /// Each member votes for its favourite among the protocols that all support.
    pub(super) fn elect_protocol(&self) -> &str {
        let profiles = || self.members.values().map(|member| &member.profile);
        let mut shared: Vec<&str> = profiles().take(1).flat_map(Profile::names).collect();
        shared.retain(|name| profiles().all(|profile| profile.names().any(|own| own == *name)));
        let votes: Vec<_> =
            profiles().filter_map(|own| own.names().find(|name| shared.contains(name))).collect();
        let count = |name: &str| votes.iter().filter(|vote| **vote == name).count();
        shared.into_iter().max_by_key(|name| (count(name), *name)).unwrap_or_default()
    }

    fn joined(&self, id: &str) -> JoinGroupResponse {
        let members = self.members.iter().map(|(id, Member { profile, .. })| JoinedMember {
            member_id: id.clone(),
            group_instance_id: profile.instance.clone(),
            metadata: profile.metadata(&self.protocol),
        });
        JoinGroupResponse {
            generation_id: self.generation,
            protocol_type: Some(self.protocol_type.clone()),
            protocol_name: self.protocol.clone(),
            leader: self.leader.clone(),
            member_id: id.to_owned(),
            members: if id == self.leader { members.collect() } else { Vec::new() },
            ..Default::default()
        }
    }
}
