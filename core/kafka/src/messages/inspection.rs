//! Messages by which operators inspect disks, reassignments, tokens, producers and transactions.

use crate::{
    Code,
    codec::{EmptyArray, Topic, messages},
};

messages! {
    struct DescribeLogDirsRequest {
        topics: Option<Vec<Topic<i32>>>,
    }

    struct DescribeLogDirsResponse {
        throttle_time_ms: i32,
        error_code: Code [3..],
        results: Vec<LogDir>,
    }

    struct LogDir {
        error_code: Code,
        log_dir: String,
        topics: Vec<Topic<StoredPartition>>,
        total_bytes: i64 [4..] = -1,
        usable_bytes: i64 [4..] = -1,
    }

    struct StoredPartition {
        partition_index: i32,
        partition_size: i64,
        offset_lag: i64,
        is_future_key: bool,
    }

    struct ListPartitionReassignmentsRequest {
        timeout_ms: i32,
        topics: Option<Vec<Topic<i32>>>,
    }

    struct ListPartitionReassignmentsResponse {
        throttle_time_ms: i32,
        error_code: Code,
        error_message: Option<String>,
        topics: EmptyArray,
    }

    struct DescribeDelegationTokenRequest {
        owners: Vec<Principal>,
    }

    struct Principal {
        principal_type: String,
        principal_name: String,
    }

    struct DescribeDelegationTokenResponse {
        error_code: Code,
        tokens: EmptyArray,
        throttle_time_ms: i32,
    }

    struct DescribeProducersRequest {
        topics: Vec<Topic<i32>>,
    }

    struct DescribeProducersResponse {
        throttle_time_ms: i32,
        topics: Vec<Topic<PartitionProducers>>,
    }

    struct PartitionProducers {
        partition_index: i32,
        error_code: Code,
        error_message: Option<String>,
        active_producers: Vec<ActiveProducer>,
    }

    struct ActiveProducer {
        producer_id: i64,
        producer_epoch: i32,
        last_sequence: i32,
        last_timestamp: i64,
        coordinator_epoch: i32,
        current_txn_start_offset: i64,
    }

    struct DescribeTransactionsRequest {
        transactional_ids: Vec<String>,
    }

    struct DescribeTransactionsResponse {
        throttle_time_ms: i32,
        transaction_states: Vec<DescribedTransaction>,
    }

    struct DescribedTransaction {
        error_code: Code,
        transactional_id: String,
        transaction_state: String,
        transaction_timeout_ms: i32,
        transaction_start_time_ms: i64 = -1,
        producer_id: i64 = -1,
        producer_epoch: i16 = -1,
        topics: Vec<Topic<i32>>,
    }

    struct ListTransactionsRequest {
        state_filters: Vec<String>,
        producer_id_filters: Vec<i64>,
        duration_filter: i64 [1..] = -1,
        transactional_id_pattern: String [2..],
    }

    struct ListTransactionsResponse {
        throttle_time_ms: i32,
        error_code: Code,
        unknown_state_filters: Vec<String>,
        transaction_states: Vec<ListedTransaction>,
    }

    struct ListedTransaction {
        transactional_id: String,
        producer_id: i64,
        transaction_state: String,
    }
}
