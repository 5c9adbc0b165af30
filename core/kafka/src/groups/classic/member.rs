//! A member of a classic group.

use std::collections::BTreeSet;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{
    Code,
    codec::{Reader, Topic, Wire},
    groups::{
        Client, Reply, Ticket,
        effects::Effects,
        limits::MEMBER_OVERHEAD_BYTES,
        messages::{ConsumerMetadata, ConsumerOwnership, JoinGroupRequest},
        roster::GroupMember,
    },
};

/// Bytes that count for the two length prefixes of a protocol.
const PROTOCOL_OVERHEAD_BYTES: usize = 6;

/// The part of a member that its last JoinGroup has set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::groups) struct Profile {
    pub(in crate::groups) instance: Option<String>,
    pub(in crate::groups) client: Client,
    pub(in crate::groups) session_ms: u64,
    pub(in crate::groups) rebalance_ms: u64,
    /// Names and metadata, in the order of the member's preference.
    pub(in crate::groups) protocols: Vec<(String, Bytes)>,
}

impl Profile {
    pub(in crate::groups) fn new(request: &JoinGroupRequest, client: Client) -> Profile {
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

    pub(in crate::groups) fn names(&self) -> impl Iterator<Item = &str> {
        self.protocols.iter().map(|(name, _)| name.as_str())
    }

    pub(in crate::groups) fn metadata(&self, protocol: &str) -> Bytes {
        let found = self.protocols.iter().find(|(name, _)| name == protocol);
        found.map(|(_, metadata)| metadata.clone()).unwrap_or_default()
    }

    /// The subscribed topics, if the metadata is a consumer's.
    pub(in crate::groups) fn topics(&self) -> Option<BTreeSet<String>> {
        let (_, metadata) = self.protocols.first()?;
        let metadata = ConsumerMetadata::read(&mut Reader::new(metadata.clone(), 0, false)).ok()?;
        Some(metadata.topics.into_iter().collect())
    }

    /// The partitions that a consumer still owned when it joined. An eager consumer gives up all of them before.
    pub(in crate::groups) fn owned(&self) -> Vec<Topic<i32>> {
        let read = |metadata: &Bytes| {
            let mut reader = Reader::new(metadata.clone(), 0, false);
            ConsumerMetadata::read(&mut reader).ok().filter(|start| start.version >= 1)?;
            // Some eager clients name version 1 without having its field.
            ConsumerOwnership::read(&mut reader).ok()
        };
        self.protocols.first().and_then(|(_, metadata)| read(metadata)).unwrap_or_default().owned
    }

    /// Whether the member supports a protocol that all others support too.
    pub(in crate::groups) fn agrees_with<'a>(
        &self,
        others: impl Iterator<Item = &'a Profile> + Clone,
    ) -> bool {
        self.names().any(|name| others.clone().all(|other| other.names().any(|own| own == name)))
    }

    /// An upper bound of the member's stored size without its assignment.
    pub(in crate::groups) fn bytes(&self, id: &str) -> usize {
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
