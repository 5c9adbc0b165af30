//! Operations that only a node without a replica forwards, and their answers. The encoding is postcard's, so a variant
//! is only ever appended, and never changed.

use std::sync::Arc;

use bytes::Bytes;
use keyspace::{
    KeyRange,
    history::{KeyEvent, Revision, Version},
    provisional::{Decision, Difference, Holder, Reservation, ReservationPage, SavedDecision, Write},
};
use leaderless::SupersededRecord;
use serde::{Deserialize, Serialize};
use stream::{Fetch, LocatedBlocks};
use types::{LeaseId, NodeId};

use crate::api::{
    Op, ReplyBody,
    provisional::{Lookup, LookupAnswer, ProvisionalStatus, UnreachableNode, WriteState},
    replica::{ChangeRead, Paging, ProgramSearch, ReplicaAnswer, ReplicaOp, RevisionPart},
    superseded::{SupersededPage, SupersededWrite},
};

#[derive(Serialize, Deserialize)]
enum WireOp {
    Fetch(Fetch),
    Changes {
        start: Vec<u8>,
        end: Option<Vec<u8>>,
        from: Option<u64>,
        prev: bool,
        bytes_max: u64,
        wait_ms: u64,
    },
    Search(ProgramSearch),
    Superseded(Vec<u8>),
    Write(String),
    Pending(u32, Option<String>),
    Decisions(u32, u64),
    Differences(u32, u64),
    Reservations(Vec<u8>),
    ReservationsOf(u32, NodeId, Vec<u8>),
    Outline {
        start: Vec<u8>,
        end: Option<Vec<u8>>,
        from: Option<u64>,
        bytes_max: u64,
        wait_ms: u64,
    },
    /// The fields of a [`ChangeRead`] in their order, unless it has [`Paging::Whole`].
    PagedChanges((Vec<u8>, Option<Vec<u8>>), Option<u64>, bool, bool, u64, u64, Paging),
}

#[derive(Serialize, Deserialize)]
enum WireAnswer {
    /// The records are in a field of the message.
    Records,
    Changes {
        from: u64,
        next: u64,
        revisions: Vec<(u64, Vec<WireEvent>)>,
    },
    NotRun,
    ResultLost,
    Forgotten,
    Superseded {
        writes: Vec<WireSuperseded>,
        next: Option<Vec<u8>>,
        dropped: u64,
    },
    WritePending,
    WriteDecided(Bytes),
    WriteExpired,
    WriteUnknown(Vec<UnreachableNode>),
    Pending {
        writes: Vec<Bytes>,
        more: bool,
    },
    Decisions {
        decisions: Vec<Bytes>,
        last: u64,
    },
    Differences {
        differences: Vec<Bytes>,
        more: bool,
        status: ProvisionalStatus,
        absent: Vec<UnreachableNode>,
    },
    Reservations(Vec<WireReservation>),
    ReservationsOf {
        reservations: Vec<(Vec<u8>, WireReservation)>,
        next: Option<Vec<u8>>,
    },
    ChangesBeforeLong {
        from: u64,
        next: u64,
        revisions: Vec<(u64, Vec<WireEvent>)>,
    },
    Part {
        revision: u64,
        start: Vec<u8>,
        events: Vec<WireEvent>,
        rest: Option<Vec<u8>>,
    },
}

/// The fields of a [`KeyEvent`], in their order. The next three types are alike.
type WireEvent = (Bytes, Option<WireVersion>, u64, Option<WireVersion>);
type WireVersion = (u64, u64, u64, Option<u64>, Bytes);
type WireSuperseded = (Bytes, Option<NodeId>, Option<NodeId>);
type WireReservation = (NodeId, u64, u64);

