//! Encoding of requests that are forwarded to a replica on another node, and of their replies.

use types::clock::VersionVector;
use values::{
    Kind,
    codec::{
        CodecError, Reader, Writer, decode_answers, decode_operations, decode_refusal, encode_answers,
        encode_operations, encode_refusal, encode_value, malformed,
    },
};

use crate::{
    listing::Span,
    record::{Change, read_key, read_value, read_vector, write_vector},
    requests::{Reply, Request, RequestError},
    superseded::SupersededRecord,
};

fn small(from: &mut Reader<'_>) -> Result<u32, CodecError> {
    u32::try_from(from.number()?).map_err(|_| malformed("a number of copies"))
}

fn size(from: &mut Reader<'_>) -> Result<usize, CodecError> {
    usize::try_from(from.number()?).map_err(|_| malformed("a count"))
}

fn write_span(to: &mut Writer, span: &Span) {
    to.bytes(&span.start);
    to.option(span.end.as_deref(), Writer::bytes);
}

fn read_span(from: &mut Reader<'_>) -> Result<Span, CodecError> {
    Ok(Span { start: from.bytes()?.to_vec(), end: from.option(|from| Ok(from.bytes()?.to_vec()))? })
}

impl Request {
    /// The bytes that [`Request::decode`] reads.
    pub fn encode(&self) -> Vec<u8> {
        let mut to = Writer::default();
        match self {
            Request::Change { key, change, copies, after } => {
                to.byte(1);
                to.bytes(key);
                let operations = match change {
                    Change::Operate(operations) => Some(encode_operations(operations)),
                    // Clients never send `End` or `DropFloors`: only a replica makes these changes.
                    Change::Delete | Change::End | Change::DropFloors { .. } => None,
                };
                to.option(operations, |to, operations| to.bytes(&operations));
                to.number((*copies).into());
                write_vector(&mut to, after);
            }
            Request::Read { key, copies, age_ms_max, after } => {
                to.byte(2);
                to.bytes(key);
                to.number((*copies).into());
                to.option(*age_ms_max, Writer::number);
                write_vector(&mut to, after);
            }
            // Forwarded as a plain read, so the other node returns the whole value.
            Request::ReadPart { key, after, .. } => {
                to.byte(2);
                to.bytes(key);
                to.number(1);
                to.option(None, Writer::number);
                write_vector(&mut to, after);
            }
            Request::List { span, keys_max, causal, descending, after } => {
                to.byte(if *descending { 7 } else { 3 });
                write_span(&mut to, span);
                to.number(*keys_max as u64);
                to.flag(*causal);
                write_vector(&mut to, after);
            }
            Request::Count { span, keys_max, after } => {
                to.byte(4);
                write_span(&mut to, span);
                to.number(*keys_max);
                write_vector(&mut to, after);
            }
            Request::Spread { after, copies } => {
                to.byte(5);
                write_vector(&mut to, after);
                to.number((*copies).into());
            }
            Request::Relist { writes, after } => {
                to.byte(6);
                to.list(writes.iter(), |to, write| to.bytes(&write.encode()));
                write_vector(&mut to, after);
            }
        }
        to.0
    }

    /// Decodes the output of [`Request::encode`].
    ///
    /// # Errors
    /// When the bytes are not a request.
    pub fn decode(data: &[u8]) -> Result<Request, CodecError> {
        let mut from = Reader(data);
        let request = match from.byte()? {
            1 => {
                let key = read_key(&mut from)?;
                let operations = from.option(|from| decode_operations(from.bytes()?))?;
                let change = operations.map_or(Change::Delete, Change::Operate);
                Request::Change { key, change, copies: small(&mut from)?, after: read_vector(&mut from)? }
            }
            2 => Request::Read {
                key: read_key(&mut from)?,
                copies: small(&mut from)?,
                age_ms_max: from.option(Reader::number)?,
                after: read_vector(&mut from)?,
            },
            kind @ (3 | 7) => Request::List {
                descending: kind == 7,
                span: read_span(&mut from)?,
                keys_max: size(&mut from)?,
                causal: from.flag()?,
                after: read_vector(&mut from)?,
            },
            4 => Request::Count {
                span: read_span(&mut from)?,
                keys_max: from.number()?,
                after: read_vector(&mut from)?,
            },
            5 => Request::Spread { after: read_vector(&mut from)?, copies: small(&mut from)? },
            6 => Request::Relist {
                writes: from.list(|from| SupersededRecord::decode(from.bytes()?))?,
                after: read_vector(&mut from)?,
            },
            _ => return Err(malformed("the kind of request")),
        };
        from.end()?;
        Ok(request)
    }
}

