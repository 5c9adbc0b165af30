//! Compression of a batch's records.

use std::io::{self, Read, Write};

use bytes::Bytes;
use lz4_flex::frame::{BlockSize, FrameDecoder, FrameEncoder, FrameInfo};

use super::{BatchError, UNPACKED_BYTES_MAX};

const UNREADABLE: BatchError = BatchError::Invalid("its records cannot be decompressed");
/// Start of snappy-java's framing: a signature of 8 bytes and two versions. Blocks with their lengths follow.
const SNAPPY_JAVA: &[u8; 16] = b"\x82SNAPPY\0\0\0\0\x01\0\0\0\x01";
const SNAPPY_BLOCK_BYTES: usize = 32 * 1024;

/// A compression type, with its number in a batch's attributes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Codec {
    /// No compression.
    None = 0,
    /// A gzip member.
    Gzip = 1,
    /// A raw block, or blocks in snappy-java's framing.
    Snappy = 2,
    /// An LZ4 frame.
    Lz4 = 3,
    /// Zstandard frames.
    Zstd = 4,
}

impl Codec {
    /// All codecs, by number.
    pub const ALL: [Codec; 5] = [Codec::None, Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd];

    pub(super) fn unpack(self, packed: Bytes) -> Result<Bytes, BatchError> {
        let mut rest = &packed[..];
        let plain = match self {
            Codec::None => return Ok(packed),
            Codec::Snappy => return unpack_snappy(rest).map(Bytes::from),
            Codec::Gzip => read_bounded(flate2::bufread::GzDecoder::new(&mut rest))?,
            Codec::Lz4 => unpack_lz4(&mut rest)?,
            Codec::Zstd => read_bounded(zstd::Decoder::with_buffer(&mut rest).map_err(|_| UNREADABLE)?)?,
        };
        // Clients disagree about bytes after the compressed data.
        if rest.is_empty() { Ok(plain.into()) } else { Err(UNREADABLE) }
    }

    pub(super) fn pack(self, plain: Vec<u8>) -> io::Result<Vec<u8>> {
        match self {
            Codec::None => Ok(plain),
            Codec::Gzip => {
                let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::default());
                encoder.write_all(&plain)?;
                encoder.finish()
            }
            Codec::Snappy => {
                let (mut encoder, mut packed) = (snap::raw::Encoder::new(), SNAPPY_JAVA.to_vec());
                for block in plain.chunks(SNAPPY_BLOCK_BYTES) {
                    let block = encoder.compress_vec(block)?;
                    packed.extend((block.len() as u32).to_be_bytes());
                    packed.extend(block);
                }
                Ok(packed)
            }
            Codec::Lz4 => {
                let frame = FrameInfo::new().block_size(BlockSize::Max64KB);
                let mut encoder = FrameEncoder::with_frame_info(frame, Vec::new());
                encoder.write_all(&plain)?;
                Ok(encoder.finish()?)
            }
            Codec::Zstd => zstd::bulk::compress(&plain, zstd::DEFAULT_COMPRESSION_LEVEL),
        }
    }
}

fn read_bounded(decoder: impl Read) -> Result<Vec<u8>, BatchError> {
    let mut plain = Vec::new();
    let mut bounded = decoder.take(UNPACKED_BYTES_MAX as u64);
    bounded.read_to_end(&mut plain).map_err(|_| UNREADABLE)?;
    if bounded.limit() == 0 && bounded.into_inner().read(&mut [0]).map_err(|_| UNREADABLE)? > 0 {
        return Err(BatchError::TooLarge);
    }
    Ok(plain)
}

fn unpack_lz4(rest: &mut &[u8]) -> Result<Vec<u8>, BatchError> {
    // Unlike Kafka's clients, the decoder accepts a frame without its end mark. It then tries to read beyond the input,
    // which the extra byte detects.
    let mut beyond: &[u8] = &[0];
    let plain = read_bounded(FrameDecoder::new(rest.chain(&mut beyond)))?;
    if beyond.is_empty() { Err(UNREADABLE) } else { Ok(plain) }
}

fn unpack_snappy(packed: &[u8]) -> Result<Vec<u8>, BatchError> {
    let mut plain = Vec::new();
    if !packed.starts_with(&SNAPPY_JAVA[..8]) {
        return add_snappy_block(packed, &mut plain).map(|()| plain);
    }
    let mut rest = packed.get(SNAPPY_JAVA.len()..).ok_or(UNREADABLE)?;
    while !rest.is_empty() {
        let (length, after) = rest.split_first_chunk().ok_or(UNREADABLE)?;
        let (block, after) =
            after.split_at_checked(u32::from_be_bytes(*length) as usize).ok_or(UNREADABLE)?;
        add_snappy_block(block, &mut plain)?;
        rest = after;
    }
    Ok(plain)
}

fn add_snappy_block(block: &[u8], plain: &mut Vec<u8>) -> Result<(), BatchError> {
    let (start, length) = (plain.len(), snap::raw::decompress_len(block).map_err(|_| UNREADABLE)?);
    // Three compressed bytes expand to at most 64. A longer claimed length is rejected before memory is reserved for
    // it.
    if length / 64 > block.len() / 3 {
        return Err(UNREADABLE);
    }
    if length > UNPACKED_BYTES_MAX - start {
        return Err(BatchError::TooLarge);
    }
    plain.resize(start + length, 0);
    snap::raw::Decoder::new().decompress(block, &mut plain[start..]).map(drop).map_err(|_| UNREADABLE)
}
