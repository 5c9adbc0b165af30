//! The register of a key: the value that its replicas agree on, and the function that a change applies to it.

use bytes::Bytes;
use keyspace::{Command, Expect, IdempotencyKey, Outcome, Restore, codec, restore::RestoredRow};
use prost::Message;
use storage::Row;
use types::{NodeId, limits::AUTOMATIC_KEY_TTL_MS};
use xxhash_rust::xxh3::xxh3_128;

use crate::{
    Ballot,
    traces::{AUTOMATIC_TRACES_MAX, KeyDigest, TRACES_MAX, Trace, is_automatic},
};

/// Longest key, in bytes. An acceptor's promise is a record with the key after a prefix.
pub const KEY_BYTES_MAX: usize = 4_000;
/// Largest value, in bytes. A register also contains the idempotency keys of its changes.
pub const VALUE_BYTES_MAX: usize = types::limits::VALUE_BYTES_MAX - 64 * 1024;
/// Most idempotency keys whose outcomes one register keeps. Older keys leave a trace.
pub const REMEMBERED_MAX: usize = 100;
/// Distance by which each recovery from a lost majority raises the revisions of later changes. Lost acceptors may have
/// decided revisions that no survivor knows, but no key changes this often.
pub const RECOVERY_JUMP: u64 = 1_000_000_000_000;

const FORMAT: u32 = 1;

/// The agreed state of one key.
///
/// A deleted key keeps its register without a value until all acceptors can remove it ([`crate::Floor`]). Its
/// revision continues from there, so that no condition on an old revision ever holds again.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Register {
    /// Number of changes since the key was first put, including deletions.
    pub revision: u64,
    /// Revision at which the key was created; 0 if it does not exist.
    pub create_revision: u64,
    /// Number of changes since the creation, from 1; 0 if the key does not exist.
    pub version: u64,
    /// The value, if the key exists.
    pub value: Option<Bytes>,
    /// Ballots of the last change of each node that ever changed the key.
    marks: Vec<Ballot>,
    /// Outcomes of changes with idempotency keys, the oldest first.
    remembered: Vec<IdempotencyRecord>,
    /// The idempotency keys before these, the oldest first.
    traces: Vec<Trace>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct IdempotencyRecord {
    key: Vec<u8>,
    fingerprint: u128,
    outcome: Vec<u8>,
    at_ms: u64,
}

impl IdempotencyRecord {
    /// Whether the key's time is over. `ttl_ms` is that of chosen keys.
    fn has_ended(&self, wall_ms: u64, ttl_ms: u64) -> bool {
        let ttl_ms = if is_automatic(&self.key) { ttl_ms.max(AUTOMATIC_KEY_TTL_MS) } else { ttl_ms };
        wall_ms.saturating_sub(self.at_ms) > ttl_ms
    }
}

/// A change of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// [`Command::Put`], [`Command::Delete`], or a [`Command::Restore`] of one row. A restore with an idempotency key
    /// writes no value. It uses up that key, which the register had in a backup.
    pub command: Command,
    /// Idempotency key, if the change must be applied at most once.
    pub once: Option<IdempotencyTerms>,
}

/// Idempotency key of a change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IdempotencyTerms {
    /// The key.
    pub key: IdempotencyKey,
    /// Time for which it is kept, by the wall clocks of the nodes that change the register, in milliseconds.
    pub ttl_ms: u64,
    /// Whether a key leaves a trace after [`REMEMBERED_MAX`] newer ones. That is so from cluster version 13 on.
    pub leaves_traces: bool,
}

/// Outcome of a change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ChangeOutcome {
    /// The change was applied.
    Done {
        /// Outcome of the change.
        outcome: Outcome,
        /// Whether it was applied earlier, so that nothing was changed now.
        deduplicated: bool,
    },
    /// No effect: the idempotency key belongs to another change.
    KeyReused,
    /// No effect: a backup had the idempotency key, so the change may be among the restored data.
    KeyRestored,
    /// No effect: the idempotency key was used, but its outcome is no longer kept, or may be another user's.
    Withheld,
    /// No effect: the register has no room for another idempotency key.
    NoRoomForKey,
}

