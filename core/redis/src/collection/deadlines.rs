//! The deadlines of a hash's fields.
//!
//! A hash with such a field has pages, and two further trees of these fields: by name, and by deadline. The deadlines are
//! on the hash's own clock, which the key's [`FieldCheck`] ties to the clock of deadlines.
//!
//! Opening a hash deletes some due fields. Any number of fields can be due at once, so the others count as
//! [missing](super::live) until the leader has deleted them too.

use bytes::Bytes;
use keyspace::program::{Deadline, FieldCheck};
use types::limits::VALUE_BYTES_MAX;

use super::{
    Collection,
    members::{Form, Members, build, name_hash},
};
use crate::{
    Failure,
    tree::{DAMAGED, Item},
    view::{Expiry, View},
};

/// The tree of expiring fields by the hash of their names. A value is the deadline, and then the requested wall-clock time.
pub(super) const BY_FIELD: u64 = 1;
/// The tree of expiring fields by deadline and name.
pub(super) const BY_DEADLINE: u64 = 2;
/// Work in microseconds after which the opening of a hash deletes no further field. A trial has several times as much.
const EXPIRY_WORK: u64 = 5_000;

/// The deadline on the hash's clock, and the requested wall-clock time.
fn times_of(item: &Item) -> Result<[u64; 2], Failure> {
    let (&[hash_ms, wall_ms], []) = item.value.as_chunks::<8>() else { return Err(DAMAGED) };
    Ok([hash_ms, wall_ms].map(u64::from_le_bytes))
}

impl Collection {
    /// The check for the first deadline; `None` if no field expires.
    pub(super) fn next_check(self, view: &mut View<'_>) -> Result<Option<FieldCheck>, Failure> {
        let Some(check) = self.fields else { return Ok(None) };
        let (clock_ms, now_ms) = (view.clock_ms(), check.hash_ms_at(view.clock_ms()));
        Ok(self.tree(BY_DEADLINE).range(view, 0..1, false)?.first().map(|first| {
            let left_ms = first.number.saturating_sub(now_ms);
            FieldCheck { clock_ms: clock_ms.saturating_add(left_ms), hash_ms: now_ms + left_ms }
        }))
    }
}

impl Members<'_> {
    /// The pages and the check of a hash with expiring fields.
    fn expiring(&self) -> Option<(Collection, FieldCheck)> {
        if let Form::Paged(collection) = self.form { Some((collection, collection.fields?)) } else { None }
    }

    /// Counts the due fields, and deletes some if the hash's check is due.
    pub(super) fn expire_fields(&mut self, view: &mut View<'_>) -> Result<(), Failure> {
        let Some((collection, check)) = self.expiring() else { return Ok(()) };
        let (by_deadline, began) = (collection.tree(BY_DEADLINE), view.work());
        let now_ms = check.hash_ms_at(view.clock_ms());
        self.due = by_deadline.rank(view, now_ms.saturating_add(1), b"")?;
        if view.clock_ms() < check.clock_ms {
            return Ok(());
        }
        if self.len() == 0 {
            self.clear();
        }
        while self.due > 0 {
            let (name, due) = (by_deadline.get(view, 0)?.name, self.due);
            self.remove(view, [&name])?;
            if self.due == due {
                return Err(DAMAGED);
            }
            if view.work() - began >= EXPIRY_WORK {
                break;
            }
        }
        self.is_changed = true;
        view.save_expiry_of_fields(self.key, |view| self.save(view))?;
        self.is_changed = false;
        Ok(())
    }

    /// The expiry of a field that exists.
    pub fn expiry(&self, view: &mut View<'_>, name: &[u8]) -> Result<Expiry, Failure> {
        let Some((collection, check)) = self.expiring() else { return Ok(Expiry::Never) };
        let Some(item) = collection.tree(BY_FIELD).find(view, name_hash(name), name)? else {
            return Ok(Expiry::Never);
        };
        let [hash_ms, wall_ms] = times_of(&item)?;
        let left_ms = hash_ms.saturating_sub(check.hash_ms_at(view.clock_ms()));
        Ok(Expiry::At(Deadline { clock_ms: view.clock_ms().saturating_add(left_ms), wall_ms }))
    }

    pub(super) fn is_due(&self, view: &mut View<'_>, name: &[u8]) -> Result<bool, Failure> {
        let now_ms = view.clock_ms();
        Ok(self.due > 0
            && matches!(self.expiry(view, name)?, Expiry::At(deadline) if deadline.clock_ms <= now_ms))
    }

    /// Removes the deadline of a field, and returns whether the field was due.
    pub(super) fn drop_deadline(&mut self, view: &mut View<'_>, name: &[u8]) -> Result<bool, Failure> {
        let Some((collection, check)) = self.expiring() else { return Ok(false) };
        let Some(item) = collection.tree(BY_FIELD).delete(view, name_hash(name), name)? else {
            return Ok(false);
        };
        let [hash_ms, _] = times_of(&item)?;
        collection.tree(BY_DEADLINE).delete(view, hash_ms, name)?.ok_or(DAMAGED)?;
        let was_due = hash_ms <= check.hash_ms_at(view.clock_ms());
        self.due = self.due.checked_sub(was_due.into()).ok_or(DAMAGED)?;
        Ok(was_due)
    }

    /// Sets the expiry of a field that exists. A time that has passed deletes the field.
    pub fn expire(&mut self, view: &mut View<'_>, name: &Bytes, expiry: Expiry) -> Result<(), Failure> {
        if expiry == Expiry::In(0) {
            return self.remove(view, [name]).map(drop);
        }
        self.drop_deadline(view, name)?;
        self.is_changed = true;
        let Some(Deadline { clock_ms, wall_ms }) = view.deadline(expiry) else { return Ok(()) };
        let mut collection = self.pages(view)?;
        let hash_ms = collection.fields.get_or_insert_default().hash_ms_at(clock_ms);
        self.form = Form::Paged(collection);
        let value = [hash_ms, wall_ms].map(u64::to_le_bytes).concat().into();
        collection.tree(BY_FIELD).put(view, &Item { number: name_hash(name), name: name.clone(), value })?;
        let by_deadline = Item { number: hash_ms, name: name.clone(), value: Bytes::new() };
        collection.tree(BY_DEADLINE).put(view, &by_deadline).map(drop)
    }

    /// The pages of the hash, which a whole value gets now.
    fn pages(&self, view: &mut View<'_>) -> Result<Collection, Failure> {
        let whole = match &self.form {
            Form::Paged(collection) => return Ok(*collection),
            Form::Whole(whole) => whole,
        };
        let collection = build(view, self.kind, whole.members())?;
        let is_shown = whole.encoded_bytes() <= VALUE_BYTES_MAX && view.allows_journals()?;
        let journal = is_shown.then(|| view.start_journal(collection.number, whole.encode()));
        Ok(Collection { journal, ..collection })
    }
}
