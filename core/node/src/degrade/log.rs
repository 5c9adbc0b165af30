//! The provisional log: the writes of a shard that this node holds, and that its replica has not reconciled.
//!
//! Each write is a row of the group [`GroupId::provisional_log`], made durable by an [`OwnLog`]. All pending writes are
//! also in memory. The row of a reconciled write stays until a checkpoint has the decision, because a restart may take
//! the replica back to that checkpoint.
//!
//! Invariant: every cause of a write in the log is in the log too, or has a committed decision.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    ops::Bound,
};

use keyspace::{
    IdempotencyKey,
    provisional::{Holder, Records, Write},
};
use rand_chacha::ChaCha8Rng;
use rand_core::{Rng, SeedableRng};
use storage::{ReadRows, StoreError, wal::RecoveredGroup};
use types::{
    GroupId, Hlc, Now,
    clock::{Dot, VersionVector},
    rows::ProvisionalLogRow,
};

use crate::{
    api::{Fatal, space_level::SpaceLevel},
    disk::own_log::{OwnLog, RowChange},
    engine::EngineContext,
};

/// Most rows that one poll removes.
const SWEPT_MAX: usize = 128;

/// Place of a write in the order of all provisional writes, in which causes come first.
pub(super) type Order = (Hlc, Dot);

pub(super) fn order_of(write: &Write) -> Order {
    (write.time, write.id.dot)
}

#[derive(Debug)]
struct PendingWrite {
    write: Write,
    /// Length of the encoded write.
    bytes: u64,
    /// Index of the own log's entry that stores the write.
    index: u64,
}

/// The pending writes of one shard.
#[derive(Debug)]
pub(super) struct PendingLog {
    group: GroupId,
    own: OwnLog,
    /// The last write that this node has accepted since it started.
    last_own: Dot,
    last_time: Hlc,
    /// [`Holder::disk`], with the index of the entry that stores it.
    disk: Option<(u64, u64)>,
    /// The writes of each writer, by number. Every writer here has at least one.
    writers: BTreeMap<u64, BTreeMap<u64, PendingWrite>>,
    bytes: u64,
    /// The writes that change each key.
    by_key: BTreeMap<Vec<u8>, BTreeSet<Order>>,
    by_idempotency_key: BTreeMap<IdempotencyKey, BTreeSet<Order>>,
    /// Sum of the pending draws on this disk's reservation of each counter.
    drawn: BTreeMap<Vec<u8>, u64>,
    /// Reconciled writes whose rows remain, each with an applied index that includes its decision.
    reconciled: VecDeque<(u64, Dot)>,
}

impl PendingLog {
    /// Loads the provisional log of a shard's group.
    pub fn open(
        context: &mut EngineContext<'_>,
        group: GroupId,
        log: Option<RecoveredGroup>,
    ) -> Result<PendingLog, Fatal> {
        let stored = group.provisional_log();
        let own = OwnLog::open(context.store, stored, log).map_err(|error| error.fatal(stored))?;
        let damaged = |reason: String| Fatal::Recover { group: stored, reason };
        let disk = stored_disk(context.store, group)?;
        // 48 bits, to keep IDs and session tokens short.
        let writer = ChaCha8Rng::seed_from_u64(context.boot ^ stored.0).next_u64() >> 16;
        let mut log = PendingLog {
            group,
            own,
            last_own: Dot { actor: writer, counter: 0 },
            last_time: Hlc::ZERO,
            disk: disk.map(|disk| (disk, 0)),
            writers: BTreeMap::new(),
            bytes: 0,
            by_key: BTreeMap::new(),
            by_idempotency_key: BTreeMap::new(),
            drawn: BTreeMap::new(),
            reconciled: VecDeque::new(),
        };
        types::planted!(if context.has_bug(types::Planted::ProvisionalLogInMemory) {
            return Ok(log);
        });
        let mut loaded = Ok(());
        let letter = ProvisionalLogRow::Write as u8;
        context.store.scan(stored, &[letter], Some(&[letter + 1]), &mut |_, row| {
            let bytes = row.value.len() as u64;
            loaded =
                Write::decode(&row.value).map(|write| log.insert(PendingWrite { write, bytes, index: 0 }));
            loaded.is_ok()
        })?;
        loaded.map(|()| log).map_err(|error| damaged(error.to_string()))
    }

