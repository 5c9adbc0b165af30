//! DescribeQuorum and ElectLeaders. The first shard stores the topics, so its Raft group is Kafka's metadata quorum.

use std::time::{Duration, UNIX_EPOCH};

use kafka::{
    Code, Failure, Role, Topics,
    codec::Topic,
    messages::{
        DescribeQuorumRequest, DescribeQuorumResponse, ElectLeadersRequest, ElectLeadersResponse,
        ElectionResult, Quorum, QuorumListener, QuorumNode, QuorumReplica, QuorumTopic, WantedQuorum,
    },
};
use node::GroupStatus;
use serde::Deserialize;
use types::{NodeId, contract::Read};

use super::{Call, Close, Response, keyspace::FIRST_SHARD};

/// Kafka's name for the log of its controllers.
const METADATA_TOPIC: &str = "__cluster_metadata";
/// Time limit of the leader's answer. Clients retry afterwards.
const LEADER_WAIT: Duration = Duration::from_secs(3);
/// Kafka's number for an election of the preferred replica, as opposed to an unclean election.
const PREFERRED: i8 = 0;

/// A group as one node sees it. The fields have their names in the HTTP API's status, which nodes send each other.
#[derive(Deserialize)]
struct GroupProgress {
    group: u64,
    term: u64,
    commit_index: u64,
    last_index: u64,
    /// Empty unless the node leads.
    replicas: Vec<ReplicaProgress>,
}

#[derive(Deserialize)]
struct ReplicaProgress {
    node: u64,
    matched_index: u64,
    lag_ms: u64,
    learner: bool,
}

impl From<GroupStatus> for GroupProgress {
    fn from(status: GroupStatus) -> GroupProgress {
        let GroupStatus { group, term, commit_index, last_index, replicas, .. } = status;
        let replicas = replicas.into_iter().map(|replica| ReplicaProgress {
            node: replica.node.0,
            matched_index: replica.matched_index,
            lag_ms: replica.lag_ms,
            learner: replica.is_learner,
        });
        GroupProgress { group: group.0, term, commit_index, last_index, replicas: replicas.collect() }
    }
}

/// Clients ask any broker, so a follower asks the leader.
pub(super) async fn describe(call: &Call) -> Result<Response, Close> {
    let request: DescribeQuorumRequest = call.decode()?;
    let only =
        Topic { name: METADATA_TOPIC.to_owned(), partitions: vec![WantedQuorum { partition_index: 0 }] };
    let found = if request.topics == [only] {
        progress_at_leader(call).await
    } else {
        Err(Code::UNKNOWN_TOPIC_OR_PARTITION.because(format!("name only partition 0 of {METADATA_TOPIC}")))
    };
    let (error_code, error_message) = Role::Reader.report(&found);
    let mut response = DescribeQuorumResponse { error_code, error_message, ..Default::default() };
    if let Ok((leader, group)) = found {
        let partitions = vec![quorum_of(leader, &group)];
        response.topics.push(QuorumTopic { topic_name: METADATA_TOPIC.to_owned(), partitions });
        let members = Vec::from_iter(group.replicas.iter().map(|replica| NodeId(replica.node)));
        for broker in call.kafka_api().brokers(&members) {
            if members.contains(&NodeId(broker.node_id as u64)) {
                let listener =
                    QuorumListener { name: "BROKER".to_owned(), host: broker.host, port: broker.port as u16 };
                response.nodes.push(QuorumNode { node_id: broker.node_id, listeners: vec![listener] });
            }
        }
    }
    Ok(call.respond(&response))
}

