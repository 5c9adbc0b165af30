//! Encoder of frames: a batch of messages after a header with its length and checksum.
//!
//! ```text
//! offset  bytes  field
//!      0      4  length    of the payload as sent, little-endian; 1 to PAYLOAD_BYTES_MAX
//!      4      4  crc32     little-endian, over length, flags and payload as sent
//!      8      1  flags     bit 0: the payload is compressed; other bits must be 0
//!      9      n  payload   protobuf `Frame { repeated PeerMessage messages = 1; }`, or, compressed,
//!                          its size (4 bytes, little-endian) and one LZ4 block
//! ```
//!
//! The checksum covers the bytes as sent, so that the decompressor and the parser only ever see
//! bytes that a peer really wrote.

use std::mem;

use prost::Message;
use types::{
    limits::{FRAME_BYTES_MAX, FRAME_MESSAGES_MAX},
    rope::{Rope, SHARED_BYTES_MIN},
};

use crate::{
    Features,
    message::{PeerBody, PeerMessage, RaftMessage},
    scan::{ENTRY_DATA, PEER_RAFT, RAFT_ENTRIES},
};

/// Memory that a new frame reserves. Most frames need no more.
const SMALL_FRAME_BYTES: usize = 256;
/// Length of the header before the payload.
pub const HEADER_BYTES: usize = 9;
/// Largest payload, both as sent and after decompression: a frame has at most `FRAME_BYTES_MAX`.
pub const PAYLOAD_BYTES_MAX: usize = FRAME_BYTES_MAX - HEADER_BYTES;
/// Most log entries, and bytes of voter lists, in one frame. A small entry takes several times more memory when
/// decoded than on the wire, so this limits the memory that eight hostile megabytes can take. A full 8 MiB frame of
/// real entries (64 bytes and up each) stays below it.
pub const FRAME_ITEMS_MAX: usize = 128 * 1024;
/// Smallest payload that is compressed. For smaller ones compression costs more than it saves.
pub const COMPRESS_BYTES_MIN: usize = 512;

/// Flag for a payload that is an LZ4 block after its uncompressed size.
pub(crate) const FLAG_LZ4: u8 = 1;
/// Length of the size field before an LZ4 block.
pub(crate) const LZ4_SIZE_BYTES: usize = 4;
/// Protobuf key of `Frame.messages`: field 1, length-delimited.
pub(crate) const MESSAGES_KEY: u8 = 0x0a;
/// Largest encoded size of one voter's number.
const VOTER_BYTES_MAX: usize = 10;

/// Error for a message that is too large for any frame. It was not sent; split it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "a message of {bytes} bytes and {items} entries cannot be sent: a frame holds at most \
     {PAYLOAD_BYTES_MAX} bytes and {FRAME_ITEMS_MAX} entries; split it"
)]
pub struct MessageTooLarge {
    /// Encoded bytes of the message.
    pub bytes: usize,
    /// Number of its log entries.
    pub items: usize,
}

/// An encoded frame.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EncodedFrame<Buffer = Vec<u8>> {
    /// Header and payload.
    pub bytes: Buffer,
    /// Size of the payload before compression, in bytes.
    pub payload_bytes: usize,
    /// Number of messages.
    pub messages: usize,
}

/// Result of [`FrameBuilder::push`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Push {
    /// The message was added.
    Added,
    /// The message did not fit, and the frame is unchanged. Finish this frame, and add the message to the next.
    Full,
}

/// Collects messages for one frame within the limits.
///
/// Invariant: it has at most [`PAYLOAD_BYTES_MAX`] bytes, [`FRAME_MESSAGES_MAX`] messages and [`FRAME_ITEMS_MAX`]
/// items.
#[derive(Debug)]
pub struct FrameBuilder {
    features: Features,
    /// Space for the header, then the payload.
    bytes: Rope,
    messages: usize,
    items: usize,
}

impl FrameBuilder {
    /// An empty frame for a connection that negotiated `features`.
    pub fn new(features: Features) -> FrameBuilder {
        let mut bytes = Vec::with_capacity(SMALL_FRAME_BYTES);
        bytes.resize(HEADER_BYTES, 0);
        FrameBuilder { features, bytes: bytes.into(), messages: 0, items: 0 }
    }

