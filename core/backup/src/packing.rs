//! The zstd frame of a section's content: compressed, or stored as it is. A reader decodes both in the same way.

/// The fastest level. Data that benefits from compression does so at any level.
const ZSTD_LEVEL: i32 = 1;
/// Size of the part of a content that is compressed on trial.
const SAMPLE_BYTES: usize = 8 * 1024;
/// Start of a frame (RFC 8878, 3.1.1): the magic number, and a descriptor for one segment whose size has four bytes.
const FRAME_START: [u8; 5] = [0x28, 0xb5, 0x2f, 0xfd, 0xa0];
/// Largest block of a frame.
const BLOCK_BYTES_MAX: usize = 128 * 1024;
/// Length of a block's header.
const BLOCK_HEADER_BYTES: usize = 3;

pub(crate) fn compress(content: &[u8]) -> Vec<u8> {
    zstd::bulk::compress(content, ZSTD_LEVEL).expect("compressing into memory cannot fail")
}

/// Whether a sample from the middle shrinks by less than a quarter. Short content is not worth a trial.
pub(crate) fn is_incompressible(content: &[u8]) -> bool {
    content.len() >= 2 * SAMPLE_BYTES
        && compress(&content[content.len() / 2..][..SAMPLE_BYTES]).len() > SAMPLE_BYTES / 4 * 3
}

/// Appends a frame of raw blocks. `content` is not empty.
pub(crate) fn store(content: &[u8], to: &mut Vec<u8>) {
    let blocks = content.len().div_ceil(BLOCK_BYTES_MAX);
    to.reserve_exact(FRAME_START.len() + size_of::<u32>() + blocks * BLOCK_HEADER_BYTES + content.len());
    to.extend_from_slice(&FRAME_START);
    to.extend_from_slice(&(content.len() as u32).to_le_bytes());
    for (number, block) in (1..).zip(content.chunks(BLOCK_BYTES_MAX)) {
        // The lowest bit marks the last block. The next two bits are 0 for a raw block.
        let header = ((block.len() as u32) << 3) | u32::from(number == blocks);
        to.extend_from_slice(&header.to_le_bytes()[..BLOCK_HEADER_BYTES]);
        to.extend_from_slice(block);
    }
}
