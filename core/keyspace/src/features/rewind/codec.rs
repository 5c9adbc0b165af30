//! The encoding of the queries of a rewind. Field numbers are never reused; see `core/keyspace/FORMAT.md`.

use prost::Message;

use super::{RewindAnswer, RewindQuery};
use crate::rows::encoding::{ANSWER, DecodeError, QUERY, encode, lenient, strict};
use crate::rows::{kind, range::KeyRange};

#[derive(Clone, Copy, PartialEq, Message)]
struct TimeBody {
    #[prost(uint32, tag = "1")]
    shard: u32,
    #[prost(uint64, tag = "2")]
    at_ms: u64,
}

#[derive(Clone, PartialEq, Message)]
struct DifferencesBody {
    #[prost(uint32, tag = "1")]
    shard: u32,
    #[prost(uint64, tag = "2")]
    to: u64,
    #[prost(uint64, optional, tag = "3")]
    from: Option<u64>,
    #[prost(bytes = "vec", tag = "4")]
    start: Vec<u8>,
    #[prost(bytes = "vec", optional, tag = "5")]
    end: Option<Vec<u8>>,
    #[prost(bool, tag = "6")]
    restores_deadlines: bool,
}

pub(crate) fn encode_query(query: &RewindQuery) -> Vec<u8> {
    match query.clone() {
        RewindQuery::Time { shard, at_ms } => encode(kind::REWIND_TIME, &TimeBody { shard, at_ms }),
        RewindQuery::Differences { shard, to, from, range: KeyRange { start, end }, restores_deadlines } => {
            encode(
                kind::REWIND_DIFFERENCES,
                &DifferencesBody { shard, to, from, start, end, restores_deadlines },
            )
        }
    }
}

/// Decodes the body of one of the two kinds of queries.
pub(crate) fn decode_query(kind: u8, body: &[u8]) -> Result<RewindQuery, DecodeError> {
    if kind == kind::REWIND_TIME {
        let TimeBody { shard, at_ms } = strict(QUERY, body)?;
        return Ok(RewindQuery::Time { shard, at_ms });
    }
    let DifferencesBody { shard, to, from, start, end, restores_deadlines } = strict(QUERY, body)?;
    Ok(RewindQuery::Differences { shard, to, from, range: KeyRange { start, end }, restores_deadlines })
}

pub(crate) fn encode_answer(answer: &RewindAnswer) -> Vec<u8> {
    match answer {
        RewindAnswer::Time(found) => encode(kind::ANSWER_REWIND_TIME, found),
        RewindAnswer::Differences(page) => encode(kind::ANSWER_REWIND_DIFFERENCES, page),
    }
}

/// Decodes the body of one of the two kinds of answers.
pub(crate) fn decode_answer(kind: u8, body: &[u8]) -> Result<RewindAnswer, DecodeError> {
    match kind {
        kind::ANSWER_REWIND_TIME => lenient(ANSWER, body).map(RewindAnswer::Time),
        _ => lenient(ANSWER, body).map(RewindAnswer::Differences),
    }
}
