//! Encoding of outcomes. Idempotency records store it, so every later release must decode it.
//!
//! Field numbers are never reused; see `core/keyspace/FORMAT.md`.

use bytes::Bytes;
use prost::Message;
use values::{Answer, Refusal, codec};

use super::txn_codec::{decode_txn_outcome, encode_txn_outcome};
use super::{Outcome, lease, provisional_codec, txn::TxnOutcome};
use crate::rows::encoding::{
    DecodeError, OUTCOME, decode_postcard, encode, encode_parts, encode_postcard, lenient, open,
};
use crate::rows::kind;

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
            encode_operated([*revision, *create_revision, *version], answers)
        }
        Outcome::OperateRefused { revision, refusal } => encode_refused(*revision, refusal),
        Outcome::Txn(outcome) => encode_parts(kind::OUTCOME_TXN, |data| encode_txn_outcome(outcome, data)),
        &Outcome::Compacted { revision, floor, ahead, already } => {
            encode(kind::OUTCOME_COMPACTED, &CompactedBody { revision, floor, ahead, already })
        }
        &Outcome::Reclaimed { revision, events, done } => {
            encode(kind::OUTCOME_RECLAIMED, &ReclaimedBody { revision, events, done })
        }
        Outcome::Stream { revision, result } => encode_postcard(kind::OUTCOME_STREAM, &(revision, result)),
        Outcome::StreamTxn { txn, appended } => {
            encode_postcard(kind::OUTCOME_STREAM_TXN, &(encode_keys_outcome(txn), appended))
        }
        Outcome::Lease(outcome) => lease::encode_outcome(outcome),
        Outcome::Across { txn, appended, mod_revisions } => {
            encode_postcard(kind::OUTCOME_ACROSS, &(encode_keys_outcome(txn), appended, mod_revisions))
        }
        Outcome::Step { revision, outcome } => encode_postcard(kind::OUTCOME_STEP, &(revision, outcome)),
        &Outcome::Fenced { revision, current } => {
            encode(kind::OUTCOME_FENCED, &FencedOutcomeBody { revision, current })
        }
        Outcome::Provisional { revision, outcome } => provisional_codec::encode_outcome(*revision, outcome),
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
        kind::OUTCOME_OPERATED => decode_operated(OUTCOME, body),
        kind::OUTCOME_OPERATE_REFUSED => decode_refused(OUTCOME, body),
        kind::OUTCOME_TXN => Ok(Outcome::Txn(decode_txn_outcome(OUTCOME, body)?)),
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
            decode_postcard(OUTCOME, body).map(|(revision, result)| Outcome::Stream { revision, result })
        }
        kind::OUTCOME_STREAM_TXN => {
            let (keys, appended): (bytes::Bytes, _) = decode_postcard(OUTCOME, body)?;
            Ok(Outcome::StreamTxn { txn: decode_txn_outcome(OUTCOME, &keys)?, appended })
        }
        kind::OUTCOME_ACROSS => {
            let (keys, appended, mod_revisions): (bytes::Bytes, _, _) = decode_postcard(OUTCOME, body)?;
            Ok(Outcome::Across { txn: decode_txn_outcome(OUTCOME, &keys)?, appended, mod_revisions })
        }
        kind::OUTCOME_STEP => {
            decode_postcard(OUTCOME, body).map(|(revision, outcome)| Outcome::Step { revision, outcome })
        }
        kind::OUTCOME_PROVISIONAL => provisional_codec::decode_outcome(body),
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

fn encode_keys_outcome(txn: &TxnOutcome) -> Bytes {
    let mut keys = Vec::new();
    encode_txn_outcome(txn, &mut keys);
    keys.into()
}

fn encode_operated(numbers: [u64; 3], answers: &[Answer]) -> Vec<u8> {
    let [revision, create_revision, version] = numbers;
    let answers = codec::encode_answers(answers);
    encode(kind::OUTCOME_OPERATED, &OperatedBody { revision, create_revision, version, answers })
}

fn decode_operated(what: &'static str, body: &[u8]) -> Result<Outcome, DecodeError> {
    let OperatedBody { revision, create_revision, version, answers } = lenient(what, body)?;
    let answers = codec::decode_answers(&answers).map_err(|error| DecodeError::malformed(what, error))?;
    Ok(Outcome::Operated { revision, create_revision, version, answers })
}

fn encode_refused(revision: u64, refusal: &Refusal) -> Vec<u8> {
    let refusal = codec::encode_refusal(refusal);
    encode(kind::OUTCOME_OPERATE_REFUSED, &RefusedBody { revision, refusal })
}

fn decode_refused(what: &'static str, body: &[u8]) -> Result<Outcome, DecodeError> {
    let RefusedBody { revision, refusal } = lenient(what, body)?;
    let refusal = codec::decode_refusal(&refusal).map_err(|error| DecodeError::malformed(what, error))?;
    Ok(Outcome::OperateRefused { revision, refusal })
}

#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct PutOutcomeBody {
    #[prost(uint64, tag = "1")]
    pub revision: u64,
    #[prost(uint64, tag = "2")]
    pub create_revision: u64,
    #[prost(uint64, tag = "3")]
    pub version: u64,
}

#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct DeletedOutcomeBody {
    #[prost(uint64, tag = "1")]
    pub revision: u64,
    #[prost(bool, tag = "2")]
    pub existed: bool,
}

#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct ConflictOutcomeBody {
    #[prost(uint64, tag = "1")]
    pub revision: u64,
    #[prost(uint64, tag = "2")]
    pub current: u64,
}

#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct FencedOutcomeBody {
    #[prost(uint64, tag = "1")]
    pub revision: u64,
    #[prost(uint64, optional, tag = "2")]
    pub current: Option<u64>,
}

#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct OverQuotaOutcomeBody {
    #[prost(uint64, tag = "1")]
    pub revision: u64,
    #[prost(uint64, tag = "2")]
    pub bytes: u64,
    #[prost(uint64, tag = "3")]
    pub quota_bytes: u64,
}

#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct CompactedBody {
    #[prost(uint64, tag = "1")]
    pub revision: u64,
    #[prost(uint64, tag = "2")]
    pub floor: u64,
    #[prost(bool, tag = "3")]
    pub ahead: bool,
    #[prost(bool, tag = "4")]
    pub already: bool,
}

#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct ReclaimedBody {
    #[prost(uint64, tag = "1")]
    pub revision: u64,
    #[prost(uint64, tag = "2")]
    pub events: u64,
    #[prost(bool, tag = "3")]
    pub done: bool,
}

#[derive(Clone, PartialEq, Message)]
struct OperatedBody {
    #[prost(uint64, tag = "1")]
    revision: u64,
    #[prost(uint64, tag = "2")]
    create_revision: u64,
    #[prost(uint64, tag = "3")]
    version: u64,
    #[prost(bytes = "vec", tag = "4")]
    answers: Vec<u8>,
}

#[derive(Clone, PartialEq, Message)]
struct RefusedBody {
    #[prost(uint64, tag = "1")]
    revision: u64,
    #[prost(bytes = "vec", tag = "2")]
    refusal: Vec<u8>,
}
