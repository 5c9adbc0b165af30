//! Encoding of commands, queries and their responses: one byte of format version, one byte of kind, then a Protocol
//! Buffers body. The layout is in `docs/internals/command-format.md`.
//!
//! An encoded command stays in the replicated log until the log is compacted, and every replica must decode it
//! alike. So requests are decoded strictly: an unknown field, kind or version is an error and is never skipped. A
//! command whose meaning changes gets a new kind. Responses travel between live nodes only, so their unknown fields
//! are ignored.
//!
//! Decoding allocates at most a small multiple of the input, whatever its length fields claim.

use prost::Message;
use types::{LeaseId, limits::RANGE_ITEMS_MAX};

use crate::command::{Command, Expect, KeyRange, Outcome, Query, QueryAnswer};
use crate::history::{
    AtBody, CompactBody, CompactedBody, NotReadable, NotReadableBody, ReclaimBody, ReclaimedBody,
};
pub use crate::kind;
use crate::lease;
use crate::messages::{
    ConflictOutcomeBody, CountAnswerBody, CountBody, DeleteBody, DeletedOutcomeBody, FencedOutcomeBody,
    GetAnswerBody, GetBody, ItemBody, OverQuotaOutcomeBody, PutBody, PutOutcomeBody, RangeAnswerBody,
    RangeBody, RowBody, expect_from_wire, expect_to_wire,
};
use crate::operate;
use crate::program;
use crate::provisional;
use crate::restore;
use crate::rewind;
use crate::streams;
use crate::txn;

/// The format version that this build writes, and the only one it reads.
pub const FORMAT_VERSION: u8 = 1;

/// Decoding errors. Nothing was changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The input is shorter than the two bytes that every encoding begins with.
    #[error("{bytes} bytes are too few to be a {what}")]
    TooShort {
        /// The expected type: command, query, outcome or answer.
        what: &'static str,
        /// Length of the input.
        bytes: usize,
    },
    /// The data was written by another version of the software, which is needed to read it.
    #[error("{what} has format version {version}, this build knows {FORMAT_VERSION}")]
    Version {
        /// The expected type.
        what: &'static str,
        /// The version in the data.
        version: u8,
    },
    /// The kind is unknown for this type: it is from a newer version, or the data is of another type.
    #[error("kind {kind} is not a {what} that this build knows")]
    Kind {
        /// The expected type.
        what: &'static str,
        /// The kind in the data.
        kind: u8,
    },
    /// The body is damaged.
    #[error("{what} is malformed: {reason}")]
    Malformed {
        /// The expected type.
        what: &'static str,
        /// Description of the damage.
        reason: String,
    },
    /// The body has more than this build understands, or is not in canonical form.
    #[error("{what} has unknown fields, or is not in canonical form")]
    NotCanonical {
        /// The expected type.
        what: &'static str,
    },
}

pub(crate) const COMMAND: &str = "command";
pub(crate) const QUERY: &str = "query";
pub(crate) const OUTCOME: &str = "outcome";
pub(crate) const ANSWER: &str = "answer";

/// Encodes a command for the log.
pub fn encode_command(command: &Command) -> Vec<u8> {
    match command {
        Command::Put { key, value, expect, lease } => {
            let (expect, expect_revision) = expect_to_wire(*expect);
            let lease = lease.map_or(0, |lease| lease.0);
            let body = PutBody { key: key.clone(), value: value.clone(), expect, expect_revision, lease };
            encode(kind::PUT, &body)
        }
        Command::Delete { key, expect } => {
            let (expect, expect_revision) = expect_to_wire(*expect);
            encode(kind::DELETE, &DeleteBody { key: key.clone(), expect, expect_revision })
        }
        Command::Operate { key, operations, expect } => operate::encode_command(key, operations, *expect),
        Command::Txn(txn) => encode_parts(kind::TXN, |data| txn::codec::encode_txn(txn, data)),
        &Command::Compact { revision, shard } => encode(kind::COMPACT, &CompactBody { revision, shard }),
        &Command::CompactBefore { revision, shard } => {
            encode(kind::COMPACT_BEFORE, &CompactBody { revision, shard })
        }
        &Command::Reclaim { events_max } => encode(kind::RECLAIM, &ReclaimBody { events_max }),
        Command::Program(entry) => encode_parts(kind::PROGRAM, |data| program::codec::encode(entry, data)),
        Command::ReclaimPages { pages_max } => encode(kind::RECLAIM_PAGES, pages_max),
        Command::Stream(command) => streams::encode(kind::STREAM, command),
        Command::StreamTxn { txn, streams } => streams::encode_txn(txn, streams),
        Command::Lease(command) => lease::encode_command(command),
        Command::Step { shard, step } => streams::encode(kind::STEP, &(step, shard)),
        Command::Rewind(rewind) => encode(kind::REWIND, rewind),
        Command::Provisional(command) => provisional::encode_command(command),
        Command::Restore { shard, restore } => {
            encode_parts(kind::RESTORE, |data| restore::codec::encode(*shard, restore, data))
        }
    }
}

