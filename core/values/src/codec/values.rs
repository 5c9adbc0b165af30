//! Encoding of values.

use std::collections::{BTreeMap, BTreeSet};

use types::{
    Hlc,
    clock::{Dot, VersionVector},
};

use super::{
    CodecError,
    bytes::{Reader, Writer},
    kind_number, kind_of_number, malformed,
    operations::read_score,
};
use crate::{
    Kind,
    counter::Counter,
    delta::Delta,
    dots::Dots,
    expiry::{Deadline, Expiry, InheritedExpiry},
    map::{Field, Map},
    parts::has_pieces,
    register::Register,
    runs::{Floor, Run, Runs},
    set::Set,
    siblings::Siblings,
    sorted_set::{MemberScore, SortedSet},
    value::{Body, Value},
};

/// Format version of a value that has nothing but content, and no runs.
pub const LASTING: u8 = 1;
/// Format version of such a value with an expiry record, which follows the content.
const EXPIRING: u8 = 2;
/// Format version of a value with anything that only [`crate::Rules::Concurrent`] produce.
pub const CONCURRENT: u8 = 3;

/// Whether an encoded value certainly has neither an expiry record nor floors.
pub fn is_plain_content(value: &[u8]) -> bool {
    value.first() == Some(&LASTING)
}

/// The lowest format version that can hold a value.
fn version_of(value: &Value) -> u8 {
    if value.body.has_runs() || !value.expiry.is_plain() {
        CONCURRENT
    } else if value.expiry.is_empty() {
        LASTING
    } else {
        EXPIRING
    }
}

/// The bytes of a value that count towards its size limit, given its encoding. Runs, floors and inherited expiry times
/// do not count: their size depends on the number of replicas, and on which of them are reachable.
pub fn limited_bytes(value: &Value, encoded: &[u8]) -> usize {
    match encoded.first() {
        Some(&CONCURRENT) if value.is_empty() => 0,
        Some(&CONCURRENT) => encode_as(value, LASTING).len(),
        _ => encoded.len(),
    }
}

/// Number of members or fields of an encoded value, as stated at its beginning; 0 for kinds without any.
///
/// # Errors
/// If the bytes are not a value.
pub fn count_names(data: &[u8]) -> Result<u64, CodecError> {
    let mut from = Reader(data);
    from.byte()?;
    let kind = kind_of_number(from.byte()?).ok_or(malformed("the kind of value"))?;
    for _ in 0..from.number()? {
        read_dot(&mut from)?;
    }
    if has_pieces(kind) { from.number() } else { Ok(0) }
}

/// The only valid encoding of a value.
pub fn encode_value(value: &Value) -> Vec<u8> {
    encode_as(value, version_of(value))
}

/// Encodes the parts of a value that a format version can hold.
fn encode_as(value: &Value, version: u8) -> Vec<u8> {
    let with_runs = version == CONCURRENT;
    let mut to = Writer::default();
    to.byte(version);
    to.byte(kind_number(value.kind()));
    to.number(value.seen.len() as u64);
    value.seen.dots().for_each(|dot| write_dot(&mut to, dot));
    match &value.body {
        Body::Register(register) => write_register(&mut to, register),
        Body::Counter(counter) => write_counter(&mut to, counter, with_runs),
        Body::Set(set) => write_set(&mut to, set),
        Body::Map(map) => {
            let is_written = |field: &Field| with_runs || field.exists();
            write_by_name(&mut to, &map.0, is_written, |to, field| {
                to.option(field.register.as_ref(), write_register);
                to.option(field.increments(), |to, counter| write_counter(to, counter, with_runs));
                to.option(field.set.as_ref(), write_set);
            });
        }
        Body::SortedSet(set) => {
            let is_written = |score: &MemberScore| with_runs || score.exists();
            write_by_name(&mut to, &set.0, is_written, |to, score| {
                write_dots(to, &score.assigned, |to, (at, score)| {
                    to.number(at.0);
                    to.fixed(score.to_bits());
                });
                if with_runs {
                    write_runs(to, &score.added, |to, total| to.fixed(total.to_bits()));
                }
            });
        }
        Body::Siblings(siblings) => to.list(siblings.0.iter(), |to, (dot, (at, value))| {
            write_dot(to, *dot);
            to.number(at.0);
            to.bytes(value);
        }),
    }
    if version != LASTING {
        write_expiry(&mut to, &value.expiry, version);
    }
    to.0
}

