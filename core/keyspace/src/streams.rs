//! Streams in a keyspace: their commands on the group's rows, and transactions over keys and streams.

use bytes::Bytes;
use serde::{Serialize, de::DeserializeOwned};
use storage::{GroupState, ReadRows, StoreError, WriteRows};
use stream::{Change, ChangeResult, Machine, RecordPosition, TxnEffects, TxnPart, Writes};
use types::{GroupId, phrases};

use crate::{
    DecodeError, Outcome, Txn, TxnOutcome,
    apply::Bounds,
    codec::{COMMAND, FORMAT_VERSION, OUTCOME, kind},
    commit::decisions_of_producer,
    records, txn,
};

/// Bytes that the length of a transaction's results adds to its encoded outcome.
const LENGTH_BYTES: usize = 4;

pub(crate) fn run(
    rows: &mut dyn WriteRows,
    group: GroupId,
    state: &mut GroupState,
    command: stream::Command,
    bounds: Bounds<'_>,
) -> Result<Outcome, StoreError> {
    let ending = if let Change::End { by, .. } = &command.change { Some(by.producer.id) } else { None };
    let is_held = |key: &[u8]| bounds.commits.is_some_and(|commits| commits.holds_key(key));
    let result = match begin(rows, group, bounds)?.with_holds(&is_held).run(command)? {
        Ok((changed, _)) if exceeds(&(state.revision, Ok::<_, ()>(&changed)), bounds) => {
            Err(stream::Refusal::Invalid(phrases::STREAM_RESULT_TOO_LONG.to_owned()))
        }
        Ok((mut changed, writes)) => {
            if let (ChangeResult::Producer(producer), 2..) = (&changed, bounds.sharding.shards) {
                let mut ended = writes.markers.clone();
                // A repetition waits for the same markers, and a new epoch for those of a timeout.
                if ended.is_empty() {
                    let decisions = decisions_of_producer(rows, group, ending.unwrap_or(producer.id))?;
                    ended.extend(decisions.into_iter().filter_map(|decision| decision.markers));
                }
                if !ended.is_empty() {
                    changed = ChangeResult::Unmarked(*producer, ended);
                }
            }
            bounds.markers.borrow_mut().extend(write(rows, group, state, writes)?);
            Ok(changed)
        }
        Err(refusal) => Err(refusal),
    };
    Ok(Outcome::Stream { revision: state.revision, result })
}

impl Outcome {
    /// The outcome of a batch of records, which has run as a transaction if it spanned shards.
    pub fn into_append(self) -> Outcome {
        match self {
            Outcome::StreamTxn { txn: TxnOutcome::Done { revision, .. }, appended } => {
                Outcome::Stream { revision, result: Ok(ChangeResult::Appended(appended)) }
            }
            outcome => outcome,
        }
    }
}

fn begin<'a>(rows: &'a dyn ReadRows, group: GroupId, bounds: Bounds<'_>) -> Result<Machine<'a>, StoreError> {
    let now = stream::by_shard_clock(bounds.now, bounds.clock_ms);
    let machine = Machine::begin(rows, group, bounds.position.term, now)?;
    machine.with_ids_from(bounds.ids_from).with_rules(bounds.stream_rules).with_shards(bounds.sharding.shards)
}

fn exceeds(outcome: &impl Serialize, bounds: Bounds<'_>) -> bool {
    bounds.outcome_bytes_max.is_some_and(|max| encode(kind::OUTCOME_STREAM, outcome).len() > max)
}