/// Decodes what [`encode_command`] wrote. Limits are not checked: see [`Command::validate`].
pub fn decode_command(data: &[u8]) -> Result<Command, DecodeError> {
    let (kind, body) = open(COMMAND, data)?;
    match kind {
        kind::PUT => {
            let body: PutBody = strict(COMMAND, body)?;
            let expect = expect(body.expect, body.expect_revision)?;
            let lease = (body.lease > 0).then_some(LeaseId(body.lease));
            Ok(Command::Put { key: body.key, value: body.value, expect, lease })
        }
        kind::DELETE => {
            let body: DeleteBody = strict(COMMAND, body)?;
            let expect = expect(body.expect, body.expect_revision)?;
            Ok(Command::Delete { key: body.key, expect })
        }
        kind::OPERATE => operate::decode_command(COMMAND, body),
        kind::TXN => Ok(Command::Txn(txn::codec::decode_txn(COMMAND, body)?)),
        kind::COMPACT => {
            let CompactBody { revision, shard } = strict(COMMAND, body)?;
            Ok(Command::Compact { revision, shard })
        }
        kind::COMPACT_BEFORE => {
            let CompactBody { revision, shard } = strict(COMMAND, body)?;
            Ok(Command::CompactBefore { revision, shard })
        }
        kind::RECLAIM => {
            let ReclaimBody { events_max } = strict(COMMAND, body)?;
            Ok(Command::Reclaim { events_max })
        }
        kind::PROGRAM => program::codec::decode(body).map(Command::Program),
        kind::RECLAIM_PAGES => Ok(Command::ReclaimPages { pages_max: strict(COMMAND, body)? }),
        kind::STREAM => streams::decode(COMMAND, body).map(Command::Stream),
        kind::STREAM_TXN => streams::decode_txn(body),
        kind::STEP => streams::decode(COMMAND, body).map(|(step, shard)| Command::Step { shard, step }),
        kind::REWIND => strict(COMMAND, body).map(Command::Rewind),
        kind::PROVISIONAL => provisional::decode_command(body).map(Command::Provisional),
        kind::RESTORE => {
            let (shard, restore) = restore::codec::decode(COMMAND, body)?;
            Ok(Command::Restore { shard, restore })
        }
        kind => match lease::decode_command(kind, body) {
            Some(command) => Ok(Command::Lease(command?)),
            None => Err(DecodeError::Kind { what: COMMAND, kind }),
        },
    }
}

/// Encodes a query that is forwarded to the leader.
pub fn encode_query(query: &Query) -> Vec<u8> {
    match query {
        Query::Get { key } => encode(kind::GET, &GetBody { key: key.clone() }),
        Query::Range { range, limit, keys_only, descending } => {
            let (start, end) = (range.start.clone(), range.end.clone());
            let body =
                RangeBody { start, end, limit: *limit, keys_only: *keys_only, descending: *descending };
            encode(kind::RANGE, &body)
        }
        Query::Count { range, limit } => {
            let (start, end) = (range.start.clone(), range.end.clone());
            encode(kind::COUNT, &CountBody { start, end, limit: *limit })
        }
        Query::Value { key, part } => operate::encode_query(key, part),
        Query::Txn(txn) => encode_parts(kind::QUERY_TXN, |data| txn::codec::encode_txn(txn, data)),
        Query::At { revision, query } => {
            encode(kind::AT, &AtBody { revision: *revision, query: encode_query(query) })
        }
        Query::Stream(query) => streams::encode(kind::QUERY_STREAM, query),
        Query::Lease(query) => lease::encode_query(query),
        Query::Rewind(query) => rewind::codec::encode_query(query),
    }
}

