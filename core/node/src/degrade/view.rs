//! The data of a degraded replica: its committed rows with the pending provisional writes on top.
//!
//! A row that a provisional write changed has revision and version 0, since only a majority grants revisions.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    ops::Bound,
};

use keyspace::{
    Command, Expect,
    provisional::{Preview, Write, preview},
};
use storage::{GroupState, ReadRows, Row, RowMeta, Store, StoreError};
use types::{Contract, GroupId};
use values::{Refusal, Stamp};

use super::{
    Fallback,
    log::{Order, PendingLog, order_of},
};
use crate::engine::EngineContext;

/// Cached values of one key. A peer's write usually belongs among the last few, so an earlier value remains valid.
const VALUES_PER_KEY: usize = 64;
/// Size of the cached values of one key, in bytes, beyond which only the last two are kept.
const KEY_CACHE_BYTES: usize = 256 * 1024;
/// Size of all cached values of a shard, in bytes, at which the cache is emptied.
const CACHE_BYTES_MAX: usize = 16 * 1024 * 1024;

/// A key's stored value; `None` if the key does not exist.
type StoredValue = Option<Vec<u8>>;

/// Values of keys after some of their pending writes, so that a read does not repeat all operations.
#[derive(Debug, Default)]
pub(super) struct Cache {
    values: BTreeMap<Vec<u8>, BTreeMap<Order, StoredValue>>,
    bytes: usize,
}

impl Cache {
    pub fn clear(&mut self) {
        *self = Cache::default();
    }

    /// Drops the values that a peer's write precedes.
    pub fn invalidate(&mut self, write: &Write) {
        let Some(values) = self.values.get_mut(write.key()) else { return };
        for later in values.split_off(&order_of(write)).values() {
            types::mark!("provisional_out_of_order");
            self.bytes -= size(later);
        }
    }

    fn insert(&mut self, key: &[u8], order: Order, value: StoredValue) {
        if self.bytes >= CACHE_BYTES_MAX {
            self.clear();
        }
        let kept = (KEY_CACHE_BYTES / size(&value).max(1)).clamp(2, VALUES_PER_KEY);
        self.bytes += size(&value);
        let values = self.values.entry(key.to_vec()).or_default();
        values.insert(order, value);
        while values.len() > kept {
            self.bytes -= values.pop_first().map_or(0, |(_, oldest)| size(&oldest));
        }
    }
}

fn size(value: &StoredValue) -> usize {
    value.as_ref().map_or(0, Vec::len)
}

/// The rows of a shard as its side of a partition sees them.
pub(super) struct View<'a> {
    store: &'a Store,
    group: GroupId,
    contract: Contract,
    log: &'a PendingLog,
    cache: RefCell<&'a mut Cache>,
    is_provisional: Cell<bool>,
}

impl Fallback {
    pub(super) fn view<'a>(&'a mut self, context: &'a EngineContext<'_>) -> View<'a> {
        View {
            store: context.store,
            group: self.group,
            contract: self.contract(context),
            log: &self.log,
            cache: RefCell::new(&mut self.view),
            is_provisional: Cell::new(false),
        }
    }
}

impl View<'_> {
    /// Whether any read so far met a key with a provisional write.
    pub fn is_provisional(&self) -> bool {
        self.is_provisional.get()
    }

    /// The effect of a command on a stored value.
    pub fn preview(&self, old: Option<&[u8]>, command: &Command) -> Result<Preview, Refusal> {
        let stamp = Stamp::of_revision(self.group.0, self.store.state(self.group).revision + 1);
        preview(old, command, &self.contract, stamp)
    }

    /// A value after the commands that succeed on it: two nodes may accept operations that exclude each other. Commands
    /// run together where they can, since each run decodes and encodes the whole value.
    fn replay(&self, value: StoredValue, commands: &[&Command]) -> StoredValue {
        if let [command] = commands {
            return self.preview(value.as_deref(), command).map_or(value, |preview| preview.value);
        }
        // A minimum has to hold after each command.
        let together = joined(commands).filter(|_| self.contract.at_least.is_none());
        match together.and_then(|command| self.preview(value.as_deref(), &command).ok()) {
            _ if commands.is_empty() => value,
            Some(preview) => preview.value,
            None => {
                let (first, second) = commands.split_at(commands.len() / 2);
                self.replay(self.replay(value, first), second)
            }
        }
    }

    /// The row of a key that has pending writes.
    fn pending_row(&self, key: &[u8]) -> Result<Option<Row>, StoreError> {
        self.is_provisional.set(true);
        let mut cache = self.cache.borrow_mut();
        let cached = cache.values.get(key).and_then(BTreeMap::last_key_value);
        let (from, mut value) = match cached {
            Some((order, value)) => (Bound::Excluded(*order), value.clone()),
            None => (Bound::Unbounded, self.store.get(self.group, key)?.map(|row| row.value)),
        };
        let later = self.log.by_key()[key].range((from, Bound::Unbounded));
        let later: Vec<&Write> = later.filter_map(|(_, dot)| self.log.get(*dot)).collect();
        if let Some(last) = later.last() {
            // Two nodes may accept one request at the same time.
            let is_first = |write: &&&Write| {
                let first = write.idempotency_key.as_ref().and_then(|key| self.log.first_with(key));
                first.is_none_or(|first| first.id == write.id)
            };
            let commands: Vec<&Command> = later.iter().filter(is_first).map(|write| &write.command).collect();
            value = self.replay(value, &commands);
            cache.insert(key, order_of(last), value.clone());
        }
        Ok(value.map(|value| Row { create_revision: 0, mod_revision: 0, version: 0, lease: None, value }))
    }
}