    /// Place of the next write that this node accepts.
    pub fn next_own(&self, now: Now) -> Order {
        let time = Hlc::at_ms(now.wall_ms).max(Hlc(self.last_time.0.saturating_add(1)));
        (time, Dot { counter: self.last_own.counter + 1, ..self.last_own })
    }

    /// Adds a write with its encoding, and hands it to the write-ahead log.
    pub fn append(
        &mut self,
        context: &mut EngineContext<'_>,
        write: Write,
        encoded: Vec<u8>,
    ) -> Result<(), StoreError> {
        let (dot, bytes) = (write.id.dot, encoded.len() as u64);
        let index = self.store(context, vec![RowChange { key: row_key(dot), value: Some(encoded) }])?;
        if dot.actor == self.last_own.actor {
            self.last_own = self.last_own.max(dot);
        }
        self.insert(PendingWrite { write, bytes, index });
        Ok(())
    }

    /// This node as the owner of reservations, once the number of its disk is durable.
    pub fn holder(&self, context: &EngineContext<'_>) -> Option<Holder> {
        let (disk, _) = self.disk.filter(|(_, index)| *index <= self.own.durable_index())?;
        Some(Holder { node: context.config.node, disk })
    }

    /// Stores a number for the disk, unless it has one.
    pub fn number_disk(&mut self, context: &mut EngineContext<'_>) -> Result<(), StoreError> {
        if self.disk.is_none() {
            let disk = self.last_own.actor;
            let change = RowChange {
                key: vec![ProvisionalLogRow::Disk as u8],
                value: Some(disk.to_be_bytes().to_vec()),
            };
            self.disk = Some((disk, self.store(context, vec![change])?));
        }
        Ok(())
    }

    /// Drops from memory the writes that the replica has reconciled. Returns whether there were any.
    pub fn drop_reconciled(&mut self, context: &EngineContext<'_>) -> Result<bool, StoreError> {
        let mut dropped = Vec::new();
        for (writer, writes) in &mut self.writers {
            let reconciled = Records::of(context.store, self.group).reconciled(*writer)?;
            types::planted!(let reconciled = super::planted::reconciled(context, reconciled));
            dropped.extend(writes.extract_if(..=reconciled, |_, _| true).map(|(_, pending)| pending));
        }
        self.writers.retain(|_, writes| !writes.is_empty());
        let applied_index = context.store.state(self.group).applied_index;
        for pending in &dropped {
            self.unindex(pending);
            self.reconciled.push_back((applied_index, pending.write.id.dot));
        }
        Ok(!dropped.is_empty())
    }

    /// Removes some rows of writes whose decisions are in the checkpoint.
    pub fn sweep(&mut self, context: &mut EngineContext<'_>) -> Result<(), StoreError> {
        let checkpointed = context.store.checkpointed(self.group).applied_index;
        let due =
            self.reconciled.iter().take(SWEPT_MAX).take_while(|(index, _)| *index <= checkpointed).count();
        if due > 0 && context.room() >= SpaceLevel::Freeing && !context.is_memory_full() {
            let removals = self
                .reconciled
                .drain(..due)
                .map(|(_, dot)| RowChange { key: row_key(dot), value: None })
                .collect();
            self.store(context, removals)?;
        }
        Ok(())
    }

    pub fn len(&self) -> u64 {
        self.writers.values().map(|writes| writes.len() as u64).sum()
    }

    /// Whether no write is pending, and no row of a reconciled write remains.
    pub fn is_idle(&self) -> bool {
        self.writers.is_empty() && self.reconciled.is_empty()
    }

