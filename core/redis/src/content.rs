//! Encoding of Redis' types in a keyspace of registers.
//!
//! A string is stored as its bytes, so that every API reads the same value. Each other type is one value: [`MARK`],
//! a letter, then the members in the order of their bytes, each after its length (32 bits, little-endian). A string
//! that begins with the mark is stored after the mark and the letter `r`, so that it is never mistaken for another
//! type.

use std::collections::{BTreeMap, BTreeSet};

use bytes::{Buf, Bytes};
pub use keyspace::program::MARK;

use crate::{
    collection::score_value,
    value::{CollectionKind, RAW, Value, WHOLE_HEADER_BYTES},
    whole::Whole,
};

const HASH: u8 = CollectionKind::Hash.letter();
const SET: u8 = CollectionKind::Set.letter();
const SORTED_SET: u8 = CollectionKind::SortedSet.letter();

/// Content of a key.
#[derive(Clone, Debug, PartialEq)]
pub enum Content {
    /// Bytes.
    String(Bytes),
    /// Fields with values.
    Hash(BTreeMap<Bytes, Bytes>),
    /// Members.
    Set(BTreeSet<Bytes>),
    /// Members with scores.
    SortedSet(BTreeMap<Bytes, f64>),
}

impl Content {
    /// The content of a value. Bytes that begin with the mark but are invalid after it are a string that another
    /// client wrote.
    pub fn of(value: Bytes) -> Content {
        marked(&value).unwrap_or(Content::String(value))
    }

    /// The value that stores this content.
    pub fn into_value(self) -> Bytes {
        let begun = |letter| [MARK.as_slice(), &[letter]].concat();
        let value = match self {
            Content::String(bytes) if !bytes.starts_with(MARK) => return bytes,
            Content::String(bytes) => [begun(RAW), bytes.to_vec()].concat(),
            Content::Hash(fields) => fields.iter().fold(begun(HASH), |mut value, (field, held)| {
                put(&mut value, field);
                put(&mut value, held);
                value
            }),
            Content::Set(members) => members.iter().fold(begun(SET), |mut value, member| {
                put(&mut value, member);
                value
            }),
            Content::SortedSet(members) => {
                members.iter().fold(begun(SORTED_SET), |mut value, (member, score)| {
                    put(&mut value, member);
                    value.extend_from_slice(&score.to_be_bytes());
                    value
                })
            }
        };
        Bytes::from(value)
    }

    /// Redis' name of the type.
    pub fn kind(&self) -> &'static str {
        match self {
            Content::String(_) => "string",
            Content::Hash(_) => "hash",
            Content::Set(_) => "set",
            Content::SortedSet(_) => "zset",
        }
    }

    /// Whether the content is empty, so that the key does not exist. An empty string is not empty in this sense.
    pub fn is_empty(&self) -> bool {
        match self {
            Content::String(_) => false,
            Content::Hash(fields) => fields.is_empty(),
            Content::Set(members) => members.is_empty(),
            Content::SortedSet(members) => members.is_empty(),
        }
    }
}

impl From<Content> for Value {
    fn from(content: Content) -> Value {
        let (kind, members) = match content {
            Content::String(bytes) => return Value::String(bytes),
            Content::Hash(fields) => (CollectionKind::Hash, fields.into_iter().collect()),
            Content::Set(names) => {
                (CollectionKind::Set, names.into_iter().map(|name| (name, Bytes::new())).collect())
            }
            Content::SortedSet(scored) => (
                CollectionKind::SortedSet,
                scored.into_iter().map(|(name, score)| (name, score_value(score))).collect(),
            ),
        };
        Value::Whole(Whole::of(kind, members).into())
    }
}

fn put(value: &mut Vec<u8>, bytes: &[u8]) {
    value.extend_from_slice(&(bytes.len() as u32).to_le_bytes());
    value.extend_from_slice(bytes);
}

fn marked(value: &Bytes) -> Option<Content> {
    let letter = *value.strip_prefix(MARK)?.first()?;
    let mut rest = value.slice(WHOLE_HEADER_BYTES..);
    match letter {
        RAW => Some(Content::String(rest)),
        HASH => Some(Content::Hash(members(&mut rest, take)?)),
        SET => {
            let members = members(&mut rest, |_| Some(()))?;
            Some(Content::Set(members.into_keys().collect()))
        }
        SORTED_SET => {
            let score = |rest: &mut Bytes| rest.try_get_f64().ok().filter(|score| !score.is_nan());
            Some(Content::SortedSet(members(&mut rest, score)?))
        }
        _ => None,
    }
}

/// All members, each with the data that follows it. They must be in order, distinct, and at least one.
fn members<T>(rest: &mut Bytes, what: impl Fn(&mut Bytes) -> Option<T>) -> Option<BTreeMap<Bytes, T>> {
    let mut members = BTreeMap::new();
    while !rest.is_empty() {
        let member = take(rest)?;
        if members.last_key_value().is_some_and(|(last, _)| *last >= member) {
            return None;
        }
        members.insert(member, what(rest)?);
    }
    (!members.is_empty()).then_some(members)
}

fn take(rest: &mut Bytes) -> Option<Bytes> {
    let length = rest.try_get_u32_le().ok()? as usize;
    (length <= rest.len()).then(|| rest.split_to(length))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn bytes() -> impl Strategy<Value = Bytes> {
        prop::collection::vec(any::<u8>(), 0..12).prop_map(Bytes::from)
    }

    fn content() -> impl Strategy<Value = Content> {
        prop_oneof![
            bytes().prop_map(Content::String),
            bytes().prop_map(|rest| Content::String([MARK.as_slice(), &rest].concat().into())),
            prop::collection::btree_map(bytes(), bytes(), 1..9).prop_map(Content::Hash),
            prop::collection::btree_set(bytes(), 1..9).prop_map(Content::Set),
            prop::collection::btree_map(bytes(), prop::num::f64::NORMAL, 1..9).prop_map(Content::SortedSet),
        ]
    }

    proptest! {
        #[test]
        fn content_round_trips(content in content()) {
            for value in [Value::of(content.clone().into_value()), Value::from(content.clone())] {
                prop_assert_eq!((value.type_name(), value.stored()), (content.kind(), content.clone().into_value()));
            }
            prop_assert_eq!(Content::of(content.clone().into_value()), content);
        }

        #[test]
        fn a_value_of_others_is_a_string_or_one_of_ours(letter in any::<u8>(), rest in bytes(), cut in 0_usize..9) {
            let value = Bytes::from([&MARK[..cut.min(8)], &[letter], &rest[..]].concat());
            let (parsed, content) = (Value::of(value.clone()), Content::of(value.clone()));
            prop_assert_eq!((parsed.type_name(), parsed.stored()), (content.kind(), content.into_value()));
            match Content::of(value.clone()) {
                Content::String(string) => prop_assert!(string == value || letter == RAW),
                ours => prop_assert_eq!(ours.into_value(), value),
            }
        }
    }

    #[test]
    fn the_format_is_as_documented() {
        let hash = Content::Hash([(Bytes::from("f"), Bytes::from("vv"))].into());
        assert_eq!(&hash.into_value()[..], b"\xffqredis\x01h\x01\0\0\0f\x02\0\0\0vv");
        let sorted = Content::SortedSet([(Bytes::from("m"), 1.0)].into());
        assert_eq!(&sorted.into_value()[..], b"\xffqredis\x01z\x01\0\0\0m\x3f\xf0\0\0\0\0\0\0");
    }
}