/// Decodes what [`encode_query`] wrote. Limits are not checked: see [`Query::validate`].
pub fn decode_query(data: &[u8]) -> Result<Query, DecodeError> {
    let (kind, body) = open(QUERY, data)?;
    match kind {
        kind::GET => {
            let body: GetBody = strict(QUERY, body)?;
            Ok(Query::Get { key: body.key })
        }
        kind::RANGE => {
            let body: RangeBody = strict(QUERY, body)?;
            let range = KeyRange { start: body.start, end: body.end };
            Ok(Query::Range {
                range,
                limit: body.limit,
                keys_only: body.keys_only,
                descending: body.descending,
            })
        }
        kind::COUNT => {
            let CountBody { start, end, limit } = strict(QUERY, body)?;
            Ok(Query::Count { range: KeyRange { start, end }, limit })
        }
        kind::QUERY_STREAM => streams::decode(QUERY, body).map(Query::Stream),
        kind::VALUE => operate::decode_query(QUERY, body),
        kind::REWIND_TIME | kind::REWIND_DIFFERENCES => {
            rewind::codec::decode_query(kind, body).map(Query::Rewind)
        }
        kind::QUERY_TXN => Ok(Query::Txn(txn::codec::decode_txn(QUERY, body)?)),
        kind::AT => {
            let AtBody { revision, query } = strict(QUERY, body)?;
            // The kind is checked before decoding, so that deep nesting cannot exhaust the stack.
            match open(QUERY, &query)? {
                (kind::GET | kind::RANGE | kind::COUNT, _) => {
                    Ok(Query::At { revision, query: Box::new(decode_query(&query)?) })
                }
                (kind, _) => Err(DecodeError::Kind { what: QUERY, kind }),
            }
        }
        kind => match lease::decode_query(kind, body) {
            Some(query) => Ok(Query::Lease(query?)),
            None => Err(DecodeError::Kind { what: QUERY, kind }),
        },
    }
}

/// Encodes the outcome of a command.
pub fn encode_outcome(outcome: &Outcome) -> Vec<u8> {
    match outcome {
        &Outcome::Put { revision, create_revision, version } => {
            let body = PutOutcomeBody { revision, create_revision, version };
            encode(kind::OUTCOME_PUT, &body)
        }
        &Outcome::Deleted { revision, existed } => {
            encode(kind::OUTCOME_DELETED, &DeletedOutcomeBody { revision, existed })
        }
        &Outcome::Conflict { revision, current } => {
            encode(kind::OUTCOME_CONFLICT, &ConflictOutcomeBody { revision, current })
        }
        &Outcome::OverQuota { revision, bytes, quota_bytes } => {
            encode(kind::OUTCOME_OVER_QUOTA, &OverQuotaOutcomeBody { revision, bytes, quota_bytes })
        }
        Outcome::Operated { revision, create_revision, version, answers } => {
            operate::encode_operated([*revision, *create_revision, *version], answers)
        }
        Outcome::OperateRefused { revision, refusal } => operate::encode_refused(*revision, refusal),
        Outcome::Txn(outcome) => {
            encode_parts(kind::OUTCOME_TXN, |data| txn::codec::encode_outcome(outcome, data))
        }
        &Outcome::Compacted { revision, floor, ahead, already } => {
            encode(kind::OUTCOME_COMPACTED, &CompactedBody { revision, floor, ahead, already })
        }
        &Outcome::Reclaimed { revision, events, done } => {
            encode(kind::OUTCOME_RECLAIMED, &ReclaimedBody { revision, events, done })
        }
        Outcome::Stream { revision, result } => streams::encode(kind::OUTCOME_STREAM, &(revision, result)),
        Outcome::StreamTxn { txn, appended } => streams::encode_txn_outcome(txn, appended),
        Outcome::Lease(outcome) => lease::encode_outcome(outcome),
        Outcome::Across { txn, appended, mod_revisions } => streams::encode(
            kind::OUTCOME_ACROSS,
            &(streams::encode_keys_outcome(txn), appended, mod_revisions),
        ),
        Outcome::Step { revision, outcome } => streams::encode(kind::OUTCOME_STEP, &(revision, outcome)),
        &Outcome::Fenced { revision, current } => {
            encode(kind::OUTCOME_FENCED, &FencedOutcomeBody { revision, current })
        }
        Outcome::Provisional { revision, outcome } => provisional::encode_outcome(*revision, outcome),
        &Outcome::Restored { revision } => {
            encode(kind::OUTCOME_RESTORED, &DeletedOutcomeBody { revision, existed: false })
        }
    }
}

