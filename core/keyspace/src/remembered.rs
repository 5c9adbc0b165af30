//! The idempotency keys that a group remembers, with the outcome of each.
//!
//! Guarantee G-ONCE: of all entries with the same key, only the first runs until the key is forgotten. The others
//! return its outcome, or are rejected if their command differs. A key is forgotten when its time to live on the
//! group's clock has passed, or when as many newer keys were used as the entry allows. It is never forgotten
//! sooner, but may be remembered longer.
//!
//! The group's clock is the sum of the times that leaders measured while they led (see
//! [`IdempotencyTerms::elapsed_ms`]). It never runs faster than real time, whatever wall clocks do.
//!
//! The records are rows with reserved keys, written together with the change, so checkpoints, snapshots and the
//! state hash include them like all rows. After [`RESERVED_KEY_PREFIX`] comes one byte:
//!
//! - `c`: the [`Clock`];
//! - `k` and an idempotency key: 16 bytes of fingerprint of the command, then its encoded outcome;
//! - `p`, an idempotency key's length (1 byte), the key and a number (2 bytes, big-endian): the next piece of an
//!   outcome that does not fit the record;
//! - `o`, the index of the entry that used the key first (8 bytes, big-endian) and the key: the clock at that time
//!   (8 bytes, little-endian). Keys are forgotten in this order.

use storage::{GroupState, ReadRows, StoreError, WriteRows, rows::RECORD_BYTES_MAX};
use types::{
    GroupId,
    limits::{OUTCOME_BYTES_MAX, RESERVED_KEY_PREFIX},
    rows::RaftRow,
};
use xxhash_rust::xxh3::xxh3_128;

use crate::{
    apply::{ApplyError, Bounds, Effect, run},
    codec::{decode_outcome, encode_command, encode_outcome},
    command::{Command, Outcome},
    entry::IdempotencyTerms,
    lease::{LeaseCommand, LeaseOutcome},
    provisional, records,
    restore::RestoredOnce,
};

/// Most keys that one entry forgets. It is more than the one that an entry adds, so that a lowered limit is
/// reached, and small enough to keep entries fast.
const FORGOTTEN_MAX: usize = 4;
const CLOCK_BYTES: usize = 32;
const FINGERPRINT_BYTES: usize = 16;
/// Space for an outcome in the first record, besides the fingerprint.
const FIRST_BYTES_MAX: usize = RECORD_BYTES_MAX - FINGERPRINT_BYTES;

/// Access to one group's idempotency keys while an entry is applied.
pub(crate) struct IdempotencyTable<'a> {
    rows: &'a mut dyn WriteRows,
    group: GroupId,
    index: u64,
    state: &'a mut GroupState,
}

/// Summary of a group's idempotency keys: four little-endian numbers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Clock {
    /// Time on the group's clock, in milliseconds.
    now_ms: u64,
    /// Number of remembered keys.
    keys: u64,
    /// Lower bound for the index of the oldest remembered key's entry.
    oldest_index: u64,
    /// Time of the oldest key's first use.
    oldest_ms: u64,
}

