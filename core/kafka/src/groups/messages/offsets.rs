//! Messages about committed offsets.

use crate::{
    Code,
    codec::{Topic, messages},
};

messages! {
    struct OffsetCommitRequest {
        group_id: String,
        generation_id_or_member_epoch: i32 [1..] = -1,
        member_id: String [1..],
        group_instance_id: Option<String> [7..],
        retention_time_ms: i64 [2..=4] = -1,
        topics: Vec<Topic<NewOffset>>,
    }

    struct NewOffset {
        partition_index: i32,
        committed_offset: i64,
        committed_leader_epoch: i32 [6..] = -1,
        commit_timestamp: i64 [1] = -1,
        committed_metadata: String,
    }

    struct OffsetCommitResponse {
        throttle_time_ms: i32 [3..],
        topics: Vec<Topic<PartitionCode>>,
    }

    struct PartitionCode {
        partition_index: i32,
        error_code: Code,
    }

    struct TxnOffsetCommitRequest {
        transactional_id: String,
        group_id: String,
        producer_id: i64,
        producer_epoch: i16,
        generation_id: i32 [3..] = -1,
        member_id: String [3..],
        group_instance_id: Option<String> [3..],
        topics: Vec<Topic<StagedOffset>>,
    }

    struct StagedOffset {
        partition_index: i32,
        committed_offset: i64,
        committed_leader_epoch: i32 [2..] = -1,
        committed_metadata: String,
    }

    struct TxnOffsetCommitResponse {
        throttle_time_ms: i32,
        topics: Vec<Topic<PartitionCode>>,
    }

    struct OffsetFetchRequest {
        group_id: String [0..=7],
        topics: Option<Vec<Topic<i32>>> [0..=7],
        groups: Vec<WantedOffsets> [8..],
        require_stable: bool [7..],
    }

    struct WantedOffsets {
        group_id: String,
        member_id: String [9..],
        member_epoch: i32 [9..] = -1,
        topics: Option<Vec<Topic<i32>>>,
    }

    struct OffsetFetchResponse {
        throttle_time_ms: i32 [3..],
        topics: Vec<Topic<FetchedOffset>> [0..=7],
        error_code: Code [2..=7],
        groups: Vec<FetchedOffsets> [8..],
    }

    struct FetchedOffsets {
        group_id: String,
        topics: Vec<Topic<FetchedOffset>>,
        error_code: Code,
    }

    struct FetchedOffset {
        partition_index: i32,
        committed_offset: i64 = -1,
        committed_leader_epoch: i32 [5..] = -1,
        metadata: String,
        error_code: Code,
    }

    struct OffsetDeleteRequest {
        group_id: String,
        topics: Vec<Topic<i32>>,
    }

    struct OffsetDeleteResponse {
        error_code: Code,
        throttle_time_ms: i32,
        topics: Vec<Topic<PartitionCode>>,
    }
}

impl From<&StagedOffset> for NewOffset {
    fn from(staged: &StagedOffset) -> NewOffset {
        NewOffset {
            partition_index: staged.partition_index,
            committed_offset: staged.committed_offset,
            committed_leader_epoch: staged.committed_leader_epoch,
            committed_metadata: staged.committed_metadata.clone(),
            ..NewOffset::default()
        }
    }
}
