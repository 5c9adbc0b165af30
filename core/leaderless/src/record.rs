//! Records of a replica's log, and their encoding. Applied in order to the rows that a replica began with, they give
//! its state, without a clock or messages.

use std::collections::BTreeSet;

use types::{
    Hlc,
    clock::{Dot, VersionVector},
    limits::KEY_BYTES_MAX,
};
use values::{
    Delta, Kind, Operation, Value,
    codec::{
        CodecError, Reader, Writer, decode_delta, decode_operations, decode_value, encode_delta,
        encode_operations, encode_value, malformed,
    },
};

use crate::superseded::SupersededRecord;

/// A client's change of the value of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// All operations, or none.
    Operate(Vec<Operation>),
    /// Deletes all content of the value that the replica has.
    Delete,
    /// Deletion of an expired key, made by the replica itself.
    End,
    /// Removal of spent floors, made by the replica itself. Occurs from cluster version 7 on.
    DropFloors {
        /// The actor whose increments were removed.
        actor: u64,
        /// The members or fields with the floors.
        names: BTreeSet<Vec<u8>>,
    },
}

/// One replica's change of one value, as it is sent to others.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Write {
    /// Replica and number of the change.
    pub dot: Dot,
    /// Time of the change, by its replica's hybrid clock.
    pub at: Hlc,
    /// All changes on which its effect may depend. The change must not be visible without them.
    pub after: VersionVector,
    /// The key.
    pub key: Vec<u8>,
    /// Effect on the value.
    pub delta: Delta,
}

impl Write {
    pub(crate) fn encode(&self) -> Vec<u8> {
        encode_write(self.dot, self.at, &self.after, &self.key, &self.delta)
    }
}

/// One step of a replica's state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Record {
    /// The first record of a log: the actor id under which the replica counts its changes.
    Began { actor: u64 },
    /// A client's change. Its dot follows from the changes before it.
    Own { at: Hlc, key: Vec<u8>, change: Change },
    /// Another replica's change, logged after all its dependencies. `at` is this replica's clock.
    Others { at: Hlc, write: Write },
    /// Values of another replica, which had seen `seen`, and whose values depend only on changes in `after`.
    Merged { seen: VersionVector, after: VersionVector, values: Vec<(Vec<u8>, Option<Value>)> },
    /// The values have the effects of all of `seen`, which depends only on changes in `after`.
    Claimed { seen: VersionVector, after: VersionVector },
    /// Superseded writes that another replica lists.
    Listed { writes: Vec<SupersededRecord> },
    /// Values with many members are kept in parts from here on. Written from cluster version 2 on.
    Parted,
    /// Clients' operations follow [`values::Rules::Concurrent`] from here on. Written from cluster version 7 on.
    ConcurrentRules,
    /// A piece of an encoded record that is too long for the log. Written from cluster version 7 on.
    Piece { is_first: bool, bytes: Vec<u8> },
    /// The record that the preceding pieces make up. Written from cluster version 7 on.
    Joined,
    /// The replica joined the group later, and has copied its data. Written from cluster version 7 on.
    Filled,
}

pub(crate) fn write_vector(to: &mut Writer, vector: &VersionVector) {
    to.list(vector.dots().collect::<Vec<_>>().into_iter(), |to, dot| {
        to.number(dot.actor);
        to.number(dot.counter);
    });
}

pub(crate) fn read_vector(from: &mut Reader<'_>) -> Result<VersionVector, CodecError> {
    let mut vector = VersionVector::default();
    let mut last = None;
    for _ in 0..from.number()? {
        let dot = read_dot(from)?;
        if last.is_some_and(|last| last >= dot.actor) {
            return Err(malformed("the order of actors"));
        }
        last = Some(dot.actor);
        vector.add(dot).map_err(|_| malformed("the number of actors"))?;
    }
    Ok(vector)
}

pub(crate) fn read_dot(from: &mut Reader<'_>) -> Result<Dot, CodecError> {
    let dot = Dot { actor: from.number()?, counter: from.number()? };
    if dot.counter == 0 { Err(malformed("a dot")) } else { Ok(dot) }
}

pub(crate) fn read_key(from: &mut Reader<'_>) -> Result<Vec<u8>, CodecError> {
    let key = from.bytes()?;
    if (1..=KEY_BYTES_MAX).contains(&key.len()) { Ok(key.to_vec()) } else { Err(malformed("a key")) }
}

/// A value of the keyspace's kind.
pub(crate) fn read_value(from: &mut Reader<'_>, kind: Kind) -> Result<Value, CodecError> {
    let value = decode_value(from.bytes()?)?;
    if value.kind() == kind { Ok(value) } else { Err(malformed("the kind of value")) }
}

