//! Messages and records have one encoding each.

use proptest::{collection::vec, prelude::*, sample::Index};
use types::{
    Hlc,
    clock::{Dot, VersionVector},
};
use values::{Delta, Kind, Operation, Stamp, Value};

use crate::{
    message::{KnownChanges, Leaf, Message, ProgressReport},
    record::{Change, Record, Write},
    superseded::{ListSummary, SupersededRecord},
    tree::Node,
};

fn vector(counters: &[u64]) -> VersionVector {
    let mut vector = VersionVector::default();
    for (actor, counter) in (1..).zip(counters).filter(|(_, counter)| **counter > 0) {
        vector.add(Dot { actor: actor << 20, counter: *counter }).unwrap();
    }
    vector
}

fn value(dot: Dot, members: &[Vec<u8>]) -> Value {
    let mut value = Value::new(Kind::Set);
    let stamp = Stamp { at: Hlc::at_ms(dot.counter), dot };
    value.apply(&[Operation::Insert { members: members.to_vec() }], stamp).unwrap();
    value
}

fn spellings(counters: &[u64], members: &[Vec<u8>], numbers: &[u64]) -> (Vec<Message>, Vec<Record>) {
    let (seen, at) = (vector(counters), Hlc(numbers.iter().fold(7, |sum, number| sum ^ number)));
    let dot = Dot { actor: 1 << 20, counter: counters[0] + 1 };
    let key = b"a key".to_vec();
    let (value, operations) = (value(dot, members), vec![Operation::Insert { members: members.to_vec() }]);
    let write =
        Write { dot, at, after: seen.clone(), key: key.clone(), delta: Delta::of(&value, &operations) };
    let question = at.0;
    let known = KnownChanges { seen: seen.clone(), after: vector(numbers) };
    let leaf = Leaf { values: vec![(key.clone(), value.clone())], unknown: numbers.to_vec(), more: true };
    let merged = vec![(key.clone(), Some(value.clone())), (b"gone".to_vec(), None)];
    let superseded = SupersededRecord {
        key: key.clone(),
        part: members.get(1).cloned(),
        write: Stamp { at: Hlc(at.0 / 2), dot },
        by: Stamp { at: Hlc(at.0 / 2 + 1), dot },
        value: members[0].clone(),
        value_bytes: members[0].len() as u64,
        digest: u128::from(at.0) << 9,
    };
    let messages = vec![
        Message::Writes(vec![write.clone(), write.clone()]),
        Message::Have(ProgressReport {
            actor: dot.actor,
            seen: seen.clone(),
            pending: if at.0 % 7 < 3 { seen.clone() } else { VersionVector::default() },
            first: dot.counter,
            hash: Some(u128::from(at.0) << 9),
            listed: at.0,
            question: at.0 / 3,
            answers: at.0 / 5,
            is_urgent: at.0 % 2 == 0,
            generation: at.0 % 3,
        }),
        Message::Compare { question, nodes: vec![Node::ROOT, Node::ROOT.child(3).child(15)] },
        Message::Digests { question, known: known.clone(), digests: vec![[at.0; 16], [1; 16]] },
        Message::Fetch { question, leaves: vec![(0, numbers.to_vec()), (u16::MAX, Vec::new())] },
        Message::Leaves { question, known: known.clone(), leaves: vec![leaf] },
        Message::List(ListSummary { after: members[0].clone(), prints: numbers.to_vec() }),
        Message::Listed(vec![superseded.clone()]),
        Message::Read { question, key: key.clone(), generation: at.0 % 3 },
        Message::Copy { question, known: known.clone(), value: Some(value.clone()) },
        Message::Chunk { question, position: at.0 / 7, is_last: at.0 % 2 == 0, bytes: members[0].clone() },
        Message::More { question, position: at.0 / 7 },
    ];
    let records = vec![
        Record::Began { actor: at.0 },
        Record::Own { at, key: key.clone(), change: Change::Operate(operations) },
        Record::Own { at, key: key.clone(), change: Change::Delete },
        Record::Own { at, key: key.clone(), change: Change::End },
        Record::Own {
            at,
            key,
            change: Change::DropFloors { actor: at.0, names: members.iter().cloned().collect() },
        },
        Record::ConcurrentRules,
        Record::Others { at, write },
        Record::Merged { seen: known.seen, after: known.after, values: merged },
        Record::Claimed { after: vector(&[1]), seen },
        Record::Listed { writes: vec![superseded] },
        Record::Piece { is_first: at.0 % 2 == 0, bytes: members[0].clone() },
        Record::Joined,
        Record::Filled,
    ];
    (messages, records)
}

proptest! {
    #[test]
    fn encodings_are_canonical(
        counters in vec(0..1_000_000_u64, 1..5),
        members in vec(vec(any::<u8>(), 0..9), 1..4),
        numbers in vec(any::<u64>(), 0..5),
        at in any::<Index>(),
        byte in any::<u8>(),
        noise in vec(any::<u8>(), 0..60),
    ) {
        let (messages, records) = spellings(&counters, &members, &numbers);
        let messages = messages.into_iter().map(|message| {
            let encoded = message.encode();
            assert_eq!(Message::decode(&encoded, Kind::Set), Ok(message));
            assert!(Message::decode(&encoded, Kind::Map).map_or(true, |other| other.encode() == encoded));
            encoded
        });
        let records = records.into_iter().map(|record| {
            let encoded = record.encode();
            assert_eq!(Record::decode(&encoded, Kind::Set), Ok(record));
            encoded
        });
        for whole in messages.chain(records).chain([noise]).collect::<Vec<_>>() {
            let mut damaged = whole.clone();
            if let Some(changed) = damaged.get_mut(at.index(whole.len().max(1))) {
                *changed = byte;
            }
            for bytes in [&whole[..at.index(whole.len() + 1)], &damaged] {
                if let Ok(message) = Message::decode(bytes, Kind::Set) {
                    prop_assert_eq!(message.encode(), bytes);
                }
                if let Ok(record) = Record::decode(bytes, Kind::Set) {
                    prop_assert_eq!(record.encode(), bytes);
                }
            }
        }
    }
}
