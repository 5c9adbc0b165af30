//! Messages that create, grow, trim and delete topics.

use super::Config;
use crate::{
    Code,
    codec::{Topic, Uuid, messages},
};

messages! {
    struct CreateTopicsRequest {
        topics: Vec<NewTopic>,
        timeout_ms: i32,
        validate_only: bool [1..],
    }

    struct NewTopic {
        name: String,
        num_partitions: i32 = -1,
        replication_factor: i16 = -1,
        assignments: Vec<ReplicaAssignment>,
        configs: Vec<Config>,
    }

    struct ReplicaAssignment {
        partition_index: i32,
        broker_ids: Vec<i32>,
    }

    struct CreateTopicsResponse {
        throttle_time_ms: i32 [2..],
        topics: Vec<CreatedTopic>,
    }

    struct CreatedTopic {
        name: String,
        topic_id: Uuid [7..],
        error_code: Code,
        error_message: Option<String> [1..],
        num_partitions: i32 [5..] = -1,
        replication_factor: i16 [5..] = -1,
        configs: Vec<CreatedConfig> [5..],
    }

    struct CreatedConfig {
        name: String,
        value: String,
        read_only: bool,
        config_source: i8,
        is_sensitive: bool,
    }

    struct DeleteTopicsRequest {
        topics: Vec<TopicToDelete> [6..],
        topic_names: Vec<String> [0..=5],
        timeout_ms: i32,
    }

    struct TopicToDelete {
        name: Option<String>,
        topic_id: Uuid,
    }

    struct DeleteTopicsResponse {
        throttle_time_ms: i32 [1..],
        topics: Vec<DeletedTopic>,
    }

    struct DeletedTopic {
        name: Option<String>,
        topic_id: Uuid [6..],
        error_code: Code,
        error_message: Option<String> [5..],
    }

    struct CreatePartitionsRequest {
        topics: Vec<NewPartitions>,
        timeout_ms: i32,
        validate_only: bool,
    }

    struct NewPartitions {
        name: String,
        count: i32,
        assignments: Vec<Replicas>,
    }

    struct Replicas {
        broker_ids: Vec<i32>,
    }

    struct CreatePartitionsResponse {
        throttle_time_ms: i32,
        results: Vec<NamedResult>,
    }

    struct NamedResult {
        name: String,
        error_code: Code,
        error_message: Option<String>,
    }

    struct DeleteRecordsRequest {
        topics: Vec<Topic<TrimPartition>>,
        timeout_ms: i32,
    }

    struct TrimPartition {
        partition_index: i32,
        offset: i64,
    }

    struct DeleteRecordsResponse {
        throttle_time_ms: i32,
        topics: Vec<Topic<TrimmedPartition>>,
    }

    struct TrimmedPartition {
        partition_index: i32,
        low_watermark: i64,
        error_code: Code,
    }
}
