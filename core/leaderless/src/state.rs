//! The state of a replica: its values, and the changes that these reflect.
//!
//! `seen` is one version vector for all keys: every change in it has had its effect on the values here. A key without a
//! row is therefore *known* to be absent: anything that another copy still holds, and that `seen` covers, was deleted.
//! A deletion leaves nothing behind but its count in the vector, and for a while the [floors](crate::floors) of removed
//! increments.
//!
//! While values are fetched from another replica ([`crate::exchange`]), some are ahead of `seen`. Their possible
//! dependencies stay in `after` until `seen` has them. A value that is ahead is not changed before `seen` has caught
//! up: the change would remove pieces that are not recorded as seen, and those pieces would come back.

use std::collections::BTreeSet;

use types::{
    Hlc,
    clock::{Dot, VersionVector, VersionVectorError},
    rows::LeaderlessRow,
};
use values::{
    Answer, Delta, HiddenAssignment, Kind, Operation, Refusal, Rules, Stamp, UnloadedSize, Value,
    codec::{CodecError, Reader, Writer, count_names, decode_value, encode_value, is_plain_content},
};
use xxhash_rust::xxh3::xxh3_128;

use crate::{
    expiry::ValueMetadata,
    long::{LongValues, Pieces},
    message::KnownChanges,
    parts::{Head, Parts, WHOLE_NAMES_MAX, fingerprint_in_parts, is_head, read_value},
    record::{Change, Record, Write, encode_write, read_vector, write_vector},
    rows::{FILLED, ReplicaFailure, Rows, key_of_row, key_row, value_row, values_prefix},
    superseded::List,
    tree::Tree,
};

/// Values of a replica, and the changes that it has seen.
#[derive(Clone, Debug)]
pub(crate) struct State {
    kind: Kind,
    /// Actor ID under which this replica numbers its changes; `None` before its first record.
    pub actor: Option<u64>,
    /// Changes that are reflected in the values.
    pub seen: VersionVector,
    /// Further changes on which values may depend.
    pub after: VersionVector,
    /// The greatest timestamp of a record.
    pub clock: Hlc,
    /// Digest tree of all values.
    pub tree: Tree,
    /// Superseded writes.
    pub list: List,
    /// Total number of siblings beyond the first of each key.
    pub siblings: u64,
    /// Values above the limit for clients' writes.
    pub long: LongValues,
    pieces: Pieces,
    /// Number of rows of keys that do not exist.
    bare: u64,
    /// Whether values with many members are kept in parts: see [`crate::parts`].
    parts: bool,
    /// Rules for clients' operations.
    pub rules: Rules,
    /// Whether the replica joined the group later, and has copied its data.
    pub is_filled: bool,
    #[cfg(feature = "planted")]
    pub planted: Option<types::Planted>,
}

/// Takes a key and the fingerprint of its value, and returns whether to continue.
type FingerprintVisitor<'a> = dyn FnMut(&[u8], u64) -> bool + 'a;

/// Effect of a record.
#[derive(Debug)]
pub(crate) enum Effect {
    /// A client's change is made: its answers, and the encoded write to send to the peers.
    Changed { answers: Vec<Answer>, dot: Dot, write: Vec<u8> },
    /// A client's deletion found nothing.
    Unchanged,
    /// The change does not fit the value; nothing was done.
    Refused(Refusal),
    /// Changes on which the value depends are missing here; nothing was done.
    Ahead(VersionVector),
    /// No client waits for the record.
    Silent,
}

/// A stored value, or only its requested members.
struct StoredValue {
    value: Value,
    /// Pieces of the value, if it is kept in parts.
    parts: Option<Parts>,
    /// Fingerprint of the value; `None` if it has no row.
    print: Option<u128>,
    /// Metadata that was stored with the value.
    noted: ValueMetadata,
}

