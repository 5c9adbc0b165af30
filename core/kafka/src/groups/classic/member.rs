//! A member of a classic group.

use std::collections::BTreeSet;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{
    Code,
    codec::{Reader, Wire},
    groups::{
        Client, Reply, Ticket,
        effects::Effects,
        limits::MEMBER_OVERHEAD_BYTES,
        messages::{ConsumerMetadata, JoinGroupRequest},
        roster::GroupMember,
    },
};

/// Bytes that count for the two length prefixes of a protocol.
const PROTOCOL_OVERHEAD_BYTES: usize = 6;

/// The part of a member that its last JoinGroup has set.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Profile {
    pub(super) instance: Option<String>,
    pub(super) client: Client,
    pub(super) session_ms: u64,
    pub(super) rebalance_ms: u64,
    /// Names and metadata, in the order of the member's preference.
    pub(super) protocols: Vec<(String, Bytes)>,
}

impl Profile {
    pub(super) fn new(request: &JoinGroupRequest, client: Client) -> Profile {
        let session_ms = u64::from(request.session_timeout_ms.unsigned_abs());
        let protocols = request.protocols.iter();
        Profile {
            instance: request.group_instance_id.clone(),
            client,
            session_ms,
            rebalance_ms: u64::try_from(request.rebalance_timeout_ms).unwrap_or(session_ms),
            protocols: protocols
                .map(|own| (own.name.clone(), Bytes::copy_from_slice(&own.metadata)))
                .collect(),
        }
    }

    pub(super) fn names(&self) -> impl Iterator<Item = &str> {
        self.protocols.iter().map(|(name, _)| name.as_str())
    }

    pub(super) fn metadata(&self, protocol: &str) -> Bytes {
        let found = self.protocols.iter().find(|(name, _)| name == protocol);
        found.map(|(_, metadata)| metadata.clone()).unwrap_or_default()
    }

    /// The subscribed topics, if the metadata is a consumer's.
    pub(super) fn topics(&self) -> Option<BTreeSet<String>> {
        let (_, metadata) = self.protocols.first()?;
        let metadata = ConsumerMetadata::read(&mut Reader::new(metadata.clone(), 0, false)).ok()?;
        Some(metadata.topics.into_iter().collect())
    }

    /// An upper bound of the member's stored size without its assignment.
    pub(super) fn bytes(&self, id: &str) -> usize {
        let protocols =
            self.protocols.iter().map(|(name, data)| PROTOCOL_OVERHEAD_BYTES + name.len() + data.len());
        let names = id.len() + self.instance.as_ref().map_or(0, String::len) + self.client.bytes();
        MEMBER_OVERHEAD_BYTES + names + protocols.sum::<usize>()
    }
}

/// A request that waits for other members.
#[derive(Clone, Copy, Debug)]
pub(super) enum BlockedRequest {
    Join(Ticket),
    Sync(Ticket),
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Member {
    pub(super) profile: Profile,
    pub(super) assignment: Bytes,
    #[serde(skip)]
    pub(super) heard_ms: u64,
    #[serde(skip)]
    pub(super) waiting: Option<BlockedRequest>,
    /// Whether the member has yet to send SyncGroup in this generation.
    #[serde(skip)]
    pub(super) owes_sync: bool,
}

impl Member {
    /// The end of the session. A member cannot send heartbeats while its request waits.
    pub(super) fn expiry_ms(&self) -> Option<u64> {
        self.waiting.is_none().then_some(self.heard_ms + self.profile.session_ms)
    }

    pub(super) fn has_joined(&self) -> bool {
        matches!(self.waiting, Some(BlockedRequest::Join(_)))
    }

    /// Takes the waiting request, after which the session runs again.
    pub(super) fn end_wait(&mut self, now_ms: u64) -> Option<BlockedRequest> {
        self.waiting.take().inspect(|_| self.heard_ms = now_ms)
    }

    /// Answers the waiting request with an error.
    pub(super) fn dismiss(&mut self, now_ms: u64, id: &str, code: Code, out: &mut Effects) {
        match self.end_wait(now_ms) {
            Some(BlockedRequest::Join(ticket)) => out.reply(ticket, Reply::join_error(code, id)),
            Some(BlockedRequest::Sync(ticket)) => out.reply(ticket, Reply::sync_error(code)),
            None => {}
        }
    }
}

impl GroupMember for Member {
    fn instance(&self) -> Option<&str> {
        self.profile.instance.as_deref()
    }
}