impl<'a> IdempotencyTable<'a> {
    pub(crate) fn of(
        rows: &'a mut dyn WriteRows,
        group: GroupId,
        index: u64,
        state: &'a mut GroupState,
    ) -> IdempotencyTable<'a> {
        IdempotencyTable { rows, group, index, state }
    }

    /// Runs the command unless it already ran under this key.
    pub(crate) fn run_once(
        &mut self,
        once: &IdempotencyTerms,
        command: Command,
        bounds: Bounds<'_>,
    ) -> Result<Effect, ApplyError> {
        let bounds = Bounds { outcome_bytes_max: Some(OUTCOME_BYTES_MAX), ..bounds };
        let mut clock = self.clock()?;
        let clock_before = clock;
        clock.now_ms = clock.now_ms.saturating_add(once.elapsed_ms);
        let fingerprint = fingerprint(&command);
        let effect = match replay(self.rows, self.group, once.key.as_bytes(), fingerprint)? {
            Some(effect) => effect,
            None => {
                let may_record = matches!(command, Command::Provisional(_));
                let outcome = run(self.rows, self.group, self.state, command, bounds)?;
                if may_record {
                    // The command may have remembered the key of a provisional write, even this very key.
                    clock = Clock { now_ms: clock.now_ms, ..self.clock()? };
                    if replay(self.rows, self.group, once.key.as_bytes(), fingerprint)?.is_some() {
                        return Ok(Effect::Done { outcome, deduplicated: false });
                    }
                }
                if matches!(
                    outcome,
                    Outcome::OverQuota { .. }
                        | Outcome::Fenced { .. }
                        | Outcome::Lease(LeaseOutcome::Forbidden { .. })
                        | Outcome::Stream { result: Err(_), .. }
                ) {
                    types::mark!("key_not_used_up");
                    // The key is not used up: the client may repeat the request once there is space, or once it has
                    // the lock.
                    return Ok(Effect::Done { outcome, deduplicated: false });
                }
                self.add(&mut clock, once, fingerprint, &outcome)?;
                Effect::Done { outcome, deduplicated: false }
            }
        };
        if clock != clock_before {
            self.put(&RaftRow::IdempotencyClock.key(&[]), clock.encode())?;
        }
        Ok(effect)
    }

    /// Remembers the outcome of a command that ran under a key which is not remembered yet.
    pub(crate) fn record(
        &mut self,
        once: &IdempotencyTerms,
        command: &Command,
        outcome: &Outcome,
    ) -> Result<(), ApplyError> {
        let mut clock = self.clock()?;
        clock.now_ms = clock.now_ms.saturating_add(once.elapsed_ms);
        self.add(&mut clock, once, fingerprint(command), outcome)?;
        Ok(self.put(&RaftRow::IdempotencyClock.key(&[]), clock.encode())?)
    }

    /// Upper bound for the indexes of all entries whose keys were forgotten.
    pub(crate) fn oldest_index(&self) -> Result<u64, ApplyError> {
        Ok(self.clock()?.oldest_index)
    }

    fn add(
        &mut self,
        clock: &mut Clock,
        once: &IdempotencyTerms,
        fingerprint: [u8; FINGERPRINT_BYTES],
        outcome: &Outcome,
    ) -> Result<(), ApplyError> {
        self.remember(once.key.as_bytes(), fingerprint, &encode_outcome(outcome), clock.now_ms)?;
        if clock.keys == 0 {
            (clock.oldest_index, clock.oldest_ms) = (self.index, clock.now_ms);
        }
        clock.keys = clock.keys.saturating_add(1);
        self.forget(clock, once)
    }

    /// Restores idempotency keys and outcomes from a backup. Each is kept for its remaining time, or longer if the
    /// group's clock does not reach back so far. A known key stays as it is.
    pub(crate) fn restore(&mut self, records: Vec<RestoredOnce>) -> Result<(), ApplyError> {
        let mut clock = self.clock()?;
        let clock_before = clock;
        for RestoredOnce { key, fingerprint, outcome, age_ms } in records {
            if self.rows.meta(self.group, &RaftRow::IdempotencyKey.key(&[&key]))?.is_some() {
                continue;
            }
            let used_ms = clock.now_ms.saturating_sub(age_ms);
            self.remember(&key, fingerprint.to_le_bytes(), &outcome, used_ms)?;
            if clock.keys == 0 {
                (clock.oldest_index, clock.oldest_ms) = (self.index, used_ms);
            }
            clock.keys = clock.keys.saturating_add(1);
        }
        if clock != clock_before {
            self.put(&RaftRow::IdempotencyClock.key(&[]), clock.encode())?;
        }
        Ok(())
    }

    /// Writes the records of a key.
    fn remember(
        &mut self,
        key: &[u8],
        fingerprint: [u8; FINGERPRINT_BYTES],
        outcome: &[u8],
        used_ms: u64,
    ) -> Result<(), StoreError> {
        let (first, rest) = outcome.split_at(outcome.len().min(FIRST_BYTES_MAX));
        self.put(&RaftRow::IdempotencyKey.key(&[key]), [&fingerprint[..], first].concat())?;
        for (number, chunk) in (0_u16..).zip(rest.chunks(RECORD_BYTES_MAX)) {
            self.put(&chunk_key(key, number), chunk.to_vec())?;
        }
        let order_key = RaftRow::IdempotencyOrder.key(&[&self.index.to_be_bytes(), key]);
        self.put(&order_key, used_ms.to_le_bytes().to_vec())
    }

    /// Forgets the oldest keys beyond the entry's limits of time and number.
    fn forget(&mut self, clock: &mut Clock, once: &IdempotencyTerms) -> Result<(), ApplyError> {
        let expired = |used_ms: u64, now_ms: u64| now_ms.saturating_sub(used_ms) > once.ttl_ms;
        if clock.keys <= once.keys_max && !expired(clock.oldest_ms, clock.now_ms) {
            return Ok(());
        }
        let start = RaftRow::IdempotencyOrder.key(&[&clock.oldest_index.to_be_bytes()]);
        let end = RaftRow::IdempotencyOrder.end();
        let mut oldest = Vec::new();
        self.rows.scan(self.group, &start, Some(&end), &mut |key, row| {
            oldest.push((key.to_vec(), row.value));
            oldest.len() <= FORGOTTEN_MAX
        })?;
        for (number, (order_key, used)) in oldest.into_iter().enumerate() {
            let (index, key) = order_key[RESERVED_KEY_PREFIX.len() + 1..]
                .split_first_chunk::<8>()
                .ok_or_else(|| self.bad("it has no index"))?;
            let used = used.as_slice().try_into().map_err(|_| self.bad("it has no time"))?;
            clock.oldest_index = u64::from_be_bytes(*index);
            clock.oldest_ms = u64::from_le_bytes(used);
            let over = clock.keys > once.keys_max || expired(clock.oldest_ms, clock.now_ms);
            if !over || number == FORGOTTEN_MAX {
                break;
            }
            types::mark!("key_forgotten");
            provisional::note_forgotten(self.rows, self.group, self.state, clock.oldest_index)?;
            self.delete(&RaftRow::IdempotencyKey.key(&[key]))?;
            let mut chunks = Vec::new();
            let (first, last) = (chunk_key(key, 0), chunk_key(key, u16::MAX));
            self.rows.scan_meta(self.group, &first, Some(&last), &mut |chunk, _| {
                chunks.push(chunk.to_vec());
                true
            })?;
            for chunk in chunks {
                self.delete(&chunk)?;
            }
            self.delete(&order_key)?;
            clock.keys = clock.keys.checked_sub(1).ok_or_else(|| self.bad("there are more than counted"))?;
        }
        Ok(())
    }

    fn clock(&self) -> Result<Clock, ApplyError> {
        match self.rows.get(self.group, &RaftRow::IdempotencyClock.key(&[]))? {
            None => Ok(Clock::default()),
            Some(row) => Clock::decode(&row.value).ok_or_else(|| self.bad("the clock has another length")),
        }
    }

    fn put(&mut self, key: &[u8], value: Vec<u8>) -> Result<(), StoreError> {
        records::put(self.rows, self.group, self.state, key, value)
    }

    fn delete(&mut self, key: &[u8]) -> Result<(), StoreError> {
        records::delete(self.rows, self.group, self.state, key).map(|_| ())
    }

    fn bad(&self, reason: impl Into<String>) -> ApplyError {
        ApplyError::BadRecord { group: self.group, reason: reason.into() }
    }
}