/// Decodes what [`encode_outcome`] wrote.
pub fn decode_outcome(data: &[u8]) -> Result<Outcome, DecodeError> {
    let (kind, body) = open(OUTCOME, data)?;
    match kind {
        kind::OUTCOME_PUT => {
            let PutOutcomeBody { revision, create_revision, version } = lenient(OUTCOME, body)?;
            Ok(Outcome::Put { revision, create_revision, version })
        }
        kind::OUTCOME_DELETED => {
            let DeletedOutcomeBody { revision, existed } = lenient(OUTCOME, body)?;
            Ok(Outcome::Deleted { revision, existed })
        }
        kind::OUTCOME_CONFLICT => {
            let ConflictOutcomeBody { revision, current } = lenient(OUTCOME, body)?;
            Ok(Outcome::Conflict { revision, current })
        }
        kind::OUTCOME_OVER_QUOTA => {
            let OverQuotaOutcomeBody { revision, bytes, quota_bytes } = lenient(OUTCOME, body)?;
            Ok(Outcome::OverQuota { revision, bytes, quota_bytes })
        }
        kind::OUTCOME_OPERATED => operate::decode_operated(OUTCOME, body),
        kind::OUTCOME_OPERATE_REFUSED => operate::decode_refused(OUTCOME, body),
        kind::OUTCOME_TXN => Ok(Outcome::Txn(txn::codec::decode_outcome(OUTCOME, body)?)),
        kind::OUTCOME_COMPACTED => {
            let CompactedBody { revision, floor, ahead, already } = lenient(OUTCOME, body)?;
            Ok(Outcome::Compacted { revision, floor, ahead, already })
        }
        kind::OUTCOME_RECLAIMED => {
            let ReclaimedBody { revision, events, done } = lenient(OUTCOME, body)?;
            Ok(Outcome::Reclaimed { revision, events, done })
        }
        kind::OUTCOME_FENCED => {
            let FencedOutcomeBody { revision, current } = lenient(OUTCOME, body)?;
            Ok(Outcome::Fenced { revision, current })
        }
        kind::OUTCOME_STREAM => {
            streams::decode(OUTCOME, body).map(|(revision, result)| Outcome::Stream { revision, result })
        }
        kind::OUTCOME_STREAM_TXN => streams::decode_txn_outcome(body),
        kind::OUTCOME_ACROSS => {
            let (keys, appended, mod_revisions): (bytes::Bytes, _, _) = streams::decode(OUTCOME, body)?;
            Ok(Outcome::Across { txn: txn::codec::decode_outcome(OUTCOME, &keys)?, appended, mod_revisions })
        }
        kind::OUTCOME_STEP => {
            streams::decode(OUTCOME, body).map(|(revision, outcome)| Outcome::Step { revision, outcome })
        }
        kind::OUTCOME_PROVISIONAL => provisional::decode_outcome(body),
        kind::OUTCOME_RESTORED => {
            let DeletedOutcomeBody { revision, .. } = lenient(OUTCOME, body)?;
            Ok(Outcome::Restored { revision })
        }
        kind => match lease::decode_outcome(kind, body) {
            Some(outcome) => Ok(Outcome::Lease(outcome?)),
            None => Err(DecodeError::Kind { what: OUTCOME, kind }),
        },
    }
}

/// Encodes a response. A page has at most [`RANGE_ITEMS_MAX`] items; [`decode_answer`] rejects larger ones.
pub fn encode_answer(answer: &QueryAnswer) -> Vec<u8> {
    match answer {
        QueryAnswer::Get { revision, row } => {
            let row = row.as_ref().map(RowBody::from);
            encode(kind::ANSWER_GET, &GetAnswerBody { revision: *revision, row })
        }
        QueryAnswer::Range { revision, items, next } => {
            let head = RangeAnswerBody { revision: *revision, next: next.clone() };
            let mut data = vec![FORMAT_VERSION, kind::ANSWER_RANGE];
            data.extend_from_slice(&head.encode_length_delimited_to_vec());
            for item in items {
                data.extend_from_slice(&ItemBody::from(item).encode_length_delimited_to_vec());
            }
            data
        }
        QueryAnswer::Count { revision, count, next } => {
            let (revision, count, next) = (*revision, *count, next.clone());
            encode(kind::ANSWER_COUNT, &CountAnswerBody { revision, count, next })
        }
        QueryAnswer::Value { revision, row } => operate::encode_answer(*revision, row.as_ref()),
        QueryAnswer::Txn(outcome) => {
            encode_parts(kind::ANSWER_TXN, |data| txn::codec::encode_outcome(outcome, data))
        }
        &QueryAnswer::NotReadable(NotReadable { asked, revision, floor }) => {
            encode(kind::ANSWER_NOT_READABLE, &NotReadableBody { revision, floor, asked })
        }
        QueryAnswer::Stream { revision, result } => streams::encode(kind::ANSWER_STREAM, &(revision, result)),
        QueryAnswer::Lease(answer) => lease::encode_answer(answer),
        QueryAnswer::Rewind(answer) => rewind::codec::encode_answer(answer),
    }
}

