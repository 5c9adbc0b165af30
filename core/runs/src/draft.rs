//! The changes of one operation, before they are written.
//!
//! An operation is a plain function of a [`Draft`]. It stops at the first rows that the snapshot lacks, and runs again
//! once they are read. It sees its own changes, and those of the earlier operations of its transaction.

use std::collections::BTreeMap;

use keyspace::{Compare, KeyRange, Keys, Relation, Target, Txn, TxnOp};
use serde::{Serialize, de::DeserializeOwned};
use stream::{TxnPart, TxnStep};
use types::{ErrorCode, Problem, unexpected};

use crate::State;
use crate::keys::{Part, RunKeys};
use crate::records::{self, Header, INLINE_BYTES_MAX};
use crate::snapshot::{Missing, Snapshot};

/// The reason why an operation has no outcome.
#[derive(Debug)]
pub(crate) enum Stop {
    /// It has noted rows that it needs.
    Missing,
    Refused(Problem),
}

impl From<Problem> for Stop {
    fn from(problem: Problem) -> Stop {
        Stop::Refused(problem)
    }
}

pub(crate) type Planned<T> = Result<T, Stop>;

#[derive(Debug)]
enum Change {
    Put(Vec<u8>),
    Delete,
    Add(i64),
}

/// The content of a transaction.
#[derive(Debug, Default)]
pub(crate) struct Changes {
    keys: BTreeMap<Vec<u8>, Change>,
    removed: Vec<KeyRange>,
    /// The revisions that keys must have.
    pins: BTreeMap<Vec<u8>, u64>,
    /// The numbers below which counters must be.
    bounds: BTreeMap<Vec<u8>, i64>,
    pub steps: Vec<TxnStep>,
    /// The functions and the final states of the runs that end.
    pub ends: Vec<(String, State)>,
    /// The transactions of users' steps, as one. Several steps have no part on streams.
    pub user: Option<(Txn, TxnPart)>,
    /// An upper bound for the size. It has the user's part only if several steps may share the transaction.
    pub bytes: usize,
}

impl Changes {
    pub fn has_writes(&self) -> bool {
        !(self.keys.is_empty() && self.removed.is_empty() && self.steps.is_empty())
    }

    fn set(&mut self, key: Vec<u8>, change: Change) {
        let change = match change {
            Change::Add(by) => Change::Add(by + self.added(&key)),
            change => change,
        };
        self.keys.insert(key, change);
    }

    fn added(&self, key: &[u8]) -> i64 {
        if let Some(Change::Add(by)) = self.keys.get(key) { *by } else { 0 }
    }

    fn bound(&mut self, key: Vec<u8>, below: i64) {
        let bound = self.bounds.entry(key).or_insert(below);
        *bound = below.min(*bound);
    }

    /// Adds the changes of a later operation.
    pub fn absorb(&mut self, later: Changes) {
        later.keys.into_iter().for_each(|(key, change)| self.set(key, change));
        later.bounds.into_iter().for_each(|(key, below)| self.bound(key, below));
        self.removed.extend(later.removed);
        self.pins.extend(later.pins);
        self.steps.extend(later.steps);
        self.ends.extend(later.ends);
        if let Some((own, streams)) = later.user {
            let (txn, _) = self.user.get_or_insert((Txn::default(), streams));
            txn.compares.extend(own.compares);
            txn.then.extend(own.then);
        }
        self.bytes += later.bytes;
    }

    /// The single keys that are changed or compared, without the user's part.
    pub fn named_keys(&self) -> impl Iterator<Item = &Vec<u8>> {
        self.keys.keys().chain(self.pins.keys()).chain(self.bounds.keys())
    }

    /// The transaction without the user's part, and its steps on streams.
    pub fn into_txn(self) -> (Txn, Vec<TxnStep>) {
        let compare = |key, target, relation| Compare { keys: Keys::One(key), target, relation };
        let mut txn = Txn::default();
        for (key, revision) in self.pins {
            txn.compares.push(compare(key, Target::ModRevision(revision), Relation::Equal));
        }
        for (key, below) in self.bounds {
            txn.compares.push(compare(key, Target::Number(below), Relation::Less));
        }
        for (key, change) in self.keys {
            txn.then.push(match change {
                Change::Put(value) => TxnOp::put(key, value),
                Change::Delete => TxnOp::delete(Keys::One(key)),
                Change::Add(by) => TxnOp::Increment { key, by },
            });
        }
        txn.then.extend(self.removed.into_iter().map(|range| TxnOp::delete(Keys::Range(range))));
        (txn, self.steps)
    }
}

