//! Encoding of reads of a value, and of their results.

use super::{
    CodecError,
    bytes::{Reader, Writer},
    kind_number, kind_of_number, malformed,
    operations::read_score,
    values::{decode_value, encode_value},
};
use crate::read::{Part, ReadResult};

/// Encodes the requested part.
pub fn encode_part(part: &Part) -> Vec<u8> {
    let mut to = Writer::default();
    match part {
        Part::Whole => to.byte(1),
        Part::Member { member } => {
            to.byte(2);
            to.bytes(member);
        }
        Part::Members { start, limit } => {
            to.byte(3);
            to.bytes(start);
            to.number((*limit).into());
        }
        Part::Field { field } => {
            to.byte(4);
            to.bytes(field);
        }
        Part::Scores { min, max, skip, limit, descending } => {
            to.byte(5);
            for bound in [min, max] {
                to.option(*bound, |to, bound| to.fixed(bound.to_bits()));
            }
            to.number(*skip);
            to.number((*limit).into());
            to.flag(*descending);
        }
        Part::Expiry => to.byte(6),
    }
    to.0
}

/// Decodes a part that [`encode_part`] wrote.
///
/// # Errors
/// If the bytes are anything else.
pub fn decode_part(data: &[u8]) -> Result<Part, CodecError> {
    let mut from = Reader(data);
    let limit = |from: &mut Reader<'_>| u32::try_from(from.number()?).map_err(|_| malformed("a limit"));
    let part = match from.byte()? {
        1 => Part::Whole,
        2 => Part::Member { member: from.bytes()?.to_vec() },
        3 => Part::Members { start: from.bytes()?.to_vec(), limit: limit(&mut from)? },
        4 => Part::Field { field: from.bytes()?.to_vec() },
        5 => Part::Scores {
            min: from.option(read_score)?,
            max: from.option(read_score)?,
            skip: from.number()?,
            limit: limit(&mut from)?,
            descending: from.flag()?,
        },
        6 => Part::Expiry,
        _ => return Err(malformed("a part")),
    };
    from.end()?;
    Ok(part)
}

/// Encodes the result of a read.
pub fn encode_shown(shown: &ReadResult) -> Vec<u8> {
    let mut to = Writer::default();
    match shown {
        ReadResult::Value(value) => {
            to.byte(1);
            to.bytes(&encode_value(value));
        }
        ReadResult::Member { present, score, rank } => {
            to.byte(2);
            to.flag(*present);
            to.option(*score, |to, score| to.fixed(score.to_bits()));
            to.option(*rank, Writer::number);
        }
        ReadResult::Members { members, total, next } => {
            to.byte(3);
            to.list(members.iter(), |to, member| to.bytes(member));
            to.number(*total);
            to.option(next.as_deref(), Writer::bytes);
        }
        ReadResult::Scores { scores, total, next } => {
            to.byte(4);
            to.list(scores.iter(), |to, (member, score)| {
                to.bytes(member);
                to.fixed(score.to_bits());
            });
            to.number(*total);
            to.option(*next, Writer::number);
        }
        ReadResult::NotOf { kind } => {
            to.byte(5);
            to.byte(kind_number(*kind));
        }
        ReadResult::Expiry { at_ms } => {
            to.byte(6);
            to.option(*at_ms, Writer::number);
        }
    }
    to.0
}

/// Decodes a result that [`encode_shown`] wrote.
///
/// # Errors
/// If the bytes are anything else.
pub fn decode_shown(data: &[u8]) -> Result<ReadResult, CodecError> {
    let mut from = Reader(data);
    let shown = match from.byte()? {
        1 => ReadResult::Value(decode_value(from.bytes()?)?),
        2 => ReadResult::Member {
            present: from.flag()?,
            score: from.option(read_score)?,
            rank: from.option(Reader::number)?,
        },
        3 => ReadResult::Members {
            members: from.list(|from| Ok(from.bytes()?.to_vec()))?,
            total: from.number()?,
            next: from.option(|from| Ok(from.bytes()?.to_vec()))?,
        },
        4 => ReadResult::Scores {
            scores: from.list(|from| Ok((from.bytes()?.to_vec(), read_score(from)?)))?,
            total: from.number()?,
            next: from.option(Reader::number)?,
        },
        5 => ReadResult::NotOf { kind: kind_of_number(from.byte()?).ok_or(malformed("the kind of value"))? },
        6 => ReadResult::Expiry { at_ms: from.option(Reader::number)? },
        _ => return Err(malformed("what is shown")),
    };
    from.end()?;
    Ok(shown)
}
