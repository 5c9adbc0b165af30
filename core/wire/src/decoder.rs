//! Decoder of frames: takes received bytes in pieces of any size, and returns whole frames.
//!
//! Guarantees: it never panics on any bytes, and holds at most one frame. It checks lengths before it allocates
//! memory by them. A frame is decompressed and parsed only after its checksum matched.

use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};
use prost::Message;
use types::limits::FRAME_MESSAGES_MAX;

use crate::{
    Features, PeerBody, PeerMessage,
    frame::{FLAG_LZ4, FRAME_ITEMS_MAX, HEADER_BYTES, LZ4_SIZE_BYTES, PAYLOAD_BYTES_MAX, checksum},
    scan,
};

/// Largest possible ratio of an LZ4 block's uncompressed size to its own size.
const LZ4_RATIO_MAX: usize = 255;
/// Smallest payload whose memory its log entries may share.
const SHARED_BYTES_MIN: usize = 8 * 1024;

/// Reasons why a frame was rejected. None of it was delivered. The connection must be closed, since the beginning
/// of the next frame is unknown; the peer connects again.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    /// The frame has no payload.
    #[error("the frame's length is 0")]
    BadLength,
    /// The payload exceeds the limit, before or after decompression.
    #[error("the frame's payload has {bytes} bytes; at most {PAYLOAD_BYTES_MAX} are allowed")]
    TooLarge {
        /// The announced size in bytes.
        bytes: u64,
    },
    /// The frame has flags that this version does not know.
    #[error("the frame has unknown flags {flags:#04x}")]
    UnknownFlags {
        /// All flags of the frame.
        flags: u8,
    },
    /// The frame is compressed although that was not negotiated.
    #[error("the frame is compressed, which this connection did not negotiate")]
    NotNegotiated,
    /// The frame was damaged on the way.
    #[error("the frame's checksum is {computed:08x}, its header says {stated:08x}")]
    BadChecksum {
        /// Checksum in the header.
        stated: u32,
        /// Checksum of the received bytes.
        computed: u32,
    },
    /// The compressed payload is not an LZ4 block of the stated size.
    #[error("the frame's compressed payload is broken")]
    BadCompression,
    /// The frame has more messages than allowed.
    #[error("the frame holds more than {FRAME_MESSAGES_MAX} messages")]
    TooManyMessages,
    /// The frame has more log entries than allowed.
    #[error("the frame holds {items} entries; at most {FRAME_ITEMS_MAX} are allowed")]
    TooManyItems {
        /// Number of log entries, plus the bytes of voter lists.
        items: usize,
    },
    /// The payload violates the protocol.
    #[error("the frame's payload is malformed")]
    Malformed,
}

/// A checked header.
#[derive(Clone, Copy, Debug)]
struct Header {
    length: u32,
    crc: u32,
    flags: u8,
}

/// Decodes one connection's frames.
///
/// Invariant: `pending` has at most one frame, and an incomplete one between calls.
#[derive(Debug)]
pub struct Decoder {
    features: Features,
    pending: BytesMut,
    failed: Option<FrameError>,
    #[cfg(feature = "planted")]
    careless: bool,
}

impl Decoder {
    /// A decoder for a connection that negotiated `features`.
    pub fn new(features: Features) -> Decoder {
        Decoder {
            features,
            pending: BytesMut::new(),
            failed: None,
            #[cfg(feature = "planted")]
            careless: false,
        }
    }

    /// A decoder with a planted bug: it accepts frames whatever their checksum.
    #[cfg(feature = "planted")]
    pub fn careless(features: Features) -> Decoder {
        Decoder { careless: true, ..Decoder::new(features) }
    }

    /// Takes bytes from the front of `input` until one frame is complete, and returns its messages. `None` means
    /// that all of `input` was taken. Call it again with the same `input` until it returns `None`.
    ///
    /// # Errors
    /// [`FrameError`], and the same error on every later call.
    pub fn decode(&mut self, input: &mut &[u8]) -> Result<Option<Vec<PeerMessage>>, FrameError> {
        if let Some(error) = &self.failed {
            return Err(error.clone());
        }
        let decoded = self.advance(input);
        if let Err(error) = &decoded {
            self.failed = Some(error.clone());
            self.pending = BytesMut::new();
        }
        assert!(self.pending.len() < HEADER_BYTES + PAYLOAD_BYTES_MAX);
        decoded
    }

    /// Whether a frame has arrived only partly. The connection must not end here.
    pub fn is_inside_frame(&self) -> bool {
        !self.pending.is_empty()
    }

    fn advance(&mut self, input: &mut &[u8]) -> Result<Option<Vec<PeerMessage>>, FrameError> {
        let Some((header, payload)) = self.take_frame(input)? else { return Ok(None) };
        let computed = checksum(header.length.to_le_bytes(), header.flags, [&payload[..]]);
        if computed != header.crc && !types::has_bug!(self.careless) {
            return Err(FrameError::BadChecksum { stated: header.crc, computed });
        }
        let payload = if header.flags & FLAG_LZ4 == 0 { payload } else { decompress(&payload)? };
        messages(&payload).map(Some)
    }