pub(crate) fn encode_write(dot: Dot, at: Hlc, after: &VersionVector, key: &[u8], delta: &Delta) -> Vec<u8> {
    let mut to = Writer::default();
    to.number(dot.actor);
    to.number(dot.counter);
    to.fixed(at.0);
    write_vector(&mut to, after);
    to.bytes(key);
    to.bytes(&encode_delta(delta));
    to.0
}

pub(crate) fn decode_write(data: &[u8], kind: Kind) -> Result<Write, CodecError> {
    let mut from = Reader(data);
    let write = Write {
        dot: read_dot(&mut from)?,
        at: Hlc(from.fixed()?),
        after: read_vector(&mut from)?,
        key: read_key(&mut from)?,
        delta: decode_delta(from.bytes()?)?,
    };
    from.end()?;
    let follows = write.after.get(write.dot.actor) == write.dot.counter - 1;
    if write.delta.kind() != kind || !follows || !write.delta.seen().contains(write.dot) {
        return Err(malformed("the history of a write"));
    }
    Ok(write)
}

impl Record {
    pub fn encode(&self) -> Vec<u8> {
        let mut to = Writer::default();
        match self {
            Record::Began { actor } => {
                to.byte(1);
                to.number(*actor);
            }
            Record::Own { at, key, change: Change::End } => {
                to.byte(7);
                to.fixed(at.0);
                to.bytes(key);
            }
            Record::Own { at, key, change: Change::DropFloors { actor, names } } => {
                to.byte(10);
                to.fixed(at.0);
                to.bytes(key);
                to.number(*actor);
                to.list(names.iter(), |to, name| to.bytes(name));
            }
            Record::Own { at, key, change } => {
                to.byte(2);
                to.fixed(at.0);
                to.bytes(key);
                let operations = match change {
                    Change::Operate(operations) => Some(encode_operations(operations)),
                    Change::Delete | Change::End | Change::DropFloors { .. } => None,
                };
                to.option(operations, |to, operations| to.bytes(&operations));
            }
            Record::Others { at, write } => {
                to.byte(3);
                to.fixed(at.0);
                to.bytes(&write.encode());
            }
            Record::Merged { seen, after, values } => {
                to.byte(4);
                write_vector(&mut to, seen);
                write_vector(&mut to, after);
                to.list(values.iter(), |to, (key, value)| {
                    to.bytes(key);
                    to.option(value.as_ref(), |to, value| to.bytes(&encode_value(value)));
                });
            }
            Record::Claimed { seen, after } => {
                to.byte(5);
                write_vector(&mut to, seen);
                write_vector(&mut to, after);
            }
            Record::Parted => to.byte(8),
            Record::ConcurrentRules => to.byte(9),
            Record::Piece { is_first, bytes } => {
                to.byte(11);
                to.flag(*is_first);
                to.bytes(bytes);
            }
            Record::Joined => to.byte(12),
            Record::Filled => to.byte(13),
            Record::Listed { writes } => {
                to.byte(6);
                to.list(writes.iter(), |to, write| to.bytes(&write.encode()));
            }
        }
        to.0
    }

    pub fn decode(data: &[u8], kind: Kind) -> Result<Record, CodecError> {
        let mut from = Reader(data);
        let record = match from.byte()? {
            1 => Record::Began { actor: from.number()? },
            2 => {
                let (at, key) = (Hlc(from.fixed()?), read_key(&mut from)?);
                let operations = from.option(|from| decode_operations(from.bytes()?))?;
                Record::Own { at, key, change: operations.map_or(Change::Delete, Change::Operate) }
            }
            3 => Record::Others { at: Hlc(from.fixed()?), write: decode_write(from.bytes()?, kind)? },
            4 => Record::Merged {
                seen: read_vector(&mut from)?,
                after: read_vector(&mut from)?,
                values: from
                    .list(|from| Ok((read_key(from)?, from.option(|from| read_value(from, kind))?)))?,
            },
            5 => Record::Claimed { seen: read_vector(&mut from)?, after: read_vector(&mut from)? },
            6 => Record::Listed { writes: from.list(|from| SupersededRecord::decode(from.bytes()?))? },
            7 => Record::Own { at: Hlc(from.fixed()?), key: read_key(&mut from)?, change: Change::End },
            8 => Record::Parted,
            9 => Record::ConcurrentRules,
            10 => {
                let (at, key, actor) = (Hlc(from.fixed()?), read_key(&mut from)?, from.number()?);
                let names = from.list(|from| Ok(from.bytes()?.to_vec()))?;
                if !names.is_sorted_by(|one, next| one < next) {
                    return Err(malformed("the order of members"));
                }
                Record::Own {
                    at,
                    key,
                    change: Change::DropFloors { actor, names: names.into_iter().collect() },
                }
            }
            11 => Record::Piece { is_first: from.flag()?, bytes: from.bytes()?.to_vec() },
            12 => Record::Joined,
            13 => Record::Filled,
            _ => return Err(malformed("the kind of record")),
        };
        from.end()?;
        Ok(record)
    }
}
