//! Messages between leaderless replicas, damaged on the way or made up: a replica accepts or ignores each, and
//! never stops.
#![no_main]

use std::{collections::BTreeMap, convert::Infallible};

use leaderless::{
    Change, Conditions, Config, Input, Limits, Output, Replica, Request, Rows, decode_reply, encode_reply,
};
use types::{NodeId, Now, clock::VersionVector, contract::Values};
use values::{
    Operation, Score,
    codec::{decode_delta, decode_value, encode_delta, encode_value},
};

#[derive(Default)]
struct Memory(BTreeMap<Vec<u8>, Vec<u8>>);

impl Rows for Memory {
    type Error = Infallible;

    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, Infallible> {
        Ok(self.0.get(key).cloned())
    }

    fn range(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
        visit: &mut dyn FnMut(&[u8], &[u8]) -> bool,
    ) -> Result<(), Infallible> {
        let rows =
            self.0.range(start.to_vec()..).take_while(|(key, _)| end.is_none_or(|end| key.as_slice() < end));
        rows.take_while(|(key, row)| visit(key, row)).for_each(drop);
        Ok(())
    }

    fn put(&mut self, key: &[u8], row: Vec<u8>) {
        self.0.insert(key.to_vec(), row);
    }

    fn delete(&mut self, key: &[u8]) {
        self.0.remove(key);
    }
}

/// One replica, its disk, and the messages that it has sent to the other replica.
struct Side {
    replica: Replica,
    rows: Memory,
    sent: Vec<Vec<u8>>,
}

impl Side {
    fn new(node: u64, kind: Values) -> Side {
        let config =
            Config { peers: vec![NodeId(1 - node)], kind, limits: Limits::default(), new_actor: node + 1 };
        let rows = Memory::default();
        let mut replica = Replica::open(&config, &rows).expect("it is new");
        replica.start(&config);
        replica.use_concurrent_rules();
        // So short that values travel in chunks, and are logged in pieces.
        replica.follow(&Conditions { bytes_max: 128, ..Conditions::default() });
        let mut side = Side { replica, rows, sent: Vec::new() };
        side.settle(0);
        side
    }

    fn take(&mut self, at_ms: u64, input: Input<'_>) {
        let now = Now { mono_ms: at_ms, wall_ms: at_ms };
        self.replica.handle(now, input, &mut self.rows).expect("nothing that comes stops a replica");
        self.settle(at_ms);
    }

    /// Writes all waiting changes to the disk at once.
    fn settle(&mut self, at_ms: u64) {
        loop {
            let outputs = self.replica.poll();
            let records = outputs.iter().filter(|output| matches!(output, Output::Log(_))).count();
            self.sent.extend(outputs.into_iter().filter_map(|output| match output {
                Output::Send { bytes, .. } => Some(bytes),
                _ => None,
            }));
            if records == 0 {
                return;
            }
            let now = Now { mono_ms: at_ms, wall_ms: at_ms };
            self.replica
                .handle(now, Input::Written { records }, &mut self.rows)
                .expect("its own log is sound");
        }
    }
}

fn change(kind: Values, byte: u8) -> Change {
    let name = vec![byte % 4];
    Change::Operate(vec![match kind {
        _ if byte > 240 => return Change::Delete,
        _ if byte > 225 => Operation::Expire { ttl_ms: 1 + 100 * u64::from(240 - byte) },
        _ if byte > 220 => Operation::Persist,
        Values::Register | Values::Siblings => Operation::Assign { value: name },
        Values::Counter => Operation::Add { by: i64::from(byte) },
        Values::Set if byte.is_multiple_of(3) => Operation::Remove { members: vec![name] },
        Values::Set => Operation::Insert { members: vec![name] },
        Values::Map if byte.is_multiple_of(3) => Operation::AddToField { field: name, by: i64::from(byte) },
        Values::Map => Operation::Put { field: name.clone(), value: name },
        Values::SortedSet if byte.is_multiple_of(3) => {
            Operation::AddScore { member: name, by: Score::new(f64::from(byte)).expect("it is finite") }
        }
        Values::SortedSet => {
            Operation::Score { member: name, score: Score::new(f64::from(byte)).expect("it is finite") }
        }
    }])
}

/// A message that can be read can be written and read again. Each value and each change has exactly one encoding.
fn spelling(bytes: &[u8]) {
    if let Ok(value) = decode_value(bytes) {
        assert_eq!(encode_value(&value), bytes);
    }
    if let Ok(delta) = decode_delta(bytes) {
        assert_eq!(encode_delta(&delta), bytes);
    }
    if let Ok(request) = Request::decode(bytes) {
        assert_eq!(Request::decode(&request.encode()), Ok(request));
    }
    for kind in Values::ALL {
        if let Ok(reply) = decode_reply(bytes, *kind) {
            assert_eq!(decode_reply(&encode_reply(&reply), *kind), Ok(reply));
        }
    }
}

// The first byte chooses the kind of values. Each step is then three bytes: the event and its details.
libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    let Some((kind, mut rest)) = input.split_first() else { return };
    spelling(rest);
    let kind = Values::ALL[usize::from(*kind) % Values::ALL.len()];
    let mut sides = [Side::new(0, kind), Side::new(1, kind)];
    let mut at_ms = 1_000;
    while let [what, one, other, after @ ..] = rest {
        rest = after;
        let (to, from) = (usize::from(what & 1), usize::from(1 - (what & 1)));
        let peer = NodeId(from as u64);
        match (what >> 1) % 6 {
            0 => {
                at_ms += u64::from(*one) * 20;
                sides.iter_mut().for_each(|side| side.take(at_ms, Input::Tick { away: &[] }));
            }
            1 => {
                let key = vec![b'k', other % 8];
                let request = Request::Change {
                    key,
                    change: change(kind, *one),
                    copies: 1,
                    after: VersionVector::default(),
                };
                sides[to].take(at_ms, Input::Request { id: 1, request, deadline_ms: at_ms + 5_000 });
            }
            // The message arrives unchanged.
            2 | 3 => {
                for bytes in std::mem::take(&mut sides[from].sent) {
                    sides[to].take(at_ms, Input::Message { from: peer, bytes: &bytes });
                }
            }
            // The message arrives damaged.
            4 => {
                let Some(mut bytes) = sides[from].sent.pop() else { continue };
                let place = usize::from(*one) % bytes.len();
                bytes[place] = *other;
                sides[to].take(at_ms, Input::Message { from: peer, bytes: &bytes });
            }
            // The message is made up from the input.
            _ => {
                let (bytes, after) = rest.split_at(usize::from(*one).min(rest.len()));
                rest = after;
                sides[to].take(at_ms, Input::Message { from: peer, bytes });
            }
        }
    }
});
