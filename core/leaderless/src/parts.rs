//! Values with many members, each member in a row of its own. A change of one member reads and writes only that member,
//! however many there are.
//!
//! The row of such a value has its *head*: its time to live, and sums over its pieces. A piece is one member or field
//! with its content. It is a value in its own row, found by the hashes of the key and of its name. The fingerprint of
//! the value is the sum of those of its pieces, so that it follows a change without reading the others.
//!
//! Replicas compare fingerprints, so the content of a value alone decides whether it is kept in parts
//! ([`WHOLE_NAMES_MAX`]). Releases before cluster version 2 keep all values whole, and so does a replica until
//! [`crate::Replica::keep_parts`].

use std::collections::{BTreeMap, BTreeSet};

use types::rows::LeaderlessRow;
use values::{
    Kind, UnloadedSize, Value,
    codec::{CodecError, Reader, Writer, decode_value, encode_value, limited_bytes, malformed},
};
use xxhash_rust::xxh3::xxh3_128;

use crate::{
    rows::{ReplicaFailure, Rows},
    state::{corrupt, fingerprint},
};

/// A value with more members or fields than this is kept in parts. The limit must be the same on every replica, and
/// never changes.
pub(crate) const WHOLE_NAMES_MAX: u64 = 16;
/// First byte of a head. A value that is kept whole begins with a different byte.
const HEAD: u8 = 0x80;

/// Head of a value that is kept in pieces.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Head {
    /// The value without its pieces.
    pub frame: Value,
    /// Number of pieces, and total number of members in them.
    pub names: u64,
    members: u64,
    /// Bytes of all pieces that count towards the size limit.
    pub bytes: u64,
    /// The sum of the fingerprints of all pieces.
    print: u128,
}

/// The stored pieces of a value that were read.
#[derive(Clone, Debug)]
pub(crate) struct Parts {
    head: Head,
    /// Names of the requested pieces; `None` if all pieces were read.
    asked: Option<BTreeSet<Vec<u8>>>,
    /// Pieces, by the keys of their rows.
    rows: BTreeMap<Vec<u8>, Vec<u8>>,
    /// Bytes of these pieces that count towards the size limit.
    bytes: usize,
}

/// Whether a row is a head.
pub(crate) fn is_head(row: &[u8]) -> bool {
    row.first() == Some(&HEAD)
}

/// Decodes the row of a key's value. If the row is a head, the pieces with these names are read too (`None`: all).
///
/// # Errors
/// When rows cannot be read or understood.
pub(crate) fn read_value<R: Rows>(
    rows: &R,
    key: &[u8],
    row: &[u8],
    names: Option<&BTreeSet<Vec<u8>>>,
) -> Result<(Value, Option<Parts>), ReplicaFailure<R::Error>> {
    if !is_head(row) {
        return Ok((decode_value(row).map_err(corrupt("a value's row"))?, None));
    }
    let head = Head::decode(row).map_err(corrupt("a value's row"))?;
    let (parts, value) = Parts::read(rows, key, head, names)?;
    Ok((value, Some(parts)))
}

fn pieces_prefix(key: &[u8]) -> Vec<u8> {
    [&[LeaderlessRow::ValuePiece as u8][..], &xxh3_128(key).to_be_bytes()].concat()
}

fn piece_row(key: &[u8], name: &[u8]) -> Vec<u8> {
    [&pieces_prefix(key)[..], &xxh3_128(name).to_be_bytes()].concat()
}

impl Head {
    fn new(kind: Kind) -> Head {
        Head { frame: Value::new(kind), names: 0, members: 0, bytes: 0, print: 0 }
    }

    /// # Errors
    /// When the row is not a head.
    pub fn decode(row: &[u8]) -> Result<Head, CodecError> {
        let mut from = Reader(row);
        if from.byte()? != HEAD {
            return Err(malformed("the head of a value"));
        }
        let (names, members, bytes) = (from.number()?, from.number()?, from.number()?);
        let print = u128::from(from.fixed()?) << 64 | u128::from(from.fixed()?);
        let frame = decode_value(from.0)?;
        if frame.is_empty() && names > 0 {
            Ok(Head { frame, names, members, bytes, print })
        } else {
            Err(malformed("the head of a value"))
        }
    }

    pub fn encode(&self) -> Vec<u8> {
        let mut to = Writer::default();
        to.byte(HEAD);
        to.number(self.names);
        to.number(self.members);
        to.number(self.bytes);
        to.fixed((self.print >> 64) as u64);
        to.fixed(self.print as u64);
        to.0.extend(encode_value(&self.frame));
        to.0
    }

    /// Whether the value has a member or field. Its pieces may have nothing but floors.
    pub fn has_content(&self) -> bool {
        self.members > 0
    }

