//! Topics that are deleted and created again while the coordinator changes.

use super::*;
use crate::groups::offsets::fetched;

const NO_RESTORE: Restores = Restores { version: 0, is_running: false };

/// The topic `a` with one partition. Its ID is also the version of the topics.
fn topic(id: u64) -> Arc<Topics> {
    let contract = Contract { partitions: 1, ..Contract::default() };
    Arc::new(Topics::new(0, id, vec![Stream { name: "a".into(), id, version: 1, contract }]))
}

impl Broker {
    fn follow(&mut self, id: u64, restores: Restores) {
        self.topics = topic(id);
        self.group.follow_topics(self.now_ms, topic(id), restores);
    }

    /// Makes an empty group stable, with one member that subscribes to the topic.
    fn subscribe(&mut self, id: u64) {
        self.follow(id, NO_RESTORE);
        let joined = self.join(3, join("", None));
        let assignment = share_of(&joined.member_id, &Parts::from([(1, 0)]));
        assert_eq!(self.code(sync(&joined.member_id, joined.generation_id, vec![assignment])), Code::NONE);
    }

    /// The offset that a member gets for the partition, in which the group has not committed.
    fn first_offset(&self) -> i64 {
        let topics = Some(vec![Topic { name: "a".into(), partitions: vec![0] }]);
        let mut offsets = fetched(WantedOffsets { topics, ..Default::default() }, false, Ok(Vec::new()));
        self.group.begin_new_partitions(&mut offsets);
        offsets.topics[0].partitions[0].committed_offset
    }
}

fn subscriber(id: u64) -> Broker {
    let mut broker = Broker::new([1, 0, 0]);
    broker.subscribe(id);
    broker
}

fn recreation() -> [Departure; 1] {
    [Departure::TopicRecreated("a".into())]
}

#[test]
fn each_new_coordinator_begins_a_recreated_topic_at_its_start() {
    let mut broker = subscriber(1);
    assert_eq!(broker.first_offset(), -1);
    broker.fail_over();
    broker.follow(2, NO_RESTORE);
    assert_eq!(broker.departures(), recreation());
    broker.fail_over();
    broker.subscribe(2);
    assert_eq!(broker.first_offset(), 0);
}

#[test]
fn a_failed_store_does_not_hide_a_recreated_topic() {
    let mut broker = subscriber(1);
    broker.follow(2, NO_RESTORE);
    assert!(broker.group.begin_store().is_some());
    broker.group.store_failed(broker.now_ms, false);
    broker.follow(2, NO_RESTORE);
    assert_eq!(broker.departures(), recreation());
}

#[test]
fn neither_outdated_topics_nor_a_restore_remove_a_member() {
    let mut broker = subscriber(2);
    broker.fail_over();
    broker.follow(1, NO_RESTORE);
    broker.follow(2, NO_RESTORE);
    broker.follow(3, Restores { version: 1, is_running: false });
    assert_eq!(broker.group.state(), State::Stable);
    assert_eq!(broker.first_offset(), -1);
}

#[test]
fn the_topics_are_stored_only_once_every_node_can_read_them() {
    let mut broker = Broker { cluster_version: Feature::KnownTopics.since() - 1, ..Broker::new([1, 0, 0]) };
    broker.subscribe(1);
    assert!(stored::Membership::load(&broker.disk, 0).unwrap().1.is_none());
}
