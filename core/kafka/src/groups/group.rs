//! One group in the leader's memory. It passes requests to the group's protocol, and holds replies back until the
//! state behind them is stored. One store runs at a time, and the next store has all changes since.

use std::{collections::BTreeSet, mem, sync::Arc};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use stream::GroupSummary;
use types::{ClusterVersion, Feature, versions};

use super::{
    Departure, Event, Reply, Restores, Ticket,
    classic::Classic,
    consumer::Consumer,
    effects::{Effects, label},
    messages::*,
    new_partitions::{KnownTopics, NewPartitions},
    share::Share,
    stored::Membership,
};
use crate::{Code, Failure, Topics};

/// A member's request.
#[derive(Clone, Debug)]
#[allow(missing_docs, reason = "the types name the variants")]
pub enum Request {
    Join(JoinGroupRequest),
    Sync(SyncGroupRequest),
    Heartbeat(HeartbeatRequest),
    Leave(LeaveGroupRequest),
    Consumer(ConsumerGroupHeartbeatRequest),
    Share(ShareGroupHeartbeatRequest),
}

impl Request {
    /// The name of the group.
    pub fn group(&self) -> &str {
        match self {
            Request::Join(request) => &request.group_id,
            Request::Sync(request) => &request.group_id,
            Request::Heartbeat(request) => &request.group_id,
            Request::Leave(request) => &request.group_id,
            Request::Consumer(request) => &request.group_id,
            Request::Share(request) => &request.group_id,
        }
    }

    /// Whether the request can assign partitions, or return an assignment.
    pub fn needs_topics(&self) -> bool {
        !matches!(self, Request::Heartbeat(_) | Request::Leave(_))
    }

    /// The topics that a heartbeat names.
    pub fn subscription(&self) -> &[String] {
        match self {
            Request::Consumer(ConsumerGroupHeartbeatRequest {
                subscribed_topic_names: Some(names), ..
            })
            | Request::Share(ShareGroupHeartbeatRequest { subscribed_topic_names: Some(names), .. }) => names,
            _ => &[],
        }
    }

    /// A response without content, for [`Reply::failed`].
    pub fn blank_reply(&self) -> Reply {
        match self {
            Request::Join(request) => Reply::join_error(Code::NONE, &request.member_id),
            Request::Sync(_) => Reply::Sync(Default::default()),
            Request::Heartbeat(_) => Reply::Heartbeat(Default::default()),
            Request::Leave(_) => Reply::Leave(Default::default()),
            Request::Consumer(_) | Request::Share(_) => Reply::Consumer(Default::default()),
        }
    }
}

/// The process behind a member. It is part of the stored format.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Client {
    id: String,
    host: String,
}

impl Client {
    /// A client with its `client.id` and its address.
    pub fn new(id: &str, host: String) -> Client {
        Client { id: label(id), host }
    }

    /// The `client.id`.
    pub fn id(&self) -> &str {
        &self.id
    }

    /// The address.
    pub fn host(&self) -> &str {
        &self.host
    }

    pub(super) fn bytes(&self) -> usize {
        self.id.len() + self.host.len()
    }
}

/// The sender of offsets.
#[derive(Clone, Copy, Debug)]
pub struct Committer<'a> {
    /// Member ID; empty for a tool, or for a consumer that assigns partitions itself.
    pub member: &'a str,
    /// The `group.instance.id` of a static member.
    pub instance: Option<&'a str>,
    /// Generation or member epoch; negative without membership.
    pub generation: i32,
    /// Whether the offsets belong to a transaction.
    pub transactional: bool,
}

/// The state of a group. The variants have Kafka's names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "Kafka defines the states")]
pub enum State {
    Empty,
    PreparingRebalance,
    CompletingRebalance,
    Assigning,
    Reconciling,
    Stable,
    Dead,
}

impl State {
    /// The name on the wire.
    pub fn name(self) -> String {
        format!("{self:?}")
    }
}

