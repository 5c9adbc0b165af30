//! One section: a header with lengths and a checksum, and compressed records of one kind.

use std::marker::PhantomData;

use prost::Message;

use crate::{Kind, packing};

/// Length of the header before the compressed records.
pub(crate) const HEADER_BYTES: usize = 16;
/// Size at which a section is complete.
const FULL_BYTES: usize = 256 * 1024;
/// Maximum total size of a section's records, in bytes. A section may exceed the size at which it is complete by one
/// row, and that row's value may be merged from several values.
pub const CONTENT_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Most records of a section.
pub const RECORDS_MAX: usize = 4_096;

/// Errors of sections.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SectionError {
    /// The checksum does not match: the bytes were changed, or are not a section.
    #[error("the checksum of a section does not match: the file is damaged there")]
    Checksum,
    /// The kind is unknown, so the section is from a newer release.
    #[error("a section has the unknown kind {0}; restore with the newer release that wrote the backup")]
    Kind(u32),
    /// A length is impossible.
    #[error("a section claims {0} bytes, more than the maximum: the file is damaged there")]
    Length(usize),
    /// The records cannot be decoded.
    #[error("the records of a section cannot be read: {0}")]
    Records(String),
}

/// Records of one kind.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Section {
    kind: Kind,
    content: Vec<u8>,
}

/// Decoded header of a section.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Header {
    kind: u32,
    content_bytes: usize,
    pub packed_bytes: usize,
    crc: u32,
}

impl Section {
    /// A section with one record.
    pub fn of(kind: Kind, record: &impl Message) -> Section {
        Section { kind, content: record.encode_length_delimited_to_vec() }
    }

    /// A section with encoded records, each after its length.
    pub fn of_content(kind: Kind, content: Vec<u8>) -> Section {
        Section { kind, content }
    }

    /// The kind of its records.
    pub fn kind(&self) -> Kind {
        self.kind
    }

    /// The section's records, decoded one by one, so that a few bytes cannot claim many.
    pub fn records<M: Message + Default>(&self) -> Records<'_, M> {
        Records { rest: &self.content, read: 0, of: PhantomData }
    }

    /// Number of the keys in the section.
    pub fn keys(&self) -> u64 {
        if matches!(self.kind, Kind::Rows | Kind::RedisKeys) {
            self.records::<()>().count() as u64
        } else {
            0
        }
    }

    /// The section's only record.
    ///
    /// # Errors
    /// If it has no record, several, or an invalid one.
    pub fn record<M: Message + Default>(&self) -> Result<M, SectionError> {
        let mut records = self.records();
        match (records.next(), records.next()) {
            (Some(record), None) => record,
            _ => Err(SectionError::Records("there is not just one".to_owned())),
        }
    }

    /// Size of the encoded records in bytes, before compression.
    pub fn content_bytes(&self) -> usize {
        self.content.len()
    }

    /// Encodes the section. Batches of streams are not compressed if a sample of them does not shrink.
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = vec![0; HEADER_BYTES];
        if self.kind == Kind::Batches && packing::is_incompressible(&self.content) {
            packing::store(&self.content, &mut bytes);
        } else {
            bytes.extend_from_slice(&packing::compress(&self.content));
        }
        let (header, packed) = bytes.split_at_mut(HEADER_BYTES);
        let (fields, crc) = header.split_at_mut(HEADER_BYTES - 4);
        let numbers = [self.kind as u32, self.content.len() as u32, packed.len() as u32];
        fields.copy_from_slice(numbers.map(u32::to_le_bytes).as_flattened());
        crc.copy_from_slice(&checksum(fields, packed).to_le_bytes());
        bytes
    }
}

impl Header {
    /// Decodes a header. Nothing is allocated for the lengths in it.
    pub fn read(bytes: &[u8; HEADER_BYTES]) -> Result<Header, SectionError> {
        let (fields, _) = bytes.as_chunks::<4>();
        let [kind, content_bytes, packed_bytes, crc] = [0, 1, 2, 3].map(|at| u32::from_le_bytes(fields[at]));
        let (content_bytes, packed_bytes) = (content_bytes as usize, packed_bytes as usize);
        // Incompressible data grows by less than one part in 128.
        for (claimed, most) in
            [(content_bytes, CONTENT_BYTES_MAX), (packed_bytes, CONTENT_BYTES_MAX / 128 * 129 + 1_024)]
        {
            if claimed > most {
                return Err(SectionError::Length(claimed));
            }
        }
        Ok(Header { kind, content_bytes, packed_bytes, crc })
    }

    /// Decodes the section from all its bytes.
    pub fn open(self, bytes: &[u8]) -> Result<Section, SectionError> {
        let (header, packed) = bytes.split_at(HEADER_BYTES);
        if checksum(&header[..HEADER_BYTES - 4], packed) != self.crc {
            return Err(SectionError::Checksum);
        }
        let kind = Kind::of(self.kind).ok_or(SectionError::Kind(self.kind))?;
        let content = zstd::bulk::decompress(packed, self.content_bytes);
        let content = content.ok().filter(|content| content.len() == self.content_bytes);
        let content = content.ok_or_else(|| SectionError::Records("they cannot be unpacked".to_owned()))?;
        Ok(Section { kind, content })
    }
}

fn checksum(header: &[u8], packed: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(header);
    hasher.update(packed);
    hasher.finalize()
}

/// Iterator over the records of a section.
#[derive(Debug)]
pub struct Records<'a, M> {
    rest: &'a [u8],
    read: usize,
    of: PhantomData<M>,
}

impl<M: Message + Default> Iterator for Records<'_, M> {
    type Item = Result<M, SectionError>;

    fn next(&mut self) -> Option<Result<M, SectionError>> {
        if self.rest.is_empty() {
            return None;
        }
        self.read += 1;
        let record = if self.read > RECORDS_MAX {
            Err(SectionError::Records(format!("there are more than {RECORDS_MAX}")))
        } else {
            M::decode_length_delimited(&mut self.rest)
                .map_err(|error| SectionError::Records(error.to_string()))
        };
        if record.is_err() {
            self.rest = &[];
        }
        Some(record)
    }
}

/// Fills sections with records of one kind.
#[derive(Debug)]
pub struct SectionBuilder {
    kind: Kind,
    content: Vec<u8>,
    records: usize,
}

impl SectionBuilder {
    /// An empty section.
    pub fn new(kind: Kind) -> SectionBuilder {
        SectionBuilder { kind, content: Vec::new(), records: 0 }
    }

    /// Adds a record. Returns the section if it is now complete.
    pub fn push(&mut self, record: &impl Message) -> Option<Section> {
        record.encode_length_delimited(&mut self.content).expect("a Vec takes all");
        self.records += 1;
        if self.content.len() >= FULL_BYTES || self.records == RECORDS_MAX { self.finish() } else { None }
    }

    /// The last, incomplete section, if it has any records.
    pub fn finish(&mut self) -> Option<Section> {
        self.records = 0;
        let content = std::mem::take(&mut self.content);
        (!content.is_empty()).then_some(Section { kind: self.kind, content })
    }
}