/// Fingerprint of a key with its value. It is equal on all replicas that have seen the same changes.
pub(crate) fn fingerprint(key: &[u8], value: &[u8]) -> u128 {
    let mut bytes = Vec::with_capacity(8 + key.len() + value.len());
    bytes.extend_from_slice(&(key.len() as u64).to_be_bytes());
    bytes.extend_from_slice(key);
    bytes.extend_from_slice(value);
    xxh3_128(&bytes)
}

pub(crate) fn corrupt<E>(what: &'static str) -> impl Fn(CodecError) -> ReplicaFailure<E> {
    move |error| ReplicaFailure::Corrupt { what, reason: error.to_string() }
}

fn too_many<E>(error: VersionVectorError) -> ReplicaFailure<E> {
    ReplicaFailure::Corrupt { what: "a version vector", reason: error.to_string() }
}

impl State {
    /// Reads a replica's stored state, and computes the digests of all its values.
    pub fn open<R: Rows>(kind: Kind, rows: &R) -> Result<State, ReplicaFailure<R::Error>> {
        let mut state = State {
            kind,
            actor: None,
            seen: VersionVector::default(),
            after: VersionVector::default(),
            clock: Hlc::ZERO,
            tree: Tree::default(),
            list: List::default(),
            siblings: 0,
            long: LongValues::default(),
            pieces: Pieces::open(rows)?,
            bare: 0,
            parts: false,
            rules: Rules::Plain,
            is_filled: rows.get(FILLED).map_err(ReplicaFailure::Rows)?.is_some(),
            #[cfg(feature = "planted")]
            planted: None,
        };
        if let Some(own) = rows.get(&[LeaderlessRow::Own as u8]).map_err(ReplicaFailure::Rows)? {
            let dropped = state.read_own(&own).map_err(corrupt("the replica's own row"))?;
            state.list = List::open(rows, dropped)?;
        }
        if rows.get(&[LeaderlessRow::ConcurrentRules as u8]).map_err(ReplicaFailure::Rows)?.is_some() {
            state.rules = Rules::Concurrent;
        }
        state.sum_up(rows)?;
        Ok(state)
    }

    /// Reads all values, and computes their digests and totals.
    fn sum_up<R: Rows>(&mut self, rows: &R) -> Result<(), ReplicaFailure<R::Error>> {
        (self.tree, self.siblings, self.bare) = (Tree::default(), 0, 0);
        let mut damaged = None;
        let mut add = |row_key: &[u8], row: &[u8]| {
            let key = key_of_row(row_key);
            let mut note = || {
                self.tree.add(key, self.fingerprint(key, row)?);
                self.long.set(key, if is_head(row) { Head::decode(row)?.bytes } else { row.len() as u64 });
                if is_head(row) {
                    self.bare += u64::from(!Head::decode(row)?.has_content());
                } else if self.kind == Kind::Siblings || !is_plain_content(row) {
                    let noted = ValueMetadata::of(key, &decode_value(row)?, None);
                    self.siblings += noted.siblings;
                    self.bare += u64::from(noted.is_bare);
                }
                Ok(())
            };
            damaged = note().err();
            damaged.is_none()
        };
        rows.scan(&values_prefix(None), &mut add).map_err(ReplicaFailure::Rows)?;
        damaged.map_or(Ok(()), |error| Err(corrupt("a value's row")(error)))
    }

    /// The fingerprint of the value that has this row.
    fn fingerprint(&self, key: &[u8], row: &[u8]) -> Result<u128, CodecError> {
        Ok(if is_head(row) {
            Head::decode(row)?.fingerprint(key)
        } else if self.parts && count_names(row)? > WHOLE_NAMES_MAX {
            fingerprint_in_parts(key, &decode_value(row)?)
        } else {
            fingerprint(key, row)
        })
    }

    /// Whether values with many members are kept in parts.
    pub fn keeps_parts(&self) -> bool {
        self.parts
    }

