//! Siblings of a leaderless keyspace: clients write them through any node, some to replace values that they have
//! read, some without having read anything.
//!
//! Guarantee G-SIBLINGS, checked from outside: after all faults are healed, each node shows every acknowledged
//! write unless it was replaced by a write whose client had read it. No replaced value is back at any node.

use std::collections::{BTreeMap, BTreeSet};

use keyspace::{Command, Expect, Query, ValueRow};
use node::Op;
use values::{Body, Context, Operation, Part, ReadResult};

use crate::world::failure::Violation;

/// Name of the keyspace.
pub const NAME: &str = "beside";
/// Number of keys in the keyspace.
pub const KEYS: u64 = 3;

/// Result of reading a key: its context, and the writes that are siblings, by the numbers of their requests.
type Read = (Context, BTreeSet<u64>);

#[derive(Clone, Debug)]
struct Write {
    key: u64,
    read: Read,
    is_acknowledged: bool,
}

/// The writes of siblings, and the reads that they replaced.
#[derive(Debug, Default)]
pub struct Siblings {
    /// Last result that each client read of each key.
    shown: BTreeMap<(usize, u64), Read>,
    /// Every write that may have taken effect, by the number of its request.
    written: BTreeMap<u64, Write>,
    /// For each of the last reads, the writes acknowledged before it.
    due: BTreeMap<u64, BTreeSet<u64>>,
}

fn name(key: u64) -> Vec<u8> {
    format!("b{key}").into_bytes()
}

/// Returns the operation that reads a key.
pub fn read_op(key: u64) -> Op {
    Op::Query(Query::Value { key: name(key), part: Part::Whole })
}

/// Returns the siblings in a row; `None` if the row has a value of another kind.
fn shown(row: Option<&ValueRow>) -> Option<Read> {
    let Some(row) = row else { return Some(Read::default()) };
    let ReadResult::Value(value) = &row.shown else { return None };
    let Body::Siblings(siblings) = value.body() else { return None };
    let number = |bytes: &[u8]| std::str::from_utf8(bytes).ok()?.parse().ok();
    let writes = siblings.values().into_iter().map(|(_, value)| number(value)).collect::<Option<_>>()?;
    Some((siblings.context(), writes))
}

impl Siblings {
    /// Records a write. The write replaces the siblings that the client last read, or none if `has_read` is false.
    pub fn write(&mut self, client: usize, token: u64, key: u64, has_read: bool) {
        let read = self.shown.get(&(client, key)).filter(|_| has_read).cloned().unwrap_or_default();
        self.written.insert(token, Write { key, read, is_acknowledged: false });
    }

    /// Returns the operation of a recorded write.
    pub fn write_op(&self, token: u64) -> Op {
        let Write { key, read: (context, _), .. } = &self.written[&token];
        let value = token.to_string().into_bytes();
        let operation = match context.is_empty() {
            true => Operation::Assign { value },
            false => Operation::Replace { read: context.clone(), value: Some(value) },
        };
        let (key, operations) = (name(*key), vec![operation]);
        Op::Command(Command::Operate { key, operations, expect: Expect::Anything })
    }

    /// Records that a write was acknowledged.
    pub fn acknowledged(&mut self, token: u64) {
        self.written.get_mut(&token).expect("it was asked for").is_acknowledged = true;
    }

    /// Removes a write that certainly has no effect.
    pub fn refused(&mut self, token: u64) {
        self.written.remove(&token);
    }

    /// Records that a node has received one of the last reads.
    pub fn begin_last(&mut self, token: u64) {
        let acknowledged = self.written.iter().filter(|(_, write)| write.is_acknowledged);
        self.due.insert(token, acknowledged.map(|(token, _)| *token).collect());
    }

    /// Records a read, and checks it if it is one of the last reads. Returns the number of siblings; `None` if the
    /// row has a value of another kind.
    pub fn read(
        &mut self,
        client: usize,
        token: u64,
        key: u64,
        row: Option<&ValueRow>,
    ) -> Option<Result<u64, Violation>> {
        let (context, found) = shown(row)?;
        let siblings = found.len() as u64;
        let checked = self.due.remove(&token).map_or(Ok(()), |due| self.check(key, &due, &found));
        self.shown.insert((client, key), (context, found));
        Some(checked.map(|()| siblings))
    }

    fn check(&self, key: u64, due: &BTreeSet<u64>, found: &BTreeSet<u64>) -> Result<(), Violation> {
        for (token, write) in due.iter().map(|token| (token, &self.written[token])) {
            let was_read = || self.written.values().any(|other| other.read.1.contains(token));
            if write.key == key && !found.contains(token) && !was_read() {
                let message =
                    format!("{token} was acknowledged, nobody who replaced it had read it, and it is gone");
                return Err(Violation::safety("siblings_stay_until_read", message));
            }
            if let Some(back) = write.read.1.iter().find(|read| found.contains(read)) {
                let message = format!("{token} took the place of {back}, which is there");
                return Err(Violation::safety("replaced_siblings_stay_away", message));
            }
        }
        Ok(())
    }
}