/// Error for bytes that are not a register of a known version.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a register cannot be read: {0}")]
pub struct RegisterError(String);

impl RegisterError {
    /// An error for damaged data, or for a violation of the protocol.
    pub fn new(reason: impl Into<String>) -> RegisterError {
        RegisterError(reason.into())
    }
}

impl Register {
    /// The key's row, as reads return it.
    pub fn row(&self) -> Option<Row> {
        Some(Row {
            create_revision: self.create_revision,
            mod_revision: self.revision,
            version: self.version,
            lease: None,
            value: self.value.as_ref()?.to_vec(),
        })
    }

    /// Applies a change at this time of the proposer's wall clock. A new revision is greater than `above`. Returns the
    /// outcome, and whether the register changed.
    ///
    /// # Panics
    ///
    /// For any command but a put, a delete or a restore of one key.
    pub(crate) fn apply(&mut self, change: &Change, wall_ms: u64, above: u64) -> (ChangeOutcome, bool) {
        let Some(once) = &change.once else {
            let (outcome, changed) = self.run(&change.command, above);
            return (ChangeOutcome::Done { outcome, deduplicated: false }, changed);
        };
        let fingerprint = xxh3_128(&codec::encode_command(&change.command));
        let record_key = once.key.record_key();
        if let Some(earlier) = self.earlier_use(&once.key, &record_key, fingerprint) {
            return (earlier, false);
        }
        let is_optional = once.key.is_automatic() && restored(&change.command).is_none();
        if !self.make_room(once, wall_ms, if is_optional { AUTOMATIC_TRACES_MAX } else { TRACES_MAX }) {
            return (ChangeOutcome::NoRoomForKey, false);
        }
        let outcome = match restored(&change.command) {
            Some(saved) => self.continue_above(saved.row.mod_revision),
            None => self.run(&change.command, above).0,
        };
        self.remembered.push(IdempotencyRecord {
            key: record_key.into_owned(),
            fingerprint,
            outcome: codec::encode_outcome(&outcome),
            at_ms: wall_ms,
        });
        (ChangeOutcome::Done { outcome, deduplicated: false }, true)
    }

    /// The result for a change whose idempotency key is known.
    fn earlier_use(
        &self,
        key: &IdempotencyKey,
        record_key: &[u8],
        fingerprint: u128,
    ) -> Option<ChangeOutcome> {
        if let Some(known) = self.remembered.iter().find(|known| known.key == record_key) {
            return Some(match codec::decode_outcome(&known.outcome) {
                Ok(outcome) if known.fingerprint == fingerprint => {
                    ChangeOutcome::Done { outcome, deduplicated: true }
                }
                Ok(Outcome::Restored { .. }) => ChangeOutcome::KeyRestored,
                _ => ChangeOutcome::KeyReused,
            });
        }
        // A restore has made full records of a backup's traces.
        let restored = self.remembered.iter().filter_map(|known| KeyDigest::parse(&known.key));
        let (own, mut digests) =
            (KeyDigest::of(record_key), self.traces.iter().map(|it| it.digest).chain(restored));
        let is_used = digests.any(|digest| digest.matches(own))
            || self.remembered.iter().any(|known| key.overlaps(&known.key));
        is_used.then_some(ChangeOutcome::Withheld)
    }

    /// Makes room for one more record. Returns false, and changes nothing, if that would forget a key before its time.
    fn make_room(&mut self, once: &IdempotencyTerms, wall_ms: u64, traces_max: usize) -> bool {
        // This node may not have learned of the upgrade, although an earlier proposer had.
        let leaves_traces = once.leaves_traces || !self.traces.is_empty();
        let is_kept = |known: &IdempotencyRecord| !known.has_ended(wall_ms, once.ttl_ms);
        let kept = || self.remembered.iter().filter(|known| is_kept(known));
        let surplus = (kept().count() + 1).saturating_sub(REMEMBERED_MAX);
        let evicted =
            kept().take(surplus).filter(|_| leaves_traces).map(|known| Trace::new(&known.key, known.at_ms));
        let traces = self.traces.iter().copied().chain(evicted);
        let traces = Vec::from_iter(traces.filter(|trace| trace.is_needed(wall_ms, once.ttl_ms)));
        if traces.len() > traces_max {
            return false;
        }
        self.traces = traces;
        self.remembered.retain(is_kept);
        self.remembered.drain(..surplus);
        true
    }