pub(super) fn encode_op(op: &Op) -> Vec<u8> {
    let wire = match op.clone() {
        Op::Fetch(fetch) => WireOp::Fetch(fetch),
        Op::Replica(ReplicaOp::Changes(read)) => {
            let ChangeRead {
                range: KeyRange { start, end },
                from,
                prev,
                outline,
                bytes_max,
                wait_ms,
                paging,
            } = read;
            match paging {
                Paging::Whole if outline => WireOp::Outline { start, end, from, bytes_max, wait_ms },
                Paging::Whole => WireOp::Changes { start, end, from, prev, bytes_max, wait_ms },
                _ => WireOp::PagedChanges((start, end), from, prev, outline, bytes_max, wait_ms, paging),
            }
        }
        Op::Replica(ReplicaOp::Search(search)) => WireOp::Search(search),
        Op::Superseded { after } => WireOp::Superseded(after),
        Op::Provisional(lookup) => match lookup {
            Lookup::Write(id) => WireOp::Write(id.to_string()),
            Lookup::Pending { shard, after } => WireOp::Pending(shard, after.map(|id| id.to_string())),
            Lookup::Decisions { shard, after } => WireOp::Decisions(shard, after),
            Lookup::Differences { shard, after } => WireOp::Differences(shard, after),
            Lookup::Reservations { key } => WireOp::Reservations(key),
            Lookup::ReservationsOf { shard, node, from } => WireOp::ReservationsOf(shard, node, from),
        },
        _ => unreachable!("the operation has another encoding"),
    };
    stream::encode(&wire, Vec::new())
}

/// `None` if the operation is malformed.
pub(super) fn decode_op(bytes: &[u8]) -> Option<Op> {
    let changes = |(start, end), from, prev: bool, outline: bool, bytes_max, wait_ms, paging| {
        let (range, prev) = (KeyRange { start, end }, prev && !outline);
        let read = ChangeRead { range, from, prev, outline, bytes_max, wait_ms, paging };
        (from != Some(0)).then_some(Op::Replica(ReplicaOp::Changes(read)))
    };
    Some(match stream::decode::<WireOp>(bytes).ok()? {
        WireOp::Fetch(fetch) => Op::Fetch(fetch),
        WireOp::Outline { start, end, from, bytes_max, wait_ms } => {
            changes((start, end), from, false, true, bytes_max, wait_ms, Paging::Whole)?
        }
        WireOp::Changes { start, end, from, prev, bytes_max, wait_ms } => {
            changes((start, end), from, prev, false, bytes_max, wait_ms, Paging::Whole)?
        }
        WireOp::PagedChanges(range, from, prev, outline, bytes_max, wait_ms, paging) => {
            changes(range, from, prev, outline, bytes_max, wait_ms, paging)?
        }
        WireOp::Search(search) => Op::Replica(ReplicaOp::Search(search)),
        WireOp::Superseded(after) => Op::Superseded { after },
        WireOp::Write(id) => Op::Provisional(Lookup::Write(id.parse().ok()?)),
        WireOp::Pending(shard, after) => {
            Op::Provisional(Lookup::Pending { shard, after: after.map(|id| id.parse()).transpose().ok()? })
        }
        WireOp::Decisions(shard, after) => Op::Provisional(Lookup::Decisions { shard, after }),
        WireOp::Differences(shard, after) => Op::Provisional(Lookup::Differences { shard, after }),
        WireOp::Reservations(key) => Op::Provisional(Lookup::Reservations { key }),
        WireOp::ReservationsOf(shard, node, from) => {
            Op::Provisional(Lookup::ReservationsOf { shard, node, from })
        }
    })
}

pub(super) fn encode_answer(body: &ReplyBody) -> Vec<u8> {
    let wire = match body {
        ReplyBody::Records(_) => WireAnswer::Records,
        &ReplyBody::Replica(ReplicaAnswer::Changes { from, next, ref revisions, is_next_long }) => {
            let revisions = revisions
                .iter()
                .map(|one| (one.revision, one.events.iter().map(of_event).collect()))
                .collect();
            match is_next_long {
                true => WireAnswer::ChangesBeforeLong { from, next, revisions },
                false => WireAnswer::Changes { from, next, revisions },
            }
        }
        ReplyBody::Replica(ReplicaAnswer::Part(part)) => WireAnswer::Part {
            revision: part.revision,
            start: part.start.clone(),
            events: part.events.iter().map(of_event).collect(),
            rest: part.rest.clone(),
        },
        ReplyBody::Replica(ReplicaAnswer::NotRun) => WireAnswer::NotRun,
        ReplyBody::Replica(ReplicaAnswer::ResultLost) => WireAnswer::ResultLost,
        ReplyBody::Replica(ReplicaAnswer::Forgotten) => WireAnswer::Forgotten,
        ReplyBody::Superseded(SupersededPage { writes, next, dropped }) => {
            let writes = writes.iter().map(|one| (Bytes::from(one.write.encode()), one.node, one.by_node));
            WireAnswer::Superseded { writes: writes.collect(), next: next.clone(), dropped: *dropped }
        }
        ReplyBody::Lookup(answer) => of_lookup((**answer).clone()),
        _ => unreachable!("the answer has another encoding"),
    };
    stream::encode(&wire, Vec::new())
}