    /// The fingerprint of the whole value.
    pub fn fingerprint(&self, key: &[u8]) -> u128 {
        fingerprint(key, &encode_value(&self.frame)).wrapping_add(self.print)
    }

    fn count(&mut self, key: &[u8], piece: &Value, row: &[u8], is_new: bool) {
        let (members, bytes) = (piece.body().members() as u64, limited_bytes(piece, row) as u64);
        if is_new {
            (self.names, self.members, self.bytes) =
                (self.names + 1, self.members + members, self.bytes + bytes);
            self.print = self.print.wrapping_add(fingerprint(key, row));
        } else {
            (self.names, self.members, self.bytes) =
                (self.names - 1, self.members - members, self.bytes - bytes);
            self.print = self.print.wrapping_sub(fingerprint(key, row));
        }
    }
}

/// The fingerprint that a value would have if it were kept in parts. It is used for large values that are still stored
/// whole.
pub(crate) fn fingerprint_in_parts(key: &[u8], value: &Value) -> u128 {
    let mut head = Head::new(value.kind());
    head.frame = value.frame();
    for piece in value.names().iter().filter_map(|name| value.piece(name)) {
        head.count(key, &piece, &encode_value(&piece), true);
    }
    head.fingerprint(key)
}

impl Parts {
    /// Parts of a value that has no rows yet.
    pub fn none(kind: Kind) -> Parts {
        Parts { head: Head::new(kind), asked: None, rows: BTreeMap::new(), bytes: 0 }
    }

    /// Reads the pieces of these names, or all, and makes a value of them.
    ///
    /// # Errors
    /// When rows cannot be read or understood.
    pub fn read<R: Rows>(
        rows: &R,
        key: &[u8],
        head: Head,
        asked: Option<&BTreeSet<Vec<u8>>>,
    ) -> Result<(Parts, Value), ReplicaFailure<R::Error>> {
        let mut found = BTreeMap::new();
        match asked {
            Some(names) => {
                for row_key in names.iter().map(|name| piece_row(key, name)) {
                    if let Some(row) = rows.get(&row_key).map_err(ReplicaFailure::Rows)? {
                        found.insert(row_key, row);
                    }
                }
            }
            None => {
                let mut take = |row_key: &[u8], row: &[u8]| {
                    found.insert(row_key.to_vec(), row.to_vec());
                    true
                };
                rows.scan(&pieces_prefix(key), &mut take).map_err(ReplicaFailure::Rows)?;
            }
        }
        let (mut value, mut bytes) = (head.frame.clone(), 0);
        for row in found.values() {
            let piece = decode_value(row).map_err(corrupt("a piece of a value"))?;
            bytes += limited_bytes(&piece, row);
            value.add_piece(piece);
        }
        if asked.is_none() && found.len() as u64 != head.names {
            let reason = format!("{} of {} pieces are there", found.len(), head.names);
            return Err(ReplicaFailure::Corrupt { what: "a value in parts", reason });
        }
        Ok((Parts { head, asked: asked.cloned(), rows: found, bytes }, value))
    }

    /// The value's head, as it was read.
    pub fn head(&self) -> &Head {
        &self.head
    }

    /// Whether only some of the pieces were requested.
    pub fn is_partial(&self) -> bool {
        self.asked.is_some()
    }

    /// Size of the pieces that were not read. `value` consists of the pieces that were read.
    pub fn rest(&self, value: &Value) -> UnloadedSize {
        if self.asked.is_none() {
            return UnloadedSize::default();
        }
        UnloadedSize {
            members: self.head.members as usize - value.body().members(),
            bytes: self.head.bytes as usize - self.bytes,
        }
    }

    /// Writes the rows of the pieces that were read, and of new pieces, as they are in `value`. Returns the head, which
    /// the caller must write.
    ///
    /// # Errors
    /// When a row that was read is no piece.
    pub fn write<R: Rows>(
        self,
        rows: &mut R,
        key: &[u8],
        value: &Value,
    ) -> Result<Head, ReplicaFailure<R::Error>> {
        let Parts { mut head, asked, rows: mut before, .. } = self;
        for name in asked.unwrap_or_else(|| value.names()) {
            let row_key = piece_row(key, &name);
            let piece = value.piece(&name).map(|piece| (encode_value(&piece), piece));
            if piece.as_ref().map(|(row, _)| row) == before.get(&row_key) {
                before.remove(&row_key);
            } else if let Some((row, piece)) = piece {
                head.count(key, &piece, &row, true);
                if let Some(old) = before.remove(&row_key) {
                    head.count(key, &decode_value(&old).map_err(corrupt("a piece of a value"))?, &old, false);
                }
                rows.put(&row_key, row);
            }
        }
        for (row_key, old) in before {
            head.count(key, &decode_value(&old).map_err(corrupt("a piece of a value"))?, &old, false);
            rows.delete(&row_key);
        }
        head.frame = value.frame();
        Ok(head)
    }
}