    /// Reads the replica's metadata row. Returns how many superseded writes were dropped from the list.
    fn read_own(&mut self, own: &[u8]) -> Result<u64, CodecError> {
        let mut from = Reader(own);
        self.actor = from.option(Reader::number)?;
        self.clock = Hlc(from.fixed()?);
        self.seen = read_vector(&mut from)?;
        self.after = read_vector(&mut from)?;
        let dropped = from.number()?;
        // Written from cluster version 2 on.
        self.parts = !from.0.is_empty() && from.flag()?;
        from.end()?;
        Ok(dropped)
    }

    /// Writes the replica's metadata row: after every record, or after the last of several that are applied together.
    pub fn write_own<R: Rows>(&self, rows: &mut R) {
        let mut to = Writer::default();
        to.option(self.actor, Writer::number);
        to.fixed(self.clock.0);
        write_vector(&mut to, &self.seen);
        write_vector(&mut to, &self.after);
        to.number(self.list.dropped);
        if self.parts {
            to.flag(true);
        }
        rows.put(&[LeaderlessRow::Own as u8], to.0);
    }

    /// All changes on which the values may depend: the causal context of a client that reads here.
    pub fn context(&self) -> VersionVector {
        let mut both = self.seen.clone();
        both.join(&self.after).expect("it was joined when `after` was set");
        both
    }

    /// Hash of all values, unless some are ahead. It is equal on all replicas that have seen the same changes.
    pub fn hash(&self) -> Option<u128> {
        self.after.is_empty().then(|| self.tree.hash())
    }

    /// Number of existing keys.
    pub fn keys(&self) -> u64 {
        self.tree.keys() - self.bare
    }

    /// The changes that this replica has seen, and the further changes on which its values may depend.
    pub fn known(&self) -> KnownChanges {
        KnownChanges { seen: self.seen.clone(), after: self.after.clone() }
    }

    /// The value of a key; `None` if the key does not exist.
    pub fn value<R: Rows>(&self, rows: &R, key: &[u8]) -> Result<Option<Value>, ReplicaFailure<R::Error>> {
        Ok(self.copy(rows, key)?.filter(|value| !value.is_empty()))
    }

    /// The value of a key, or the expiry metadata and floors of a key that does not exist.
    pub fn copy<R: Rows>(&self, rows: &R, key: &[u8]) -> Result<Option<Value>, ReplicaFailure<R::Error>> {
        Ok(Some(self.kept(rows, key, None)?.value).filter(|value| !value.is_gone()))
    }

    /// The value of a key with at least these members or fields; `None` if the key does not exist.
    pub fn part<R: Rows>(
        &self,
        rows: &R,
        key: &[u8],
        names: &BTreeSet<Vec<u8>>,
    ) -> Result<Option<Value>, ReplicaFailure<R::Error>> {
        let StoredValue { value, print, noted, .. } = self.kept(rows, key, Some(names))?;
        Ok((print.is_some() && !noted.is_bare).then_some(value))
    }

    /// Whether a key's value has changes that this replica has not seen: then it cannot be changed yet.
    pub fn is_ahead<R: Rows>(&self, rows: &R, key: &[u8]) -> Result<bool, ReplicaFailure<R::Error>> {
        Ok(!beyond(self.kept(rows, key, None)?.value.seen(), &self.seen).is_empty())
    }

    /// Visits the keys under a leaf, with the fingerprints of their values, until `visit` returns false.
    pub fn leaf<R: Rows>(
        &self,
        rows: &R,
        leaf: u16,
        visit: &mut FingerprintVisitor<'_>,
    ) -> Result<(), ReplicaFailure<R::Error>> {
        let mut damaged = None;
        let mut each = |row_key: &[u8], row: &[u8]| {
            let key = key_of_row(row_key);
            match self.fingerprint(key, row) {
                Ok(print) => visit(key, print as u64),
                Err(error) => {
                    damaged = Some(corrupt("a value's row")(error));
                    false
                }
            }
        };
        rows.scan(&values_prefix(Some(leaf)), &mut each).map_err(ReplicaFailure::Rows)?;
        damaged.map_or(Ok(()), Err)
    }

