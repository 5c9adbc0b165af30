//! ConsumerGroupHeartbeat, by which a member joins, subscribes, reports its partitions and leaves.

use std::{collections::BTreeSet, sync::Arc};

use stream::limits::NAME_BYTES_MAX;

use super::{
    Consumer,
    assignor::{Assignor, Parts},
    classic_members::ClassicState,
    member::{AWAY, JOINING, Member, Profile},
};
use crate::{
    Code, Failure, Topics,
    groups::{
        Departure, Reply,
        effects::Effects,
        group::{Arrival, unknown_member},
        limits::{CONSUMER_BYTES_MAX, HEARTBEAT_MS, MEMBERS_MAX, WAITING_HEARTBEAT_MS},
        messages::{
            Assignment, ConsumerGroupHeartbeatRequest as Beat, ConsumerGroupHeartbeatResponse as Response,
            TopicPartitions,
        },
        roster,
    },
};

impl Consumer {
    pub(in crate::groups) fn heartbeat(
        &mut self,
        arrival: &Arrival,
        mut beat: Beat,
        topics: &Topics,
        out: &mut Effects,
    ) -> Result<(), Failure> {
        // From version 1, clients choose their IDs (KIP-1082).
        if arrival.version == 0 && beat.member_epoch == JOINING && beat.member_id.is_empty() {
            beat.member_id = arrival.new_member_id(beat.instance_id.as_deref());
        }
        validate(&beat)?;
        let owned = beat.topic_partitions.as_deref().map(|owned| existing(owned, topics));
        let former = self.identify(&beat, owned.as_ref())?;
        let response = if beat.member_epoch < JOINING {
            self.depart(arrival.now_ms, &beat, out);
            Response { member_epoch: beat.member_epoch, ..Response::default() }
        } else {
            self.update(arrival, &beat, &former, out)?;
            self.hide(&beat);
            self.retarget(arrival.now_ms, topics, out);
            self.reconcile(arrival.now_ms, &beat, owned.as_ref(), out)
        };
        out.reply(arrival.ticket, Reply::Consumer(Response { member_id: Some(beat.member_id), ..response }));
        Ok(())
    }

    /// Checks the sender. Returns its ID so far, which differs from the heartbeat's for a restarted static member.
    fn identify(&self, beat: &Beat, owned: Option<&Parts>) -> Result<String, Failure> {
        let (id, instance) = (&beat.member_id, beat.instance_id.as_deref());
        if self.members.get(id).is_some_and(|member| member.classic.is_some()) {
            return Err(unknown_member());
        }
        if beat.member_epoch == JOINING {
            let former = roster::holder(&self.members, instance).unwrap_or(id);
            // A static member of the classic protocol stops without a notice.
            let is_released = |member: &Member| member.epoch == AWAY || member.classic.is_some();
            if former != id && (!is_released(&self.members[former]) || self.members.contains_key(id)) {
                let message =
                    "another member has the group.instance.id; stop it, or wait for its session to end";
                return Err(Code::UNRELEASED_INSTANCE_ID.because(message));
            }
            return Ok(former.clone());
        }
        roster::check(&self.members, id, instance).map_err(|code| match code {
            Code::UNKNOWN_MEMBER_ID => unknown_member(),
            _ => code.because("a newer member has the group.instance.id; stop this consumer"),
        })?;
        let member = &self.members[id];
        if beat.member_epoch > JOINING && !member.accepts(beat.member_epoch, owned) {
            let message =
                format!("the member's epoch is {}; give up all partitions and join again", member.epoch);
            return Err(Code::FENCED_MEMBER_EPOCH.because(message));
        }
        Ok(id.clone())
    }

