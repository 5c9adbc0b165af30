//! Responses with blocks of streams, which the driver reads from the disk outside the event loop.

use storage::segments::BlockRead;
use types::NodeId;
use wire::{PeerBody, PeerMessage};

/// The response to a peer's request for a block, before the block is read.
#[derive(Debug)]
pub struct BlockResponse {
    pub(crate) to: NodeId,
    /// A message with the peer's request, which [`BlockResponse::load`] turns into the response.
    pub(crate) message: PeerMessage,
    pub(crate) read: BlockRead,
    /// Whether a failed read starts a repair. A follower may just be behind.
    pub(crate) is_leader: bool,
}

impl BlockResponse {
    /// Reads and verifies the block. Returns the receiver and the message for it.
    pub fn load(self) -> (NodeId, PeerMessage) {
        let BlockResponse { to, mut message, read, is_leader } = self;
        if let Some(PeerBody::Block(block)) = &mut message.body {
            let pieces = if is_leader { read.load().ok() } else { read.try_load() };
            let is_intact = block.is_check && pieces.is_some() && !read.awaits_sync();
            block.data = Some(pieces.filter(|_| !block.is_check).unwrap_or_default().concat().into());
            block.is_check = is_intact;
        }
        (to, message)
    }
}
