//! Messages about the controller's replicas, and about elections.

use crate::{
    Code,
    codec::{Topic, Uuid, messages},
};

messages! {
    struct DescribeQuorumRequest {
        topics: Vec<Topic<WantedQuorum>>,
    }

    struct WantedQuorum {
        partition_index: i32,
    }

    struct DescribeQuorumResponse {
        error_code: Code,
        error_message: Option<String> [2..],
        topics: Vec<QuorumTopic>,
        nodes: Vec<QuorumNode> [2..],
    }

    struct QuorumTopic {
        topic_name: String,
        partitions: Vec<Quorum>,
    }

    struct Quorum {
        partition_index: i32,
        error_code: Code,
        error_message: Option<String> [2..],
        leader_id: i32,
        leader_epoch: i32,
        high_watermark: i64,
        current_voters: Vec<QuorumReplica>,
        observers: Vec<QuorumReplica>,
    }

    struct QuorumReplica {
        replica_id: i32,
        replica_directory_id: Uuid [2..],
        log_end_offset: i64,
        last_fetch_timestamp: i64 [1..] = -1,
        last_caught_up_timestamp: i64 [1..] = -1,
    }

    struct QuorumNode {
        node_id: i32,
        listeners: Vec<QuorumListener>,
    }

    struct QuorumListener {
        name: String,
        host: String,
        port: u16,
    }

    struct ElectLeadersRequest {
        election_type: i8 [1..],
        topic_partitions: Option<Vec<Topic<i32>>>,
        timeout_ms: i32,
    }

    struct ElectLeadersResponse {
        throttle_time_ms: i32,
        error_code: Code [1..],
        replica_election_results: Vec<Topic<ElectionResult>>,
    }

    struct ElectionResult {
        partition_id: i32,
        error_code: Code,
        error_message: Option<String>,
    }
}
