//! The layout of a segment: its name, its header block and the headers of its frames, as described in
//! `core/storage/LOG.md`. All numbers are little-endian.

use types::{ClusterId, NodeId, rope::Rope};
use xxhash_rust::xxh3::xxh3_64;

use crate::Identity;

/// Version of the log format that this build writes, and the only one that it reads.
pub const FORMAT_VERSION: u32 = 1;
/// Length of the block at the start of each segment. Frames begin after it.
pub const SEGMENT_HEADER_BYTES: u64 = 4096;
/// Length of a frame's header.
pub const FRAME_HEADER_BYTES: u64 = 16;

const SEGMENT_MAGIC: [u8; 8] = *b"QRTEWAL\n";
const FRAME_MAGIC: u32 = u32::from_le_bytes(*b"QFRM");
const ALIGNMENT_BYTES: u64 = 8;
const HEADER_CRC_AT: usize = SEGMENT_HEADER_BYTES as usize - 4;

/// Content of a segment's header block.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct SegmentHeader {
    pub version: u32,
    pub owner: Identity,
    pub sequence: u64,
    pub epoch: u64,
    pub segment_bytes: u64,
}

impl SegmentHeader {
    /// The header of a new segment. Its epoch differs from that of every other segment, so that old frames of a
    /// recycled file never count as frames of the new segment.
    pub fn new(owner: &Identity, sequence: u64, segment_bytes: u64, boot_nonce: u64) -> SegmentHeader {
        let mut seed = Vec::with_capacity(40);
        seed.extend(owner.cluster.0);
        seed.extend(owner.node.0.to_le_bytes());
        seed.extend(sequence.to_le_bytes());
        seed.extend(boot_nonce.to_le_bytes());
        let epoch = xxh3_64(&seed);
        SegmentHeader { version: FORMAT_VERSION, owner: *owner, sequence, epoch, segment_bytes }
    }

    /// The whole block.
    pub fn encode(&self) -> Vec<u8> {
        let mut block = Vec::with_capacity(SEGMENT_HEADER_BYTES as usize);
        block.extend(SEGMENT_MAGIC);
        block.extend(self.version.to_le_bytes());
        block.extend([0; 4]);
        block.extend(self.owner.cluster.0);
        block.extend(self.owner.node.0.to_le_bytes());
        block.extend(self.sequence.to_le_bytes());
        block.extend(self.epoch.to_le_bytes());
        block.extend(self.segment_bytes.to_le_bytes());
        block.resize(HEADER_CRC_AT, 0);
        block.extend(crc32fast::hash(&block).to_le_bytes());
        block
    }

    /// Decodes a block. Magic, version and checksum have the same place in every version, so that a newer version
    /// can be distinguished from damage. The error names the problem.
    pub fn decode(block: &[u8; SEGMENT_HEADER_BYTES as usize]) -> Result<SegmentHeader, &'static str> {
        if block[..8] != SEGMENT_MAGIC {
            return Err("the segment header has a wrong signature");
        }
        if crc32fast::hash(&block[..HEADER_CRC_AT]) != u32_at(block, HEADER_CRC_AT) {
            return Err("the segment header does not match its checksum");
        }
        let mut cluster = [0; 16];
        cluster.copy_from_slice(&block[16..32]);
        Ok(SegmentHeader {
            version: u32_at(block, 8),
            owner: Identity { cluster: ClusterId(cluster), node: NodeId(u64_at(block, 32)) },
            sequence: u64_at(block, 40),
            epoch: u64_at(block, 48),
            segment_bytes: u64_at(block, 56),
        })
    }
}

/// The file name of a segment.
pub(super) fn segment_name(sequence: u64) -> String {
    format!("wal-{sequence:016x}.log")
}

/// The sequence number in a segment's file name; `None` for any other name.
pub(crate) fn segment_sequence(name: &str) -> Option<u64> {
    let digits = name.strip_prefix("wal-")?.strip_suffix(".log")?;
    let sequence = u64::from_str_radix(digits, 16).ok()?;
    (segment_name(sequence) == name).then_some(sequence)
}

/// The checksum of a frame's header. It is valid at only one position of one segment.
fn header_crc(epoch: u64, offset: u64, payload_bytes: u32) -> u32 {
    let mut crc = crc32fast::Hasher::new();
    crc.update(&epoch.to_le_bytes());
    crc.update(&offset.to_le_bytes());
    crc.update(&payload_bytes.to_le_bytes());
    crc.finalize()
}

fn payload_crc<'a>(header_crc: u32, payload: impl IntoIterator<Item = &'a [u8]>) -> u32 {
    let mut crc = crc32fast::Hasher::new_with_initial(header_crc);
    payload.into_iter().for_each(|piece| crc.update(piece));
    crc.finalize()
}

/// Length of a frame with this much payload, including padding.
pub(super) fn frame_bytes(payload_bytes: u64) -> u64 {
    FRAME_HEADER_BYTES + payload_bytes.next_multiple_of(ALIGNMENT_BYTES)
}