fn of_lookup(answer: LookupAnswer) -> WireAnswer {
    let of_reservation = |one: Reservation| (one.holder.node, one.holder.disk, one.remaining);
    match answer {
        LookupAnswer::Write(WriteState::Pending) => WireAnswer::WritePending,
        LookupAnswer::Write(WriteState::Decided(decision, difference)) => {
            WireAnswer::WriteDecided(of_decision(decision, difference.map(|boxed| *boxed)))
        }
        LookupAnswer::Write(WriteState::Expired) => WireAnswer::WriteExpired,
        LookupAnswer::Write(WriteState::Unknown(absent)) => WireAnswer::WriteUnknown(absent),
        LookupAnswer::Pending { writes, more, .. } => WireAnswer::Pending {
            writes: writes.iter().map(|write| Bytes::from(write.encode())).collect(),
            more,
        },
        LookupAnswer::Decisions { decisions, last } => {
            let decisions = decisions.into_iter().map(|one| of_decision(one, None)).collect();
            WireAnswer::Decisions { decisions, last }
        }
        LookupAnswer::Differences { differences, more, status, absent } => {
            let differences =
                differences.into_iter().map(|one| of_decision(one.decision, Some(one))).collect();
            WireAnswer::Differences { differences, more, status, absent }
        }
        LookupAnswer::Reservations { reservations, .. } => {
            WireAnswer::Reservations(reservations.into_iter().map(of_reservation).collect())
        }
        LookupAnswer::ReservationsOf(ReservationPage { reservations, next }) => {
            let reservations =
                reservations.into_iter().map(|(key, one)| (key, of_reservation(one))).collect();
            WireAnswer::ReservationsOf { reservations, next }
        }
    }
}

/// `None` if the answer is malformed. The receiver has no replica, so it holds no reservation itself.
pub(super) fn decode_answer(bytes: &[u8], records: &[u8]) -> Option<ReplyBody> {
    let lookup = |answer| ReplyBody::Lookup(Box::new(answer));
    let to_reservation =
        |(node, disk, remaining): WireReservation| Reservation { holder: Holder { node, disk }, remaining };
    Some(match stream::decode::<WireAnswer>(bytes).ok()? {
        WireAnswer::Records => ReplyBody::Records(LocatedBlocks::decode_loaded(records)?),
        WireAnswer::Changes { from, next, revisions } => to_changes(from, next, revisions, false)?,
        WireAnswer::ChangesBeforeLong { from, next, revisions } => to_changes(from, next, revisions, true)?,
        WireAnswer::Part { revision, start, events, rest } => {
            let events = events.into_iter().map(to_event).collect();
            ReplyBody::Replica(ReplicaAnswer::Part(Box::new(RevisionPart { revision, start, events, rest })))
        }
        WireAnswer::NotRun => ReplyBody::Replica(ReplicaAnswer::NotRun),
        WireAnswer::ResultLost => ReplyBody::Replica(ReplicaAnswer::ResultLost),
        WireAnswer::Forgotten => ReplyBody::Replica(ReplicaAnswer::Forgotten),
        WireAnswer::Superseded { writes, next, dropped } => {
            let writes = each(writes, |(write, node, by_node)| {
                Some(SupersededWrite { write: SupersededRecord::decode(&write).ok()?, node, by_node })
            })?;
            ReplyBody::Superseded(SupersededPage { writes, next, dropped })
        }
        WireAnswer::WritePending => lookup(LookupAnswer::Write(WriteState::Pending)),
        WireAnswer::WriteDecided(saved) => {
            let (decision, difference) = to_decision(&saved)?;
            lookup(LookupAnswer::Write(WriteState::Decided(decision, difference.map(Box::new))))
        }
        WireAnswer::WriteExpired => lookup(LookupAnswer::Write(WriteState::Expired)),
        WireAnswer::WriteUnknown(absent) => lookup(LookupAnswer::Write(WriteState::Unknown(absent))),
        WireAnswer::Pending { writes, more } => {
            let writes = each(writes, |write| Write::decode(&write).ok())?;
            lookup(LookupAnswer::Pending { writes, more, disk: None })
        }
        WireAnswer::Decisions { decisions, last } => {
            let decisions = each(decisions, |saved| Some(to_decision(&saved)?.0))?;
            lookup(LookupAnswer::Decisions { decisions, last })
        }
        WireAnswer::Differences { differences, more, status, absent } => {
            let differences = each(differences, |saved| to_decision(&saved)?.1)?;
            lookup(LookupAnswer::Differences { differences, more, status, absent })
        }
        WireAnswer::Reservations(reservations) => {
            let reservations = reservations.into_iter().map(to_reservation).collect();
            lookup(LookupAnswer::Reservations { reservations, available: 0 })
        }
        WireAnswer::ReservationsOf { reservations, next } => {
            let reservations =
                reservations.into_iter().map(|(key, one)| (key, to_reservation(one))).collect();
            lookup(LookupAnswer::ReservationsOf(ReservationPage { reservations, next }))
        }
    })
}