    /// A register without a value hides the floor, so its own revision must exceed those from before a restore.
    fn continue_above(&mut self, revision: u64) -> Outcome {
        if self.value.is_none() {
            self.revision = self.revision.max(revision);
        }
        Outcome::Restored { revision: self.revision }
    }

    /// The idempotency keys, the oldest first, each with its change's fingerprint and the wall-clock time of its use.
    /// A trace has a digest in place of its key, and the fingerprint 0.
    pub fn idempotency_keys(&self) -> impl Iterator<Item = (Vec<u8>, u128, u64)> {
        let traces = self.traces.iter().map(|trace| (trace.digest.to_record_key(), 0, trace.used_ms()));
        traces.chain(self.remembered.iter().map(|known| (known.key.clone(), known.fingerprint, known.at_ms)))
    }

    /// Restores a key, unless it exists. Its revisions continue above that of its row.
    fn restore(&mut self, RestoredRow { row, .. }: &RestoredRow, above: u64) -> (Outcome, bool) {
        let is_new = self.value.is_none();
        if is_new {
            self.revision = self.revision.max(row.mod_revision).max(above) + 1;
            (self.create_revision, self.version) = (self.revision, 1);
            self.value = Some(Bytes::copy_from_slice(&row.value));
        }
        (Outcome::Restored { revision: self.revision }, is_new)
    }

    fn run(&mut self, command: &Command, above: u64) -> (Outcome, bool) {
        if let Some(row) = restored(command) {
            return self.restore(row, above);
        }
        let expect = match command {
            Command::Put { expect, .. } | Command::Delete { expect, .. } => *expect,
            other => panic!("a register cannot {other:?}"),
        };
        let exists = self.value.is_some();
        let holds = match expect {
            Expect::Anything => true,
            Expect::Absent => !exists,
            Expect::Present => exists,
            Expect::Revision(revision) => exists && self.revision == revision,
        };
        if !holds {
            let current = if exists { self.revision } else { 0 };
            return (Outcome::Conflict { revision: self.revision, current }, false);
        }
        match command {
            Command::Put { value, .. } => {
                self.revision = self.revision.max(above) + 1;
                self.create_revision = if exists { self.create_revision } else { self.revision };
                self.version += 1;
                self.value = Some(Bytes::copy_from_slice(value));
                let Register { revision, create_revision, version, .. } = *self;
                (Outcome::Put { revision, create_revision, version }, true)
            }
            _ if exists => {
                self.revision = self.revision.max(above) + 1;
                (self.create_revision, self.version, self.value) = (0, 0, None);
                (Outcome::Deleted { revision: self.revision, existed: true }, true)
            }
            _ => (Outcome::Deleted { revision: self.revision, existed: false }, false),
        }
    }

    /// The initial register for a key that has none. Its revisions continue above `revision`.
    pub(crate) fn after(revision: u64) -> Register {
        Register { revision, ..Register::default() }
    }

    /// Whether the register can be removed: it has no value, and the time of all its idempotency keys is over.
    pub fn is_spent(&self, wall_ms: u64, ttl_ms: u64) -> bool {
        self.value.is_none()
            && self.remembered.iter().all(|known| known.has_ended(wall_ms, ttl_ms))
            && !self.traces.iter().any(|trace| trace.is_needed(wall_ms, ttl_ms))
    }

    /// The idempotency key whose outcome the next change drops at any age, with the wall-clock time of its use.
    pub(crate) fn next_evicted(&self) -> Option<(IdempotencyKey, u64)> {
        let oldest = self.remembered.first().filter(|_| self.remembered.len() >= REMEMBERED_MAX)?;
        Some((IdempotencyKey::new(oldest.key.clone()).ok()?, oldest.at_ms))
    }

    /// The ballot of this node's last change.
    pub(crate) fn mark_of(&self, node: NodeId) -> Option<Ballot> {
        self.marks.iter().find(|mark| mark.node == node).copied()
    }

