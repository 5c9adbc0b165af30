//! Tests of groups through their requests.

mod assignors;
mod classic;
mod clients;
mod consumer;
mod faults;
mod mixed;
mod new_topics;
mod offsets;
mod share;
mod wire;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use bytes::Bytes;
use stream::{Contract, Stream};
use types::{Feature, versions};

use super::{messages::*, *};
use crate::{
    Code, Topics,
    codec::{Reader, Topic, Uuid, Wire, Writer},
};

const SESSION_MS: u64 = 10_000;
const REBALANCE_MS: u64 = 20_000;
/// The streams of the tests. A stream's ID is its position here, from 1.
const NAMES: [&str; 3] = ["a", "ab", "b"];

type Parts = BTreeSet<(u8, u8)>;

/// Streams with these numbers of partitions; 0 omits a stream.
fn topics(version: u64, partitions: [u8; 3]) -> Arc<Topics> {
    let streams =
        (1..).zip(NAMES).zip(partitions).filter(|(_, count)| *count > 0).map(|((id, name), count)| {
            let contract = Contract { partitions: count.into(), ..Contract::default() };
            Stream { name: name.into(), id, version: 1, contract }
        });
    Arc::new(Topics::new(0, version, streams.collect()))
}

fn all_parts(partitions: [u8; 3]) -> Vec<(u8, u8)> {
    (1..).zip(partitions).flat_map(|(id, count)| (0..count).map(move |index| (id, index))).collect()
}

fn protocol(name: &str, topic: &str) -> Protocol {
    let metadata = Writer::new(0, false).nested(&ConsumerMetadata { version: 0, topics: vec![topic.into()] });
    Protocol { name: name.into(), metadata: metadata.into() }
}

fn join(member: &str, instance: Option<&str>) -> JoinGroupRequest {
    JoinGroupRequest {
        session_timeout_ms: SESSION_MS as i32,
        rebalance_timeout_ms: REBALANCE_MS as i32,
        member_id: member.into(),
        group_instance_id: instance.map(Into::into),
        protocol_type: "consumer".into(),
        protocols: vec![protocol("range", "a")],
        ..Default::default()
    }
}

fn named(parts: &Parts) -> Vec<Topic<i32>> {
    let topic = |&(id, index): &(u8, u8)| Topic {
        name: NAMES[usize::from(id) - 1].into(),
        partitions: vec![index.into()],
    };
    parts.iter().map(topic).collect()
}

fn numbered(topics: Vec<Topic<i32>>) -> Parts {
    let id = |name: &str| Uuid(NAMES.iter().position(|own| *own == name).unwrap() as u128 + 1);
    topics.into_iter().flat_map(|topic| parts_of(id(&topic.name), topic.partitions)).collect()
}

/// The join of a consumer that subscribes to all streams, and still owns some partitions.
fn join_owning(member: &str, instance: Option<&str>, owned: &Parts) -> JoinGroupRequest {
    let writer = Writer::new(0, false);
    let start = writer.nested(&ConsumerMetadata { version: 1, topics: NAMES.map(Into::into).into() });
    let rest = writer.nested(&ConsumerOwnership { owned: named(owned), ..Default::default() });
    let protocols = vec![Protocol { name: "range".into(), metadata: [start, rest].concat().into() }];
    JoinGroupRequest { protocols, ..join(member, instance) }
}

fn share_of(member: &str, parts: &Parts) -> MemberAssignment {
    let assignment = ConsumerAssignment { partitions: named(parts), ..Default::default() };
    MemberAssignment {
        member_id: member.into(),
        assignment: Writer::new(0, false).nested(&assignment).into(),
    }
}

fn synced(response: SyncGroupResponse) -> Parts {
    numbered(ConsumerAssignment::read(&mut Reader::new(response.assignment, 0, false)).unwrap().partitions)
}

fn sync(member: &str, generation_id: i32, assignments: Vec<MemberAssignment>) -> Request {
    Request::Sync(SyncGroupRequest {
        member_id: member.into(),
        generation_id,
        assignments,
        ..Default::default()
    })
}

fn heartbeat(member: &str, generation_id: i32) -> Request {
    Request::Heartbeat(HeartbeatRequest { member_id: member.into(), generation_id, ..Default::default() })
}

