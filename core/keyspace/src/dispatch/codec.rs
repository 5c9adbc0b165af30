//! Encoding of commands, queries and their responses. The layout is in `core/keyspace/FORMAT.md`.
//!
//! Requests are decoded strictly, since every replica must read a stored command alike. Unknown fields of responses are
//! ignored.

use super::command::Command;
use super::query::{Query, QueryAnswer};
use crate::composite::{commit::step, provisional::codec as provisional};
use crate::features::{lease, operate, program, restore, rewind, streams, txn};
use crate::keys::codec::{
    AtBody, CompactBody, CountAnswerBody, CountBody, DeleteBody, GetAnswerBody, GetBody, NotReadableBody,
    PutBody, RangeBody, ReclaimBody, decode_expect, decode_page, encode_delete, encode_page, encode_put,
    encode_range,
};
use crate::outcome::txn::NotReadable;
use crate::outcome::txn_codec::{decode_txn_outcome, encode_txn_outcome};
use crate::rows::encoding::{
    ANSWER, COMMAND, QUERY, decode_postcard, encode, encode_parts, encode_postcard, lease_from_wire, lenient,
    open, strict,
};
use crate::rows::{item::RowBody, range::KeyRange};

pub use crate::outcome::codec::{decode_outcome, encode_outcome};
pub use crate::rows::encoding::{DecodeError, FORMAT_VERSION};
pub use crate::rows::kind;

/// Encodes a command for the log.
pub fn encode_command(command: &Command) -> Vec<u8> {
    match command {
        Command::Put { key, value, expect, lease } => encode_put(key, value, *expect, *lease),
        Command::Delete { key, expect } => encode_delete(key, *expect),
        Command::Operate { key, operations, expect } => operate::encode_command(key, operations, *expect),
        Command::Txn(txn) => encode_parts(kind::TXN, |data| txn::encode_txn(txn, data)),
        &Command::Compact { revision, shard } => encode(kind::COMPACT, &CompactBody { revision, shard }),
        &Command::CompactBefore { revision, shard } => {
            encode(kind::COMPACT_BEFORE, &CompactBody { revision, shard })
        }
        &Command::Reclaim { events_max } => encode(kind::RECLAIM, &ReclaimBody { events_max }),
        Command::Program(entry) => encode_parts(kind::PROGRAM, |data| program::encode(entry, data)),
        Command::ReclaimPages { pages_max } => encode(kind::RECLAIM_PAGES, pages_max),
        Command::Stream(command) => encode_postcard(kind::STREAM, command),
        Command::StreamTxn { txn, streams } => streams::encode_txn(txn, streams),
        Command::Lease(command) => lease::encode_command(command),
        Command::Step { shard, step } => step::encode(step, *shard),
        Command::Rewind(rewind) => encode(kind::REWIND, rewind),
        Command::Provisional(command) => provisional::encode_command(command),
        Command::Restore { shard, restore } => {
            encode_parts(kind::RESTORE, |data| restore::encode(*shard, restore, data))
        }
    }
}

/// Decodes what [`encode_command`] wrote. Limits are not checked: see [`Command::validate`].
pub fn decode_command(data: &[u8]) -> Result<Command, DecodeError> {
    let (kind, body) = open(COMMAND, data)?;
    match kind {
        kind::PUT => {
            let PutBody { key, value, expect, expect_revision, lease } = strict(COMMAND, body)?;
            Ok(Command::Put {
                key,
                value,
                expect: decode_expect(expect, expect_revision)?,
                lease: lease_from_wire(lease),
            })
        }
        kind::DELETE => {
            let DeleteBody { key, expect, expect_revision } = strict(COMMAND, body)?;
            Ok(Command::Delete { key, expect: decode_expect(expect, expect_revision)? })
        }
        kind::OPERATE => operate::decode_command(COMMAND, body)
            .map(|(key, operations, expect)| Command::Operate { key, operations, expect }),
        kind::TXN => Ok(Command::Txn(txn::decode_txn(COMMAND, body)?)),
        kind::COMPACT => {
            let CompactBody { revision, shard } = strict(COMMAND, body)?;
            Ok(Command::Compact { revision, shard })
        }
        kind::COMPACT_BEFORE => {
            let CompactBody { revision, shard } = strict(COMMAND, body)?;
            Ok(Command::CompactBefore { revision, shard })
        }
        kind::RECLAIM => {
            strict(COMMAND, body).map(|ReclaimBody { events_max }| Command::Reclaim { events_max })
        }
        kind::PROGRAM => program::decode(body).map(Command::Program),
        kind::RECLAIM_PAGES => Ok(Command::ReclaimPages { pages_max: strict(COMMAND, body)? }),
        kind::STREAM => decode_postcard(COMMAND, body).map(Command::Stream),
        kind::STREAM_TXN => {
            streams::decode_txn(body).map(|(txn, streams)| Command::StreamTxn { txn, streams })
        }
        kind::STEP | kind::CONVOY_STEP => step::decode(kind, body),
        kind::REWIND => strict(COMMAND, body).map(Command::Rewind),
        kind::PROVISIONAL => provisional::decode_command(body).map(Command::Provisional),
        kind::RESTORE => {
            let (shard, restore) = restore::decode(COMMAND, body)?;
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
            encode_range(range, *limit, *keys_only, *descending)
        }
        Query::Count { range, limit } => {
            let KeyRange { start, end } = range.clone();
            encode(kind::COUNT, &CountBody { start, end, limit: *limit })
        }
        Query::Value { key, part } => operate::encode_query(key, part),
        Query::Txn(txn) => encode_parts(kind::QUERY_TXN, |data| txn::encode_txn(txn, data)),
        Query::At { revision, query } => {
            encode(kind::AT, &AtBody { revision: *revision, query: encode_query(query) })
        }
        Query::Stream(query) => encode_postcard(kind::QUERY_STREAM, query),
        Query::Lease(query) => lease::encode_query(query),
        Query::Rewind(query) => rewind::encode_query(query),
    }
}

