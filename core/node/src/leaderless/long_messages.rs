//! Messages between replicas that are too long for a frame.
//!
//! Merging can make a value several times as long as a client may write it, and a replica sends such a value whole.
//! All later changes of the replica wait behind that message. So a long message is sent in parts. If a part is lost,
//! the whole message is lost, and the replica sends it again. The replica itself splits values that are longer than
//! [`LongMessages::bytes_max`].

use std::collections::BTreeMap;

use bytes::Bytes;
use types::{Limits, NodeId, limits::FRAME_BYTES_MAX};
use wire::{
    PeerBody,
    message::{LeaderlessPart, MERGE_BYTES_MAX},
};

pub(super) const PART_BYTES: usize = FRAME_BYTES_MAX / 2;
/// Space in a segment of the log for its header, the state of every group, and the framing of an entry.
const SEGMENT_OVERHEAD_BYTES: u64 = 256 * 1024;

/// Splits and joins long messages.
#[derive(Debug, Default)]
pub(super) struct LongMessages {
    /// Number of messages that were split since this node started.
    split: u64,
    /// Number and received bytes of each peer's incomplete message.
    incomplete: BTreeMap<NodeId, (u64, Vec<u8>)>,
}

impl LongMessages {
    /// Whether a message of this length needs several parts.
    pub(super) fn is_long(bytes: usize) -> bool {
        bytes > PART_BYTES
    }

    /// Length of the longest value that fits into both a message and a segment of the log, in bytes.
    pub(super) fn bytes_max(limits: &Limits) -> usize {
        MERGE_BYTES_MAX
            .min((limits.segment_bytes - SEGMENT_OVERHEAD_BYTES.min(limits.segment_bytes / 4)) as usize)
    }

    /// Returns the parts of a message. `boot` is the random number of this node's start.
    pub(super) fn split(&mut self, boot: u64, message: Bytes) -> impl Iterator<Item = PeerBody> + use<> {
        self.split += 1;
        let id = boot.wrapping_add(self.split);
        (0..message.len()).step_by(PART_BYTES).map(move |start| {
            let end = message.len().min(start + PART_BYTES);
            let (is_last, data) = (end == message.len(), message.slice(start..end));
            PeerBody::LeaderlessPart(LeaderlessPart { id, position: start as u64, is_last, data })
        })
    }

    /// Drops the incomplete messages of all other nodes.
    pub(super) fn keep_senders(&mut self, stays: impl Fn(NodeId) -> bool) {
        self.incomplete.retain(|node, _| stays(*node));
    }

    /// Takes a part, and returns the message that it completes.
    pub(super) fn join(&mut self, from: NodeId, part: &LeaderlessPart) -> Option<Vec<u8>> {
        let incomplete = self.incomplete.remove(&from).filter(|(id, _)| *id == part.id);
        let mut message = incomplete.map(|(_, message)| message).unwrap_or_default();
        if message.len() as u64 != part.position || message.len() + part.data.len() > MERGE_BYTES_MAX {
            return None;
        }
        message.extend_from_slice(&part.data);
        if part.is_last {
            return Some(message);
        }
        self.incomplete.insert(from, (part.id, message));
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_all_parts_of_one_message_in_order_give_a_message() {
        let mut messages = LongMessages::default();
        let [one, other] = [1, 2].map(|byte| {
            let parts = messages.split(7, vec![byte; 2 * PART_BYTES + 1].into());
            let part = |body| if let PeerBody::LeaderlessPart(part) = body { part } else { unreachable!() };
            parts.map(part).collect::<Vec<_>>()
        });
        let mut join = |parts: [&LeaderlessPart; 3]| parts.map(|part| messages.join(NodeId(1), part));
        assert!(join([&one[0], &other[1], &other[2]]) == [None, None, None]);
        assert!(join([&one[0], &one[2], &one[1]]) == [None, None, None]);
        assert!(join([&one[0], &one[1], &one[2]]) == [None, None, Some(vec![1; 2 * PART_BYTES + 1])]);
    }
}