    /// Notes the streams that the sender may not read. They also stand for the members that this leader has not heard
    /// yet, so that a failover changes no target if the members have the same permissions.
    fn hide(&mut self, beat: &Beat) {
        let hidden: BTreeSet<u64> = beat.hidden_streams.iter().map(|id| id.cast_unsigned()).collect();
        if self.members[&beat.member_id].hidden.as_deref() == Some(&hidden) {
            return;
        }
        let equal =
            self.members.values().filter_map(|member| member.hidden.clone()).find(|known| **known == hidden);
        let hidden = equal.unwrap_or_else(|| Arc::new(hidden));
        for (id, member) in &mut self.members {
            if *id == beat.member_id || member.hidden.is_none() {
                member.hidden = Some(hidden.clone());
            }
        }
        self.topics_version = None;
    }

    fn depart(&mut self, now_ms: u64, beat: &Beat, out: &mut Effects) {
        match self.members.get_mut(&beat.member_id) {
            Some(member) if beat.member_epoch == AWAY && member.profile.instance.is_some() => {
                (member.epoch, member.heard_ms) = (AWAY, now_ms);
                member.revoke(now_ms, Some(&Parts::new()), &mut self.held);
                out.changed = true;
            }
            _ => self.remove(&beat.member_id, Departure::Requested(None), out),
        }
    }

    /// Adds the member or changes its profile. A failure changes nothing.
    fn update(
        &mut self,
        arrival: &Arrival,
        beat: &Beat,
        former: &str,
        out: &mut Effects,
    ) -> Result<(), Failure> {
        let id = &beat.member_id;
        let old = self.members.get(former).map(|member| &member.profile);
        let base = old.filter(|_| beat.member_epoch != JOINING).cloned().unwrap_or_default();
        let profile = updated(Profile { client: arrival.client.clone(), ..base }, beat)?;
        if id == former && old == Some(&profile) {
            return Ok(());
        }
        self.admit(former, &profile, profile.bytes(id))?;
        self.enrol(id, former, profile, None, out);
        Ok(())
    }

    /// Adds a member, which takes over the epoch and the partitions of `former` if that exists.
    pub(super) fn enrol(
        &mut self,
        id: &str,
        former: &str,
        profile: Profile,
        classic: Option<ClassicState>,
        out: &mut Effects,
    ) {
        let old = self.members.remove(former);
        let same_demand = old.as_ref().is_some_and(|Member { profile: old, .. }| {
            old.subscription == profile.subscription && old.assignor == profile.assignor
        });
        let member = old.unwrap_or_default();
        if id != former {
            out.left(former, &member.profile.client, Departure::Replaced);
        }
        self.members.insert(id.to_owned(), Member { profile, classic, ..member });
        if !same_demand {
            self.next_epoch();
        }
        out.changed = true;
    }

    /// Checks the limits for a member of this stored size, which replaces `former`.
    pub(super) fn admit(&mut self, former: &str, profile: &Profile, own_bytes: usize) -> Result<(), Failure> {
        let others = || self.members.iter().filter(|(other, _)| *other != former);
        let bytes: usize = others().map(|(other, member)| member.bytes(other)).sum();
        let is_full =
            !self.members.contains_key(former) && self.members.len() + self.expected.count() >= MEMBERS_MAX;
        if is_full || bytes + own_bytes > CONSUMER_BYTES_MAX {
            return Err(Code::GROUP_MAX_SIZE_REACHED.because(format!(
                "the heartbeat was not applied: a group has at most {MEMBERS_MAX} members, with {CONSUMER_BYTES_MAX} \
                 bytes of names and subscriptions; split the group, or subscribe by regular expression"
            )));
        }
        let Some(pattern) = &profile.subscription.pattern else { return Ok(()) };
        let patterns = others().filter_map(|(_, member)| member.profile.subscription.pattern.as_deref());
        self.patterns.admit(pattern, &patterns.collect())
    }