async fn progress_at_leader(call: &Call) -> Result<(NodeId, GroupProgress), Failure> {
    let keyspace = call.kafka_api().keyspace();
    let own = keyspace.node().status().await;
    let own =
        own.map_err(|problem| Failure::from(problem).denied_with(Code::CLUSTER_AUTHORIZATION_FAILED))?;
    let no_leader = || {
        Code::LEADER_NOT_AVAILABLE.because("the quorum's leader did not answer; retry, or see quorate status")
    };
    let lead = keyspace.lead(FIRST_SHARD).ok_or_else(no_leader)?;
    let leader = lead.leader.ok_or_else(no_leader)?;
    let groups: Vec<GroupProgress> = if leader == own.node {
        own.groups.into_iter().map(GroupProgress::from).collect()
    } else {
        let answer = keyspace.node().peer_status(leader, LEADER_WAIT).await.ok_or_else(no_leader)?;
        Deserialize::deserialize(&answer["status"]["groups"]).map_err(|_| no_leader())?
    };
    let led = groups.into_iter().find(|group| group.group == lead.group.0 && !group.replicas.is_empty());
    Ok((leader, led.ok_or_else(no_leader)?))
}

/// Raft's indexes start at 1, so the last index is Kafka's end offset.
fn quorum_of(leader: NodeId, group: &GroupProgress) -> Quorum {
    let now_ms = UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64;
    let mut quorum = Quorum {
        leader_id: leader.0 as i32,
        leader_epoch: i32::try_from(group.term).unwrap_or(i32::MAX),
        high_watermark: group.commit_index.cast_signed(),
        ..Quorum::default()
    };
    for replica in &group.replicas {
        // Tools compute lags from the leader's end, and the leader's own disk can be behind a follower's.
        let (end, lag_ms) = if replica.node == leader.0 {
            (group.last_index, 0)
        } else {
            (replica.matched_index, replica.lag_ms)
        };
        let list = if replica.learner { &mut quorum.observers } else { &mut quorum.current_voters };
        list.push(QuorumReplica {
            replica_id: replica.node as i32,
            log_end_offset: end.cast_signed(),
            last_caught_up_timestamp: now_ms.saturating_sub(lag_ms).cast_signed(),
            ..QuorumReplica::default()
        });
    }
    quorum
}

/// Shards elect their leaders themselves. The response says which partitions have none, and nothing is changed.
pub(super) async fn elect(call: &Call) -> Result<Response, Close> {
    let ElectLeadersRequest { election_type, topic_partitions, .. } = call.decode()?;
    let (keyspace, visible) = (call.kafka_api().keyspace(), call.topics());
    let wants_all = topic_partitions.is_none();
    let named = topic_partitions.unwrap_or_default();
    visible.prepare(named.iter().map(|topic| topic.name.as_str())).await;
    let known = match keyspace.topics(Read::Strong).await {
        Ok(known) => known,
        Err(_) => keyspace.unconfirmed_topics().await,
    };
    let leaderless = match election_type {
        PREFERRED => Code::PREFERRED_LEADER_NOT_AVAILABLE,
        _ => Code::ELIGIBLE_LEADERS_NOT_AVAILABLE,
    };
    let has_leader = |name: &str, index: i32| -> Result<bool, Code> {
        visible.code(name)?;
        let stream =
            known.get(name).filter(|_| known.has(name, index)).ok_or(Code::UNKNOWN_TOPIC_OR_PARTITION)?;
        let lead = keyspace.lead(stream.shard_of(index.cast_unsigned(), keyspace.shards()));
        Ok(lead.is_some_and(|lead| lead.leader.is_some()))
    };
    let mut response = ElectLeadersResponse::default();
    for topic in if wants_all { visible_partitions(call, &known) } else { named } {
        let mut results = topic.map(|&partition_id| {
            let error_code = match has_leader(&topic.name, partition_id) {
                Ok(true) => Code::ELECTION_NOT_NEEDED,
                Ok(false) => leaderless,
                Err(code) => code,
            };
            ElectionResult { partition_id, error_code, error_message: None }
        });
        // As in Kafka, an election of all partitions reports only those that need it.
        results.partitions.retain(|result| !wants_all || result.error_code != Code::ELECTION_NOT_NEEDED);
        response.replica_election_results.push(results);
    }
    Ok(call.respond(&response))
}

fn visible_partitions(call: &Call, known: &Topics) -> Vec<Topic<i32>> {
    let visible = known.iter().filter(|stream| call.topics().allows(&stream.name));
    visible
        .map(|stream| Topic {
            name: stream.name.clone(),
            partitions: (0..stream.contract.partitions.cast_signed()).collect(),
        })
        .collect()
}
