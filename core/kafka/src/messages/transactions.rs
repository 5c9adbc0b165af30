//! Messages about producers and their transactions.

use crate::{
    Code,
    codec::{Topic, messages},
};

messages! {
    struct InitProducerIdRequest {
        transactional_id: Option<String>,
        transaction_timeout_ms: i32,
        producer_id: i64 [3..] = -1,
        producer_epoch: i16 [3..] = -1,
    }

    struct InitProducerIdResponse {
        throttle_time_ms: i32,
        error_code: Code,
        producer_id: i64,
        producer_epoch: i16,
    }

    struct AddPartitionsToTxnRequest {
        transactions: Vec<PartitionsToAdd> [4..],
        transactional_id: String [0..=3],
        producer_id: i64 [0..=3],
        producer_epoch: i16 [0..=3],
        topics: Vec<Topic<i32>> [0..=3],
    }

    struct PartitionsToAdd {
        transactional_id: String,
        producer_id: i64,
        producer_epoch: i16,
        verify_only: bool,
        topics: Vec<Topic<i32>>,
    }

    struct AddPartitionsToTxnResponse {
        throttle_time_ms: i32,
        error_code: Code [4..],
        results_by_transaction: Vec<AddedPartitions> [4..],
        topics: Vec<Topic<AddedPartition>> [0..=3],
    }

    struct AddedPartitions {
        transactional_id: String,
        topics: Vec<Topic<AddedPartition>>,
    }

    struct AddedPartition {
        partition_index: i32,
        partition_error_code: Code,
    }

    struct AddOffsetsToTxnRequest {
        transactional_id: String,
        producer_id: i64,
        producer_epoch: i16,
        group_id: String,
    }

    struct AddOffsetsToTxnResponse {
        throttle_time_ms: i32,
        error_code: Code,
    }

    struct EndTxnRequest {
        transactional_id: String,
        producer_id: i64,
        producer_epoch: i16,
        committed: bool,
    }

    struct EndTxnResponse {
        throttle_time_ms: i32,
        error_code: Code,
        producer_id: i64 [5..] = -1,
        producer_epoch: i16 [5..] = -1,
    }
}