/// Decodes a value that [`encode_value`] wrote.
///
/// # Errors
/// If the bytes are anything else.
pub fn decode_value(data: &[u8]) -> Result<Value, CodecError> {
    let mut from = Reader(data);
    let version = from.byte()?;
    if !(LASTING..=CONCURRENT).contains(&version) {
        return Err(CodecError::Version { version });
    }
    let kind = kind_of_number(from.byte()?).ok_or(malformed("the kind of value"))?;
    let mut seen = VersionVector::default();
    let mut last = None;
    for _ in 0..from.number()? {
        let dot = read_dot(&mut from)?;
        if last.is_some_and(|last| last >= dot.actor) {
            return Err(malformed("the order of actors"));
        }
        last = Some(dot.actor);
        seen.add(dot).map_err(|_| malformed("the number of actors"))?;
    }
    let mut read = Pieces { from, seen: &seen, version };
    let body = match kind {
        Kind::Register => Body::Register(read.register()?),
        Kind::Counter => Body::Counter(read.counter()?),
        Kind::Set => Body::Set(read.set()?),
        Kind::Map => Body::Map(Map(read.by_name(Pieces::field)?)),
        Kind::SortedSet => Body::SortedSet(SortedSet(read.by_name(Pieces::scores)?)),
        Kind::Siblings => Body::Siblings(read.siblings()?),
    };
    let expiry = if version == LASTING { Expiry::default() } else { read.expiry()? };
    read.from.end()?;
    let value = Value { seen, body, expiry };
    if version_of(&value) == version { Ok(value) } else { Err(malformed("the format version")) }
}

/// The only valid encoding of a delta.
pub fn encode_delta(delta: &Delta) -> Vec<u8> {
    let mut to = Writer::default();
    to.option(delta.names.as_ref(), |to, names| to.list(names.iter(), |to, name| to.bytes(name)));
    to.0.extend(encode_value(&delta.value));
    to.0
}

/// Decodes a delta that [`encode_delta`] wrote.
///
/// # Errors
/// If the bytes are anything else.
pub fn decode_delta(data: &[u8]) -> Result<Delta, CodecError> {
    let mut from = Reader(data);
    let names = from.option(|from| from.list(|from| Ok(from.bytes()?.to_vec())))?;
    let value = decode_value(from.0)?;
    let Some(names) = names else { return Ok(Delta { names: None, value }) };
    if !names.is_sorted_by(|one, next| one < next) {
        return Err(malformed("the order of members"));
    }
    let names: BTreeSet<Vec<u8>> = names.into_iter().collect();
    if value.body.is_within(&names) {
        Ok(Delta { names: Some(names), value })
    } else {
        Err(malformed("a member"))
    }
}

pub(super) fn write_dot(to: &mut Writer, dot: Dot) {
    to.number(dot.actor);
    to.number(dot.counter);
}

fn write_dots<V: Clone>(to: &mut Writer, dots: &Dots<V>, write: impl Fn(&mut Writer, &V)) {
    to.number(dots.len() as u64);
    for (dot, piece) in dots.iter() {
        write_dot(to, *dot);
        write(to, piece);
    }
}

fn write_register(to: &mut Writer, register: &Register) {
    write_dots(to, &register.0, |to, (at, value)| {
        to.number(at.0);
        to.bytes(value);
    });
}

fn write_counter(to: &mut Writer, counter: &Counter, with_runs: bool) {
    write_dots(to, &counter.totals, |to, total| to.signed(*total));
    if with_runs {
        write_runs(to, &counter.runs, Writer::signed);
    }
}