    /// Returns the next frame's header and payload, if they are complete.
    fn take_frame(&mut self, input: &mut &[u8]) -> Result<Option<(Header, Bytes)>, FrameError> {
        // Most frames arrive whole, and need only one allocation.
        if self.pending.is_empty()
            && let Some((header, rest)) = input.split_at_checked(HEADER_BYTES)
            && let header = self.header(header)?
            && let Some((payload, rest)) = rest.split_at_checked(header.length as usize)
        {
            *input = rest;
            return Ok(Some((header, Bytes::copy_from_slice(payload))));
        }
        if !self.fill(HEADER_BYTES, input) {
            return Ok(None);
        }
        let header = self.header(&self.pending)?;
        self.pending.reserve(HEADER_BYTES + header.length as usize - self.pending.len());
        if !self.fill(HEADER_BYTES + header.length as usize, input) {
            return Ok(None);
        }
        Ok(Some((header, std::mem::take(&mut self.pending).freeze().split_off(HEADER_BYTES))))
    }

    /// Moves bytes from `input` until `pending` has `bytes`. Returns false if there are too few.
    fn fill(&mut self, bytes: usize, input: &mut &[u8]) -> bool {
        let missing = bytes.saturating_sub(self.pending.len()).min(input.len());
        let (taken, rest) = input.split_at(missing);
        self.pending.extend_from_slice(taken);
        *input = rest;
        self.pending.len() >= bytes
    }

    fn header(&self, bytes: &[u8]) -> Result<Header, FrameError> {
        let field = |at: usize| u32::from_le_bytes(bytes[at..at + 4].try_into().expect("four bytes"));
        let header = Header { length: field(0), crc: field(4), flags: bytes[8] };
        if header.length == 0 {
            return Err(FrameError::BadLength);
        }
        if header.length as usize > PAYLOAD_BYTES_MAX {
            return Err(FrameError::TooLarge { bytes: header.length.into() });
        }
        if header.flags & !FLAG_LZ4 != 0 {
            return Err(FrameError::UnknownFlags { flags: header.flags });
        }
        if header.flags & FLAG_LZ4 != 0 && !self.features.contains(Features::LZ4) {
            return Err(FrameError::NotNegotiated);
        }
        Ok(header)
    }
}

fn decompress(payload: &[u8]) -> Result<Bytes, FrameError> {
    let (size, block) = payload.split_first_chunk::<LZ4_SIZE_BYTES>().ok_or(FrameError::BadCompression)?;
    let size = u32::from_le_bytes(*size) as usize;
    if size > PAYLOAD_BYTES_MAX {
        return Err(FrameError::TooLarge { bytes: size as u64 });
    }
    if size == 0 || size > block.len().saturating_mul(LZ4_RATIO_MAX) {
        return Err(FrameError::BadCompression);
    }
    let mut plain = vec![0; size];
    match lz4_flex::block::decompress_into(block, &mut plain) {
        Ok(written) if written == size => Ok(plain.into()),
        Ok(_) | Err(_) => Err(FrameError::BadCompression),
    }
}

fn messages(payload: &Bytes) -> Result<Vec<PeerMessage>, FrameError> {
    let contents = scan::contents(payload, FRAME_MESSAGES_MAX).map_err(|_| FrameError::Malformed)?;
    if contents.messages.len() > FRAME_MESSAGES_MAX {
        return Err(FrameError::TooManyMessages);
    }
    if contents.items > FRAME_ITEMS_MAX {
        return Err(FrameError::TooManyItems { items: contents.items });
    }
    let mut messages = vec![PeerMessage::default(); contents.messages.len()];
    for (message, encoded) in messages.iter_mut().zip(contents.messages) {
        message.merge(encoded).map_err(|_| FrameError::Malformed)?;
    }
    detach_entries(&mut messages, payload.len());
    Ok(messages)
}

/// Copies log entries out of their frame, unless the entries of one group fill most of it. A group keeps its entries
/// for a long time, and each would keep the memory of the whole frame.
fn detach_entries(messages: &mut [PeerMessage], payload_bytes: usize) {
    let mut kept_bytes = BTreeMap::<u64, usize>::new();
    for message in messages.iter().filter(|_| payload_bytes >= SHARED_BYTES_MIN) {
        if let Some(PeerBody::Raft(raft)) = &message.body {
            *kept_bytes.entry(message.group).or_default() +=
                raft.entries.iter().map(|entry| entry.data.len()).sum::<usize>();
        }
    }
    for message in messages {
        if let Some(PeerBody::Raft(raft)) = &mut message.body
            && kept_bytes.get(&message.group).is_none_or(|bytes| *bytes < payload_bytes / 8 * 7)
        {
            raft.entries.iter_mut().for_each(|entry| entry.data = Bytes::copy_from_slice(&entry.data));
        }
    }
}
