//! Compression of a batch's records.

use std::borrow::Cow;
use std::io::{self, BufWriter, Chain, Read, Write};
use std::mem;

use flate2::{Compression, bufread::GzDecoder, write::GzEncoder};
use lz4_flex::frame::{BlockSize, FrameDecoder, FrameEncoder, FrameInfo};

use super::{BatchError, UNPACKED_BYTES_MAX};

const UNREADABLE: BatchError = BatchError::Invalid("its records cannot be decompressed");
/// Start of snappy-java's framing: a signature of 8 bytes and two versions. Blocks with their lengths follow.
const SNAPPY_JAVA: &[u8; 16] = b"\x82SNAPPY\0\0\0\0\x01\0\0\0\x01";
const SNAPPY_BLOCK_BYTES: usize = 32 * 1024;
/// Least number of bytes that are decompressed at a time.
const STEP_BYTES: usize = 64 * 1024;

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

/// The work that a compressor spends. Snappy and LZ4 have only one level, and use larger blocks instead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Effort {
    Usual,
    /// Zstandard also finds distant repetitions, within the largest window that decoders accept by default.
    High,
    Highest,
}

impl Codec {
    /// All codecs, by number.
    pub const ALL: [Codec; 5] = [Codec::None, Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd];

    /// Compresses the bytes that `write` writes. It fails if the result exceeds [`UNPACKED_BYTES_MAX`].
    pub(super) fn pack(
        self,
        effort: Effort,
        write: impl FnOnce(&mut dyn Write) -> io::Result<()>,
    ) -> io::Result<Vec<u8>> {
        let mut packed = BoundedBuffer::default();
        match self {
            Codec::None => write(&mut packed)?,
            Codec::Gzip => {
                let level =
                    if effort == Effort::Usual { Compression::default() } else { Compression::best() };
                let mut encoder = BufWriter::new(GzEncoder::new(&mut packed, level));
                write(&mut encoder)?;
                encoder.into_inner().map_err(io::IntoInnerError::into_error)?.finish()?;
            }
            Codec::Snappy => {
                let (mut encoder, mut plain) = (snap::raw::Encoder::new(), BoundedBuffer::default());
                write(&mut plain)?;
                packed.write_all(SNAPPY_JAVA)?;
                for block in plain.0.chunks(if effort == Effort::Usual {
                    SNAPPY_BLOCK_BYTES
                } else {
                    2 * SNAPPY_BLOCK_BYTES
                }) {
                    let block = encoder.compress_vec(block)?;
                    packed.write_all(&(block.len() as u32).to_be_bytes())?;
                    packed.write_all(&block)?;
                }
            }
            Codec::Lz4 => {
                let size = if effort == Effort::Usual { BlockSize::Max64KB } else { BlockSize::Max4MB };
                let frame = FrameInfo::new().block_size(size);
                let mut encoder = FrameEncoder::with_frame_info(frame, &mut packed);
                write(&mut encoder)?;
                encoder.finish()?;
            }
            Codec::Zstd => {
                let level = if effort == Effort::Highest { 19 } else { zstd::DEFAULT_COMPRESSION_LEVEL };
                let mut encoder = zstd::Encoder::new(&mut packed, level)?;
                if effort != Effort::Usual {
                    encoder.long_distance_matching(true)?;
                    encoder.window_log(27)?;
                }
                write(&mut encoder)?;
                encoder.finish()?;
            }
        }
        Ok(packed.0)
    }
}

/// At most [`UNPACKED_BYTES_MAX`] bytes.
#[derive(Default)]
struct BoundedBuffer(Vec<u8>);

impl Write for BoundedBuffer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.0.len() + bytes.len() > UNPACKED_BYTES_MAX {
            return Err(io::ErrorKind::OutOfMemory.into());
        }
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

trait Decoder: Read {
    /// Whether the compressed data ended exactly with the input. Clients disagree about bytes after that data.
    fn has_ended_with_input(&self) -> bool;
}

impl Decoder for GzDecoder<&[u8]> {
    fn has_ended_with_input(&self) -> bool {
        self.get_ref().is_empty()
    }
}

impl Decoder for zstd::Decoder<'_, &[u8]> {
    fn has_ended_with_input(&self) -> bool {
        self.get_ref().is_empty()
    }
}

/// Unlike Kafka's clients, this decoder accepts a frame without its end mark. It then tries to read beyond the input,
/// which an extra byte after the input detects.
impl Decoder for FrameDecoder<Chain<&[u8], &[u8]>> {
    fn has_ended_with_input(&self) -> bool {
        let (input, beyond) = self.get_ref().get_ref();
        input.is_empty() && !beyond.is_empty()
    }
}

/// The bytes of a batch's records, which are decompressed as they are read.
pub(super) struct Unpacker<'a> {
    window: Cow<'a, [u8]>,
    /// Position of the first unread byte in the window.
    position: usize,
    /// `None` once the window has all remaining bytes.
    decoder: Option<Box<dyn Decoder + 'a>>,
}

impl<'a> Unpacker<'a> {
    /// Uncompressed bytes are not copied.
    pub(super) fn new(codec: Codec, packed: &'a [u8]) -> Result<Unpacker<'a>, BatchError> {
        let whole = |window| Ok(Unpacker { window, position: 0, decoder: None });
        let decoder: Box<dyn Decoder + 'a> = match codec {
            Codec::None => return whole(Cow::Borrowed(packed)),
            // A block can refer to any of its earlier bytes, but expands at most 22-fold.
            Codec::Snappy => return whole(Cow::Owned(unpack_snappy(packed)?)),
            Codec::Gzip => Box::new(GzDecoder::new(packed)),
            Codec::Lz4 => Box::new(FrameDecoder::new(packed.chain(b"\0".as_slice()))),
            Codec::Zstd => Box::new(zstd::Decoder::with_buffer(packed).map_err(|_| UNREADABLE)?),
        };
        Ok(Unpacker { window: Cow::Owned(Vec::new()), position: 0, decoder: Some(decoder) })
    }

    /// The next bytes, which stay unread. There are at least `wanted`, unless the records end before.
    pub(super) fn peek(&mut self, wanted: usize) -> Result<&[u8], BatchError> {
        if self.window.len() - self.position < wanted
            && let Some(decoder) = &mut self.decoder
        {
            let window = self.window.to_mut();
            window.drain(..mem::take(&mut self.position));
            let missing = (wanted - window.len()).max(STEP_BYTES);
            if decoder.take(missing as u64).read_to_end(window).map_err(|_| UNREADABLE)? < missing {
                if !decoder.has_ended_with_input() {
                    return Err(UNREADABLE);
                }
                self.decoder = None;
            }
        }
        Ok(&self.window[self.position..])
    }

    /// Reads bytes that [`Unpacker::peek`] has returned.
    pub(super) fn consume(&mut self, bytes: usize) -> &[u8] {
        self.position += bytes;
        &self.window[self.position - bytes..self.position]
    }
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
        return Err(BatchError::TooLarge(UNPACKED_BYTES_MAX));
    }
    plain.resize(start + length, 0);
    snap::raw::Decoder::new().decompress(block, &mut plain[start..]).map(drop).map_err(|_| UNREADABLE)
}