    /// Applies a record. The result depends only on the rows and the record.
    pub fn apply<R: Rows>(
        &mut self,
        rows: &mut R,
        record: &Record,
    ) -> Result<Effect, ReplicaFailure<R::Error>> {
        // Any other record ends the pieces: it is the record that they make up, or the first after a crash.
        if !matches!(record, Record::Piece { is_first: false, .. } | Record::Joined) {
            self.pieces.clear(rows);
        }
        let effect = match record {
            Record::Piece { bytes, .. } => {
                self.pieces.push(rows, bytes.clone());
                Effect::Silent
            }
            Record::Joined => {
                let whole = Record::decode(&self.pieces.joined(rows)?, self.kind);
                self.pieces.clear(rows);
                self.apply(rows, &whole.map_err(corrupt("a record in pieces"))?)?
            }
            Record::Began { actor } => {
                self.actor = Some(*actor);
                Effect::Silent
            }
            Record::Own { at, key, change } => {
                self.clock = self.clock.max(*at);
                self.change(rows, *at, key, change)?
            }
            Record::Others { at, write } => {
                self.clock = self.clock.max(*at);
                self.take_in(rows, write)?;
                Effect::Silent
            }
            Record::Merged { seen, after, values } => {
                self.after.join(seen).map_err(too_many)?;
                self.after.join(after).map_err(too_many)?;
                for (key, theirs) in values {
                    let theirs = theirs.clone().unwrap_or_else(|| Value::new(self.kind));
                    let mut kept = self.kept(rows, key, None)?;
                    let before = kept.value.unread();
                    kept.value.merge_of(self.history(), &theirs, seen).map_err(too_many)?;
                    self.list_unread(rows, key, &before, &kept.value)?;
                    self.keep(rows, key, kept)?;
                }
                Effect::Silent
            }
            Record::Claimed { seen, after } => {
                self.seen.join(seen).map_err(too_many)?;
                self.after.join(after).map_err(too_many)?;
                Effect::Silent
            }
            Record::Parted => {
                self.parts = true;
                self.sum_up(rows)?;
                Effect::Silent
            }
            Record::ConcurrentRules => {
                self.rules = Rules::Concurrent;
                rows.put(&[LeaderlessRow::ConcurrentRules as u8], Vec::new());
                Effect::Silent
            }
            Record::Filled => {
                self.is_filled = true;
                rows.put(FILLED, Vec::new());
                Effect::Silent
            }
            Record::Listed { writes } => {
                for write in writes {
                    self.list.add(rows, write, false)?;
                }
                Effect::Unchanged
            }
        };
        self.after = beyond(&self.after, &self.seen);
        Ok(effect)
    }

