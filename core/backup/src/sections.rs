//! Decoder of sections: takes the bytes of a file or connection in pieces of any size, and returns whole sections.

use bytes::{Buf, Bytes, BytesMut};
use xxhash_rust::xxh3::Xxh3;

use crate::{
    Damage, End, Kind, Section, SectionError,
    section::{HEADER_BYTES, Header},
};

/// First bytes of a backup file. A text editor, or a transfer as text, would change the last of them.
const MAGIC: [u8; 8] = *b"QRTBAK\r\n";
/// The newest format of sections, and so of whole backups.
pub const FORMAT: u32 = 2;
/// The format of a file that omits a cluster's stopped shards. It has the sections of [`FORMAT`].
pub const PARTIAL_FORMAT: u32 = 3;
/// Length of a file's beginning before its first section.
pub const PREAMBLE_BYTES: usize = MAGIC.len() + 4;

/// The beginning of a file of the format [`FORMAT`].
pub fn preamble() -> [u8; PREAMBLE_BYTES] {
    preamble_of(FORMAT)
}

/// The beginning of a file of this format.
pub fn preamble_of(format: u32) -> [u8; PREAMBLE_BYTES] {
    let mut bytes = [0; PREAMBLE_BYTES];
    bytes[..MAGIC.len()].copy_from_slice(&MAGIC);
    bytes[MAGIC.len()..].copy_from_slice(&format.to_le_bytes());
    bytes
}

/// A section with its position and bytes.
#[derive(Clone, Debug)]
pub struct LocatedSection {
    /// The section.
    pub section: Section,
    /// Start of the section, in bytes from the beginning.
    pub offset: u64,
    /// The encoded section.
    pub bytes: Bytes,
}

/// Decoder for the sections of a file or connection.
pub struct Sections {
    buffer: BytesMut,
    offset: u64,
    /// Digest of all earlier bytes; `None` for a part of a backup, without beginning and end.
    digest: Option<Xxh3>,
    /// The format in the preamble.
    format: Option<u32>,
    sections: u64,
    ended: bool,
}

impl Sections {
    /// A decoder for a whole file.
    pub fn of_file() -> Sections {
        Sections { digest: Some(Xxh3::new()), ..Sections::of_part() }
    }

    /// A decoder for sections alone, as nodes send and receive them.
    pub fn of_part() -> Sections {
        Sections { buffer: BytesMut::new(), offset: 0, digest: None, format: None, sections: 0, ended: false }
    }

    /// The file's format; `None` before the preamble was read, and for a part of a backup.
    pub fn format(&self) -> Option<u32> {
        self.format
    }

    /// Adds the next bytes. All complete sections must be taken before the next call, so that memory stays bounded.
    pub fn push(&mut self, bytes: &[u8]) {
        self.buffer.extend_from_slice(bytes);
    }

    /// The next section, if it has arrived completely.
    ///
    /// # Errors
    /// If the bytes are not a backup, or damaged. Nothing can be decoded after that.
    pub fn take(&mut self) -> Result<Option<LocatedSection>, Damage> {
        let offset = self.offset;
        self.next_found().map_err(|reason| Damage { offset, place: String::new(), reason })
    }

    fn next_found(&mut self) -> Result<Option<LocatedSection>, String> {
        if self.ended && !self.buffer.is_empty() {
            return Err("data follows the end of the backup".to_owned());
        }
        if self.offset == 0 && self.digest.is_some() {
            let known = self.buffer.len().min(MAGIC.len());
            if self.buffer[..known] != MAGIC[..known] {
                return Err("the file is not a Quorate backup".to_owned());
            }
            let Some((preamble, _)) = self.buffer.split_first_chunk::<PREAMBLE_BYTES>() else {
                return Ok(None);
            };
            let format = u32::from_le_bytes(preamble[MAGIC.len()..].try_into().expect("four bytes"));
            if !(1..=PARTIAL_FORMAT).contains(&format) {
                return Err(format!(
                    "the backup has format {format}, and this release reads formats up to {PARTIAL_FORMAT}; restore with a newer release"
                ));
            }
            self.format = Some(format);
            self.advance(PREAMBLE_BYTES);
        }
        let Some((header, _)) = self.buffer.split_first_chunk::<HEADER_BYTES>() else { return Ok(None) };
        let said = |error: SectionError| error.to_string();
        let header = Header::read(header).map_err(said)?;
        let length = HEADER_BYTES + header.packed_bytes;
        if self.buffer.len() < length {
            self.buffer.reserve(length - self.buffer.len());
            return Ok(None);
        }
        let section = header.open(&self.buffer[..length]).map_err(said)?;
        if let Some(format) = self.format.filter(|format| *format < section.kind().format()) {
            return Err(format!(
                "a file of format {format} has no sections of kind {}",
                section.kind() as u32
            ));
        }
        if section.kind() == Kind::End
            && let Some(digest) = &self.digest
        {
            let End { sections, digest: stated } = section.record().map_err(said)?;
            if sections != self.sections || stated != digest.digest128().to_le_bytes() {
                return Err(
                    "the checksum over the whole file does not match: sections are missing or out of order"
                        .into(),
                );
            }
            self.ended = true;
        }
        let offset = self.offset;
        let bytes = self.advance(length);
        self.sections += 1;
        Ok(Some(LocatedSection { section, offset, bytes }))
    }

    fn advance(&mut self, length: usize) -> Bytes {
        let bytes = self.buffer.copy_to_bytes(length);
        if let Some(digest) = &mut self.digest {
            digest.update(&bytes);
        }
        self.offset += length as u64;
        bytes
    }

    /// Checks that the backup is complete after its last bytes.
    ///
    /// # Errors
    /// If something is missing.
    pub fn finish(&self) -> Result<(), Damage> {
        let whole = if self.digest.is_some() { self.ended } else { self.buffer.is_empty() };
        if whole {
            return Ok(());
        }
        let reason =
            "no complete section follows: the backup is truncated, unfinished or damaged there".to_owned();
        Err(Damage { offset: self.offset, place: String::new(), reason })
    }
}
