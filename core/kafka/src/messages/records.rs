//! Messages that write, read and find records.

use bytes::Bytes;

use super::Broker;
use crate::{
    Code,
    codec::{Records, Topic, Uuid, messages},
};

messages! {
    struct ProduceRequest {
        transactional_id: Option<String> [3..],
        acks: i16,
        timeout_ms: i32,
        topics: Vec<Topic<ProducePartition>>,
    }

    struct ProducePartition {
        index: i32,
        records: Bytes,
    }

    struct ProduceResponse {
        topics: Vec<Topic<ProducedPartition>>,
        throttle_time_ms: i32 [1..],
        node_endpoints: Vec<Broker> [10.., tag 0],
    }

    struct ProducedPartition {
        index: i32,
        error_code: Code,
        base_offset: i64 = -1,
        log_append_time_ms: i64 [2..] = -1,
        log_start_offset: i64 [5..] = -1,
        record_errors: Vec<RecordError> [8..],
        error_message: Option<String> [8..],
        current_leader: CurrentLeader [10.., tag 0],
    }

    struct RecordError {
        batch_index: i32,
        batch_index_error_message: Option<String>,
    }

    struct CurrentLeader {
        leader_id: i32 = -1,
        leader_epoch: i32 = -1,
    }

    struct FetchRequest {
        replica_id: i32 [0..=14] = -1,
        max_wait_ms: i32,
        min_bytes: i32,
        max_bytes: i32 [3..] = i32::MAX,
        isolation_level: i8 [4..],
        session_id: i32 [7..],
        session_epoch: i32 [7..] = -1,
        topics: Vec<FetchTopic<FetchPartition>>,
        forgotten_topics: Vec<FetchTopic<i32>> [7..],
        rack_id: String [11..],
    }

    struct FetchTopic<P> {
        topic: String [0..=12],
        topic_id: Uuid [13..],
        partitions: Vec<P>,
    }

    struct FetchPartition {
        partition: i32,
        current_leader_epoch: i32 [9..] = -1,
        fetch_offset: i64,
        last_fetched_epoch: i32 [12..] = -1,
        log_start_offset: i64 [5..] = -1,
        partition_max_bytes: i32,
    }

    struct FetchResponse {
        throttle_time_ms: i32 [1..],
        error_code: Code [7..],
        session_id: i32 [7..],
        topics: Vec<FetchTopic<FetchedPartition>>,
        node_endpoints: Vec<Broker> [16.., tag 0],
    }

    struct FetchedPartition {
        partition_index: i32,
        error_code: Code,
        high_watermark: i64 = -1,
        last_stable_offset: i64 [4..] = -1,
        log_start_offset: i64 [5..] = -1,
        aborted_transactions: Vec<AbortedTransaction> [4..],
        preferred_read_replica: i32 [11..] = -1,
        records: Records,
        current_leader: CurrentLeader [16.., tag 1],
    }

    struct AbortedTransaction {
        producer_id: i64,
        first_offset: i64,
    }

    struct ListOffsetsRequest {
        replica_id: i32,
        isolation_level: i8 [2..],
        topics: Vec<Topic<WantedOffset>>,
        timeout_ms: i32 [10..],
    }

    struct WantedOffset {
        partition_index: i32,
        current_leader_epoch: i32 [4..] = -1,
        timestamp: i64,
        max_num_offsets: i32 [0] = 1,
    }

    struct ListOffsetsResponse {
        throttle_time_ms: i32 [2..],
        topics: Vec<Topic<ListedOffset>>,
    }

    struct ListedOffset {
        partition_index: i32,
        error_code: Code,
        old_style_offsets: Vec<i64> [0],
        timestamp: i64 [1..] = -1,
        offset: i64 [1..] = -1,
        leader_epoch: i32 [4..] = -1,
    }

    struct OffsetForLeaderEpochRequest {
        replica_id: i32 [3..],
        topics: Vec<Topic<WantedEpoch>>,
    }

    struct WantedEpoch {
        partition: i32,
        current_leader_epoch: i32 [2..] = -1,
        leader_epoch: i32,
    }

    struct OffsetForLeaderEpochResponse {
        throttle_time_ms: i32 [2..],
        topics: Vec<Topic<EpochEnd>>,
    }

    struct EpochEnd {
        error_code: Code,
        partition: i32,
        leader_epoch: i32 [1..] = -1,
        end_offset: i64 = -1,
    }
}
