//! A hash, set or sorted set that is one value, in the encoding of [`crate::content`].
//!
//! Members are found in the encoded bytes. A command's changes are collected, and merged into the bytes in one pass.

use std::{collections::BTreeMap, ops::Range};

use bytes::Bytes;

use super::Member;
use crate::{
    Failure, MARK,
    tree::DAMAGED,
    value::{CollectionKind, WHOLE_HEADER_BYTES},
};

const LENGTH_BYTES: usize = size_of::<u32>();

pub(super) struct Whole {
    kind: CollectionKind,
    encoded: Bytes,
    /// Positions of the encoded members, in the order of their names.
    spans: Vec<MemberSpan>,
    /// Changes that are not encoded yet; `None` removes a member.
    edits: BTreeMap<Bytes, Option<Bytes>>,
    count: u64,
}

struct MemberSpan {
    name: Range<usize>,
    value: Range<usize>,
}

impl Whole {
    pub fn empty(kind: CollectionKind) -> Whole {
        Whole { kind, encoded: Bytes::new(), spans: Vec::new(), edits: BTreeMap::new(), count: 0 }
    }

    /// A value with these distinct members.
    pub fn of(kind: CollectionKind, members: Vec<Member>) -> Whole {
        let edits = BTreeMap::from_iter(members.into_iter().map(|(name, value)| (name, Some(value))));
        Whole { count: edits.len() as u64, edits, ..Whole::empty(kind) }
    }

    pub fn parse(kind: CollectionKind, encoded: Bytes) -> Result<Whole, Failure> {
        let spans = spans(kind, &encoded).ok_or(DAMAGED)?;
        Ok(Whole { kind, encoded, count: spans.len() as u64, spans, edits: BTreeMap::new() })
    }

    pub fn len(&self) -> u64 {
        self.count
    }

    pub fn get(&self, name: &[u8]) -> Option<Bytes> {
        self.edits.get(name).map_or_else(|| self.encoded_value(name), Clone::clone)
    }

    fn encoded_value(&self, name: &[u8]) -> Option<Bytes> {
        self.search(name).ok().map(|at| self.encoded.slice(self.spans[at].value.clone()))
    }

    /// Sets or removes a member, and returns its previous value.
    pub fn set(&mut self, name: &Bytes, value: Option<Bytes>) -> Option<Bytes> {
        self.count += u64::from(value.is_some());
        let old = self.edits.insert(name.clone(), value).unwrap_or_else(|| self.encoded_value(name));
        self.count -= u64::from(old.is_some());
        old
    }

    /// All members, in the order of their names.
    pub fn members(&self) -> Result<Vec<Member>, Failure> {
        if !self.edits.is_empty() {
            return Whole::parse(self.kind, self.encode())?.members();
        }
        let slice = |span: &Range<usize>| self.encoded.slice(span.clone());
        Ok(self.spans.iter().map(|span| (slice(&span.name), slice(&span.value))).collect())
    }

    /// The value with all changes.
    pub fn encode(&self) -> Bytes {
        let added = self
            .edits
            .iter()
            .flat_map(|(name, value)| Some(2 * LENGTH_BYTES + name.len() + value.as_ref()?.len()));
        let mut out = Vec::with_capacity(WHOLE_HEADER_BYTES + self.encoded.len() + added.sum::<usize>());
        out.extend_from_slice(MARK);
        out.push(self.kind.letter());
        let start =
            |at: usize| self.spans.get(at).map_or(self.encoded.len(), |span| span.name.start - LENGTH_BYTES);
        let mut copied = 0;
        for (name, value) in &self.edits {
            let replaced = self.search(name).map_or_else(|at| at..at, |at| at..at + 1);
            out.extend_from_slice(&self.encoded[start(copied)..start(replaced.start)]);
            copied = replaced.end;
            let Some(value) = value else { continue };
            out.extend_from_slice(&(name.len() as u32).to_le_bytes());
            out.extend_from_slice(name);
            if self.kind == CollectionKind::Hash {
                out.extend_from_slice(&(value.len() as u32).to_le_bytes());
            }
            out.extend_from_slice(value);
        }
        out.extend_from_slice(&self.encoded[start(copied)..]);
        out.into()
    }

    fn search(&self, name: &[u8]) -> Result<usize, usize> {
        self.spans.binary_search_by(|span| self.encoded[span.name.clone()].cmp(name))
    }
}

fn spans(kind: CollectionKind, encoded: &[u8]) -> Option<Vec<MemberSpan>> {
    let fixed = |at: usize, bytes: usize| (bytes <= encoded.len() - at).then(|| at..at + bytes);
    let prefixed = |at: usize| {
        let bytes = u32::from_le_bytes(*encoded.get(at..)?.first_chunk()?);
        fixed(at + LENGTH_BYTES, bytes as usize)
    };
    let (mut spans, mut at) = (Vec::with_capacity(encoded.len().min(1_024) / 16), WHOLE_HEADER_BYTES);
    while at < encoded.len() {
        let name = prefixed(at)?;
        let value = match kind {
            CollectionKind::Hash => prefixed(name.end)?,
            CollectionKind::SortedSet => fixed(name.end, size_of::<f64>())?,
            _ => name.end..name.end,
        };
        at = value.end;
        spans.push(MemberSpan { name, value });
    }
    Some(spans)
}