fn write_runs<A: Copy>(to: &mut Writer, runs: &Runs<A>, write: impl Fn(&mut Writer, A)) {
    to.list(runs.live.iter(), |to, (last, run)| {
        write_dot(to, *last);
        to.number(run.first);
        write(to, run.total);
    });
    to.list(runs.floors.iter(), |to, ((first, by), floor)| {
        write_dot(to, *first);
        write_dot(to, *by);
        to.number(floor.through);
        write(to, floor.total);
    });
}

fn write_set(to: &mut Writer, set: &Set) {
    to.list(set.0.iter(), |to, (member, dots)| {
        to.bytes(member);
        write_dots(to, dots, |_, ()| {});
    });
}

fn write_by_name<V>(
    to: &mut Writer,
    all: &BTreeMap<Vec<u8>, V>,
    is_written: impl Fn(&V) -> bool,
    write: impl Fn(&mut Writer, &V),
) {
    let written = || all.iter().filter(|(_, piece)| is_written(piece));
    to.number(written().count() as u64);
    for (name, piece) in written() {
        to.bytes(name);
        write(to, piece);
    }
}

fn write_expiry(to: &mut Writer, expiry: &Expiry, version: u8) {
    write_dots(to, &expiry.deadlines, |to, deadline| {
        to.number(deadline.at.0);
        to.number(deadline.ends_ms);
        if version == CONCURRENT {
            to.number(deadline.since.0);
            to.flag(deadline.is_cancelled);
        }
    });
    if version == CONCURRENT {
        to.list(expiry.inherited.iter(), |to, (dot, inherited)| {
            write_dot(to, *dot);
            to.number(inherited.at.0);
            to.number(inherited.ends_ms);
        });
    }
}

pub(super) fn read_dot(from: &mut Reader<'_>) -> Result<Dot, CodecError> {
    let dot = Dot { actor: from.number()?, counter: from.number()? };
    if dot.counter == 0 { Err(malformed("a dot")) } else { Ok(dot) }
}

/// Decoder of pieces. The value must have seen their dots.
struct Pieces<'a> {
    from: Reader<'a>,
    seen: &'a VersionVector,
    /// Format version of the value.
    version: u8,
}

