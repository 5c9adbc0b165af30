//! Messages between replicas of one group, and their encoding. Messages may be lost, repeated and late. Decoding is
//! strict: each message has one encoding.

use types::clock::VersionVector;
use values::{
    Kind, Value,
    codec::{CodecError, Reader, Writer, encode_value, malformed},
};

use crate::{
    record::{Write, decode_write, read_key, read_value, read_vector, write_vector},
    superseded::{self, SupersededRecord},
    tree::{CHILDREN, Node},
};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Message {
    /// The sender's own changes.
    Writes(Vec<Write>),
    /// Progress of the sender.
    Have(ProgressReport),
    /// Request for the digests of the children of these tree nodes.
    Compare { question: u64, nodes: Vec<Node> },
    /// Digests, in the order of the request.
    Digests { question: u64, known: KnownChanges, digests: Vec<[u64; CHILDREN]> },
    /// Request for all values under these leaves, except for values with these fingerprints.
    Fetch { question: u64, leaves: Vec<LeafFingerprints> },
    /// Response to `Fetch`: the requested leaves, or the first of them.
    Leaves { question: u64, known: KnownChanges, leaves: Vec<Leaf> },
    /// Request for other items of the list of superseded writes.
    List(superseded::ListSummary),
    /// Response to `List`.
    Listed(Vec<SupersededRecord>),
    /// Request for the value of a key, for a read in this generation of the holders.
    Read { question: u64, key: Vec<u8>, generation: u64 },
    /// Response to `Read`.
    Copy { question: u64, known: KnownChanges, value: Option<Value> },
    /// Bytes of an encoded `Leaves` that is too long for a message.
    Chunk { question: u64, position: u64, is_last: bool, bytes: Vec<u8> },
    /// Request for the next `Chunk`.
    More { question: u64, position: u64 },
}

/// A replica's progress report: the changes that are on its disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ProgressReport {
    /// Actor ID under which the replica numbers its changes.
    pub actor: u64,
    /// Changes that are reflected in the replica's values.
    pub seen: VersionVector,
    /// Further changes that the replica has received, wholly or in part, and may still apply.
    pub pending: VersionVector,
    /// Counter of the replica's oldest own change that is still in its outbox.
    pub first: u64,
    /// Hash of all its values; `None` while some values depend on changes that the replica has not seen.
    pub hash: Option<u128>,
    /// Digest of its list of superseded writes.
    pub listed: u64,
    /// Number of the sender's request for the receiver's progress.
    pub question: u64,
    /// Number of the last such request that the sender got from the receiver; 0 if the report answers none.
    pub answers: u64,
    /// Whether the sender wants a report immediately.
    pub is_urgent: bool,
    /// The generation of the holders that the sender knows.
    pub generation: u64,
}

/// Changes that a replica had seen when it answered.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct KnownChanges {
    /// Changes that were reflected in the replica's values.
    pub seen: VersionVector,
    /// Changes on which its values may depend.
    pub after: VersionVector,
}

/// The number of a leaf, with the fingerprints of the values under it.
pub(crate) type LeafFingerprints = (u16, Vec<u64>);

/// Values of one leaf of the digest tree that the responding replica has and the requesting replica lacks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Leaf {
    pub values: Vec<(Vec<u8>, Value)>,
    /// Fingerprints in the request that match no value here.
    pub unknown: Vec<u64>,
    /// Whether there are more values.
    pub more: bool,
}

/// Builds the message for writes that are already encoded.
pub(crate) fn encode_writes<'a>(writes: impl ExactSizeIterator<Item = &'a [u8]>) -> Vec<u8> {
    let mut to = Writer::default();
    to.byte(1);
    to.list(writes, |to, write| to.bytes(write));
    to.0
}

fn write_known(to: &mut Writer, known: &KnownChanges) {
    write_vector(to, &known.seen);
    write_vector(to, &known.after);
}

fn read_known(from: &mut Reader<'_>) -> Result<KnownChanges, CodecError> {
    Ok(KnownChanges { seen: read_vector(from)?, after: read_vector(from)? })
}

/// Ends a message with a generation. Generation 0 is left out, so that all releases read the message.
fn write_generation(to: &mut Writer, generation: u64) {
    if generation > 0 {
        to.number(generation);
    }
}

fn read_generation(from: &mut Reader<'_>) -> Result<u64, CodecError> {
    if from.0.is_empty() {
        return Ok(0);
    }
    Some(from.number()?).filter(|generation| *generation > 0).ok_or(malformed("a generation"))
}

fn read_pending(from: &mut Reader<'_>) -> Result<VersionVector, CodecError> {
    Some(read_vector(from)?).filter(|pending| !pending.is_empty()).ok_or(malformed("the pending changes"))
}

fn read_leaf(from: &mut Reader<'_>, kind: Kind) -> Result<Leaf, CodecError> {
    Ok(Leaf {
        values: from.list(|from| Ok((read_key(from)?, read_value(from, kind)?)))?,
        unknown: from.list(Reader::fixed)?,
        more: from.flag()?,
    })
}