/// One command with the operations of all; `None` if any is a put or a delete.
fn joined(commands: &[&Command]) -> Option<Command> {
    let mut all = Vec::new();
    for command in commands {
        let Command::Operate { operations, .. } = command else { return None };
        all.extend_from_slice(operations);
    }
    Some(Command::Operate { key: Vec::new(), operations: all, expect: Expect::Anything })
}

impl ReadRows for View<'_> {
    fn state(&self, group: GroupId) -> GroupState {
        self.store.state(group)
    }

    fn meta(&self, group: GroupId, key: &[u8]) -> Result<Option<RowMeta>, StoreError> {
        Ok(self.get(group, key)?.as_ref().map(RowMeta::of))
    }

    fn get(&self, group: GroupId, key: &[u8]) -> Result<Option<Row>, StoreError> {
        if self.log.by_key().contains_key(key) { self.pending_row(key) } else { self.store.get(group, key) }
    }

    fn scan(
        &self,
        group: GroupId,
        start: &[u8],
        end: Option<&[u8]>,
        visit: &mut dyn FnMut(&[u8], Row) -> bool,
    ) -> Result<(), StoreError> {
        self.interleave(
            (start, end),
            visit,
            |row| row,
            |start, end, visit| self.store.scan(group, start, end, visit),
        )
    }

    fn scan_meta(
        &self,
        group: GroupId,
        start: &[u8],
        end: Option<&[u8]>,
        visit: &mut dyn FnMut(&[u8], RowMeta) -> bool,
    ) -> Result<(), StoreError> {
        self.interleave(
            (start, end),
            visit,
            |row| RowMeta::of(&row),
            |start, end, visit| self.store.scan_meta(group, start, end, visit),
        )
    }

    fn scan_back(
        &self,
        group: GroupId,
        start: &[u8],
        end: &[u8],
        visit: &mut dyn FnMut(&[u8], RowMeta) -> bool,
    ) -> Result<(), StoreError> {
        let pending = self.log.by_key().range(..end.to_vec()).rev().map(|(key, _)| key.as_slice());
        let (mut below, mut continues) = (end, true);
        for key in pending.take_while(|key| *key >= start) {
            self.store.scan_back(group, &[key, &[0]].concat(), below, &mut |key, meta| {
                continues = visit(key, meta);
                continues
            })?;
            if !continues || self.pending_row(key)?.is_some_and(|row| !visit(key, RowMeta::of(&row))) {
                return Ok(());
            }
            below = key;
        }
        self.store.scan_back(group, start, below, visit)
    }
}

impl View<'_> {
    /// Visits the keys with pending writes, and between them the committed rows.
    fn interleave<T>(
        &self,
        (start, end): (&[u8], Option<&[u8]>),
        visit: &mut dyn FnMut(&[u8], T) -> bool,
        convert: fn(Row) -> T,
        scan: impl Fn(&[u8], Option<&[u8]>, &mut dyn FnMut(&[u8], T) -> bool) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        let pending = self.log.by_key().range(start.to_vec()..).map(|(key, _)| key.as_slice());
        let (mut from, mut continues) = (start.to_vec(), true);
        for key in pending.take_while(|key| end.is_none_or(|end| *key < end)) {
            scan(&from, Some(key), &mut |key, row| {
                continues = visit(key, row);
                continues
            })?;
            if !continues || self.pending_row(key)?.is_some_and(|row| !visit(key, convert(row))) {
                return Ok(());
            }
            from = [key, &[0]].concat();
        }
        scan(&from, end, visit)
    }
}
