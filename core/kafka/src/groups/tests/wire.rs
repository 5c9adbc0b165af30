//! The messages agree with Kafka's schemas.

use crate::{Api, codec::oracle::agree, groups::messages::*};

#[test]
fn messages_agree_with_the_oracle() {
    macro_rules! apis {
        ($($api:ident: $($message:ident),*;)*) => {
            $($(agree::<$message, kafka_protocol::messages::$message>(Api::$api);)*)*
        };
    }
    apis! {
        JoinGroup: JoinGroupRequest, JoinGroupResponse;
        SyncGroup: SyncGroupRequest, SyncGroupResponse;
        Heartbeat: HeartbeatRequest, HeartbeatResponse;
        LeaveGroup: LeaveGroupRequest, LeaveGroupResponse;
        OffsetCommit: OffsetCommitRequest, OffsetCommitResponse;
        OffsetFetch: OffsetFetchRequest, OffsetFetchResponse;
        OffsetDelete: OffsetDeleteRequest, OffsetDeleteResponse;
        TxnOffsetCommit: TxnOffsetCommitRequest, TxnOffsetCommitResponse;
        DescribeGroups: DescribeGroupsRequest, DescribeGroupsResponse;
        ListGroups: ListGroupsRequest, ListGroupsResponse;
        DeleteGroups: DeleteGroupsRequest, DeleteGroupsResponse;
        ConsumerGroupHeartbeat: ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse;
        ConsumerGroupDescribe: ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse;
    }
}
