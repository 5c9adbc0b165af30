//! The sync phase: the leader sends all assignments, and each member receives its own.

use bytes::Bytes;

use super::{Classic, Phase, member::BlockedRequest};
use crate::{
    Code,
    groups::{
        Event, Reply,
        effects::Effects,
        group::Arrival,
        limits::CLASSIC_BYTES_MAX,
        messages::{MemberAssignment, SyncGroupRequest, SyncGroupResponse},
    },
};

impl Classic {
    pub(in crate::groups) fn sync(
        &mut self,
        arrival: &Arrival,
        request: SyncGroupRequest,
        out: &mut Effects,
    ) -> Result<(), Code> {
        let (now_ms, id) = (arrival.now_ms, &request.member_id);
        self.hear(now_ms, id, request.group_instance_id.as_deref(), request.generation_id)?;
        if request.protocol_type.is_some_and(|named| named != self.protocol_type)
            || request.protocol_name.is_some_and(|named| named != self.protocol)
        {
            return Err(Code::INCONSISTENT_GROUP_PROTOCOL);
        }
        match self.phase {
            Phase::Joining => return Err(Code::REBALANCE_IN_PROGRESS),
            Phase::Syncing if *id == self.leader => self.assign(now_ms, &request.assignments, out)?,
            Phase::Syncing | Phase::Stable => {}
        }
        let member = self.member(id);
        member.dismiss(now_ms, id, Code::REBALANCE_IN_PROGRESS, out);
        (member.waiting, member.owes_sync) = (Some(BlockedRequest::Sync(arrival.ticket)), false);
        if self.phase == Phase::Stable {
            self.send_assignments(now_ms, out);
        }
        Ok(())
    }

    fn assign(
        &mut self,
        now_ms: u64,
        assignments: &[MemberAssignment],
        out: &mut Effects,
    ) -> Result<(), Code> {
        let profiles = self.members.iter().map(|(id, member)| member.profile.bytes(id));
        if profiles.chain(assignments.iter().map(|own| own.assignment.len())).sum::<usize>()
            > CLASSIC_BYTES_MAX
        {
            self.begin_rebalance(now_ms, out);
            return Err(Code::GROUP_MAX_SIZE_REACHED);
        }
        for MemberAssignment { member_id, assignment } in assignments {
            if let Some(member) = self.members.get_mut(member_id) {
                member.assignment = Bytes::copy_from_slice(assignment);
            }
        }
        self.phase = Phase::Stable;
        out.record(Event::Assigned { generation: self.generation, members: self.members.len() });
        Ok(())
    }

    fn send_assignments(&mut self, now_ms: u64, out: &mut Effects) {
        for member in self.members.values_mut() {
            let Some(BlockedRequest::Sync(ticket)) = member.end_wait(now_ms) else { continue };
            let response = SyncGroupResponse {
                protocol_type: Some(self.protocol_type.clone()),
                protocol_name: Some(self.protocol.clone()),
                assignment: member.assignment.clone(),
                ..Default::default()
            };
            out.reply(ticket, Reply::Sync(response));
        }
    }
}