/// Decodes what [`encode_answer`] wrote.
pub fn decode_answer(data: &[u8]) -> Result<QueryAnswer, DecodeError> {
    let (kind, body) = open(ANSWER, data)?;
    match kind {
        kind::ANSWER_GET => {
            let GetAnswerBody { revision, row } = lenient(ANSWER, body)?;
            Ok(QueryAnswer::Get { revision, row: row.map(Into::into) })
        }
        kind::ANSWER_RANGE => decode_page(body),
        kind::ANSWER_COUNT => {
            let CountAnswerBody { revision, count, next } = lenient(ANSWER, body)?;
            Ok(QueryAnswer::Count { revision, count, next })
        }
        kind::ANSWER_STREAM => {
            streams::decode(ANSWER, body).map(|(revision, result)| QueryAnswer::Stream { revision, result })
        }
        kind::ANSWER_VALUE => operate::decode_answer(ANSWER, body),
        kind::ANSWER_REWIND_TIME | kind::ANSWER_REWIND_DIFFERENCES => {
            rewind::codec::decode_answer(kind, body).map(QueryAnswer::Rewind)
        }
        kind::ANSWER_TXN => Ok(QueryAnswer::Txn(txn::codec::decode_outcome(ANSWER, body)?)),
        kind::ANSWER_NOT_READABLE => {
            let NotReadableBody { revision, floor, asked } = lenient(ANSWER, body)?;
            Ok(QueryAnswer::NotReadable(NotReadable { asked, revision, floor }))
        }
        kind => match lease::decode_answer(kind, body) {
            Some(answer) => Ok(QueryAnswer::Lease(answer?)),
            None => Err(DecodeError::Kind { what: ANSWER, kind }),
        },
    }
}

/// Decodes a page item by item, so that many empty items in few bytes cannot take much memory.
fn decode_page(mut body: &[u8]) -> Result<QueryAnswer, DecodeError> {
    let malformed = |reason: String| DecodeError::Malformed { what: ANSWER, reason };
    let head =
        RangeAnswerBody::decode_length_delimited(&mut body).map_err(|error| malformed(error.to_string()))?;
    let mut items = Vec::new();
    while !body.is_empty() {
        if items.len() == RANGE_ITEMS_MAX as usize {
            return Err(malformed(format!("a page of more than {RANGE_ITEMS_MAX} items")));
        }
        let item =
            ItemBody::decode_length_delimited(&mut body).map_err(|error| malformed(error.to_string()))?;
        items.push(item.into_item().ok_or_else(|| malformed("an item without a row".to_owned()))?);
    }
    Ok(QueryAnswer::Range { revision: head.revision, items, next: head.next })
}

pub(crate) fn encode(kind: u8, body: &impl Message) -> Vec<u8> {
    let mut data = Vec::with_capacity(2 + body.encoded_len());
    data.extend_from_slice(&[FORMAT_VERSION, kind]);
    body.encode_raw(&mut data);
    data
}

fn encode_parts(kind: u8, append: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    let mut data = vec![FORMAT_VERSION, kind];
    append(&mut data);
    data
}

/// Checks the version, and returns the kind and the body.
pub(crate) fn open<'a>(what: &'static str, data: &'a [u8]) -> Result<(u8, &'a [u8]), DecodeError> {
    match data {
        [FORMAT_VERSION, kind, body @ ..] => Ok((*kind, body)),
        [version, _, ..] => Err(DecodeError::Version { what, version: *version }),
        _ => Err(DecodeError::TooShort { what, bytes: data.len() }),
    }
}

pub(crate) fn lenient<M: Message + Default>(what: &'static str, body: &[u8]) -> Result<M, DecodeError> {
    M::decode(body).map_err(|error| DecodeError::Malformed { what, reason: error.to_string() })
}

/// Decodes a body and rejects unknown fields. An unknown or repeated field, and a number or default in a longer
/// form than necessary, all give a message whose own encoding is shorter than the input. So comparing the lengths
/// suffices.
pub(crate) fn strict<M: Message + Default>(what: &'static str, body: &[u8]) -> Result<M, DecodeError> {
    let message: M = lenient(what, body)?;
    if message.encoded_len() != body.len() {
        return Err(DecodeError::NotCanonical { what });
    }
    Ok(message)
}

fn expect(kind: i32, revision: u64) -> Result<Expect, DecodeError> {
    expect_from_wire(kind, revision).ok_or_else(|| DecodeError::Malformed {
        what: COMMAND,
        reason: format!("no condition has number {kind} and revision {revision}"),
    })
}