impl Message {
    pub fn encode(&self) -> Vec<u8> {
        let mut to = Writer::default();
        match self {
            Message::Writes(writes) => {
                let encoded = writes.iter().map(Write::encode).collect::<Vec<_>>();
                return encode_writes(encoded.iter().map(Vec::as_slice));
            }
            Message::Have(ProgressReport {
                actor,
                seen,
                pending,
                first,
                hash,
                listed,
                question,
                answers,
                is_urgent,
                generation,
            }) => {
                to.byte(if pending.is_empty() { 2 } else { 13 });
                to.number(*actor);
                write_vector(&mut to, seen);
                if !pending.is_empty() {
                    write_vector(&mut to, pending);
                }
                to.number(*first);
                to.option(*hash, |to, hash| {
                    to.fixed((hash >> 64) as u64);
                    to.fixed(hash as u64);
                });
                to.fixed(*listed);
                to.fixed(*question);
                to.fixed(*answers);
                to.flag(*is_urgent);
                write_generation(&mut to, *generation);
            }
            Message::Compare { question, nodes } => {
                to.byte(3);
                to.fixed(*question);
                to.list(nodes.iter(), |to, node| to.number(node.to_number()));
            }
            Message::Digests { question, known, digests } => {
                to.byte(4);
                to.fixed(*question);
                write_known(&mut to, known);
                to.list(digests.iter(), |to, digests| digests.iter().for_each(|digest| to.fixed(*digest)));
            }
            Message::Fetch { question, leaves } => {
                to.byte(5);
                to.fixed(*question);
                to.list(leaves.iter(), |to, (leaf, prints)| {
                    to.number((*leaf).into());
                    to.list(prints.iter(), |to, print| to.fixed(*print));
                });
            }
            Message::Leaves { question, known, leaves } => {
                to.byte(6);
                to.fixed(*question);
                write_known(&mut to, known);
                to.list(leaves.iter(), |to, leaf| {
                    to.list(leaf.values.iter(), |to, (key, value)| {
                        to.bytes(key);
                        to.bytes(&encode_value(value));
                    });
                    to.list(leaf.unknown.iter(), |to, print| to.fixed(*print));
                    to.flag(leaf.more);
                });
            }
            Message::List(superseded::ListSummary { after, prints }) => {
                to.byte(7);
                to.bytes(after);
                to.list(prints.iter(), |to, print| to.fixed(*print));
            }
            Message::Listed(writes) => {
                to.byte(8);
                to.list(writes.iter(), |to, write| to.bytes(&write.encode()));
            }
            Message::Read { question, key, generation } => {
                to.byte(9);
                to.fixed(*question);
                to.bytes(key);
                write_generation(&mut to, *generation);
            }
            Message::Copy { question, known, value } => {
                to.byte(10);
                to.fixed(*question);
                write_known(&mut to, known);
                to.option(value.as_ref(), |to, value| to.bytes(&encode_value(value)));
            }
            Message::Chunk { question, position, is_last, bytes } => {
                to.byte(11);
                to.fixed(*question);
                to.number(*position);
                to.flag(*is_last);
                to.bytes(bytes);
            }
            Message::More { question, position } => {
                to.byte(12);
                to.fixed(*question);
                to.number(*position);
            }
        }
        to.0
    }

    /// Decodes the output of [`Message::encode`], for a keyspace with this kind of values.
    pub fn decode(data: &[u8], kind: Kind) -> Result<Message, CodecError> {
        let mut from = Reader(data);
        let message = match from.byte()? {
            1 => Message::Writes(from.list(|from| decode_write(from.bytes()?, kind))?),
            number @ (2 | 13) => Message::Have(ProgressReport {
                actor: from.number()?,
                seen: read_vector(&mut from)?,
                pending: if number == 2 { VersionVector::default() } else { read_pending(&mut from)? },
                first: from.number()?,
                hash: from.option(|from| Ok(u128::from(from.fixed()?) << 64 | u128::from(from.fixed()?)))?,
                listed: from.fixed()?,
                question: from.fixed()?,
                answers: from.fixed()?,
                is_urgent: from.flag()?,
                generation: read_generation(&mut from)?,
            }),
            3 => Message::Compare {
                question: from.fixed()?,
                nodes: from
                    .list(|from| Node::from_number(from.number()?).ok_or(malformed("a sum's number")))?,
            },
            4 => Message::Digests {
                question: from.fixed()?,
                known: read_known(&mut from)?,
                digests: from.list(|from| {
                    let mut digests = [0; CHILDREN];
                    for digest in &mut digests {
                        *digest = from.fixed()?;
                    }
                    Ok(digests)
                })?,
            },
            5 => Message::Fetch {
                question: from.fixed()?,
                leaves: from.list(|from| {
                    let leaf = u16::try_from(from.number()?).map_err(|_| malformed("a sum's number"))?;
                    Ok((leaf, from.list(Reader::fixed)?))
                })?,
            },
            6 => Message::Leaves {
                question: from.fixed()?,
                known: read_known(&mut from)?,
                leaves: from.list(|from| read_leaf(from, kind))?,
            },
            7 => Message::List(superseded::ListSummary {
                after: from.bytes()?.to_vec(),
                prints: from.list(Reader::fixed)?,
            }),
            8 => Message::Listed(from.list(|from| SupersededRecord::decode(from.bytes()?))?),
            9 => Message::Read {
                question: from.fixed()?,
                key: read_key(&mut from)?,
                generation: read_generation(&mut from)?,
            },
            10 => Message::Copy {
                question: from.fixed()?,
                known: read_known(&mut from)?,
                value: from.option(|from| read_value(from, kind))?,
            },
            11 => Message::Chunk {
                question: from.fixed()?,
                position: from.number()?,
                is_last: from.flag()?,
                bytes: from.bytes()?.to_vec(),
            },
            12 => Message::More { question: from.fixed()?, position: from.number()? },
            _ => return Err(malformed("the kind of message")),
        };
        from.end()?;
        Ok(message)
    }
}