/// Begins a frame in `out` with space for its header. The payload is appended after it.
pub(super) fn begin_frame(out: &mut Vec<u8>) -> usize {
    let at = out.len();
    out.resize(at + FRAME_HEADER_BYTES as usize, 0);
    at
}

/// Completes the frame that begins at `at` in `frame` and at `offset` in the segment. It fills in the header, adds
/// padding and, if `segment_bytes` allows it, a zero header, which says that no frame follows.
pub(super) fn end_frame(frame: &mut Rope, at: usize, epoch: u64, offset: u64, segment_bytes: u64) {
    let payload_at = at + FRAME_HEADER_BYTES as usize;
    let payload_bytes =
        u32::try_from(frame.total_bytes() - payload_at).expect("a payload is smaller than a segment");
    let header_crc = header_crc(epoch, offset, payload_bytes);
    let payload_crc = payload_crc(header_crc, frame.pieces(payload_at));
    let out = frame.own();
    out[at..at + 4].copy_from_slice(&FRAME_MAGIC.to_le_bytes());
    out[at + 4..at + 8].copy_from_slice(&payload_bytes.to_le_bytes());
    out[at + 8..at + 12].copy_from_slice(&header_crc.to_le_bytes());
    out[at + 12..at + 16].copy_from_slice(&payload_crc.to_le_bytes());
    let end = offset + frame_bytes(u64::from(payload_bytes));
    assert!(end <= segment_bytes, "a frame is written only where it fits");
    let terminator_bytes = FRAME_HEADER_BYTES.min(segment_bytes - end);
    let padding_bytes = end - offset - FRAME_HEADER_BYTES - u64::from(payload_bytes);
    out.resize(out.len() + (padding_bytes + terminator_bytes) as usize, 0);
}

/// Content at a position where a frame may begin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FrameSlot<'a> {
    /// A complete frame.
    Frame { payload: &'a [u8], end: u64 },
    /// The zero header after the last frame, or no space for another frame.
    End,
    /// Neither. If the header is valid but the payload is not, `frame_bytes` is the length in the header.
    Bad { frame_bytes: Option<u64> },
}

/// Examines `offset` in a segment, of which `segment` has all bytes.
pub(super) fn look(segment: &[u8], epoch: u64, offset: u64) -> FrameSlot<'_> {
    look_at_rest(segment.get(offset as usize..).unwrap_or_default(), epoch, offset)
}

/// The length of the frame at `offset`, if its header is valid. `rest` has the segment's bytes from there on.
pub(super) fn declared_frame_bytes(rest: &[u8], epoch: u64, offset: u64) -> Option<u64> {
    let header = rest.get(..FRAME_HEADER_BYTES as usize)?;
    let payload_bytes = u32_at(header, 4);
    (u32_at(header, 0) == FRAME_MAGIC && u32_at(header, 8) == header_crc(epoch, offset, payload_bytes))
        .then(|| frame_bytes(payload_bytes.into()))
}

/// Like [`look`], with the segment's bytes from `offset` on.
pub(super) fn look_at_rest(rest: &[u8], epoch: u64, offset: u64) -> FrameSlot<'_> {
    let Some((header, body)) = rest.split_at_checked(FRAME_HEADER_BYTES as usize) else {
        return FrameSlot::End;
    };
    if header.iter().all(|byte| *byte == 0) {
        return FrameSlot::End;
    }
    let fitting = declared_frame_bytes(rest, epoch, offset).filter(|bytes| *bytes <= rest.len() as u64);
    let Some(frame_bytes) = fitting else { return FrameSlot::Bad { frame_bytes: None } };
    let payload = &body[..u32_at(header, 4) as usize];
    if u32_at(header, 12) != payload_crc(u32_at(header, 8), [payload]) {
        return FrameSlot::Bad { frame_bytes: Some(frame_bytes) };
    }
    FrameSlot::Frame { payload, end: offset + frame_bytes }
}

/// The first position after `offset` with a valid frame header of this epoch. A frame is begun only after all
/// earlier ones were synced. So if there is one, the bytes at `offset` had been synced too.
pub(super) fn next_header(segment: &[u8], epoch: u64, offset: u64) -> Option<u64> {
    const ZEROS: [u8; 4096] = [0; 4096];
    let mut at = offset + ALIGNMENT_BYTES;
    while let Some(rest) = segment.get(at as usize..).filter(|rest| !rest.is_empty()) {
        if rest.starts_with(&ZEROS) {
            at += ZEROS.len() as u64;
            continue;
        }
        if matches!(
            look(segment, epoch, at),
            FrameSlot::Frame { .. } | FrameSlot::Bad { frame_bytes: Some(_) }
        ) {
            return Some(at);
        }
        at += ALIGNMENT_BYTES;
    }
    None
}

fn u32_at(bytes: &[u8], at: usize) -> u32 {
    let mut array = [0; 4];
    array.copy_from_slice(&bytes[at..at + 4]);
    u32::from_le_bytes(array)
}

fn u64_at(bytes: &[u8], at: usize) -> u64 {
    let mut array = [0; 8];
    array.copy_from_slice(&bytes[at..at + 8]);
    u64::from_le_bytes(array)
}