    /// Adds a message if it fits.
    ///
    /// # Errors
    /// [`MessageTooLarge`] if it would not fit into an empty frame either. The frame is unchanged.
    pub fn push(&mut self, message: &PeerMessage) -> Result<Push, MessageTooLarge> {
        let bytes = message_bytes(message)?;
        let items = message_items(message);
        let full = self.payload_bytes() + bytes > PAYLOAD_BYTES_MAX
            || self.items + items > FRAME_ITEMS_MAX
            || self.messages == FRAME_MESSAGES_MAX;
        if full {
            return Ok(Push::Full);
        }
        match &message.body {
            // The compressor needs the payload in one piece.
            Some(PeerBody::Raft(raft))
                if !self.features.contains(Features::LZ4)
                    && raft.entries.iter().any(|entry| entry.data.len() >= SHARED_BYTES_MIN) =>
            {
                put_sharing_entries(&mut self.bytes, message, raft)
            }
            _ => {
                let out = self.bytes.own();
                out.reserve(bytes);
                out.push(MESSAGES_KEY);
                message.encode_length_delimited(out).expect("a Vec grows");
            }
        }
        self.messages += 1;
        self.items += items;
        self.check_invariants();
        Ok(Push::Added)
    }

    /// Size of the payload so far, before compression.
    pub fn payload_bytes(&self) -> usize {
        self.bytes.total_bytes() - HEADER_BYTES
    }

    /// Whether no message was added yet.
    pub fn is_empty(&self) -> bool {
        self.messages == 0
    }

    /// The frame; `None` if it has no messages. The payload is compressed if the connection allows it, if it has at
    /// least [`COMPRESS_BYTES_MIN`] bytes, and if that makes it shorter.
    pub fn finish(self) -> Option<EncodedFrame> {
        let EncodedFrame { bytes, payload_bytes, messages } = self.finish_in_pieces()?;
        Some(EncodedFrame { bytes: bytes.into_vec(), payload_bytes, messages })
    }

    /// Like [`FrameBuilder::finish`], without a copy of long log entries.
    pub fn finish_in_pieces(mut self) -> Option<EncodedFrame<Rope>> {
        if self.is_empty() {
            return None;
        }
        let payload_bytes = self.payload_bytes();
        let compressed = if self.features.contains(Features::LZ4) { self.compress() } else { None };
        let flags = if compressed.is_some() { FLAG_LZ4 } else { 0 };
        let mut bytes = compressed.map_or(self.bytes, Rope::from);
        let length = u32::try_from(bytes.total_bytes() - HEADER_BYTES)
            .expect("a payload is below 4 GiB")
            .to_le_bytes();
        let crc = checksum(length, flags, bytes.pieces(HEADER_BYTES));
        let header = bytes.own();
        header[0..4].copy_from_slice(&length);
        header[4..8].copy_from_slice(&crc.to_le_bytes());
        header[8] = flags;
        Some(EncodedFrame { bytes, payload_bytes, messages: self.messages })
    }

    /// Space for the header, then the size and the LZ4 block, if these are shorter than the payload.
    fn compress(&mut self) -> Option<Vec<u8>> {
        let payload = &self.bytes.own()[HEADER_BYTES..];
        if payload.len() < COMPRESS_BYTES_MIN {
            return None;
        }
        let start = HEADER_BYTES + LZ4_SIZE_BYTES;
        let mut bytes = vec![0; start + lz4_flex::block::get_maximum_output_size(payload.len())];
        let size = u32::try_from(payload.len()).expect("a payload is below 4 GiB");
        bytes[HEADER_BYTES..start].copy_from_slice(&size.to_le_bytes());
        let written = lz4_flex::block::compress_into(payload, &mut bytes[start..])
            .expect("the output has the maximum size");
        bytes.truncate(start + written);
        (bytes.len() < self.bytes.total_bytes()).then_some(bytes)
    }

