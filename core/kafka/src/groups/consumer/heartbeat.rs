//! ConsumerGroupHeartbeat, by which a member joins, subscribes, reports its partitions and leaves.

use stream::limits::NAME_BYTES_MAX;

use super::{
    Consumer,
    assignor::{Assignor, Parts},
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
            self.retarget(arrival.now_ms, topics, out);
            self.reconcile(arrival.now_ms, &beat, owned.as_ref(), out)
        };
        out.reply(arrival.ticket, Reply::Consumer(Response { member_id: Some(beat.member_id), ..response }));
        Ok(())
    }

    /// Checks the sender. Returns its ID so far, which differs from the heartbeat's for a restarted static member.
    fn identify(&self, beat: &Beat, owned: Option<&Parts>) -> Result<String, Failure> {
        let (id, instance) = (&beat.member_id, beat.instance_id.as_deref());
        if beat.member_epoch == JOINING {
            let former = roster::holder(&self.members, instance).unwrap_or(id);
            if former != id && (self.members[former].epoch != AWAY || self.members.contains_key(id)) {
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
        let same_demand = old
            .is_some_and(|old| old.subscription == profile.subscription && old.assignor == profile.assignor);
        self.admit(id, former, &profile)?;
        let member = self.members.remove(former).unwrap_or_default();
        if id != former {
            out.left(former, &member.profile.client, Departure::Replaced);
        }
        self.members.insert(id.clone(), Member { profile, ..member });
        if !same_demand {
            self.next_epoch();
        }
        out.changed = true;
        Ok(())
    }

    fn admit(&mut self, id: &str, former: &str, profile: &Profile) -> Result<(), Failure> {
        let others = || self.members.iter().filter(|(other, _)| *other != former);
        let bytes: usize = others().map(|(other, member)| member.profile.bytes(other)).sum();
        if others().count() >= MEMBERS_MAX || bytes + profile.bytes(id) > CONSUMER_BYTES_MAX {
            return Err(Code::GROUP_MAX_SIZE_REACHED.because(format!(
                "the heartbeat was not applied: a group has at most {MEMBERS_MAX} members, with {CONSUMER_BYTES_MAX} \
                 bytes of names and subscriptions; split the group, or subscribe by regular expression"
            )));
        }
        let Some(pattern) = &profile.subscription.pattern else { return Ok(()) };
        let patterns = others().filter_map(|(_, member)| member.profile.subscription.pattern.as_deref());
        self.patterns.admit(pattern, &patterns.collect())
    }

    /// Moves the member towards its target.
    fn reconcile(&mut self, now_ms: u64, beat: &Beat, owned: Option<&Parts>, out: &mut Effects) -> Response {
        let member = self.members.get_mut(&beat.member_id).expect("the update has added it");
        member.heard_ms = now_ms;
        let mut changed = member.revoke(now_ms, owned, &mut self.held);
        if member.revoking.is_empty() {
            changed |= member.acquire(&mut self.held);
            if member.epoch != self.target_epoch {
                (member.previous_epoch, member.epoch) = (beat.member_epoch, self.target_epoch);
                changed = true;
            }
        }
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