/// The digest by which a repeated command is recognized.
pub(crate) fn fingerprint(command: &Command) -> [u8; FINGERPRINT_BYTES] {
    // The ranges are not a part of the client's request, and its grants may change before a retry.
    if let Command::Lease(LeaseCommand::RevokeWithin { id, .. }) = *command {
        return fingerprint(&Command::Lease(LeaseCommand::Revoke { id }));
    }
    xxh3_128(&encode_command(command)).to_le_bytes()
}

/// The effect of a command whose idempotency key is remembered; `None` if the key is not.
pub(crate) fn replay(
    rows: &dyn ReadRows,
    group: GroupId,
    key: &[u8],
    fingerprint: [u8; FINGERPRINT_BYTES],
) -> Result<Option<Effect>, ApplyError> {
    let bad = |reason: String| ApplyError::BadRecord { group, reason };
    let Some(record) = rows.get(group, &RaftRow::IdempotencyKey.key(&[key]))? else { return Ok(None) };
    let Some((recorded, outcome)) = record.value.split_first_chunk::<FINGERPRINT_BYTES>() else {
        return Err(bad("it has no fingerprint".into()));
    };
    if *recorded != fingerprint {
        return Ok(Some(Effect::KeyReused));
    }
    let mut outcome = outcome.to_vec();
    rows.scan(group, &chunk_key(key, 0), Some(&chunk_key(key, u16::MAX)), &mut |_, row| {
        outcome.extend(row.value);
        true
    })?;
    let outcome = decode_outcome(&outcome).map_err(|error| bad(error.to_string()))?;
    types::mark!("dedup_hit");
    Ok(Some(Effect::Done { outcome, deduplicated: true }))
}

/// Receives a remembered key. Returns whether to continue.
type KeyVisitor<'a> = dyn FnMut(RestoredOnce) -> bool + 'a;

