//! Alarms. In etcd an alarm stays until it is disarmed. Here each alarm reports a current condition: it ends with
//! its cause, and cannot be disarmed before.

use etcd::pb::etcdserverpb::{
    AlarmMember, AlarmRequest, AlarmResponse, AlarmType, alarm_request::AlarmAction,
};
use gateway::ReplicaView;
use node::NodeStatus;
use types::NodeId;

use crate::member_id::member_id;

/// Current alarms: this member's replica differs from the majority's, its disk is full, or the keyspace has reached
/// its quota, which is the same on every member.
pub fn raised(status: &NodeStatus, replica: &ReplicaView) -> Vec<AlarmMember> {
    let full = replica.quota_left_bytes() == Some(0);
    let concerned =
        status.members.iter().filter(|node| full || **node == status.node && !status.disk_has_space);
    let alarm =
        |node: NodeId, alarm: AlarmType| AlarmMember { member_id: member_id(node), alarm: alarm.into() };
    let corrupt = replica.differs.then(|| alarm(status.node, AlarmType::Corrupt));
    corrupt.into_iter().chain(concerned.map(|node| alarm(*node, AlarmType::Nospace))).collect()
}

/// The response to a request, given the current alarms.
pub fn answer(request: &AlarmRequest, raised: Vec<AlarmMember>) -> AlarmResponse {
    let asked = |alarm: &AlarmMember| {
        (request.member_id == 0 || request.member_id == alarm.member_id)
            && (request.alarm() == AlarmType::None || request.alarm() == alarm.alarm())
    };
    let alarms = match request.action() {
        AlarmAction::Get => raised.into_iter().filter(asked).collect(),
        // Requests can neither raise nor end an alarm.
        AlarmAction::Activate | AlarmAction::Deactivate => Vec::new(),
    };
    AlarmResponse { header: None, alarms }
}

/// Reason why a request did not change an alarm; `None` for a request that only reads.
pub fn note(request: &AlarmRequest) -> Option<&'static str> {
    match request.action() {
        AlarmAction::Get => None,
        AlarmAction::Activate => Some(
            "alarms report actual conditions and cannot be raised by clients; to reject writes, set a quota in the contract",
        ),
        AlarmAction::Deactivate => Some(
            "alarms report actual conditions and end with their cause; free disk space or raise the quota",
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(action: AlarmAction, member_id: u64, alarm: AlarmType) -> AlarmRequest {
        AlarmRequest { action: action.into(), member_id, alarm: alarm.into() }
    }

    #[test]
    fn a_request_is_answered_the_alarms_that_it_asks_for() {
        let raised =
            || [1, 2].map(|member_id| AlarmMember { member_id, alarm: AlarmType::Nospace.into() }).to_vec();
        let ids = |request: AlarmRequest| -> Vec<u64> {
            answer(&request, raised()).alarms.iter().map(|alarm| alarm.member_id).collect()
        };
        assert_eq!(ids(request(AlarmAction::Get, 0, AlarmType::None)), [1, 2]);
        assert_eq!(ids(request(AlarmAction::Get, 2, AlarmType::Nospace)), [2]);
        assert!(ids(request(AlarmAction::Get, 0, AlarmType::Corrupt)).is_empty());
        assert!(ids(request(AlarmAction::Deactivate, 1, AlarmType::Nospace)).is_empty());
    }
}
