//! Siblings: concurrent values of one key. Each write adds a value and replaces those that its client names as
//! read. This is a multi-value register with a dot for each value (Almeida, Baquero, Gonçalves, Preguiça and Fonte
//! 2014, "Scalable and accurate causality tracking for eventually consistent stores").
//!
//! Guarantee G-SIBLINGS: a value stays until it is replaced by a write whose client had read it, or until the key
//! is deleted where the value was seen. Merging drops no value, so two merged replicas can have more than
//! [`SIBLINGS_MAX`] together: up to that many from each side.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    str::FromStr,
};

use types::{
    Hlc,
    clock::{Dot, VERSION_VECTOR_ACTORS_MAX, VersionVector},
};

use crate::{
    dots::merge_by_dot,
    operation::{Answer, Refusal},
    value::Stamp,
};

/// Most siblings after a write, unless the write does not increase their number. The limit exists because every reader
/// of the key has to read all siblings.
pub const SIBLINGS_MAX: usize = 32;

/// Concurrent values, each with the dot and timestamp of its write.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Siblings(pub(crate) BTreeMap<Dot, (Hlc, Vec<u8>)>);

/// The siblings that a client has read. The text form has dots in ascending order of actor and counter, as in
/// `0:5,0:7,2:7`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Context(pub(crate) BTreeSet<Dot>);

impl Siblings {
    /// All values with their writes, the earliest first.
    pub fn values(&self) -> Vec<(Stamp, &[u8])> {
        let stamped =
            self.0.iter().map(|(dot, (at, value))| (Stamp { at: *at, dot: *dot }, value.as_slice()));
        let mut all: Vec<_> = stamped.collect();
        all.sort();
        all
    }

    /// The context of a client that has read all siblings.
    pub fn context(&self) -> Context {
        Context(self.0.keys().copied().collect())
    }

    /// Number of siblings.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn dots(&self) -> impl Iterator<Item = Dot> + '_ {
        self.0.keys().copied()
    }

    /// Removes the siblings that the client has read, and adds a value if there is one. The value also replaces an
    /// equal sibling, so a repeated write creates no duplicate.
    pub(crate) fn write(
        &mut self,
        read: &Context,
        value: Option<&[u8]>,
        stamp: Stamp,
    ) -> Result<Answer, Refusal> {
        let before = self.0.len();
        self.0.retain(|dot, (_, kept)| !read.0.contains(dot) && Some(kept.as_slice()) != value);
        if let Some(value) = value {
            self.0.insert(stamp.dot, (stamp.at, value.to_vec()));
        }
        if self.0.len() > SIBLINGS_MAX.max(before) {
            return Err(Refusal::TooManySiblings);
        }
        Ok(Answer::Beside { siblings: self.0.len() as u32, written: value.map(|_| stamp.dot) })
    }

    pub(crate) fn merge(&mut self, seen: &VersionVector, other: &Siblings, others_seen: &VersionVector) {
        merge_by_dot(&mut self.0, seen, &other.0, others_seen, |dot| *dot);
    }
}

impl Context {
    /// The context with a single write, as in its result.
    pub fn of(dot: Dot) -> Context {
        Context(BTreeSet::from([dot]))
    }

    /// The writes in the context.
    pub fn dots(&self) -> impl Iterator<Item = Dot> + '_ {
        self.0.iter().copied()
    }

    /// Whether the context is empty.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl fmt::Display for Context {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (number, dot) in self.0.iter().enumerate() {
            write!(f, "{}{dot}", if number == 0 { "" } else { "," })?;
        }
        Ok(())
    }
}

/// Error for text that is not a context: it was changed or truncated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a context has pairs of numbers, as in 0:5,2:7; send the context of a read unchanged")]
pub struct NoContext;

impl FromStr for Context {
    type Err = NoContext;

    fn from_str(text: &str) -> Result<Context, NoContext> {
        let number = |text: &str| text.parse().ok().filter(|number: &u64| number.to_string() == text);
        let dot = |text: &str| {
            let (actor, counter) = text.split_once(':')?;
            Some(Dot { actor: number(actor)?, counter: number(counter).filter(|counter| *counter > 0)? })
        };
        let parts = text.split(',').filter(|_| !text.is_empty()).take(VERSION_VECTOR_ACTORS_MAX + 1);
        let dots: Vec<Dot> = parts.map(dot).collect::<Option<_>>().ok_or(NoContext)?;
        let rises = dots.is_sorted_by(|one, next| one < next);
        let context = Context(dots.into_iter().collect());
        if rises && context.0.len() <= VERSION_VECTOR_ACTORS_MAX { Ok(context) } else { Err(NoContext) }
    }
}