    fn change<R: Rows>(
        &mut self,
        rows: &mut R,
        at: Hlc,
        key: &[u8],
        change: &Change,
    ) -> Result<Effect, ReplicaFailure<R::Error>> {
        let actor = self.actor.ok_or_else(|| ReplicaFailure::Corrupt {
            what: "the log",
            reason: "a change comes before the replica's number".into(),
        })?;
        let dot = Dot { actor, counter: self.seen.get(actor) + 1 };
        let names = match change {
            Change::Operate(operations) => Operation::names(operations),
            Change::DropFloors { names, .. } => Some(names.clone()),
            Change::Delete | Change::End => None,
        };
        let mut kept = self.kept(rows, key, names.as_ref())?;
        if kept.parts.as_ref().is_some_and(Parts::is_partial) && kept.value.has_orphans() {
            kept = self.kept(rows, key, None)?;
        }
        let StoredValue { mut value, parts, print, noted } = kept;
        let rest = parts.as_ref().map_or(UnloadedSize::default(), |parts| parts.rest(&value));
        let ahead = beyond(value.seen(), &self.seen);
        if !ahead.is_empty() {
            return Ok(Effect::Ahead(ahead));
        }
        types::planted!(
            if self.planted == Some(types::Planted::ContextIgnored) && self.kind == Kind::Siblings {
                value.clear(dot).map_err(too_many)?;
            }
        );
        let rules = self.rules;
        types::planted!(let rules = match self.planted {
            Some(types::Planted::ExpiryNotInherited) if value.expires().is_some() => Rules::Plain,
            Some(types::Planted::ScoreIncrementAssigns) if self.kind == Kind::SortedSet => Rules::Plain,
            _ => rules,
        });
        let (answers, delta) = match change {
            Change::Operate(operations) => {
                match value.apply_beside(rest, operations, Stamp { at, dot }, rules) {
                    Ok((answers, _)) => (answers, Delta::of(&value, operations)),
                    Err(refusal) => return Ok(Effect::Refused(refusal)),
                }
            }
            Change::Delete if value.is_empty() => return Ok(Effect::Unchanged),
            Change::End if value.next_end().is_none_or(|(at_ms, _)| at.wall_ms() < at_ms) => {
                return Ok(Effect::Unchanged);
            }
            Change::End if types::has_bug!(self.planted == Some(types::Planted::ExpiredInSilence)) => {
                self.keep(rows, key, StoredValue { value: Value::new(self.kind), parts, print, noted })?;
                return Ok(Effect::Unchanged);
            }
            Change::Delete => {
                value.clear(dot).map_err(too_many)?;
                (Vec::new(), Delta::whole(value.clone()))
            }
            Change::End => {
                value.end(at.wall_ms(), dot).map_err(too_many)?;
                (Vec::new(), Delta::whole(value.clone()))
            }
            Change::DropFloors { actor, names } => {
                value.drop_floors(*actor, names, dot).map_err(too_many)?;
                (Vec::new(), Delta::limited(&value, Some(names.clone())))
            }
        };
        let write = encode_write(dot, at, &self.context(), key, &delta);
        self.seen.add(dot).map_err(too_many)?;
        self.keep(rows, key, StoredValue { value, parts, print, noted })?;
        Ok(Effect::Changed { answers, dot, write })
    }

    fn take_in<R: Rows>(&mut self, rows: &mut R, write: &Write) -> Result<(), ReplicaFailure<R::Error>> {
        if !follows(write, &self.seen) {
            let reason = format!("the change {} does not follow {}", write.dot, self.seen);
            return Err(ReplicaFailure::Corrupt { what: "the log", reason });
        }
        let mut kept = self.kept(rows, &write.key, write.delta.names())?;
        let before = kept.value.unread();
        kept.value.merge_delta(self.history(), &write.delta).map_err(too_many)?;
        types::planted!(if self.planted == Some(types::Planted::LastWriteWins) {
            kept.value = Value::new(self.kind);
            kept.value.merge_delta(&VersionVector::default(), &write.delta).map_err(too_many)?;
        });
        self.seen.add(write.dot).map_err(too_many)?;
        self.list_unread(rows, &write.key, &before, &kept.value)?;
        self.keep(rows, &write.key, kept)
    }

    /// Lists the writes that a merge has superseded in a value.
    fn list_unread<R: Rows>(
        &mut self,
        rows: &mut R,
        key: &[u8],
        before: &[HiddenAssignment],
        value: &Value,
    ) -> Result<(), ReplicaFailure<R::Error>> {
        types::planted!(if self.planted == Some(types::Planted::SupersededInSilence) {
            return Ok(());
        });
        self.list.merged(rows, key, before, value.unread())
    }

    /// The changes that count as seen for every key when another replica's copy is merged.
    fn history(&self) -> &VersionVector {
        types::planted!(if self.planted == Some(types::Planted::DeletionForgotten) {
            static NOTHING: std::sync::LazyLock<VersionVector> =
                std::sync::LazyLock::new(VersionVector::default);
            return &NOTHING;
        });
        &self.seen
    }

