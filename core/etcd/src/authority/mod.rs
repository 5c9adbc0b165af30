//! Replaces an `:authority` that is not a host and a port, before the HTTP/2 library h2 reads it.
//!
//! gRPC's clients send lists of addresses, or whole URLs. etcd ignores the header, but h2 resets such a call and has
//! no option against that. The replacement is a name of dashes, which no list of allowed hosts contains. A client
//! keeps its authority, so a connection is no longer examined once it has sent a valid one.

mod hpack;

use bytes::BytesMut;

/// Beginning of every HTTP/2 connection (RFC 9113, 3.4).
pub const PREFACE: &[u8; 24] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// Length of a frame's header (RFC 9113, 4.1).
const FRAME_HEAD_BYTES: usize = 9;
/// Longest payload that h2 accepts.
const PAYLOAD_BYTES: usize = 16 * 1024;
/// Type of a frame with headers, and its flags for fields before the headers.
const HEADERS: u8 = 1;
const PADDED: u8 = 0x08;
const PRIORITY: u8 = 0x20;

/// The bytes from a client, with valid authorities.
#[derive(Debug)]
pub struct AuthorityFilter {
    accepts: fn(&[u8]) -> bool,
    /// Bytes that h2 has not read yet: at most one frame of headers and one read.
    received: BytesMut,
    /// Number of the next bytes that need no further examination. They may not have arrived yet.
    cleared: usize,
    has_valid_authority: bool,
}

impl AuthorityFilter {
    /// A filter for a new connection. `accepts` tells whether an authority is valid.
    pub fn new(accepts: fn(&[u8]) -> bool) -> AuthorityFilter {
        AuthorityFilter {
            accepts,
            received: BytesMut::new(),
            cleared: PREFACE.len(),
            has_valid_authority: false,
        }
    }

    /// Whether all further bytes may bypass the filter.
    pub fn is_done(&self) -> bool {
        self.has_valid_authority && self.received.is_empty()
    }

    /// Takes the client's next bytes.
    pub fn receive(&mut self, bytes: &[u8]) {
        self.received.extend_from_slice(bytes);
        while !self.has_valid_authority
            && let Some(length) = self.clear_frame()
        {
            self.cleared += length;
        }
        if self.has_valid_authority {
            self.cleared = self.received.len();
        }
    }

    /// Returns up to `bytes_max` examined bytes; `None` until more bytes arrive.
    pub fn pass(&mut self, bytes_max: usize) -> Option<BytesMut> {
        let available @ 1.. = self.cleared.min(self.received.len()) else { return None };
        let passed = self.received.split_to(available.min(bytes_max));
        self.cleared -= passed.len();
        if self.received.is_empty() {
            self.received = BytesMut::new();
        }
        Some(passed)
    }

    /// Examines the next frame, and returns its length; `None` if too little of it has arrived.
    fn clear_frame(&mut self) -> Option<usize> {
        let (head, rest) =
            self.received.get_mut(self.cleared..)?.split_first_chunk_mut::<FRAME_HEAD_BYTES>()?;
        let [high, middle, low, kind, flags, ..] = *head;
        let length = u32::from_be_bytes([0, high, middle, low]) as usize;
        if kind == HEADERS && length <= PAYLOAD_BYTES {
            let start = usize::from(flags & PADDED != 0) + 5 * usize::from(flags & PRIORITY != 0);
            self.has_valid_authority |= rest
                .get_mut(..length)?
                .get_mut(start..)
                .is_some_and(|block| check_or_replace(block, self.accepts));
        }
        Some(FRAME_HEAD_BYTES + length)
    }
}

/// Returns whether a block of headers has a valid authority, and overwrites an invalid authority.
fn check_or_replace(block: &mut [u8], accepts: fn(&[u8]) -> bool) -> bool {
    let Some(literal) = hpack::authority(block) else { return false };
    let Some(text) = literal.text(block) else { return false };
    let is_valid = accepts(&text);
    // The replacement is not longer than the text, so h2's dynamic table evicts no entry before the client's table
    // does. Indexes count from the newest entry, and therefore keep their meaning.
    if !is_valid && literal.content.len() <= text.len() {
        block[literal.first] &= !hpack::HUFFMAN;
        block[literal.content].fill(b'-');
    }
    is_valid
}