/// The circumstances of a request.
pub(super) struct Arrival {
    pub(super) now_ms: u64,
    pub(super) ticket: Ticket,
    pub(super) version: i16,
    pub(super) client: Client,
    pub(super) initial_delay_ms: u64,
    salt: u64,
}

impl Arrival {
    /// A member ID that was never used before.
    pub(super) fn new_member_id(&self, instance: Option<&str>) -> String {
        format!("{}-{:016x}-{:x}", label(instance.unwrap_or(&self.client.id)), self.salt, self.ticket.0)
    }
}

/// A consumer group. Times are milliseconds on a monotonic clock.
#[derive(Debug)]
pub struct Group {
    membership: Membership,
    topics: Arc<Topics>,
    new_partitions: NewPartitions,
    cluster_version: u32,
    salt: u64,
    initial_delay_ms: u64,
    tickets: u64,
    /// The last state that is known to be stored.
    durable: Bytes,
    /// Whether a store with an unknown outcome may have replaced `durable`.
    in_doubt: bool,
    /// The state that is being stored, with the effects that wait for it.
    storing: Option<(Bytes, Effects)>,
    /// Effects that wait for the next store.
    unstored: Effects,
    released: Effects,
}

impl Group {
    /// Continues from a stored state. `salt` is a random number for member IDs. The first rebalance of a classic
    /// group waits for `initial_delay_ms` after each new member.
    pub fn load(stored: &[u8], now_ms: u64, salt: u64, initial_delay_ms: u64) -> Result<Group, Failure> {
        let (membership, known) = Membership::load(stored, now_ms)?;
        Ok(Group {
            membership,
            topics: Arc::default(),
            // The next store may precede the first request that brings the version.
            cluster_version: if known.is_some() { Feature::KnownTopics.since() } else { versions::FLOOR },
            new_partitions: NewPartitions::resume(known.unwrap_or_default()),
            salt,
            initial_delay_ms,
            tickets: 0,
            durable: Bytes::copy_from_slice(stored),
            in_doubt: false,
            storing: None,
            unstored: Effects::default(),
            released: Effects::default(),
        })
    }

    /// Adopts the topics and the cluster's version, unless the group knows newer ones. It must precede each request
    /// that [needs topics](Request::needs_topics).
    pub fn observe(&mut self, topics: Arc<Topics>, cluster_version: u32) {
        self.cluster_version = self.cluster_version.max(cluster_version);
        if topics.version() >= self.topics.version() {
            self.topics = topics;
        }
    }

    /// Notes the partitions that have appeared. If a subscribed topic was created again, all members are removed, since
    /// they would continue and commit at their offsets in the deleted topic. They join again, and fetch their offsets.
    pub fn follow_topics(&mut self, now_ms: u64, topics: Arc<Topics>, restores: Restores) {
        let last = self.new_partitions.topics.version();
        let is_known = topics.version() == last && restores == self.new_partitions.known.restores;
        if is_known || topics.version() < last {
            return;
        }
        self.note_subscription();
        let Some(topic) = self.new_partitions.compare(topics, restores) else { return };
        let why = Departure::TopicRecreated(topic);
        match &mut self.membership {
            Membership::Classic(group) => group.remove_all(now_ms, &why, &mut self.unstored),
            Membership::Consumer(group) => group.remove_all(&why, &mut self.unstored),
            Membership::Share(_) => {}
        }
    }

    /// Adds the members' topics to the known ones, and returns their names.
    fn note_subscription(&mut self) -> BTreeSet<String> {
        let last = self.new_partitions.topics.clone();
        let subscribed = self.subscribed(&last).unwrap_or_default();
        self.new_partitions.subscribe(&subscribed);
        subscribed
    }