/// The bytes that [`decode_reply`] reads.
pub fn encode_reply(result: &Result<Reply, RequestError>) -> Vec<u8> {
    let mut to = Writer::default();
    let seen = |to: &mut Writer, number: u8, context: &VersionVector| {
        to.byte(number);
        write_vector(to, context);
    };
    match result {
        Ok(Reply::Changed { answers, changed, copies, context }) => {
            seen(&mut to, 1, context);
            to.bytes(&encode_answers(answers));
            to.flag(*changed);
            to.number((*copies).into());
        }
        Ok(Reply::Value { value, copies, age_ms, context }) => {
            seen(&mut to, 2, context);
            to.option(value.as_ref(), |to, value| to.bytes(&encode_value(value)));
            to.number((*copies).into());
            to.option(*age_ms, Writer::number);
        }
        Ok(Reply::Listed { items, next, context }) => {
            seen(&mut to, 3, context);
            to.list(items.iter(), |to, (key, value)| {
                to.bytes(key);
                to.bytes(&encode_value(value));
            });
            to.option(next.as_deref(), Writer::bytes);
        }
        Ok(Reply::Counted { count, next, context }) => {
            seen(&mut to, 4, context);
            to.number(*count);
            to.option(next.as_deref(), Writer::bytes);
        }
        Ok(Reply::Spread { copies }) => {
            to.byte(5);
            to.number((*copies).into());
        }
        Err(RequestError::Operation(refusal)) => {
            to.byte(6);
            to.bytes(&encode_refusal(refusal));
        }
        Err(RequestError::Behind { seen: at }) => seen(&mut to, 7, at),
        Err(RequestError::FewCopies { copies, asked }) => {
            to.byte(8);
            to.number((*copies).into());
            to.number((*asked).into());
        }
        Err(RequestError::Old { asked_ms }) => {
            to.byte(9);
            to.number(*asked_ms);
        }
        Err(RequestError::FewAnswers { copies, asked }) => {
            to.byte(10);
            to.number((*copies).into());
            to.number((*asked).into());
        }
        Err(RequestError::LogSlow) => to.byte(11),
        Err(RequestError::Overloaded { waiting }) => {
            to.byte(12);
            to.number(*waiting as u64);
        }
        Err(RequestError::Ahead) => to.byte(13),
    }
    to.0
}

