//! The consumer protocol of KIP-848. The coordinator computes a target for each member, and members approach their
//! targets one by one. A member gets a partition only after its last owner has revoked it or was removed. That owner
//! has a new epoch by then, which fences its delayed commits.

mod assignor;
mod classic_members;
mod conversion;
mod heartbeat;
mod member;
mod subscription;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use stream::GroupSummary;

pub(super) use self::classic_members::ClassicState;
use self::{
    assignor::{Assignor, AssignorInput, Parts},
    member::{AWAY, Member},
    subscription::Patterns,
};
use super::{
    Committer, Departure, Event, State, effects::Effects, joiners::ExpectedIds, messages::*, roster,
};
use crate::{Code, Topics, codec::Uuid};

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Consumer {
    /// Grows with each change of members, subscriptions or subscribed topics.
    epoch: i32,
    /// The epoch for which the targets were computed.
    target_epoch: i32,
    /// Topic ID and number of partitions of each stream in the targets.
    layout: BTreeMap<u64, (Uuid, i32)>,
    members: BTreeMap<String, Member>,
    /// The partitions that are assigned, or not revoked yet.
    #[serde(skip)]
    held: Parts,
    /// The version of the topics with which `layout` was last compared.
    #[serde(skip)]
    topics_version: Option<u64>,
    #[serde(skip)]
    patterns: Patterns,
    #[serde(skip)]
    expected: ExpectedIds,
}

impl Consumer {
    /// An empty group whose epochs continue after this one.
    pub(super) fn after(epoch: i32) -> Consumer {
        Consumer { epoch, target_epoch: epoch, ..Consumer::default() }
    }

    /// Starts the timers of a loaded group.
    pub(super) fn resume(&mut self, now_ms: u64) {
        for member in self.members.values_mut() {
            (member.heard_ms, member.revoking_since_ms) = (now_ms, now_ms);
            self.held.extend(member.assigned.union(&member.revoking));
        }
    }

    fn next_epoch(&mut self) {
        self.epoch = self.epoch.saturating_add(1);
    }

    pub(super) fn leave(&mut self, leaving: &LeavingMember, out: &mut Effects) -> Result<(), Code> {
        roster::leaver(&self.members, leaving).map(|(id, why)| self.remove(&id, why, out))
    }

    pub(super) fn remove_all(&mut self, why: &Departure, out: &mut Effects) {
        while let Some(id) = self.members.keys().next().cloned() {
            self.remove(&id, why.clone(), out);
        }
    }

    fn remove(&mut self, id: &str, why: Departure, out: &mut Effects) {
        let Some(member) = self.members.remove(id) else { return };
        for part in member.assigned.union(&member.revoking) {
            self.held.remove(part);
        }
        out.left(id, &member.profile.client, why);
        self.next_epoch();
        if self.members.is_empty() {
            *self = Consumer::after(self.epoch);
        }
    }

    /// Removes the members whose time is over.
    pub(super) fn advance(&mut self, now_ms: u64, out: &mut Effects) {
        self.expected.expire(now_ms);
        let late = self.members.iter().filter_map(|(id, member)| {
            let (expiry_ms, why) = member.expiry();
            (expiry_ms <= now_ms).then(|| (id.clone(), why))
        });
        for (id, why) in late.collect::<Vec<_>>() {
            self.remove(&id, why, out);
        }
    }

    pub(super) fn deadline_ms(&self) -> Option<u64> {
        self.members.values().map(|member| member.expiry().0).chain(self.expected.deadline_ms()).min()
    }

    /// Computes new targets if members, subscriptions or subscribed topics have changed.
    fn retarget(&mut self, now_ms: u64, topics: &Topics, out: &mut Effects) {
        let same_members = self.target_epoch == self.epoch;
        if self.topics_version.replace(topics.version()) == Some(topics.version()) && same_members {
            return;
        }
        let assignor = self.assignor();
        let mut members: Vec<_> = self.members.values_mut().collect();
        // The order by instance ID keeps the ranges of static members when their member IDs change.
        members.sort_by(|one, other| one.profile.instance.cmp(&other.profile.instance));
        let (mut demand, mut classes, mut layout) =
            (AssignorInput::default(), BTreeMap::new(), BTreeMap::new());
        for member in &members {
            let next = classes.len();
            let class = classes.entry((&member.profile.subscription, member.skipped())).or_insert(next);
            demand.members.push((*class, &member.target));
        }
        for ((subscription, skipped), class) in classes {
            for stream in self.patterns.resolve(subscription, topics) {
                if skipped.contains(&stream.id) {
                    continue;
                }
                let partitions = stream.contract.partitions.cast_signed();
                layout.insert(stream.id, (topics.id(stream), partitions));
                demand.topics.entry(stream.id).or_insert((partitions, BTreeSet::new())).1.insert(class);
            }
        }
        let has_skipped =
            |member: &Member| member.target.iter().any(|(stream, _)| member.skipped().contains(stream));
        if same_members && layout == self.layout && !members.iter().any(|member| has_skipped(member)) {
            return;
        }
        let targets = assignor.assign(&demand);
        for (member, target) in members.into_iter().zip(targets) {
            member.target = target;
            if member.epoch == AWAY {
                member.revoke(now_ms, Some(&Parts::new()), &mut self.held);
            }
        }
        if same_members {
            self.next_epoch();
        }
        (self.layout, self.target_epoch) = (layout, self.epoch);
        out.record(Event::Assigned { generation: self.epoch, members: self.members.len() });
    }

