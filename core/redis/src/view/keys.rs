//! Reads and changes of keys. A key whose deadline has passed is deleted when it is loaded.

use std::ops::Range;

use bytes::Bytes;
use keyspace::{
    Query,
    program::{FieldCheck, KeyRecord, record},
};
use types::{
    ErrorCode, LeaseId, Problem,
    limits::{KEY_BYTES_MAX, REDIS_VALUE_BYTES_MAX, RUN_KEY_PREFIX, VALUE_BYTES_MAX},
};

use super::{
    Expiry, View,
    budget::{APPLY_NS, LOAD_NS},
    changes::CHANGE_BYTES_MAX,
    journal::SavedSlot,
    too_large,
};
use crate::{
    Context, Failure, Value,
    collection::Step,
    is_head,
    tree::DAMAGED,
    value::{CollectionKind, Head},
};

/// Estimated time to handle a key, without the store's time. That time counts only in scripts: other commands name
/// their keys, and may name [`crate::KEYS_MAX`] of them.
pub(super) const KEY_NS: u64 = 1_000;

/// Whether a client can have a key. Any other key is missing for reads and deletions, and belongs to no shard. The keys
/// of durable functions and the reserved keys follow those of clients.
#[inline]
pub fn can_exist(key: &[u8]) -> bool {
    (1..=KEY_BYTES_MAX).contains(&key.len()) && key < RUN_KEY_PREFIX.as_slice()
}

/// An existing key.
#[derive(Clone, Debug)]
pub(super) struct KeyState {
    /// `None` until the value is needed. In a snapshot, `None` is a collection with pages.
    pub value: Option<Value>,
    pub collection: Option<u64>,
    pub fields: Option<FieldCheck>,
    pub expiry: Expiry,
}

/// A key's row before the commands. The revision of a missing key is 0.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct StoredKey {
    pub revision: u64,
    pub lease: Option<LeaseId>,
    pub value_bytes: u64,
    /// In a snapshot, the remaining time of the key's deadline.
    pub deadline: Option<Expiry>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct KeySlot {
    /// `None` if the key was written without being read.
    pub stored: Option<StoredKey>,
    pub now: Option<KeyState>,
    /// Whether the key was changed, and whether more than its expiry was.
    pub changed: bool,
    pub value_changed: bool,
    /// Whether a command has given the key a value, even if a later command deleted it.
    pub was_set: bool,
    /// The journal's epoch at the last change.
    pub epoch: u64,
}

impl KeyState {
    /// The state of a row that was read without its record.
    pub fn of_row(value: Bytes, expiry: Expiry) -> KeyState {
        KeyState {
            value: (!is_head(&value)).then(|| Value::of(value)),
            collection: None,
            fields: None,
            expiry,
        }
    }
}

impl KeySlot {
    /// Whether the commands have created the key and deleted it again.
    pub(super) fn is_transient(&self) -> bool {
        self.was_set && self.now.is_none() && !self.existed()
    }

    pub fn existed(&self) -> bool {
        self.stored.is_some_and(|stored| stored.revision > 0)
    }

    /// The key's value, if it was read and has pages.
    pub fn head(&self) -> Option<Head> {
        self.now.as_ref()?.value.as_ref()?.head()
    }

    /// Size of the value that the commands have written so far.
    pub fn new_bytes(&self) -> usize {
        let value = self.now.as_ref().and_then(|state| state.value.as_ref());
        value.filter(|_| self.value_changed).map_or(0, Value::stored_bytes)
    }
}