/// Decodes the output of [`encode_reply`], for a keyspace with this kind of values.
///
/// # Errors
/// When the bytes are not a reply.
pub fn decode_reply(data: &[u8], kind: Kind) -> Result<Result<Reply, RequestError>, CodecError> {
    let mut from = Reader(data);
    let next = |from: &mut Reader<'_>| from.option(|from| Ok(from.bytes()?.to_vec()));
    let result = match from.byte()? {
        1 => {
            let context = read_vector(&mut from)?;
            let (answers, changed) = (decode_answers(from.bytes()?)?, from.flag()?);
            Ok(Reply::Changed { answers, changed, copies: small(&mut from)?, context })
        }
        2 => {
            let context = read_vector(&mut from)?;
            let (value, copies) = (from.option(|from| read_value(from, kind))?, small(&mut from)?);
            Ok(Reply::Value { value, copies, age_ms: from.option(Reader::number)?, context })
        }
        3 => {
            let context = read_vector(&mut from)?;
            let items = from.list(|from| Ok((read_key(from)?, read_value(from, kind)?)))?;
            Ok(Reply::Listed { items, next: next(&mut from)?, context })
        }
        4 => {
            let context = read_vector(&mut from)?;
            Ok(Reply::Counted { count: from.number()?, next: next(&mut from)?, context })
        }
        5 => Ok(Reply::Spread { copies: small(&mut from)? }),
        6 => Err(RequestError::Operation(decode_refusal(from.bytes()?)?)),
        7 => Err(RequestError::Behind { seen: read_vector(&mut from)? }),
        8 => Err(RequestError::FewCopies { copies: small(&mut from)?, asked: small(&mut from)? }),
        9 => Err(RequestError::Old { asked_ms: from.number()? }),
        10 => Err(RequestError::FewAnswers { copies: small(&mut from)?, asked: small(&mut from)? }),
        11 => Err(RequestError::LogSlow),
        12 => Err(RequestError::Overloaded { waiting: size(&mut from)? }),
        13 => Err(RequestError::Ahead),
        _ => return Err(malformed("the kind of answer")),
    };
    from.end()?;
    Ok(result)
}

#[cfg(test)]
mod tests {
    use types::clock::Dot;
    use values::{Answer, Operation, Refusal, Value};

    use super::*;

    #[test]
    fn requests_and_answers_have_one_spelling() {
        let mut seen = VersionVector::default();
        seen.add(Dot { actor: 1 << 40, counter: 7 }).unwrap();
        let (key, after, context) = (b"a key".to_vec(), seen.clone(), seen.clone());
        let span = Span { start: b"a".to_vec(), end: Some(b"b".to_vec()) };
        let change = Change::Operate(vec![Operation::Add { by: -5 }]);
        let requests = [
            Request::Change { key: key.clone(), change, copies: 2, after: after.clone() },
            Request::Change { key: key.clone(), change: Change::Delete, copies: 1, after: after.clone() },
            Request::Read { key: key.clone(), copies: 3, age_ms_max: Some(5_000), after: after.clone() },
            Request::List {
                span: span.clone(),
                keys_max: 9,
                causal: true,
                descending: false,
                after: after.clone(),
            },
            Request::List {
                span: span.clone(),
                keys_max: 9,
                causal: true,
                descending: true,
                after: after.clone(),
            },
            Request::Count { span, keys_max: u64::MAX, after: after.clone() },
            Request::Spread { after, copies: 3 },
        ];
        for request in requests {
            let encoded = request.encode();
            assert_eq!(Request::decode(&encoded), Ok(request));
            assert!(Request::decode(&encoded[..encoded.len() - 1]).is_err());
        }
        let value = Value::new(Kind::Counter);
        let result = [
            Ok(Reply::Changed {
                answers: vec![Answer::Count { value: 4 }],
                changed: true,
                copies: 2,
                context: context.clone(),
            }),
            Ok(Reply::Value {
                value: Some(value.clone()),
                copies: 1,
                age_ms: Some(20),
                context: context.clone(),
            }),
            Ok(Reply::Listed {
                items: vec![(key.clone(), value)],
                next: Some(key.clone()),
                context: context.clone(),
            }),
            Ok(Reply::Counted { count: 12, next: None, context }),
            Ok(Reply::Spread { copies: 3 }),
            Err(RequestError::Operation(Refusal::TooManySiblings)),
            Err(RequestError::Behind { seen }),
            Err(RequestError::FewCopies { copies: 1, asked: 2 }),
            Err(RequestError::Old { asked_ms: 5 }),
            Err(RequestError::FewAnswers { copies: 1, asked: 3 }),
            Err(RequestError::LogSlow),
            Err(RequestError::Overloaded { waiting: 16_384 }),
            Err(RequestError::Ahead),
        ];
        for result in result {
            let encoded = encode_reply(&result);
            assert_eq!(decode_reply(&encoded, Kind::Counter), Ok(result));
            assert!(decode_reply(&encoded[..encoded.len() - 1], Kind::Counter).is_err());
        }
    }
}