    /// Records that the ballot's proposer changes the register.
    pub(crate) fn mark(&mut self, ballot: Ballot) {
        self.marks.retain(|mark| mark.node != ballot.node);
        self.marks.push(ballot);
        self.marks.sort_unstable_by_key(|mark| mark.node);
    }

    /// Encodes the register; empty if nothing was ever decided.
    pub fn encode(&self) -> Bytes {
        if *self == Register::default() {
            return Bytes::new();
        }
        let mark = |mark: &Ballot| MarkBody { counter: mark.counter, node: mark.node.0, boot: mark.boot };
        let remembered = |known: &IdempotencyRecord| RememberedBody {
            key: known.key.clone(),
            fingerprint: known.fingerprint.to_le_bytes().to_vec(),
            outcome: known.outcome.clone(),
            at_ms: known.at_ms,
        };
        let body = RegisterBody {
            format: FORMAT,
            revision: self.revision,
            create_revision: self.create_revision,
            version: self.version,
            value: self.value.clone(),
            marks: self.marks.iter().map(mark).collect(),
            remembered: self.remembered.iter().map(remembered).collect(),
            traces: Trace::encode_all(&self.traces).into(),
        };
        body.encode_to_vec().into()
    }

    /// Decodes a register that [`Register::encode`] wrote. The value shares the memory of `bytes`.
    ///
    /// # Errors
    /// If the bytes are from another version, or damaged.
    pub fn decode(bytes: Bytes) -> Result<Register, RegisterError> {
        if bytes.is_empty() {
            return Ok(Register::default());
        }
        let body = RegisterBody::decode(bytes).map_err(|error| RegisterError(error.to_string()))?;
        if body.format != FORMAT {
            return Err(RegisterError(format!("it is of format {}, not {FORMAT}", body.format)));
        }
        let mark =
            |mark: MarkBody| Ballot { counter: mark.counter, node: NodeId(mark.node), boot: mark.boot };
        let remembered = |known: RememberedBody| {
            let fingerprint = known.fingerprint.try_into().map(u128::from_le_bytes);
            let fingerprint = fingerprint.map_err(|_| RegisterError("a fingerprint is malformed".into()))?;
            Ok(IdempotencyRecord { key: known.key, fingerprint, outcome: known.outcome, at_ms: known.at_ms })
        };
        Ok(Register {
            revision: body.revision,
            create_revision: body.create_revision,
            version: body.version,
            value: body.value,
            marks: body.marks.into_iter().map(mark).collect(),
            remembered: body.remembered.into_iter().map(remembered).collect::<Result<_, _>>()?,
            traces: Trace::decode_all(&body.traces)
                .ok_or_else(|| RegisterError::new("a trace is malformed"))?,
        })
    }
}

/// The single key that a command restores.
pub fn restored(command: &Command) -> Option<&RestoredRow> {
    match command {
        Command::Restore { restore: Restore::Rows(rows), .. } => rows.first().filter(|_| rows.len() == 1),
        _ => None,
    }
}

#[derive(Clone, PartialEq, Message)]
struct RegisterBody {
    #[prost(uint32, tag = "1")]
    format: u32,
    #[prost(uint64, tag = "2")]
    revision: u64,
    #[prost(uint64, tag = "3")]
    create_revision: u64,
    #[prost(uint64, tag = "4")]
    version: u64,
    #[prost(bytes = "bytes", optional, tag = "5")]
    value: Option<Bytes>,
    #[prost(message, repeated, tag = "6")]
    marks: Vec<MarkBody>,
    #[prost(message, repeated, tag = "7")]
    remembered: Vec<RememberedBody>,
    #[prost(bytes = "bytes", tag = "8")]
    traces: Bytes,
}

#[derive(Clone, Copy, PartialEq, Message)]
struct MarkBody {
    #[prost(uint64, tag = "1")]
    counter: u64,
    #[prost(uint64, tag = "2")]
    node: u64,
    #[prost(fixed64, tag = "3")]
    boot: u64,
}

#[derive(Clone, PartialEq, Message)]
struct RememberedBody {
    #[prost(bytes = "vec", tag = "1")]
    key: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    fingerprint: Vec<u8>,
    #[prost(bytes = "vec", tag = "3")]
    outcome: Vec<u8>,
    #[prost(uint64, tag = "4")]
    at_ms: u64,
}