impl View<'_> {
    /// Checks that a client may name the key, and that it belongs to this shard.
    pub(crate) fn check_key(&self, key: &[u8]) -> Result<(), Problem> {
        let Some(Context { shard, sharding, .. }) = self.context else { return Ok(()) };
        // The query copies the key, so only a refusal builds it.
        if !can_exist(key) {
            Query::Get { key: key.to_vec() }.validate()?;
        }
        match sharding.shard_of(key) {
            home if home == shard => Ok(()),
            home => Err(Problem::not_applied(
                ErrorCode::InvalidArgument,
                format!("the key is in shard {home}, and the script or transaction runs in shard {shard}"),
                "give the keys a common hash tag, as in {user}:a and {user}:b, or use a keyspace with one shard",
            )),
        }
    }

    /// The revision of a key before the commands; 0 if the key is missing or due.
    pub(crate) fn revision(&mut self, key: &Bytes) -> u64 {
        let slot = self.load(key, false).ok().flatten().filter(|slot| slot.now.is_some());
        slot.and_then(|slot| slot.stored).map_or(0, |stored| stored.revision)
    }

    /// Whether the key exists.
    pub(crate) fn exists(&mut self, key: &Bytes) -> bool {
        self.expiry(key).is_some()
    }

    /// The expiry of a key; `None` if the key does not exist.
    pub(crate) fn expiry(&mut self, key: &Bytes) -> Option<Expiry> {
        Some(self.load(key, false).ok()??.now.as_ref()?.expiry)
    }

    /// Whether a key is a hash with expiring fields.
    pub(crate) fn has_expiring_fields(&mut self, key: &Bytes) -> bool {
        self.load(key, false).ok().flatten().and_then(|slot| slot.now.as_ref()?.fields).is_some()
    }

    /// The value of a key.
    pub(crate) fn value(&mut self, key: &Bytes) -> Result<Option<Value>, Failure> {
        let Some(state) = self.load(key, true)?.and_then(|slot| slot.now.as_ref()) else { return Ok(None) };
        if state.value.is_some() {
            return Ok(state.value.clone());
        }
        let (collection, fields) = (state.collection, state.fields);
        let Context { rows, group, .. } = self.shard()?;
        let row = self.stored(rows.get(group, key))?.ok_or(DAMAGED)?;
        let value = self.parse(row.value, collection, fields)?;
        if let Some(state) = self.keys.get_mut(key).and_then(|slot| slot.now.as_mut()) {
            state.value = Some(value.clone());
        }
        Ok(Some(value))
    }

    /// The string in a key.
    pub(crate) fn string(&mut self, key: &Bytes) -> Result<Option<Bytes>, Failure> {
        match self.value(key)? {
            None => Ok(None),
            Some(Value::String(string)) => Ok(Some(string)),
            Some(Value::Paged(head @ Head { kind: CollectionKind::String, count, .. })) => {
                self.read_string(head, 0..count as usize).map(Some)
            }
            Some(_) => Err(Failure::WRONG_TYPE),
        }
    }

    /// The bytes of a range that the string in a key has.
    pub(crate) fn substring(&mut self, key: &Bytes, bytes: Range<usize>) -> Result<Bytes, Failure> {
        let within = |length: usize| bytes.start.min(length)..bytes.end.min(length);
        match self.value(key)? {
            None => Ok(Bytes::new()),
            Some(Value::String(string)) => Ok(string.slice(within(string.len()))),
            Some(Value::Paged(head @ Head { kind: CollectionKind::String, count, .. })) => {
                self.read_string(head, within(count as usize))
            }
            Some(_) => Err(Failure::WRONG_TYPE),
        }
    }

    /// The length of the string in a key; 0 for a missing key.
    pub(crate) fn string_length(&mut self, key: &Bytes) -> Result<usize, Failure> {
        match self.value(key)? {
            None => Ok(0),
            Some(Value::String(string)) => Ok(string.len()),
            Some(Value::Paged(Head { kind: CollectionKind::String, count, .. })) => Ok(count as usize),
            Some(_) => Err(Failure::WRONG_TYPE),
        }
    }

    /// Sets a key, and replaces its previous value and expiry.
    pub(crate) fn set(&mut self, key: &Bytes, value: Value, expiry: Expiry) {
        let bytes = value.stored_bytes();
        if bytes > VALUE_BYTES_MAX && self.context.is_some() {
            if let Value::String(string) = &value
                && string.len() <= REDIS_VALUE_BYTES_MAX
            {
                if let Ok(head) = self.new_string(string) {
                    self.set(key, Value::Paged(head), expiry);
                }
                return;
            }
            self.refuse(too_large(format!(
                "the value has {bytes} bytes, and the limit is {REDIS_VALUE_BYTES_MAX} bytes"
            )));
        }
        // A whole collection is encoded once, after the last command.
        let counted =
            self.keys.get(key).filter(|_| matches!(value, Value::Whole(_))).map_or(0, KeySlot::new_bytes);
        let Some(slot) = self.change(key, bytes.saturating_sub(counted)) else { return };
        let (collection, fields) =
            value.head().map_or((None, None), |head| (Some(head.collection), head.fields));
        let is_gone = value.is_empty() || expiry == Expiry::In(0);
        slot.now = (!is_gone).then_some(KeyState { value: Some(value), collection, fields, expiry });
        slot.value_changed = true;
        slot.was_set |= !is_gone;
    }

    /// Sets the value of a key, and keeps its expiry.
    pub(crate) fn update(&mut self, key: &Bytes, value: Value) {
        let expiry = self.expiry(key).unwrap_or(Expiry::Never);
        self.set(key, value, expiry);
    }

    /// Sets the expiry of a key, if it exists.
    pub(crate) fn expire(&mut self, key: &Bytes, expiry: Expiry) {
        if expiry == Expiry::In(0) {
            self.remove(key);
        } else if let Ok(Some(head)) = self.split_for_renewal(key) {
            self.set(key, Value::Paged(head), expiry);
        } else if self.exists(key)
            // A head's journal counts towards the limits of the change.
            && (self.keys[key].now.as_ref().is_some_and(|now| now.collection.is_none()) || self.value(key).is_ok())
            && let Some(KeySlot { now: Some(state), .. }) = self.change(key, 0)
        {
            state.expiry = expiry;
        }
    }

    /// Removes a key without reading its value or pages, and returns whether it existed.
    pub(crate) fn remove(&mut self, key: &Bytes) -> bool {
        self.exists(key) && self.change(key, 0).and_then(|slot| slot.now.take()).is_some()
    }

    /// The slot of a key, which is marked as changed. `None` after a fault.
    fn change(&mut self, key: &Bytes, value_bytes: usize) -> Option<&mut KeySlot> {
        self.spend(KEY_NS + value_bytes as u64);
        self.budget.written_bytes += CHANGE_BYTES_MAX + key.len() + value_bytes;
        if self.load(key, false).ok()?.is_none() {
            self.check_key(key).map_err(|problem| self.refuse(problem)).ok()?;
        }
        if self.is_in_script() && self.keys.get(key).is_some_and(|slot| !slot.changed) {
            self.spend(APPLY_NS);
        }
        self.edits.is_of_script |= self.is_in_script();
        let slot = self.keys.entry(key.clone()).or_default();
        self.observed.on_write(key, slot.now.is_some());
        if !slot.changed {
            // Watches receive the whole values of a revision in one message, so a pipeline changes only a few.
            let journal = slot.head().and_then(|head| head.journal);
            self.budget.written_bytes += journal.map_or(0, |journal| journal.value_bytes as usize / 2);
            self.budget.written_bytes += slot.stored.map_or(0, |stored| stored.value_bytes as usize);
        }
        if slot.epoch != self.journal.epoch {
            self.journal.saved.push(SavedSlot::Key(key.clone(), slot.clone()));
        }
        (slot.epoch, slot.changed) = (self.journal.epoch, true);
        Some(slot)
    }

    /// The slot of a key. A key that cannot exist has none.
    fn load(&mut self, key: &Bytes, with_value: bool) -> Result<Option<&KeySlot>, Failure> {
        if let Some(context) = self.context
            && can_exist(key)
            && !self.keys.contains_key(key)
        {
            self.spend(key.len() as u64 + if self.is_in_script() { LOAD_NS } else { KEY_NS });
            self.check()?;
            self.check_key(key).map_err(|problem| self.refuse(problem))?;
            let slot = self.read_slot(context, key, with_value)?;
            return Ok(Some(self.keys.entry(key.clone()).or_insert(slot)));
        }
        Ok(self.keys.get(key))
    }

    fn read_slot(&mut self, context: Context<'_>, key: &[u8], with_value: bool) -> Result<KeySlot, Failure> {
        let Context { rows, group, clock_ms, .. } = context;
        let found = if with_value {
            let row = self.stored(rows.get(group, key))?;
            row.map(|row| (row.mod_revision, row.lease, row.value.len() as u64, Some(row.value)))
        } else {
            let meta = self.stored(rows.meta(group, key))?;
            meta.map(|meta| (meta.mod_revision, meta.lease, meta.value_bytes, None))
        };
        let Some((revision, lease, value_bytes, value)) = found else { return Ok(KeySlot::default()) };
        let KeyRecord { collection, deadline, fields } = self.stored(record(rows, group, key))?;
        let value = value.map(|value| self.parse(value, collection, fields)).transpose()?;
        let bound = lease.map(|lease| Expiry::Bound(lease, None));
        let expiry = deadline.map(Expiry::At).or(bound).unwrap_or(Expiry::Never);
        let is_due = deadline.is_some_and(|deadline| deadline.clock_ms <= clock_ms);
        if is_due {
            self.observed.on_expiry(key);
        }
        Ok(KeySlot {
            stored: Some(StoredKey { revision, lease, value_bytes, deadline: None }),
            now: (!is_due).then_some(KeyState { value, collection, fields, expiry }),
            changed: is_due,
            ..KeySlot::default()
        })
    }

    fn parse(
        &mut self,
        value: Vec<u8>,
        collection: Option<u64>,
        fields: Option<FieldCheck>,
    ) -> Result<Value, Failure> {
        self.count_read(value.len())?;
        if let Some(collection) = collection {
            return Value::of_head(&value, collection, fields).ok_or(DAMAGED);
        }
        let value = Value::of(value.into());
        if let Value::Whole(whole) = &value {
            Step::SkipMember.charge(self, whole.len())?;
        }
        Ok(value)
    }
}