fn leave(member: &str, instance: Option<&str>) -> Request {
    let member =
        LeavingMember { member_id: member.into(), group_instance_id: instance.map(Into::into), reason: None };
    Request::Leave(LeaveGroupRequest { members: vec![member], ..Default::default() })
}

/// A heartbeat with all fields, which subscribes to all streams.
fn beat(member: &str, member_epoch: i32, owned: &Parts) -> ConsumerGroupHeartbeatRequest {
    let topic = |&(id, index): &(u8, u8)| TopicPartitions {
        topic_id: Uuid(id.into()),
        partitions: vec![index.into()],
    };
    ConsumerGroupHeartbeatRequest {
        member_id: member.into(),
        member_epoch,
        rebalance_timeout_ms: REBALANCE_MS as i32,
        subscribed_topic_names: Some(NAMES.map(Into::into).into()),
        topic_partitions: Some(owned.iter().map(topic).collect()),
        ..Default::default()
    }
}

fn parts_of(topic: Uuid, indexes: Vec<i32>) -> impl Iterator<Item = (u8, u8)> {
    indexes.into_iter().map(move |index| (topic.0 as u8, index as u8))
}

fn assigned(response: &ConsumerGroupHeartbeatResponse) -> Option<Parts> {
    let topics = response.assignment.clone()?.topic_partitions.into_iter();
    Some(topics.flat_map(|topic| parts_of(topic.topic_id, topic.partitions)).collect())
}

fn code(reply: &Reply) -> Code {
    match reply {
        Reply::Join(response) => response.error_code,
        Reply::Sync(response) => response.error_code,
        Reply::Heartbeat(response) => response.error_code,
        Reply::Leave(response) => {
            response.members.first().map_or(response.error_code, |left| left.error_code)
        }
        Reply::Consumer(response) => response.error_code,
    }
}

fn committer(member: &str, generation: i32) -> Committer<'_> {
    Committer { member, instance: None, generation, transactional: false }
}

/// A coordinator with its log.
struct Broker {
    group: Group,
    disk: Bytes,
    topics: Arc<Topics>,
    now_ms: u64,
    term: u64,
    cluster_version: u32,
    replies: BTreeMap<Ticket, Reply>,
}

impl Broker {
    fn new(partitions: [u8; 3]) -> Broker {
        let (group, topics) = (Group::load(&[], 0, 0, 0).unwrap(), topics(1, partitions));
        Broker {
            group,
            disk: Bytes::new(),
            topics,
            now_ms: 0,
            term: 0,
            cluster_version: versions::NEWEST,
            replies: BTreeMap::new(),
        }
    }

    fn fail_over(&mut self) {
        self.term += 1;
        self.group = Group::load(&self.disk, self.now_ms, self.term, 0).unwrap();
        self.replies.clear();
    }

    fn alter(&mut self, partitions: [u8; 3]) {
        self.topics = topics(self.topics.version() + 1, partitions);
    }

    fn send(&mut self, version: i16, request: Request) -> Ticket {
        if request.needs_topics() {
            self.group.observe(self.topics.clone(), self.cluster_version);
        }
        self.group.handle(self.now_ms, Client::new("c", "/h".into()), version, request)
    }

    /// Runs timers only when the group asks for it, as the server does.
    fn pass(&mut self, time_ms: u64) {
        self.now_ms += time_ms;
        if self.group.deadline_ms().is_some_and(|deadline_ms| deadline_ms <= self.now_ms) {
            self.group.advance(self.now_ms);
        }
    }

    fn store(&mut self) {
        if let Some((_, bytes)) = self.group.begin_store() {
            assert!(bytes.len() <= stream::limits::MEMBERSHIP_BYTES_MAX);
            self.disk = bytes;
            self.group.stored();
        }
    }

    fn reply(&mut self, ticket: Ticket) -> Option<Reply> {
        self.store();
        self.replies.extend(self.group.replies());
        self.replies.remove(&ticket)
    }

    fn ask(&mut self, request: Request) -> Reply {
        let ticket = self.send(3, request);
        self.reply(ticket).expect("the request waits")
    }

    fn code(&mut self, request: Request) -> Code {
        code(&self.ask(request))
    }

    fn departures(&mut self) -> Vec<Departure> {
        self.store();
        let why = |event| if let Event::Left { why, .. } = event { Some(why) } else { None };
        self.group.events().into_iter().filter_map(why).collect()
    }
}
