//! A hash, set or sorted set that is one value, in the encoding of [`crate::content`].
//!
//! Members are found in the encoded bytes. Changes are kept beside these bytes, so the commands of a program share one
//! pass to parse the value, and one pass to encode it.

use std::{
    collections::BTreeMap,
    ops::Range,
    sync::{Arc, OnceLock},
};

use bytes::Bytes;
use keyspace::program::put_member;

use crate::{
    MARK,
    value::{CollectionKind, WHOLE_HEADER_BYTES},
};

const LENGTH_BYTES: usize = size_of::<u32>();

/// A name with its value. The value is empty in a set, and the score as a big-endian double in a sorted set.
pub(crate) type Member = (Bytes, Bytes);
/// A member of a sorted set with its score.
pub(crate) type Scored = (Bytes, f64);

/// A collection without pages. A clone costs only the [edits](Whole::edit_count).
#[derive(Clone, Debug)]
pub(crate) struct Whole {
    pub kind: CollectionKind,
    encoded: Bytes,
    /// Positions of the encoded members, in the order of their names.
    spans: Arc<Vec<MemberSpan>>,
    /// Changes that are not encoded yet; `None` removes a member.
    edits: BTreeMap<Bytes, Option<Bytes>>,
    count: u64,
    /// Length of [`Whole::encode`].
    bytes: usize,
    /// The members of a sorted set by score, once they were needed since the last change.
    pub by_score: OnceLock<Arc<[Scored]>>,
}

#[derive(Debug)]
struct MemberSpan {
    name: Range<usize>,
    value: Range<usize>,
}

impl Whole {
    pub fn empty(kind: CollectionKind) -> Whole {
        let (encoded, spans, edits, by_score) = Default::default();
        Whole { kind, encoded, spans, edits, count: 0, bytes: WHOLE_HEADER_BYTES, by_score }
    }

    /// A value with these distinct members.
    pub fn of(kind: CollectionKind, members: Vec<Member>) -> Whole {
        let edits = BTreeMap::from_iter(members.into_iter().map(|(name, value)| (name, Some(value))));
        let bytes: usize =
            edits.iter().flat_map(|(name, value)| Some(member_bytes(kind, name, value.as_ref()?))).sum();
        Whole { count: edits.len() as u64, edits, bytes: WHOLE_HEADER_BYTES + bytes, ..Whole::empty(kind) }
    }

    /// Parses a value with its header. `None` unless the members are valid, in order, distinct, and at least one.
    pub fn parse(kind: CollectionKind, encoded: Bytes) -> Option<Whole> {
        let spans = spans(kind, &encoded).filter(|spans| !spans.is_empty())?;
        let (count, bytes) = (spans.len() as u64, encoded.len());
        Some(Whole { encoded, spans: Arc::new(spans), count, bytes, ..Whole::empty(kind) })
    }

    pub fn len(&self) -> u64 {
        self.count
    }

    pub fn encoded_bytes(&self) -> usize {
        self.bytes
    }

    /// Number of members that were set or removed since the value was parsed.
    pub fn edit_count(&self) -> usize {
        self.edits.len()
    }

    pub fn get(&self, name: &[u8]) -> Option<Bytes> {
        self.edits.get(name).map_or_else(|| self.encoded_value(name), Clone::clone)
    }

    fn encoded_value(&self, name: &[u8]) -> Option<Bytes> {
        self.search(name).ok().map(|at| self.encoded.slice(self.spans[at].value.clone()))
    }

    /// Sets or removes a member, and returns its previous value.
    pub fn set(&mut self, name: &Bytes, value: Option<Bytes>) -> Option<Bytes> {
        self.by_score.take();
        if let Some(value) = &value {
            self.count += 1;
            self.bytes += member_bytes(self.kind, name, value);
        }
        let old = self.edits.insert(name.clone(), value).unwrap_or_else(|| self.encoded_value(name))?;
        self.count -= 1;
        self.bytes -= member_bytes(self.kind, name, &old);
        Some(old)
    }

