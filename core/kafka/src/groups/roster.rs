//! Identity of members, which both protocols share. A static member has an instance ID that outlives its member ID.

use std::collections::BTreeMap;

use super::{Departure, effects::label, messages::LeavingMember};
use crate::Code;

/// A member of either protocol.
pub(super) trait GroupMember {
    fn instance(&self) -> Option<&str>;
}

/// The ID of the member that has an instance ID.
pub(super) fn holder<'a>(
    members: &'a BTreeMap<String, impl GroupMember>,
    instance: Option<&str>,
) -> Option<&'a String> {
    instance?;
    members.iter().find(|(_, member)| member.instance() == instance).map(|(id, _)| id)
}

/// Checks that a member exists, and that no other member has taken its instance ID.
pub(super) fn check(
    members: &BTreeMap<String, impl GroupMember>,
    id: &str,
    instance: Option<&str>,
) -> Result<(), Code> {
    match members.get(id) {
        Some(member) if instance.is_none() || member.instance() == instance => Ok(()),
        _ if holder(members, instance).is_some() => Err(Code::FENCED_INSTANCE_ID),
        _ => Err(Code::UNKNOWN_MEMBER_ID),
    }
}

/// The member that a LeaveGroup means. An admin client names only the instance ID.
pub(super) fn leaver(
    members: &BTreeMap<String, impl GroupMember>,
    leaving: &LeavingMember,
) -> Result<(String, Departure), Code> {
    let instance = leaving.group_instance_id.as_deref();
    let id = match leaving.member_id.as_str() {
        "" => holder(members, instance).ok_or(Code::UNKNOWN_MEMBER_ID)?,
        id => id,
    };
    check(members, id, instance)?;
    Ok((id.to_owned(), Departure::Requested(leaving.reason.as_deref().map(label))))
}
