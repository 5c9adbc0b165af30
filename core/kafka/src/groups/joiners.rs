//! The identity of a JoinGroup's sender, in a group of either protocol.

use std::collections::BTreeMap;

use stream::limits::NAME_BYTES_MAX;

use super::{
    Reply,
    effects::Effects,
    group::Arrival,
    limits::{CLASSIC_SESSION_MS, PROTOCOLS_MAX},
    messages::JoinGroupRequest,
    roster::{self, GroupMember},
};
use crate::Code;

/// From this version a new member first gets its ID, so that a lost response leaves no member behind (KIP-394).
const ID_FIRST_VERSION: i16 = 4;

/// IDs that were sent with MEMBER_ID_REQUIRED, each with its expiry.
#[derive(Debug, Default)]
pub(super) struct ExpectedIds(BTreeMap<String, u64>);

impl ExpectedIds {
    /// Checks a request. Returns its sender's ID, and the ID of the member that the sender is or replaces.
    pub(super) fn identify(
        &mut self,
        members: &BTreeMap<String, impl GroupMember>,
        arrival: &Arrival,
        request: &JoinGroupRequest,
    ) -> Result<(String, Option<String>), Code> {
        validate(request)?;
        let (id, instance) = (&request.member_id, request.group_instance_id.as_deref());
        if id.is_empty() {
            return Ok((arrival.new_member_id(instance), roster::holder(members, instance).cloned()));
        }
        if instance.is_none() && self.remove(id) {
            return Ok((id.clone(), None));
        }
        roster::check(members, id, instance).map(|()| (id.clone(), Some(id.clone())))
    }

    /// Sends a new member its ID. The member needs only one round trip to return with it.
    pub(super) fn announce(&mut self, arrival: &Arrival, id: String, out: &mut Effects) {
        out.reply(arrival.ticket, Reply::join_error(Code::MEMBER_ID_REQUIRED, &id));
        self.0.insert(id, arrival.now_ms + u64::from(CLASSIC_SESSION_MS.start().unsigned_abs()));
    }

    /// Returns whether the ID was expected.
    pub(super) fn remove(&mut self, id: &str) -> bool {
        self.0.remove(id).is_some()
    }

    pub(super) fn expire(&mut self, now_ms: u64) {
        self.0.retain(|_, expiry_ms| *expiry_ms > now_ms);
    }

    pub(super) fn deadline_ms(&self) -> Option<u64> {
        self.0.values().copied().min()
    }

    pub(super) fn count(&self) -> usize {
        self.0.len()
    }
}

/// Whether the sender has to join again with its ID before it becomes a member.
pub(super) fn needs_id_first(arrival: &Arrival, request: &JoinGroupRequest) -> bool {
    request.member_id.is_empty() && request.group_instance_id.is_none() && arrival.version >= ID_FIRST_VERSION
}

fn validate(request: &JoinGroupRequest) -> Result<(), Code> {
    if !CLASSIC_SESSION_MS.contains(&request.session_timeout_ms) {
        return Err(Code::INVALID_SESSION_TIMEOUT);
    }
    if request.protocol_type.is_empty() {
        return Err(Code::INCONSISTENT_GROUP_PROTOCOL);
    }
    let protocols = request.protocols.iter().map(|protocol| &protocol.name);
    let mut names = protocols.chain([&request.protocol_type]).chain(&request.group_instance_id);
    if request.protocols.len() > PROTOCOLS_MAX || names.any(|name| name.len() > NAME_BYTES_MAX) {
        return Err(Code::INVALID_REQUEST);
    }
    Ok(())
}
