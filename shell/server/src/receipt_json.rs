//! Writes a receipt as JSON, with the same bytes as serde. Every response has one, so it is written into one buffer of
//! the right size, and its session token only once.

use std::{fmt::Write, ops::Range, str};

use bytes::Bytes;
use types::Receipt;

/// Capacity for most receipts. Longer ones let the text grow.
const BYTES: usize = 768;

/// The receipt, and the place of its session token in it.
pub(crate) fn of(receipt: &Receipt) -> (Bytes, Range<usize>) {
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
    } = receipt;
    let mut text = Text(String::with_capacity(BYTES));
    text.0.push_str("{\"keyspace\":");
    text.string(keyspace);
    text.0.push_str(",\"requested\":\"");
    text.0.push_str(requested.name());
    text.0.push_str("\",\"delivered\":\"");
    text.0.push_str(delivered.name());
    text.0.push_str("\",\"session\":\"");
    let begin = text.0.len();
    text.display(format_args!("{session}"));
    let place = begin..text.0.len();
    text.display(format_args!("\",\"hlc\":\"{hlc}\",\"degraded\":"));
    match degraded {
        None => text.0.push_str("null"),
        Some(degraded) => {
            text.display(format_args!("{{\"since_ms\":{},\"reason\":", degraded.since_ms));
            text.string(&degraded.reason);
            text.0.push('}');
        }
    }
    text.number(",\"revision\":", *revision);
    text.number(",\"staleness_ms\":", *staleness_ms);
    text.number(",\"acks\":{\"required\":", Some(acks.required.into()));
    text.number(",\"got\":", Some(acks.got.into()));
    text.number(",\"of\":", Some(acks.of.into()));
    text.number(",\"durable\":", Some(acks.durable.into()));
    text.number("},\"served_by\":", Some(served_by.0));
    text.0.push_str(",\"role\":\"");
    text.0.push_str(role.name());
    text.number("\",\"term\":", Some(*term));
    text.number(",\"attempts\":", Some((*attempts).into()));
    text.0.push_str(if *deduplicated { ",\"deduplicated\":true" } else { ",\"deduplicated\":false" });
    if let Some(shards) = shards {
        text.number(",\"shards\":", Some((*shards).into()));
    }
    if let Some(siblings) = siblings {
        text.number(",\"siblings\":", Some((*siblings).into()));
    }
    if let Some(lease) = read_lease {
        text.number(",\"read_lease\":{\"left_ms\":", Some(lease.left_ms));
        text.number(",\"clock_drift_percent_max\":", Some(lease.clock_drift_percent_max.into()));
        text.0.push('}');
    }
    if pending.is_some() {
        text.number(",\"pending\":", *pending);
    }
    if let Some(hint) = hint {
        text.0.push_str(",\"hint\":");
        text.string(hint);
    }
    text.0.push('}');
    (text.0.into(), place)
}

struct Text(String);

impl Text {
    fn display(&mut self, text: std::fmt::Arguments<'_>) {
        self.0.write_fmt(text).expect("a string takes every text");
    }

    /// A number after the text before it; `null` without one.
    fn number(&mut self, before: &str, number: Option<u64>) {
        self.0.push_str(before);
        let Some(mut number) = number else { return self.0.push_str("null") };
        let (mut digits, mut first) = ([0; 20], 20);
        loop {
            first -= 1;
            digits[first] = b'0' + (number % 10) as u8;
            number /= 10;
            if number == 0 {
                break;
            }
        }
        self.0.push_str(str::from_utf8(&digits[first..]).expect("digits are ASCII"));
    }

    /// A string with its quotes.
    fn string(&mut self, string: &str) {
        if string.bytes().any(|byte| byte < b' ' || byte == b'"' || byte == b'\\') {
            let escaped = serde_json::to_string(string).expect("a string is plain data");
            return self.0.push_str(&escaped);
        }
        self.0.push('"');
        self.0.push_str(string);
        self.0.push('"');
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use proptest::{option, prelude::*};
    use types::{Acks, Degraded, GroupId, Guarantee, Hlc, NodeId, ReadLease, Role, SessionToken};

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
            }
        }
    }

    /// A receipt without optional parts.
    pub(crate) fn example() -> Receipt {
        Receipt {
            keyspace: "default".to_owned(),
            requested: Guarantee::Linearizable,
            delivered: Guarantee::Linearizable,
            session: "64:1045@1763990000123.00007".parse().unwrap(),
            hlc: Hlc::at_ms(1_763_990_000_123),
            degraded: None,
            revision: Some(7),
            staleness_ms: Some(0),
            acks: Acks { required: 2, got: 2, of: 3, durable: 2 },
            served_by: NodeId(0),
            role: Role::Leader,
            term: 3,
            attempts: 1,
            deduplicated: false,
            shards: None,
            siblings: None,
            read_lease: None,
            pending: None,
            hint: None,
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