    /// Size of the pending writes in bytes.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    pub fn get(&self, dot: Dot) -> Option<&Write> {
        self.writers.get(&dot.actor)?.get(&dot.counter).map(|pending| &pending.write)
    }

    /// Whether a write is in the log, or has a committed decision.
    pub fn knows(&self, context: &EngineContext<'_>, dot: Dot) -> Result<bool, StoreError> {
        let last = self.writers.get(&dot.actor).and_then(|writes| writes.keys().next_back());
        Ok(last >= Some(&dot.counter)
            || Records::of(context.store, self.group).reconciled(dot.actor)? >= dot.counter)
    }

    pub fn knows_all(&self, context: &EngineContext<'_>, writes: &VersionVector) -> Result<bool, StoreError> {
        writes.dots().try_fold(true, |knows, dot| Ok(knows && self.knows(context, dot)?))
    }

    /// The last pending write of each writer.
    pub fn all(&self) -> VersionVector {
        self.up_to(u64::MAX)
    }

    /// The last pending write of each writer that is on disk.
    pub fn durable(&self) -> VersionVector {
        self.up_to(self.own.durable_index())
    }

    /// The first `limit` durable writes that `known` lacks, causes first, each with its size in bytes.
    pub fn beyond(&self, known: &VersionVector, limit: usize) -> Vec<(&Write, u64)> {
        let of_writers = self.writers.iter().flat_map(|(writer, writes)| {
            let lacking = writes.range((Bound::Excluded(known.get(*writer)), Bound::Unbounded)).take(limit);
            lacking.take_while(|(_, pending)| pending.index <= self.own.durable_index())
        });
        let mut writes: Vec<_> = of_writers.map(|(_, pending)| (&pending.write, pending.bytes)).collect();
        writes.sort_by_key(|(write, _)| order_of(write));
        writes.truncate(limit);
        writes
    }

    /// The writes after this one, by writer and number.
    pub fn after(&self, dot: Option<Dot>) -> impl Iterator<Item = &Write> {
        let writes = self.writers.values().flat_map(BTreeMap::values).map(|pending| &pending.write);
        writes.skip_while(move |write| Some(write.id.dot) <= dot)
    }

    /// The writes that change each key.
    pub fn by_key(&self) -> &BTreeMap<Vec<u8>, BTreeSet<Order>> {
        &self.by_key
    }

    /// The first write with this idempotency key.
    pub fn first_with(&self, key: &IdempotencyKey) -> Option<&Write> {
        self.by_idempotency_key.get(key)?.first().and_then(|(_, dot)| self.get(*dot))
    }

    /// The amount of a counter that this node can spend now.
    pub fn available(&self, context: &EngineContext<'_>, key: &[u8]) -> Result<u64, StoreError> {
        let Some(holder) = self.holder(context) else { return Ok(0) };
        let drawn = self.drawn.get(key).copied().unwrap_or(0);
        types::planted!(let drawn = super::planted::drawn(context, drawn));
        Ok(Records::of(context.store, self.group).reserved(key, holder)?.saturating_sub(drawn))
    }

    pub fn written(&mut self, index: u64) {
        self.own.written(index);
    }

    pub fn logged_bytes(&self) -> u64 {
        self.own.bytes()
    }

    pub fn checkpoint_begins(&mut self) {
        self.own.checkpoint_begins();
    }

    fn store(&mut self, context: &mut EngineContext<'_>, changes: Vec<RowChange>) -> Result<u64, StoreError> {
        context.log.push(self.own.append(context.store, self.group.provisional_log(), changes)?);
        Ok(self.own.last_index())
    }

    fn up_to(&self, index: u64) -> VersionVector {
        let last = self
            .writers
            .values()
            .filter_map(|writes| writes.values().rfind(|pending| pending.index <= index));
        vector_of(last.map(|pending| pending.write.id.dot))
    }

    /// The amount that a write draws from this disk's reservation.
    fn own_draw(&self, write: &Write) -> Option<u64> {
        let (draw, (disk, _)) = write.draw.zip(self.disk)?;
        (draw.disk == disk).then_some(draw.amount)
    }

    fn insert(&mut self, pending: PendingWrite) {
        let write = &pending.write;
        self.bytes += pending.bytes;
        self.last_time = self.last_time.max(write.time);
        if write.draw.is_none() {
            self.by_key.entry(write.key().to_vec()).or_default().insert(order_of(write));
        }
        if let Some(key) = &write.idempotency_key {
            self.by_idempotency_key.entry(key.clone()).or_default().insert(order_of(write));
        }
        if let Some(amount) = self.own_draw(write) {
            // Rows of reconciled writes are counted briefly after a start, so the sum has no bound.
            let drawn = self.drawn.entry(write.key().to_vec()).or_default();
            *drawn = drawn.wrapping_add(amount);
        }
        let Dot { actor, counter } = write.id.dot;
        self.writers.entry(actor).or_default().insert(counter, pending);
    }

    fn unindex(&mut self, PendingWrite { write, bytes, .. }: &PendingWrite) {
        self.bytes -= bytes;
        let key = write.key().to_vec();
        remove(&mut self.by_key, &key, order_of(write));
        if let Some(key) = &write.idempotency_key {
            remove(&mut self.by_idempotency_key, key, order_of(write));
        }
        if let Some(amount) = self.own_draw(write) {
            let drawn = self.drawn.remove(&key).unwrap_or(0).wrapping_sub(amount);
            self.drawn.extend((drawn > 0).then_some((key, drawn)));
        }
    }
}