/// First possible record of the keys in the order of their first use.
pub(crate) fn first_used() -> Vec<u8> {
    RaftRow::IdempotencyOrder.key(&[])
}

/// Makes the keys that were used after an index match no command. A retry then neither runs again nor gets the
/// remembered outcome.
pub(crate) fn withhold_after(
    rows: &mut dyn WriteRows,
    group: GroupId,
    state: &mut GroupState,
    index: u64,
) -> Result<(), StoreError> {
    let (start, mut keys) = (RaftRow::IdempotencyOrder.key(&[&(index + 1).to_be_bytes()]), Vec::new());
    rows.scan_meta(group, &start, Some(&RaftRow::IdempotencyOrder.end()), &mut |order_key, _| {
        keys.extend(order_key.get(start.len()..).map(|key| RaftRow::IdempotencyKey.key(&[key])));
        true
    })?;
    for key in keys {
        if let Some(mut record) = rows.get(group, &key)? {
            record.value.iter_mut().take(FINGERPRINT_BYTES).for_each(|byte| *byte = 0);
            records::put(rows, group, state, &key, record.value)?;
        }
    }
    Ok(())
}

/// Visits a group's remembered keys from a position on, the oldest first, until `visit` returns false. Returns the
/// position to continue at.
pub(crate) fn read(
    rows: &dyn ReadRows,
    group: GroupId,
    from: &[u8],
    visit: &mut KeyVisitor<'_>,
) -> Result<Option<Vec<u8>>, StoreError> {
    let bad = |what: &str| StoreError::Corrupt {
        file: format!("the state of group {group}"),
        reason: format!("an idempotency record cannot be decoded: {what}"),
    };
    let clock = rows.get(group, &RaftRow::IdempotencyClock.key(&[]))?;
    let clock = clock.map(|row| Clock::decode(&row.value).ok_or_else(|| bad("the clock"))).transpose()?;
    let now_ms = clock.unwrap_or_default().now_ms;
    let (mut next, mut failed) = (None, None);
    rows.scan(group, from, Some(&RaftRow::IdempotencyOrder.end()), &mut |order_key, used| {
        let read = || -> Result<RestoredOnce, StoreError> {
            let key = order_key.get(RESERVED_KEY_PREFIX.len() + 1 + 8..).ok_or_else(|| bad("its place"))?;
            let used_ms = used.value.as_slice().try_into().map_err(|_| bad("its time"))?;
            let record = rows
                .get(group, &RaftRow::IdempotencyKey.key(&[key]))?
                .ok_or_else(|| bad("it has no outcome"))?;
            let split = record.value.split_first_chunk::<FINGERPRINT_BYTES>();
            let (fingerprint, outcome) = split.ok_or_else(|| bad("it has no fingerprint"))?;
            let mut outcome = outcome.to_vec();
            rows.scan(group, &chunk_key(key, 0), Some(&chunk_key(key, u16::MAX)), &mut |_, row| {
                outcome.extend(row.value);
                true
            })?;
            let age_ms = now_ms.saturating_sub(u64::from_le_bytes(used_ms));
            Ok(RestoredOnce {
                key: key.to_vec(),
                fingerprint: u128::from_le_bytes(*fingerprint),
                outcome,
                age_ms,
            })
        };
        let proceed = match read() {
            Ok(once) => visit(once),
            Err(error) => {
                failed = Some(error);
                false
            }
        };
        next = (!proceed).then(|| [order_key, &[0]].concat());
        proceed
    })?;
    failed.map_or(Ok(next), Err)
}

impl Clock {
    fn encode(self) -> Vec<u8> {
        [self.now_ms, self.keys, self.oldest_index, self.oldest_ms].map(u64::to_le_bytes).concat()
    }

    fn decode(bytes: &[u8]) -> Option<Clock> {
        let bytes: &[u8; CLOCK_BYTES] = bytes.try_into().ok()?;
        let (numbers, _) = bytes.as_chunks::<8>();
        let [now_ms, keys, oldest_index, oldest_ms] = [0, 1, 2, 3].map(|at| u64::from_le_bytes(numbers[at]));
        Some(Clock { now_ms, keys, oldest_index, oldest_ms })
    }
}

/// Key of a further piece of an outcome that exceeds the first record. The length before the idempotency key
/// separates the pieces of one key from those of all others.
fn chunk_key(key: &[u8], number: u16) -> Vec<u8> {
    RaftRow::OutcomeChunk.key(&[&[key.len() as u8], key, &number.to_be_bytes()])
}