impl<'a> Pieces<'a> {
    fn dots<V: Clone>(
        &mut self,
        read: impl Fn(&mut Reader<'a>) -> Result<V, CodecError>,
    ) -> Result<Dots<V>, CodecError> {
        let mut dots = Dots::default();
        for _ in 0..self.from.number()? {
            let dot = read_dot(&mut self.from)?;
            let piece = read(&mut self.from)?;
            if !self.seen.contains(dot) || !dots.push(dot, piece) {
                return Err(malformed("a dot"));
            }
        }
        Ok(dots)
    }

    fn register(&mut self) -> Result<Register, CodecError> {
        let piece = |from: &mut Reader<'a>| Ok((Hlc(from.number()?), from.bytes()?.to_vec()));
        self.dots(piece).map(Register)
    }

    fn counter(&mut self) -> Result<Counter, CodecError> {
        Ok(Counter { totals: self.dots(Reader::signed)?, runs: self.runs(Reader::signed)? })
    }

    fn set(&mut self) -> Result<Set, CodecError> {
        self.by_name(|read| some(read.dots(|_| Ok(()))?)).map(Set)
    }

    /// A dot that the value has seen.
    fn dot(&mut self) -> Result<Dot, CodecError> {
        let dot = read_dot(&mut self.from)?;
        if self.seen.contains(dot) { Ok(dot) } else { Err(malformed("a dot")) }
    }

    /// Pieces in ascending order of their dots. An actor can have several.
    fn by_dot<K: Ord, V>(
        &mut self,
        read: impl Fn(&mut Pieces<'a>) -> Result<(K, V), CodecError>,
    ) -> Result<BTreeMap<K, V>, CodecError> {
        let mut all = BTreeMap::new();
        for _ in 0..self.from.number()? {
            let (key, piece) = read(self)?;
            if all.last_key_value().is_some_and(|(last, _)| *last >= key) {
                return Err(malformed("a dot"));
            }
            all.insert(key, piece);
        }
        Ok(all)
    }

    fn runs<A: Default>(
        &mut self,
        amount: impl Fn(&mut Reader<'a>) -> Result<A, CodecError>,
    ) -> Result<Runs<A>, CodecError> {
        if self.version != CONCURRENT {
            return Ok(Runs::default());
        }
        let live = self.by_dot(|read| {
            let (last, first, total) = (read.dot()?, read.from.number()?, amount(&mut read.from)?);
            let is_run = (1..=last.counter).contains(&first);
            if is_run { Ok((last, Run { first, total })) } else { Err(malformed("a run")) }
        })?;
        let floors = self.by_dot(|read| {
            let (first, by) = (read.dot()?, read.dot()?);
            let (through, total) = (read.from.number()?, amount(&mut read.from)?);
            let is_floor = (first.counter..=read.seen.get(first.actor)).contains(&through);
            if is_floor { Ok(((first, by), Floor { through, total })) } else { Err(malformed("a floor")) }
        })?;
        Ok(Runs { live, floors })
    }

    fn expiry(&mut self) -> Result<Expiry, CodecError> {
        let is_plain = self.version != CONCURRENT;
        let deadlines = self.dots(|from| {
            let (at, ends_ms) = (Hlc(from.number()?), from.number()?);
            let (since, is_cancelled) =
                if is_plain { (Hlc::ZERO, false) } else { (Hlc(from.number()?), from.flag()?) };
            Ok(Deadline { at, ends_ms, since, is_cancelled })
        })?;
        let inherited = |read: &mut Pieces<'a>| {
            Ok((read.dot()?, InheritedExpiry { at: Hlc(read.from.number()?), ends_ms: read.from.number()? }))
        };
        Ok(Expiry { deadlines, inherited: if is_plain { BTreeMap::new() } else { self.by_dot(inherited)? } })
    }

    fn scores(&mut self) -> Result<MemberScore, CodecError> {
        let assigned = self.dots(|from| Ok((Hlc(from.number()?), read_score(from)?)))?;
        let score = MemberScore { assigned, added: self.runs(read_score)? };
        if score.is_gone() { Err(malformed("a member")) } else { Ok(score) }
    }

    fn siblings(&mut self) -> Result<Siblings, CodecError> {
        self.by_dot(|read| Ok((read.dot()?, (Hlc(read.from.number()?), read.from.bytes()?.to_vec()))))
            .map(Siblings)
    }

    fn field(&mut self) -> Result<Field, CodecError> {
        let register = if self.from.flag()? { Some(self.register()?) } else { None };
        let counter = if self.from.flag()? { Some(self.counter()?) } else { None };
        let set = if self.from.flag()? { Some(self.set()?) } else { None };
        let empty = register.as_ref().is_some_and(|register| register.0.is_empty())
            || counter.as_ref().is_some_and(|counter| counter.is_empty() && counter.runs.is_gone())
            || set.as_ref().is_some_and(Set::is_empty);
        let field =
            Field::new(register.unwrap_or_default(), counter.unwrap_or_default(), set.unwrap_or_default());
        if empty || field.is_gone() { Err(malformed("a field")) } else { Ok(field) }
    }

    /// A map in ascending order of names.
    fn by_name<V>(
        &mut self,
        mut read: impl FnMut(&mut Pieces<'a>) -> Result<V, CodecError>,
    ) -> Result<BTreeMap<Vec<u8>, V>, CodecError> {
        let mut all: BTreeMap<Vec<u8>, V> = BTreeMap::new();
        for _ in 0..self.from.number()? {
            let name = self.from.bytes()?;
            if all.last_key_value().is_some_and(|(last, _)| last.as_slice() >= name) {
                return Err(malformed("the order of members"));
            }
            let piece = read(self)?;
            all.insert(name.to_vec(), piece);
        }
        Ok(all)
    }
}

/// Checks that there is at least one dot, since a piece without dots does not exist.
fn some<V: Clone>(dots: Dots<V>) -> Result<Dots<V>, CodecError> {
    if dots.is_empty() { Err(malformed("a member")) } else { Ok(dots) }
}