/// The [number](Holder::disk) under which a node holds its reservations of a shard, if it has such a number.
///
/// # Errors
/// If the store cannot be read, or the number is damaged.
pub fn stored_disk(rows: &dyn ReadRows, group: GroupId) -> Result<Option<u64>, StoreError> {
    let disk = rows
        .get(group.provisional_log(), &[ProvisionalLogRow::Disk as u8])?
        .map(|row| row.value.try_into().map(u64::from_be_bytes));
    disk.transpose().map_err(|_| corrupt(group, "the number of the disk has another length".into()))
}

fn corrupt(group: GroupId, reason: String) -> StoreError {
    StoreError::Corrupt { file: format!("the provisional log of group {group}"), reason }
}

/// The writes that a node stores for a shard, by writer and number. Some of them may be reconciled.
///
/// # Errors
/// If the store cannot be read, or a write is damaged.
pub fn stored_writes(rows: &dyn ReadRows, group: GroupId) -> Result<Vec<Write>, StoreError> {
    let mut writes = Vec::new();
    let letter = ProvisionalLogRow::Write as u8;
    rows.scan(group.provisional_log(), &[letter], Some(&[letter + 1]), &mut |_, row| {
        writes.push(Write::decode(&row.value));
        true
    })?;
    writes.into_iter().collect::<Result<_, _>>().map_err(|error| corrupt(group, error.to_string()))
}

/// The vector of these writes. Writers beyond its capacity are left out, so it never claims too much.
pub(super) fn vector_of(dots: impl Iterator<Item = Dot>) -> VersionVector {
    let mut vector = VersionVector::default();
    for dot in dots.filter(|dot| dot.counter > 0) {
        _ = vector.add(dot);
    }
    vector
}

fn remove<K: Ord>(index: &mut BTreeMap<K, BTreeSet<Order>>, key: &K, order: Order) {
    if index.get_mut(key).is_some_and(|orders| orders.remove(&order) && orders.is_empty()) {
        index.remove(key);
    }
}

fn row_key(dot: Dot) -> Vec<u8> {
    [&[ProvisionalLogRow::Write as u8][..], &dot.actor.to_be_bytes(), &dot.counter.to_be_bytes()].concat()
}