    fn check_invariants(&self) {
        assert!(self.payload_bytes() <= PAYLOAD_BYTES_MAX);
        assert!(self.messages <= FRAME_MESSAGES_MAX);
        assert!(self.items <= FRAME_ITEMS_MAX);
    }
}

/// Appends a message with the body `raft`. Protobuf allows fields in any order, so on each level the field that leads to
/// the entries' data follows all others.
fn put_sharing_entries(out: &mut Rope, message: &PeerMessage, raft: &RaftMessage) {
    let begin_field = |out: &mut Rope, number: usize, bytes: usize| {
        const LENGTH_DELIMITED: u8 = 2;
        out.own().push((number as u8) << 3 | LENGTH_DELIMITED);
        prost::encode_length_delimiter(bytes, out.own()).expect("a Vec grows");
    };
    begin_field(out, usize::from(MESSAGES_KEY >> 3), message.encoded_len());
    PeerMessage { body: None, ..*message }.encode_raw(out.own());
    begin_field(out, PEER_RAFT, raft.encoded_len());
    let mut raft = raft.clone();
    let entries = mem::take(&mut raft.entries);
    raft.encode_raw(out.own());
    for mut entry in entries {
        begin_field(out, RAFT_ENTRIES, entry.encoded_len());
        let data = mem::take(&mut entry.data);
        entry.encode_raw(out.own());
        if !data.is_empty() {
            begin_field(out, ENTRY_DATA, data.len());
            out.push(&data);
        }
    }
}

/// Encodes `messages` as one frame.
///
/// # Errors
/// [`MessageTooLarge`] if they do not fit into one frame; use a [`FrameBuilder`] to split them.
pub fn encode_frame(
    messages: &[PeerMessage],
    features: Features,
) -> Result<Option<EncodedFrame>, MessageTooLarge> {
    let mut frame = FrameBuilder::new(features);
    for message in messages {
        if frame.push(message)? == Push::Full {
            let bytes = messages.iter().map(Message::encoded_len).sum();
            return Err(MessageTooLarge { bytes, items: messages.iter().map(message_items).sum() });
        }
    }
    Ok(frame.finish())
}

/// Size of a message in a frame's payload.
///
/// # Errors
/// [`MessageTooLarge`] if it does not fit into any frame.
pub fn message_bytes(message: &PeerMessage) -> Result<usize, MessageTooLarge> {
    let bytes = message.encoded_len();
    let items = message_items(message);
    let framed = 1 + prost::length_delimiter_len(bytes) + bytes;
    if framed > PAYLOAD_BYTES_MAX || items > FRAME_ITEMS_MAX {
        return Err(MessageTooLarge { bytes, items });
    }
    Ok(framed)
}

/// Number of items in a message, for [`FRAME_ITEMS_MAX`]. It is never less than the receiver's count.
fn message_items(message: &PeerMessage) -> usize {
    let raft =
        |message: &RaftMessage| message.entries.len() + message.snapshot_voters.len() * VOTER_BYTES_MAX;
    match &message.body {
        Some(PeerBody::Raft(message)) => raft(message),
        Some(PeerBody::SnapshotChunk(chunk)) => chunk.announce.as_ref().map_or(0, raft),
        Some(
            PeerBody::Forward(_)
            | PeerBody::ForwardReply(_)
            | PeerBody::SnapshotAck(_)
            | PeerBody::PaxosAsk(_)
            | PeerBody::PaxosReply(_)
            | PeerBody::Leaderless(_)
            | PeerBody::LeaderlessPart(_)
            | PeerBody::NodeHeartbeat(_)
            | PeerBody::LeaderlessRequest(_)
            | PeerBody::LeaderlessResponse(_)
            | PeerBody::Published(_)
            | PeerBody::Members(_)
            | PeerBody::Question(_)
            | PeerBody::Compare(_)
            | PeerBody::Block(_)
            | PeerBody::Provisional(_),
        )
        | None => 0,
    }
}

/// The header's checksum.
pub(crate) fn checksum<'a>(length: [u8; 4], flags: u8, payload: impl IntoIterator<Item = &'a [u8]>) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&length);
    hasher.update(&[flags]);
    payload.into_iter().for_each(|piece| hasher.update(piece));
    hasher.finalize()
}