    /// Moves a member towards its target. `known_epoch` is the epoch in its request. Returns whether anything changed.
    pub(super) fn approach(
        &mut self,
        now_ms: u64,
        id: &str,
        known_epoch: i32,
        owned: Option<&Parts>,
    ) -> bool {
        let member = self.members.get_mut(id).expect("it is enrolled");
        member.heard_ms = now_ms;
        let mut changed = member.revoke(now_ms, owned, &mut self.held);
        if member.revoking.is_empty() {
            changed |= member.acquire(&mut self.held);
            if member.epoch != self.target_epoch {
                (member.previous_epoch, member.epoch) = (known_epoch, self.target_epoch);
                changed = true;
            }
        }
        changed
    }

    /// Moves the member towards its target, and builds its response.
    fn reconcile(&mut self, now_ms: u64, beat: &Beat, owned: Option<&Parts>, out: &mut Effects) -> Response {
        let changed = self.approach(now_ms, &beat.member_id, beat.member_epoch, owned);
        out.changed |= changed;
        let member = &self.members[&beat.member_id];
        // After an error, clients send all fields again. The error may have replaced a response with an assignment.
        let repeated = beat.rebalance_timeout_ms >= 0 || beat.member_epoch != member.epoch;
        let informs = changed || repeated || owned.is_some_and(|owned| *owned != member.assigned);
        Response {
            member_epoch: member.epoch,
            heartbeat_interval_ms: if member.assigned == member.target {
                HEARTBEAT_MS
            } else {
                WAITING_HEARTBEAT_MS
            },
            assignment: informs.then(|| Assignment { topic_partitions: self.by_topic(&member.assigned) }),
            ..Response::default()
        }
    }
}

/// The reported partitions of topics that still exist.
fn existing(owned: &[TopicPartitions], topics: &Topics) -> Parts {
    let known = owned.iter().filter_map(|topic| Some((topics.by_id(topic.topic_id)?.id, &topic.partitions)));
    known.flat_map(|(stream, indexes)| indexes.iter().map(move |index| (stream, *index))).collect()
}

fn updated(mut profile: Profile, beat: &Beat) -> Result<Profile, Failure> {
    profile.instance = beat.instance_id.clone().or(profile.instance);
    profile.rack = beat.rack_id.clone().or(profile.rack);
    profile.rebalance_ms = u64::try_from(beat.rebalance_timeout_ms).unwrap_or(profile.rebalance_ms);
    if let Some(names) = &beat.subscribed_topic_names {
        profile.subscription.names = names.iter().cloned().collect();
    }
    if let Some(pattern) = &beat.subscribed_topic_regex {
        profile.subscription.pattern = (!pattern.is_empty()).then(|| pattern.clone());
    }
    if let Some(name) = &beat.server_assignor {
        let unknown = || format!("assignor {name:?} is not supported; use uniform or range");
        profile.assignor =
            Some(Assignor::named(name).ok_or_else(|| Code::UNSUPPORTED_ASSIGNOR.because(unknown()))?);
    }
    Ok(profile)
}

fn validate(beat: &Beat) -> Result<(), Failure> {
    let invalid =
        |rule: &str| Err(Code::INVALID_REQUEST.because(format!("the heartbeat was not applied: {rule}")));
    let mut ids = beat.instance_id.iter().chain([&beat.member_id]);
    if ids.any(|id| !(1..=NAME_BYTES_MAX).contains(&id.len())) {
        return invalid(&format!("member and instance IDs must have 1 to {NAME_BYTES_MAX} bytes"));
    }
    let subscribes = beat.subscribed_topic_names.is_some() || beat.subscribed_topic_regex.is_some();
    let owns_nothing = beat.topic_partitions.as_ref().is_some_and(Vec::is_empty);
    match beat.member_epoch {
        ..AWAY => invalid("the member epoch must be at least -2"),
        JOINING if !subscribes || !owns_nothing || beat.rebalance_timeout_ms < 0 => {
            invalid("a join must have a subscription, a rebalance timeout and an empty list of partitions")
        }
        _ => Ok(()),
    }
}