fn to_changes(
    from: u64,
    next: u64,
    revisions: Vec<(u64, Vec<WireEvent>)>,
    is_next_long: bool,
) -> Option<ReplyBody> {
    let fits = (1..=next).contains(&from) && revisions.iter().all(|(one, _)| (from..next).contains(one));
    let revisions = revisions
        .into_iter()
        .map(|(one, events)| Arc::new(Revision::of(one, events.into_iter().map(to_event).collect())))
        .collect();
    fits.then_some(ReplyBody::Replica(ReplicaAnswer::Changes { from, next, revisions, is_next_long }))
}

fn each<A, B>(items: Vec<A>, decode: impl Fn(A) -> Option<B>) -> Option<Vec<B>> {
    items.into_iter().map(decode).collect()
}

fn of_event(event: &KeyEvent) -> WireEvent {
    let of_version = |one: &Version| {
        (
            one.create_revision,
            one.mod_revision,
            one.version,
            one.lease.map(|lease| lease.0),
            one.value.clone(),
        )
    };
    (
        event.key.clone(),
        event.put.as_ref().map(of_version),
        event.prev_revision,
        event.prev.as_ref().map(of_version),
    )
}

fn to_event((key, put, prev_revision, prev): WireEvent) -> KeyEvent {
    let to_version = |(create_revision, mod_revision, version, lease, value): WireVersion| Version {
        create_revision,
        mod_revision,
        version,
        lease: lease.map(LeaseId),
        value,
    };
    KeyEvent { key, put: put.map(to_version), prev_revision, prev: prev.map(to_version) }
}

fn of_decision(decision: Decision, difference: Option<Difference>) -> Bytes {
    let difference = difference.map(|difference| (difference.write, difference.found));
    SavedDecision { decision, is_recent: true, difference }.encode().into()
}

fn to_decision(bytes: &[u8]) -> Option<(Decision, Option<Difference>)> {
    let SavedDecision { decision, difference, .. } = SavedDecision::decode(bytes).ok()?;
    Some((decision, difference.map(|(write, found)| Difference { decision, write, found })))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Small bytes are mostly valid tags and lengths.
    fn likely_bytes() -> impl Strategy<Value = Vec<u8>> {
        prop::collection::vec(prop_oneof![6 => 0..3_u8, 2 => 0..18_u8, 1 => any::<u8>()], 0..24)
    }

    proptest! {
        #[test]
        fn any_bytes_are_rejected_or_survive_another_trip(all in likely_bytes(), records in likely_bytes()) {
            for bytes in (0..=all.len()).map(|length| &all[..length]) {
                if let Some(op) = decode_op(bytes) {
                    prop_assert_eq!(decode_op(&encode_op(&op)), Some(op));
                }
                if let Some(body) = decode_answer(bytes, &records) {
                    prop_assert_eq!(decode_answer(&encode_answer(&body), &records), Some(body));
                }
            }
        }
    }
}