    /// The known topics for the next coordinator. A stable group needs only those of its members.
    fn topics_to_store(&mut self) -> Option<KnownTopics> {
        if !self.cluster_version.has(Feature::KnownTopics) {
            return None;
        }
        let (subscribed, is_stable) = (self.note_subscription(), self.state() == State::Stable);
        self.new_partitions.worth_storing(|name| !is_stable || subscribed.contains(name))
    }

    /// Gives the offset 0 to each partition without an offset that has [appeared](Group::follow_topics).
    pub fn begin_new_partitions(&self, offsets: &mut FetchedOffsets) {
        for topic in offsets.topics.iter_mut().filter(|_| !self.is_empty()) {
            for offset in &mut topic.partitions {
                if offset.error_code == Code::NONE
                    && self.new_partitions.contains(&topic.name, offset.partition_index)
                {
                    offset.committed_offset = offset.committed_offset.max(0);
                }
            }
        }
    }

    /// Accepts a request. It gets one reply, unless a store fails.
    pub fn handle(&mut self, now_ms: u64, client: Client, version: i16, request: Request) -> Ticket {
        self.tickets += 1;
        let (ticket, salt, initial_delay_ms) = (Ticket(self.tickets), self.salt, self.initial_delay_ms);
        let arrival = Arrival { now_ms, ticket, version, client, initial_delay_ms, salt };
        let blank = request.blank_reply();
        self.adopt_protocol(&request);
        if let Err(failure) = self.dispatch(&arrival, request) {
            self.unstored.reply(ticket, blank.failed(&failure));
        }
        self.advance(now_ms);
        ticket
    }

    /// The first member of an empty group chooses its protocol. Generations and epochs share one counter. The store fails
    /// if that would change whether an existing group is shared.
    fn adopt_protocol(&mut self, request: &Request) {
        if !self.is_empty() {
            return;
        }
        let generation = self.membership.summary().generation;
        self.membership = match (&self.membership, request) {
            (Membership::Consumer(_) | Membership::Share(_), Request::Join(_)) => {
                Membership::Classic(Classic::after(generation))
            }
            (Membership::Classic(_) | Membership::Share(_), Request::Consumer(beat))
                if beat.member_epoch == 0 =>
            {
                Membership::Consumer(Consumer::after(generation))
            }
            (_, Request::Share(beat)) if beat.member_epoch == 0 => {
                Membership::Share(Share::after(generation))
            }
            _ => return,
        };
    }

    fn dispatch(&mut self, arrival: &Arrival, request: Request) -> Result<(), Failure> {
        let is_empty = self.is_empty();
        let (out, topics) = (&mut self.unstored, &*self.topics);
        let result = match (&mut self.membership, request) {
            (Membership::Classic(group), Request::Join(request)) => group.join(arrival, request, out),
            (Membership::Classic(group), Request::Sync(request)) => group.sync(arrival, request, out),
            (Membership::Classic(group), Request::Heartbeat(request)) => {
                group.heartbeat(arrival, &request, out)
            }
            (Membership::Consumer(group), Request::Consumer(request)) => {
                return group.heartbeat(arrival, request, topics, out);
            }
            (Membership::Consumer(group), Request::Join(request)) => {
                group.join(arrival, request, topics, out)
            }
            (Membership::Consumer(group), Request::Sync(request)) => {
                group.sync(arrival, request, topics, out)
            }
            (Membership::Consumer(group), Request::Heartbeat(request)) => {
                group.classic_heartbeat(arrival, &request, out)
            }
            (Membership::Classic(group), Request::Consumer(request)) => {
                if request.member_epoch != 0 {
                    return Err(unknown_member());
                }
                // The group stays classic if the heartbeat is refused.
                let mut converted = Consumer::from_classic(group, topics, arrival.now_ms)?;
                converted.heartbeat(arrival, request, topics, out)?;
                self.membership = Membership::Consumer(converted);
                out.record(Event::Converted { protocol: "consumer" });
                Ok(())
            }
            (Membership::Share(group), Request::Share(request)) => {
                return group.heartbeat(arrival, request, topics, out);
            }
            (_, Request::Share(_)) | (Membership::Share(_), Request::Consumer(_)) if is_empty => {
                return Err(unknown_member());
            }
            (_, Request::Share(_)) => return Err(crate::share::other_kind()),
            (Membership::Share(_), Request::Consumer(_)) => {
                return Err(
                    Code::GROUP_ID_NOT_FOUND.because("the group is a share group; use another group.id")
                );
            }
            (Membership::Share(_), Request::Join(_)) => Err(Code::INCONSISTENT_GROUP_PROTOCOL),
            (Membership::Share(_), Request::Sync(_) | Request::Heartbeat(_)) => Err(Code::UNKNOWN_MEMBER_ID),
            (membership, Request::Leave(request)) => {
                let response = leave(membership, arrival, request, out);
                out.reply(arrival.ticket, Reply::Leave(response));
                Ok(())
            }
        };
        // Responses of the classic protocol have no message.
        result.map_err(|code| code.because(""))
    }