    /// All members, in the order of their names.
    pub fn members(&self) -> Vec<Member> {
        let slice = |span: &Range<usize>| self.encoded.slice(span.clone());
        let mut members = Vec::with_capacity(self.count as usize);
        for (unchanged, edited) in self.runs() {
            members.extend(unchanged.iter().map(|span| (slice(&span.name), slice(&span.value))));
            members.extend(edited.map(|(name, value)| (name.clone(), value.clone())));
        }
        members
    }

    /// The value with all changes.
    pub fn encode(&self) -> Bytes {
        if self.edits.is_empty() && self.count > 0 {
            return self.encoded.clone();
        }
        let mut out = Vec::with_capacity(self.bytes);
        out.extend_from_slice(MARK);
        out.push(self.kind.letter());
        for (unchanged, edited) in self.runs() {
            if let Some((first, last)) = unchanged.first().zip(unchanged.last()) {
                out.extend_from_slice(&self.encoded[first.name.start - LENGTH_BYTES..last.value.end]);
            }
            let Some((name, value)) = edited else { continue };
            put_member(&mut out, self.kind.letter(), name, Some(value));
        }
        debug_assert_eq!(out.len(), self.bytes);
        out.into()
    }

    /// The members in order: each run of encoded members, and the edited member that follows it.
    fn runs(&self) -> impl Iterator<Item = (&[MemberSpan], Option<(&Bytes, &Bytes)>)> {
        let mut next = 0;
        self.edits.iter().map(Some).chain([None]).map(move |edit| {
            let found = edit.map_or(Err(self.spans.len()), |(name, _)| self.search(name));
            let replaced = found.map_or_else(|at| at..at, |at| at..at + 1);
            let unchanged = &self.spans[std::mem::replace(&mut next, replaced.end)..replaced.start];
            (unchanged, edit.and_then(|(name, value)| Some((name, value.as_ref()?))))
        })
    }

    fn search(&self, name: &[u8]) -> Result<usize, usize> {
        self.spans.binary_search_by(|span| self.encoded[span.name.clone()].cmp(name))
    }
}

/// Size of a member in a whole value.
pub(crate) fn member_bytes(kind: CollectionKind, name: &[u8], value: &[u8]) -> usize {
    let lengths = if kind == CollectionKind::Hash { 2 } else { 1 };
    lengths * LENGTH_BYTES + name.len() + value.len()
}

fn spans(kind: CollectionKind, encoded: &[u8]) -> Option<Vec<MemberSpan>> {
    let prefixed = |at: usize| {
        let (length, rest) = encoded.get(at..)?.split_first_chunk()?;
        let (start, bytes) = (at + LENGTH_BYTES, u32::from_le_bytes(*length) as usize);
        (bytes <= rest.len()).then(|| start..start + bytes)
    };
    let score = |at: usize| {
        let score = f64::from_be_bytes(*encoded.get(at..)?.first_chunk()?);
        (!score.is_nan()).then(|| at..at + size_of::<f64>())
    };
    let mut spans: Vec<MemberSpan> = Vec::with_capacity(encoded.len().min(1_024) / 16);
    let mut at = WHOLE_HEADER_BYTES;
    while at < encoded.len() {
        let name = prefixed(at)?;
        if spans.last().is_some_and(|last| encoded[last.name.clone()] >= encoded[name.clone()]) {
            return None;
        }
        let value = match kind {
            CollectionKind::Hash => prefixed(name.end)?,
            CollectionKind::SortedSet => score(name.end)?,
            CollectionKind::Set => name.end..name.end,
            CollectionKind::List | CollectionKind::Stream | CollectionKind::String => return None,
        };
        at = value.end;
        spans.push(MemberSpan { name, value });
    }
    Some(spans)
}