/// Decodes what [`encode_query`] wrote. Limits are not checked: see [`Query::validate`].
pub fn decode_query(data: &[u8]) -> Result<Query, DecodeError> {
    let (kind, body) = open(QUERY, data)?;
    match kind {
        kind::GET => strict(QUERY, body).map(|GetBody { key }| Query::Get { key }),
        kind::RANGE => {
            let RangeBody { start, end, limit, keys_only, descending } = strict(QUERY, body)?;
            Ok(Query::Range { range: KeyRange { start, end }, limit, keys_only, descending })
        }
        kind::COUNT => {
            let CountBody { start, end, limit } = strict(QUERY, body)?;
            Ok(Query::Count { range: KeyRange { start, end }, limit })
        }
        kind::QUERY_STREAM => decode_postcard(QUERY, body).map(Query::Stream),
        kind::VALUE => operate::decode_query(QUERY, body).map(|(key, part)| Query::Value { key, part }),
        kind::REWIND_TIME | kind::REWIND_DIFFERENCES => rewind::decode_query(kind, body).map(Query::Rewind),
        kind::QUERY_TXN => Ok(Query::Txn(txn::decode_txn(QUERY, body)?)),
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

/// Encodes a response. A page has at most [`types::limits::RANGE_ITEMS_MAX`] items; [`decode_answer`] rejects larger
/// ones.
pub fn encode_answer(answer: &QueryAnswer) -> Vec<u8> {
    match answer {
        QueryAnswer::Get { revision, row } => {
            let row = row.as_ref().map(RowBody::from);
            encode(kind::ANSWER_GET, &GetAnswerBody { revision: *revision, row })
        }
        QueryAnswer::Range { revision, items, next } => encode_page(*revision, items, next.clone()),
        &QueryAnswer::Count { revision, count, ref next } => {
            encode(kind::ANSWER_COUNT, &CountAnswerBody { revision, count, next: next.clone() })
        }
        QueryAnswer::Value { revision, row } => operate::encode_answer(*revision, row.as_ref()),
        QueryAnswer::Txn(outcome) => encode_parts(kind::ANSWER_TXN, |data| encode_txn_outcome(outcome, data)),
        &QueryAnswer::NotReadable(NotReadable { asked, revision, floor }) => {
            encode(kind::ANSWER_NOT_READABLE, &NotReadableBody { revision, floor, asked })
        }
        QueryAnswer::Stream { revision, result } => encode_postcard(kind::ANSWER_STREAM, &(revision, result)),
        QueryAnswer::Lease(answer) => lease::encode_answer(answer),
        QueryAnswer::Rewind(answer) => rewind::encode_answer(answer),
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
        kind::ANSWER_RANGE => {
            decode_page(body).map(|(revision, (items, next))| QueryAnswer::Range { revision, items, next })
        }
        kind::ANSWER_COUNT => {
            let CountAnswerBody { revision, count, next } = lenient(ANSWER, body)?;
            Ok(QueryAnswer::Count { revision, count, next })
        }
        kind::ANSWER_STREAM => {
            decode_postcard(ANSWER, body).map(|(revision, result)| QueryAnswer::Stream { revision, result })
        }
        kind::ANSWER_VALUE => {
            operate::decode_answer(ANSWER, body).map(|(revision, row)| QueryAnswer::Value { revision, row })
        }
        kind::ANSWER_REWIND_TIME | kind::ANSWER_REWIND_DIFFERENCES => {
            rewind::decode_answer(kind, body).map(QueryAnswer::Rewind)
        }
        kind::ANSWER_TXN => Ok(QueryAnswer::Txn(decode_txn_outcome(ANSWER, body)?)),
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