    /// Runs the timers that are due.
    pub fn advance(&mut self, now_ms: u64) {
        match &mut self.membership {
            Membership::Classic(group) => group.advance(now_ms, &mut self.unstored),
            Membership::Share(group) => group.advance(now_ms, &mut self.unstored),
            Membership::Consumer(group) => {
                group.advance(now_ms, &mut self.unstored);
                if let Some(classic) = group.to_classic(now_ms) {
                    self.membership = Membership::Classic(classic);
                    self.unstored.record(Event::Converted { protocol: "classic" });
                }
            }
        }
        if !self.unstored.changed {
            let next = self.storing.as_mut().map_or(&mut self.released, |(_, effects)| effects);
            next.replies.append(&mut self.unstored.replies);
        }
    }

    /// The time for the next [`advance`](Group::advance). `None`: the group has no members, and expects none.
    pub fn deadline_ms(&self) -> Option<u64> {
        match &self.membership {
            Membership::Classic(group) => group.deadline_ms(),
            Membership::Consumer(group) => group.deadline_ms(),
            Membership::Share(group) => group.deadline_ms(),
        }
    }

    /// Whether the state has changed, and no store runs.
    pub fn needs_store(&self) -> bool {
        self.storing.is_none() && self.unstored.changed
    }

    /// The state to store, if the group [needs a store](Group::needs_store).
    pub fn begin_store(&mut self) -> Option<(GroupSummary, Bytes)> {
        if !self.needs_store() {
            return None;
        }
        let known = self.topics_to_store();
        let bytes = self.membership.encode(known);
        self.storing = Some((bytes.clone(), mem::take(&mut self.unstored)));
        Some((self.membership.summary(), bytes))
    }

    /// Releases the effects that waited for the running store.
    pub fn stored(&mut self) {
        let (bytes, effects) = self.storing.take().expect("a store has begun");
        (self.durable, self.in_doubt) = (bytes, false);
        self.released.replies.extend(effects.replies);
        self.released.events.extend(effects.events);
    }

    /// Returns to the last stored state, and forgets all waiting requests. If the outcome is `unknown`, the next
    /// store overwrites the state that no member has seen.
    pub fn store_failed(&mut self, now_ms: u64, unknown: bool) {
        let (membership, known) =
            Membership::load(&self.durable, now_ms).expect("this release has read or written it");
        self.membership = membership;
        // Members that a new topic has removed are back, so the next comparison must find that topic again.
        if let Some(known) = known {
            self.new_partitions = NewPartitions::resume(known);
        }
        self.in_doubt |= unknown;
        self.storing = None;
        self.unstored = Effects { changed: self.in_doubt, ..Effects::default() };
    }

    /// Takes the replies that may be sent.
    pub fn replies(&mut self) -> Vec<(Ticket, Reply)> {
        mem::take(&mut self.released.replies)
    }