/// A run, as an operation reads and changes it.
#[derive(Debug)]
pub(crate) struct Run {
    pub keys: RunKeys,
    pub header: Header,
    /// Its keys in the indexes, as of the last [`Draft::save`].
    indexed: Vec<Vec<u8>>,
}

impl Run {
    /// A run that is not stored yet.
    pub fn new(keys: RunKeys, header: Header) -> Run {
        Run { keys, header, indexed: Vec::new() }
    }
}

pub(crate) struct Draft<'a> {
    pub now_ms: u64,
    snapshot: &'a Snapshot,
    earlier: &'a Changes,
    missing: &'a mut Missing,
    pub own: Changes,
}

impl<'a> Draft<'a> {
    pub fn new(
        now_ms: u64,
        snapshot: &'a Snapshot,
        earlier: &'a Changes,
        missing: &'a mut Missing,
    ) -> Draft<'a> {
        Draft { now_ms, snapshot, earlier, missing, own: Changes::default() }
    }

    /// Stops unless all these keys are read. An operation names its keys early, so that one read gets them all.
    pub fn need(&mut self, keys: impl IntoIterator<Item = Vec<u8>>) -> Planned<()> {
        let mut has_all = true;
        for key in keys {
            if !self.snapshot.keys.contains_key(&key) {
                self.missing.keys.insert(key);
                has_all = false;
            }
        }
        if has_all { Ok(()) } else { Err(Stop::Missing) }
    }

    /// The revision and the value of a key before the transaction.
    fn stored(&mut self, key: &[u8]) -> Planned<Option<&'a (u64, Vec<u8>)>> {
        let snapshot = self.snapshot;
        match snapshot.keys.get(key) {
            Some(row) => Ok(row.as_ref()),
            None => {
                self.missing.keys.insert(key.to_vec());
                Err(Stop::Missing)
            }
        }
    }

    pub fn get<T: DeserializeOwned>(&mut self, key: &[u8]) -> Planned<Option<T>> {
        let stored = self.stored(key)?;
        let value = match self.own.keys.get(key).or(self.earlier.keys.get(key)) {
            Some(Change::Put(value)) => Some(value),
            Some(Change::Delete) => None,
            Some(Change::Add(_)) => unreachable!("a counter is read as a number"),
            None => stored.map(|(_, value)| value),
        };
        Ok(value.map(|value| records::decode(value)).transpose()?)
    }

    /// The values of all keys of one kind, by their names.
    pub fn scan<T: DeserializeOwned>(&mut self, run: &RunKeys, part: Part) -> Planned<BTreeMap<String, T>> {
        let (snapshot, prefix) = (self.snapshot, run.part(part));
        let Some(rows) = snapshot.prefixes.get(&prefix) else {
            self.missing.prefixes.insert(prefix);
            return Err(Stop::Missing);
        };
        let name_in = |key: &[u8]| String::from_utf8_lossy(&key[prefix.len()..]).into_owned();
        let mut found = BTreeMap::new();
        for (key, value) in rows {
            found.insert(name_in(key), records::decode(value)?);
        }
        for changes in [self.earlier, &self.own] {
            let later = changes.keys.range(prefix.clone()..);
            for (key, change) in later.take_while(|(key, _)| key.starts_with(&prefix)) {
                match change {
                    Change::Put(value) => found.insert(name_in(key), records::decode(value)?),
                    Change::Delete | Change::Add(_) => found.remove(&name_in(key)),
                };
            }
        }
        Ok(found)
    }

    /// The value of a counter.
    pub fn number(&mut self, key: &[u8]) -> Planned<i64> {
        let stored = match self.stored(key)? {
            Some((_, value)) => str::from_utf8(value).ok().and_then(|digits| digits.parse::<i64>().ok()),
            None => Some(0),
        };
        Ok(stored.ok_or_else(unexpected)?.saturating_add(self.added(key)))
    }

    fn added(&self, key: &[u8]) -> i64 {
        self.earlier.added(key) + self.own.added(key)
    }

    /// Whether a job of a queue is running or dead.
    pub fn is_job_held(&mut self, queue: String, offset: u64) -> Planned<bool> {
        let job = (queue, offset);
        match self.snapshot.jobs.get(&job) {
            Some(is_held) => Ok(*is_held),
            None => {
                self.missing.jobs.insert(job);
                Err(Stop::Missing)
            }
        }
    }

    /// Refuses the operation if a stream that is no queue has this name. An absent queue is created at the write.
    pub fn check_queue(&mut self, queue: String) -> Planned<()> {
        match self.snapshot.queues.get(&queue) {
            Some(refusal) => refusal.clone().map_or(Ok(()), |problem| Err(problem.into())),
            None => {
                self.missing.queues.insert(queue);
                Err(Stop::Missing)
            }
        }
    }

    /// Lets the transaction fail if a key has changed since it was read.
    pub fn pin(&mut self, key: Vec<u8>) -> Planned<()> {
        let revision = self.stored(&key)?.map_or(0, |(revision, _)| *revision);
        self.own.bytes += key.len();
        self.own.pins.insert(key, revision);
        Ok(())
    }

    /// Lets the transaction fail unless a counter, with the additions so far, is below a number. Unlike a pin, such a
    /// bound lets many transactions add to the counter at once.
    pub fn require_below(&mut self, key: Vec<u8>, limit: i64) {
        let below = limit - self.added(&key);
        self.own.bytes += key.len();
        self.own.bound(key, below);
    }

    /// Drops all conditions, for a planted bug.
    pub fn compare_nothing(&mut self) {
        self.own.pins.clear();
        self.own.bounds.clear();
    }

    pub fn put(&mut self, key: Vec<u8>, value: &impl Serialize) {
        let value = records::encode(value);
        self.own.bytes += key.len() + value.len();
        self.own.set(key, Change::Put(value));
    }

    pub fn delete(&mut self, key: Vec<u8>) {
        self.own.bytes += key.len();
        self.own.set(key, Change::Delete);
    }

    pub fn add(&mut self, key: Vec<u8>, by: i64) {
        self.own.bytes += key.len();
        self.own.set(key, Change::Add(by));
    }

    pub fn push(&mut self, step: TxnStep) {
        self.own.bytes += stream::encoded_bytes(&step);
        self.own.steps.push(step);
    }

    /// Returns a short input or result for the header, and gives a long text its own key.
    pub fn place(&mut self, run: &RunKeys, part: Part, text: &str) -> Option<String> {
        if text.len() <= INLINE_BYTES_MAX {
            return Some(text.to_owned());
        }
        self.put(run.part(part), &text);
        None
    }

    pub fn run(&mut self, keys: &RunKeys) -> Planned<Option<Run>> {
        let Some(header) = self.get::<Header>(&keys.part(Part::Header))? else { return Ok(None) };
        if keys.name.as_ref().is_some_and(|name| *name != header.name) {
            let message = "the ID has the same hash as that of another run";
            return Err(Problem::not_applied(ErrorCode::Conflict, message, "use another ID").into());
        }
        Ok(Some(Run { keys: keys.clone(), indexed: header.index_keys(keys), header }))
    }

    /// The run that a client has named.
    pub fn existing(&mut self, keys: &RunKeys) -> Planned<Run> {
        self.run(keys)?.ok_or_else(|| {
            let name = keys.name.clone().unwrap_or_default();
            Stop::Refused(Problem::not_applied(
                ErrorCode::KeyNotFound,
                format!("the function {:?} has no run with the ID {:?}", name.function, name.id),
                "check the ID with quorate runs list; a run is deleted some days after its end",
            ))
        })
    }

    /// Writes a run's header and its indexes, unless the header has changed since it was read.
    pub fn save(&mut self, run: &mut Run) -> Planned<()> {
        let key = run.keys.part(Part::Header);
        self.pin(key.clone())?;
        self.put(key, &run.header);
        let old = std::mem::replace(&mut run.indexed, run.header.index_keys(&run.keys));
        for key in run.indexed.iter().filter(|key| !old.contains(key)) {
            self.put(key.clone(), &());
        }
        for key in old.into_iter().filter(|key| !run.indexed.contains(key)) {
            self.delete(key);
        }
        Ok(())
    }

    /// Deletes all keys of a run, unless its header has changed since it was read.
    pub fn remove(&mut self, run: Run) -> Planned<()> {
        let key = run.keys.part(Part::Header);
        self.pin(key.clone())?;
        // Each deleted key counts as a written key does, which bounds the work of the transaction.
        self.own.bytes += key.len() * (run.header.steps + run.header.signals + 2) as usize;
        self.delete(key);
        run.indexed.into_iter().for_each(|key| self.delete(key));
        self.own.removed.push(run.keys.all());
        Ok(())
    }
}