    /// The assignor that most members name.
    fn assignor(&self) -> Assignor {
        let votes = |choice| self.members.values().filter(|own| own.profile.assignor == Some(choice)).count();
        if votes(Assignor::Range) > votes(Assignor::Uniform) { Assignor::Range } else { Assignor::Uniform }
    }

    /// Partitions by topic ID, without topics that have left the layout.
    fn by_topic(&self, parts: &Parts) -> Vec<TopicPartitions> {
        let mut topics = BTreeMap::<Uuid, Vec<i32>>::new();
        for (stream, index) in parts {
            if let Some((id, _)) = self.layout.get(stream) {
                topics.entry(*id).or_default().push(*index);
            }
        }
        topics.into_iter().map(|(topic_id, partitions)| TopicPartitions { topic_id, partitions }).collect()
    }

    pub(super) fn check_commit(&mut self, now_ms: u64, by: Committer<'_>) -> Result<(), Code> {
        if self.members.get(by.member).is_some_and(|member| member.classic.is_some()) {
            return self.hear(now_ms, by.member, by.instance, by.generation);
        }
        match self.check_epoch(by.member, by.generation) {
            Err(Code::STALE_MEMBER_EPOCH) if by.transactional => Err(Code::ILLEGAL_GENERATION),
            result => result,
        }
    }

    pub(super) fn check_epoch(&self, id: &str, epoch: i32) -> Result<(), Code> {
        let member = self.members.get(id).ok_or(Code::UNKNOWN_MEMBER_ID)?;
        if member.epoch == epoch && epoch != AWAY { Ok(()) } else { Err(Code::STALE_MEMBER_EPOCH) }
    }

    pub(super) fn subscribed(&mut self, topics: &Topics) -> BTreeSet<String> {
        let subscriptions: BTreeSet<_> = self.members.values().map(|own| &own.profile.subscription).collect();
        let mut names = BTreeSet::new();
        for own in subscriptions {
            names.extend(own.names.iter().cloned());
            names.extend(self.patterns.resolve(own, topics).into_iter().map(|stream| stream.name.clone()));
        }
        names
    }

    pub(super) fn state(&self) -> State {
        if self.members.is_empty() {
            State::Empty
        } else if self.target_epoch < self.epoch {
            State::Assigning
        } else if self.members.values().all(|own| own.epoch == self.epoch && own.assigned == own.target) {
            State::Stable
        } else {
            State::Reconciling
        }
    }

    pub(super) fn summary(&self) -> GroupSummary {
        GroupSummary {
            kind: "consumer".into(),
            protocol_type: "consumer".into(),
            generation: self.epoch,
            members: self.members.len() as u32,
        }
    }

    pub(super) fn describe(&self, topics: &Topics) -> ConsumerDescription {
        let name = |TopicPartitions { topic_id, partitions }| {
            Some(NamedPartitions { topic_id, topic_name: topics.by_id(topic_id)?.name.clone(), partitions })
        };
        let named = |parts| Assignment {
            topic_partitions: self.by_topic(parts).into_iter().filter_map(name).collect(),
        };
        let members = self.members.iter().map(|(id, member @ Member { profile, .. })| ConsumerMember {
            member_id: id.clone(),
            instance_id: profile.instance.clone(),
            rack_id: profile.rack.clone(),
            member_epoch: member.epoch,
            client_id: profile.client.id().to_owned(),
            client_host: profile.client.host().to_owned(),
            subscribed_topic_names: profile.subscription.names.iter().cloned().collect(),
            subscribed_topic_regex: profile.subscription.pattern.clone(),
            assignment: named(&member.assigned),
            target_assignment: named(&member.target),
            member_type: i8::from(member.classic.is_none()),
        });
        ConsumerDescription {
            group_state: self.state().name(),
            group_epoch: self.epoch,
            assignment_epoch: self.target_epoch,
            assignor_name: self.assignor().name().to_owned(),
            members: members.collect(),
            ..Default::default()
        }
    }
}