    /// Takes the events that are stored.
    pub fn events(&mut self) -> Vec<Event> {
        mem::take(&mut self.released.events)
    }

    /// Checks that offsets come from a current member. The offsets must enter the log before any group state that is
    /// stored later, so that a partition's next owner reads them.
    pub fn check_commit(&mut self, now_ms: u64, by: Committer<'_>) -> Result<(), Code> {
        // Producers from before KIP-447 name no member. Only their transactional ID fences them.
        let unnamed = by.transactional && by.member.is_empty() && by.instance.is_none();
        if by.generation < 0 && (unnamed || self.is_empty()) {
            return Ok(());
        }
        match &mut self.membership {
            Membership::Classic(group) => group.check_commit(now_ms, by),
            Membership::Consumer(group) => group.check_commit(now_ms, by),
            Membership::Share(_) => Err(Code::GROUP_ID_NOT_FOUND),
        }
    }

    /// Checks the member that an OffsetFetch names.
    pub fn check_fetch(&self, member: &str, epoch: i32) -> Result<(), Code> {
        match &self.membership {
            Membership::Classic(_) | Membership::Share(_) => Ok(()),
            Membership::Consumer(group) => group.check_epoch(member, epoch),
        }
    }

    /// The topics that members subscribe to; `None` if the members are not consumers.
    pub fn subscribed(&mut self, topics: &Topics) -> Option<BTreeSet<String>> {
        match &mut self.membership {
            Membership::Classic(group) => group.subscribed(),
            Membership::Consumer(group) => Some(group.subscribed(topics)),
            Membership::Share(_) => None,
        }
    }

    /// Whether the group has no members.
    pub fn is_empty(&self) -> bool {
        self.state() == State::Empty
    }

    /// The state that lists show.
    pub fn state(&self) -> State {
        match &self.membership {
            Membership::Classic(group) => group.state(),
            Membership::Consumer(group) => group.state(),
            Membership::Share(group) => group.state(),
        }
    }

    /// The description, without the name, if the group uses the classic protocol.
    pub fn describe_classic(&self) -> Option<ClassicDescription> {
        let Membership::Classic(group) = &self.membership else { return None };
        Some(group.describe())
    }

    /// The description, without the name, if the group uses the consumer protocol.
    pub fn describe_consumer(&self, topics: &Topics) -> Option<ConsumerDescription> {
        let Membership::Consumer(group) = &self.membership else { return None };
        Some(group.describe(topics))
    }

    /// The description of a shared group, without the name. Perhaps no share consumer has ever joined it.
    pub fn describe_share(&self, topics: &Topics) -> ShareDescription {
        match &self.membership {
            Membership::Share(group) => group.describe(topics),
            _ => Share::default().describe(topics),
        }
    }
}

/// LeaveGroup works for both protocols, since admin clients remove members with it.
fn leave(
    membership: &mut Membership,
    arrival: &Arrival,
    request: LeaveGroupRequest,
    out: &mut Effects,
) -> LeaveGroupResponse {
    let mut remove = |member: LeavingMember| {
        let result = match membership {
            Membership::Classic(group) => group.leave(arrival.now_ms, &member, out),
            Membership::Consumer(group) => group.leave(&member, out),
            Membership::Share(_) => Err(Code::UNKNOWN_MEMBER_ID),
        };
        let LeavingMember { member_id, group_instance_id, .. } = member;
        LeftMember { member_id, group_instance_id, error_code: result.err().unwrap_or_default() }
    };
    if arrival.version < 3 {
        let left = remove(LeavingMember { member_id: request.member_id, ..Default::default() });
        return LeaveGroupResponse { error_code: left.error_code, ..Default::default() };
    }
    LeaveGroupResponse { members: request.members.into_iter().map(remove).collect(), ..Default::default() }
}

pub(super) fn unknown_member() -> Failure {
    Code::UNKNOWN_MEMBER_ID.because("the member is not in the group; join again")
}