/// Runs a transaction over keys and streams. If either part is refused, neither has an effect.
pub(crate) fn transact(
    rows: &mut dyn WriteRows,
    group: GroupId,
    state: &mut GroupState,
    (Txn { compares, then, otherwise }, streams): (Txn, TxnPart),
    bounds: Bounds<'_>,
) -> Result<Outcome, StoreError> {
    let keys_hold =
        match txn::read(rows, group, &Txn { compares, ..Txn::default() }, bounds.sees_behind_heads)? {
            TxnOutcome::Done { succeeded, .. } => succeeded,
            txn => {
                let outdated = refuse_routes(rows, group, state, &streams, bounds)?;
                return Ok(outdated.unwrap_or(Outcome::StreamTxn { txn, appended: Vec::new() }));
            }
        };
    let machine = begin(rows, group, bounds)?;
    let transacted = if bounds.is_decided {
        let steps = if keys_hold { streams.then } else { streams.otherwise };
        Ok(TxnEffects { succeeded: keys_hold, ..machine.finish_part(steps)? })
    } else {
        machine.transact(streams, keys_hold)?
    };
    let TxnEffects { succeeded, appended, writes } = match transacted {
        Ok(transacted) => transacted,
        Err(refusal) => return Ok(Outcome::Stream { revision: state.revision, result: Err(refusal) }),
    };
    let own_bytes = stream::encoded_bytes(&appended) + LENGTH_BYTES;
    let bounds = Bounds {
        outcome_bytes_max: bounds.outcome_bytes_max.map(|max| max.saturating_sub(own_bytes)),
        ..bounds
    };
    let branch = Txn { then: if succeeded { then } else { otherwise }, ..Txn::default() };
    Ok(match txn::apply(rows, group, state, &branch, bounds)? {
        Outcome::Txn(TxnOutcome::Done { revision, results, .. }) => {
            write(rows, group, state, writes)?;
            Outcome::StreamTxn { txn: TxnOutcome::Done { revision, succeeded, results }, appended }
        }
        Outcome::Txn(txn) => Outcome::StreamTxn { txn, appended: Vec::new() },
        refused => refused,
    })
}

/// The refusal of a transaction with an outdated route. It precedes every outcome that uses an idempotency key.
pub(crate) fn refuse_routes(
    rows: &dyn ReadRows,
    group: GroupId,
    state: &GroupState,
    streams: &TxnPart,
    bounds: Bounds<'_>,
) -> Result<Option<Outcome>, StoreError> {
    let refusal = begin(rows, group, bounds)?.check_routes(streams)?.err();
    Ok(refusal.map(|refusal| Outcome::Stream { revision: state.revision, result: Err(refusal) }))
}

/// Writes the rows and segments. Returns the markers that other shards need.
pub(crate) fn write(
    rows: &mut dyn WriteRows,
    group: GroupId,
    state: &mut GroupState,
    writes: Writes,
) -> Result<Vec<stream::Markers>, StoreError> {
    for (key, value) in writes.rows {
        match value {
            Some(value) => records::put(rows, group, state, &key, value)?,
            None => drop(records::delete(rows, group, state, &key)?),
        }
    }
    writes.segments.into_iter().for_each(|change| rows.change_segments(group, change));
    Ok(writes.markers)
}

pub(crate) fn encode(kind: u8, body: &impl Serialize) -> Vec<u8> {
    stream::encode(body, vec![FORMAT_VERSION, kind])
}

pub(crate) fn decode<T: DeserializeOwned>(what: &'static str, body: &[u8]) -> Result<T, DecodeError> {
    stream::decode(body).map_err(|reason| DecodeError::Malformed { what, reason })
}

pub(crate) fn encode_txn(txn: &Txn, streams: &TxnPart) -> Vec<u8> {
    let mut keys = Vec::new();
    txn::codec::encode_txn(txn, &mut keys);
    encode(kind::STREAM_TXN, &(Bytes::from(keys), streams))
}

pub(crate) fn decode_txn(body: &[u8]) -> Result<crate::Command, DecodeError> {
    let (keys, streams): (Bytes, _) = decode(COMMAND, body)?;
    Ok(crate::Command::StreamTxn { txn: txn::codec::decode_txn(COMMAND, &keys)?, streams })
}

pub(crate) fn encode_keys_outcome(txn: &TxnOutcome) -> Bytes {
    let mut keys = Vec::new();
    txn::codec::encode_outcome(txn, &mut keys);
    keys.into()
}

pub(crate) fn encode_txn_outcome(txn: &TxnOutcome, appended: &[RecordPosition]) -> Vec<u8> {
    encode(kind::OUTCOME_STREAM_TXN, &(encode_keys_outcome(txn), appended))
}

pub(crate) fn decode_txn_outcome(body: &[u8]) -> Result<Outcome, DecodeError> {
    let (keys, appended): (Bytes, _) = decode(OUTCOME, body)?;
    Ok(Outcome::StreamTxn { txn: txn::codec::decode_outcome(OUTCOME, &keys)?, appended })
}