    /// The value of a key. If `names` is given, a value that is kept in parts has only these members or fields.
    fn kept<R: Rows>(
        &self,
        rows: &R,
        key: &[u8],
        names: Option<&BTreeSet<Vec<u8>>>,
    ) -> Result<StoredValue, ReplicaFailure<R::Error>> {
        let Some(row) = rows.get(&value_row(key)).map_err(ReplicaFailure::Rows)? else {
            let (value, noted) = (Value::new(self.kind), ValueMetadata::default());
            return Ok(StoredValue { value, parts: None, print: None, noted });
        };
        let print = Some(self.fingerprint(key, &row).map_err(corrupt("a value's row"))?);
        let (value, parts) = read_value(rows, key, &row, names)?;
        let noted = ValueMetadata::of(key, &value, parts.as_ref().map(Parts::head));
        Ok(StoredValue { value, parts, print, noted })
    }

    /// Writes the rows and the metadata of a value whose previous fingerprint was `print`.
    fn keep<R: Rows>(
        &mut self,
        rows: &mut R,
        key: &[u8],
        StoredValue { mut value, parts, print, noted: before }: StoredValue,
    ) -> Result<(), ReplicaFailure<R::Error>> {
        let is_partial = parts.as_ref().is_some_and(Parts::is_partial);
        let mut head = None;
        if is_partial || (self.parts && value.names().len() as u64 > WHOLE_NAMES_MAX) {
            let written = parts.unwrap_or_else(|| Parts::none(self.kind)).write(rows, key, &value)?;
            if written.names > WHOLE_NAMES_MAX {
                head = Some(written);
            } else {
                // Few enough pieces are left to keep the value whole.
                let (left, whole) = Parts::read(rows, key, written, None)?;
                left.write(rows, key, &Value::new(self.kind))?;
                value = whole;
            }
        } else if let Some(parts) = parts {
            parts.write(rows, key, &Value::new(self.kind))?;
        }
        let is_there = head.as_ref().map_or(!value.is_empty(), Head::has_content);
        let noted = ValueMetadata::of(key, &value, head.as_ref());
        self.siblings = self.siblings - before.siblings + noted.siblings;
        self.bare = self.bare - u64::from(before.is_bare) + u64::from(noted.is_bare);
        if before.expiry != noted.expiry {
            before.expiry.into_iter().for_each(|(row, _)| rows.delete(&row));
            noted.expiry.into_iter().for_each(|(row, stored)| rows.put(&row, stored));
        }
        noted.floors.replace(&before.floors, rows);
        match (print.is_some() && !before.is_bare, is_there) {
            (false, true) => rows.put(&key_row(key), Vec::new()),
            (true, false) => rows.delete(&key_row(key)),
            _ => {}
        }
        print.into_iter().for_each(|print| self.tree.subtract(key, print));
        if let Some(head) = head {
            self.tree.add(key, head.fingerprint(key));
            self.long.set(key, head.bytes);
            rows.put(&value_row(key), head.encode());
        } else if value.is_gone() {
            self.long.set(key, 0);
            rows.delete(&value_row(key));
        } else {
            value.trim();
            let encoded = encode_value(&value);
            self.tree.add(key, fingerprint(key, &encoded));
            self.long.set(key, encoded.len() as u64);
            rows.put(&value_row(key), encoded);
        }
        Ok(())
    }
}

/// Whether a change is the next of its replica, and all its dependencies are in `seen`.
pub(crate) fn follows(write: &Write, seen: &VersionVector) -> bool {
    write.dot.counter - 1 == seen.get(write.dot.actor) && write.after.dots().all(|dot| seen.contains(dot))
}

/// The last dot of each actor for which `history` has changes that `seen` lacks.
pub(crate) fn beyond(history: &VersionVector, seen: &VersionVector) -> VersionVector {
    let mut rest = VersionVector::default();
    for dot in history.dots().filter(|dot| !seen.contains(*dot)) {
        rest.add(dot).expect("it has no more actors than the whole");
    }
    rest
}
