//! Writes a receipt as JSON, with the same bytes as serde. Every response has one, so it is written into one buffer of
//! the right size, and its session token only once.

use std::{io::Write, ops::Range};

use bytes::Bytes;
use types::{Hlc, Receipt, SessionToken};

/// Capacity for most receipts. Longer ones let the text grow.
const BYTES: usize = 768;

/// The receipt, and the place of its session token in it.
pub fn of(receipt: &Receipt) -> (Bytes, Range<usize>) {
    let Receipt {
        keyspace,
        requested,
        delivered,
        session,
        hlc,
        degraded,
        revision,
        staleness_ms,
        acks,
        served_by,
        role,
        term,
        attempts,
        deduplicated,
        shards,
        siblings,
        read_lease,
        pending,
        hint,
        phases_us,
        shard_numbers,
    } = receipt;
    let mut text = Text(Vec::with_capacity(BYTES));
    text.push("{\"keyspace\":");
    text.string(keyspace);
    text.push(",\"requested\":\"");
    text.push(requested.name());
    text.push("\",\"delivered\":\"");
    text.push(delivered.name());
    text.push("\",\"session\":\"");
    let begin = text.0.len();
    text.session(session);
    let place = begin..text.0.len();
    text.hlc("\",\"hlc\":\"", *hlc);
    text.push("\",\"degraded\":");
    match degraded {
        None => text.push("null"),
        Some(degraded) => {
            text.number("{\"since_ms\":", Some(degraded.since_ms));
            text.push(",\"reason\":");
            text.string(&degraded.reason);
            text.push("}");
        }
    }
    text.number(",\"revision\":", *revision);
    text.number(",\"staleness_ms\":", *staleness_ms);
    text.number(",\"acks\":{\"required\":", Some(acks.required.into()));
    text.number(",\"got\":", Some(acks.got.into()));
    text.number(",\"of\":", Some(acks.of.into()));
    text.number(",\"durable\":", Some(acks.durable.into()));
    text.number("},\"served_by\":", Some(served_by.0));
    text.push(",\"role\":\"");
    text.push(role.name());
    text.number("\",\"term\":", Some(*term));
    text.number(",\"attempts\":", Some((*attempts).into()));
    text.push(if *deduplicated { ",\"deduplicated\":true" } else { ",\"deduplicated\":false" });
    if let Some(shards) = shards {
        text.number(",\"shards\":", Some((*shards).into()));
    }
    if let Some(numbers) = shard_numbers {
        text.push(",\"shard_numbers\":");
        serde_json::to_writer(&mut text.0, numbers).expect("a vector grows");
    }
    if let Some(siblings) = siblings {
        text.number(",\"siblings\":", Some((*siblings).into()));
    }
    if let Some(lease) = read_lease {
        text.number(",\"read_lease\":{\"left_ms\":", Some(lease.left_ms));
        text.number(",\"clock_drift_percent_max\":", Some(lease.clock_drift_percent_max.into()));
        text.push("}");
    }
    if pending.is_some() {
        text.number(",\"pending\":", *pending);
    }
    if let Some(hint) = hint {
        text.push(",\"hint\":");
        text.string(hint);
    }
    if let Some(phases) = phases_us {
        text.push(",\"phases_us\":");
        serde_json::to_writer(&mut text.0, phases).expect("a vector grows");
    }
    text.push("}");
    (text.0.into(), place)
}

struct Text(Vec<u8>);

impl Text {
    fn push(&mut self, text: &str) {
        self.0.extend_from_slice(text.as_bytes());
    }

    /// A number after the text before it; `null` without one.
    fn number(&mut self, before: &str, number: Option<u64>) {
        self.push(before);
        match number {
            Some(number) => self.digits(number, 1),
            None => self.push("null"),
        }
    }

    /// A number with leading zeros up to `width` digits.
    fn digits(&mut self, mut number: u64, width: usize) {
        let begin = self.0.len();
        while number > 0 || self.0.len() < begin + width {
            self.0.push(b'0' + (number % 10) as u8);
            number /= 10;
        }
        self.0[begin..].reverse();
    }

    fn hlc(&mut self, before: &str, hlc: Hlc) {
        self.number(before, Some(hlc.wall_ms()));
        self.push(".");
        self.digits(hlc.counter().into(), 5);
    }

    /// A session token. The usual token is written directly, which is faster than the formatter.
    fn session(&mut self, session: &SessionToken) {
        match session.iter().next() {
            Some((group, index)) if session.groups() == 1 && session.hlc() != Hlc::ZERO => {
                self.number("", Some(group.0));
                self.number(":", Some(index));
                self.hlc("@", session.hlc());
            }
            _ => write!(self.0, "{session}").expect("a vector grows"),
        }
    }

    /// A string with its quotes.
    fn string(&mut self, string: &str) {
        serde_json::to_writer(&mut self.0, string).expect("a vector grows");
    }
}

#[cfg(test)]
mod tests {
    use proptest::{option, prelude::*};
    use types::{Acks, Degraded, GroupId, Guarantee, NodeId, ReadLease, Role};

    use super::*;

    prop_compose! {
        fn receipt()(
            keyspace in "[a-z0-9_-]{1,20}|.{0,9}",
            (requested, delivered) in (0..Guarantee::ALL.len(), 0..Guarantee::ALL.len()),
            groups in prop::collection::vec((1..u64::MAX, 1..u64::MAX), 0..5),
            (hlc, session_hlc) in (any::<u64>(), any::<u64>()),
            degraded in option::of((any::<u64>(), ".{0,40}")),
            (revision, staleness_ms) in any::<(Option<u64>, Option<u64>)>(),
            acks in any::<[u32; 4]>(),
            (served_by, role, term) in (any::<u64>(), 0..3_usize, 0..200_u64),
            (attempts, deduplicated) in any::<(u32, bool)>(),
            (shards, siblings) in any::<(Option<u32>, Option<u32>)>(),
            read_lease in any::<Option<(u64, u32)>>(),
            hint in option::of(".{0,40}"),
        ) -> Receipt {
            let mut session: SessionToken = groups.into_iter().map(|(group, index)| (GroupId(group), index)).collect();
            session.see_hlc(Hlc(session_hlc));
            Receipt {
                keyspace,
                requested: Guarantee::ALL[requested],
                delivered: Guarantee::ALL[delivered],
                session,
                hlc: Hlc(hlc),
                degraded: degraded.map(|(since_ms, reason)| Degraded { since_ms, reason }),
                revision,
                staleness_ms,
                acks: Acks { required: acks[0], got: acks[1], of: acks[2], durable: acks[3] },
                served_by: NodeId(served_by),
                role: [Role::Leader, Role::Follower, Role::Candidate][role],
                term,
                attempts,
                deduplicated,
                shards,
                siblings,
                read_lease: read_lease
                    .map(|(left_ms, clock_drift_percent_max)| ReadLease { left_ms, clock_drift_percent_max }),
                pending: revision,
                hint,
                phases_us: shards.map(|time_us| Box::new(types::Phases([time_us; _]))), shard_numbers: shards.map(|last| [last, 0].into()),
            }
        }
    }

    proptest! {
        #[test]
        fn it_is_serdes_json(receipt in receipt()) {
            let (json, session) = of(&receipt);
            prop_assert_eq!(str::from_utf8(&json).unwrap(), serde_json::to_string(&receipt).unwrap());
            prop_assert_eq!(str::from_utf8(&json[session]).unwrap(), receipt.session.to_string());
        }
    }
}
