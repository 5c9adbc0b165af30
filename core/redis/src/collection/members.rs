//! The members of a hash, set or sorted set, whether the key is one value or has pages.
//!
//! A command opens the key, works on single members, and saves the key. Only [`Members::save`] and
//! [`Members::store`] decide whether a whole value gets pages.

use std::sync::Arc;

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64;

use super::{Collection, scores::score_item, work::Step};
use crate::{
    Failure,
    tree::{DAMAGED, Item},
    value::{CollectionKind, Value},
    view::{Expiry, Storage, View},
    whole::{Member, Whole},
};

/// The tree of all members, by the hash of their names.
pub(super) const BY_NAME: u64 = 0;
/// The second tree of a sorted set, by score and name.
pub(super) const BY_SCORE: u64 = 1;
/// Most edits that a whole value keeps between commands. Each change clones them, and merging passes all members.
const EDITS_MAX: usize = 256;

/// An open key. A key that does not exist has no members.
pub(crate) struct Members<'k> {
    pub(super) key: &'k Bytes,
    pub(super) kind: CollectionKind,
    pub(super) form: Form,
    pub(super) is_changed: bool,
    /// Number of a hash's fields that are [due](super::deadlines), and not deleted yet. They count as missing.
    pub(super) due: u64,
}

pub(super) enum Form {
    Whole(Arc<Whole>),
    Paged(Collection),
}

/// The hash that orders members in pages, and is the cursor of scans. JavaScript's numbers hold its 52 bits exactly.
pub(super) fn name_hash(name: &[u8]) -> u64 {
    xxh3_64(name) >> 12
}

impl<'k> Members<'k> {
    pub fn open(view: &mut View<'_>, key: &'k Bytes, kind: CollectionKind) -> Result<Members<'k>, Failure> {
        let form = match view.value(key)? {
            None => Form::Whole(Whole::empty(kind).into()),
            Some(Value::Whole(whole)) if whole.kind == kind => Form::Whole(whole),
            Some(Value::Paged(head)) if head.kind == kind => Form::Paged(Collection::of(head)),
            Some(_) => return Err(Failure::WRONG_TYPE),
        };
        let mut members = Members { key, kind, form, is_changed: false, due: 0 };
        members.expire_fields(view)?;
        Ok(members)
    }

    /// Replaces any value and expiry of a key by distinct members. No members delete the key.
    pub fn store(
        view: &mut View<'_>,
        key: &Bytes,
        kind: CollectionKind,
        members: Vec<Member>,
    ) -> Result<(), Failure> {
        if members.is_empty() {
            view.remove(key);
            return Ok(());
        }
        Step::SortMember.charge(view, members.len() as u64)?;
        let value = stored_value(view, Whole::of(kind, members).into())?;
        view.set(key, value, Expiry::Never);
        Ok(())
    }

    pub fn len(&self) -> u64 {
        match &self.form {
            Form::Whole(whole) => whole.len(),
            Form::Paged(collection) => collection.count.saturating_sub(self.due),
        }
    }

    /// The value of a member.
    pub fn get(&self, view: &mut View<'_>, name: &[u8]) -> Result<Option<Bytes>, Failure> {
        view.charge_bytes(name.len())?;
        match &self.form {
            _ if self.is_due(view, name)? => Ok(None),
            Form::Whole(whole) => Step::CopyMember.charge(view, 1).map(|()| whole.get(name)),
            Form::Paged(collection) => {
                Ok(collection.tree(BY_NAME).find(view, name_hash(name), name)?.map(|item| item.value))
            }
        }
    }

    pub fn contains(&self, view: &mut View<'_>, name: &[u8]) -> Result<bool, Failure> {
        Ok(self.get(view, name)?.is_some())
    }

    /// Sets a member without a deadline, and returns whether it is new. Only a set stays unchanged when a member is set to
    /// its value.
    pub fn put(&mut self, view: &mut View<'_>, name: &Bytes, value: Bytes) -> Result<bool, Failure> {
        let was_due = self.drop_deadline(view, name)?;
        Ok(self.write(view, name, value)? || was_due)
    }

    /// Sets a member, and keeps its deadline.
    pub fn update(&mut self, view: &mut View<'_>, name: &Bytes, value: Bytes) -> Result<(), Failure> {
        if self.is_due(view, name)? { self.put(view, name, value) } else { self.write(view, name, value) }
            .map(drop)
    }

    fn write(&mut self, view: &mut View<'_>, name: &Bytes, value: Bytes) -> Result<bool, Failure> {
        let is_new = match &mut self.form {
            Form::Whole(whole) => edit(view, whole, name, Some(value))?.is_none(),
            Form::Paged(collection) => {
                let item = name_item((name.clone(), value));
                let old = collection.tree(BY_NAME).put(view, &item)?;
                if self.kind == CollectionKind::SortedSet {
                    if let Some(old) = &old {
                        delete_score(view, *collection, old)?;
                    }
                    collection.tree(BY_SCORE).put(view, &score_item(name, &item.value)?)?;
                }
                collection.note_edit(view, name, old.as_ref().map(|old| &old.value), Some(&item.value));
                collection.count = collection.count.saturating_add(old.is_none().into());
                old.is_none()
            }
        };
        self.is_changed |= is_new || self.kind != CollectionKind::Set;
        Ok(is_new)
    }

    /// Removes members, and returns how many of them existed.
    pub fn remove<'n>(
        &mut self,
        view: &mut View<'_>,
        names: impl IntoIterator<Item = &'n Bytes>,
    ) -> Result<u64, Failure> {
        let before = self.len();
        for name in names {
            self.is_changed |= self.drop_deadline(view, name)?;
            match &mut self.form {
                Form::Whole(whole) => drop(edit(view, whole, name, None)?),
                Form::Paged(collection) => {
                    let Some(old) = collection.tree(BY_NAME).delete(view, name_hash(name), name)? else {
                        continue;
                    };
                    if self.kind == CollectionKind::SortedSet {
                        delete_score(view, *collection, &old)?;
                    }
                    collection.note_edit(view, name, Some(&old.value), None);
                    collection.count = collection.count.checked_sub(1).ok_or(DAMAGED)?;
                }
            }
        }
        self.is_changed |= self.len() < before;
        Ok(before - self.len())
    }

    /// Removes all members without reading them.
    pub fn clear(&mut self) {
        self.is_changed |= self.len() + self.due > 0;
        (self.form, self.due) = (Form::Whole(Whole::empty(self.kind).into()), 0);
    }

    /// All members, in any order.
    pub(super) fn unordered(&self, view: &mut View<'_>) -> Result<Vec<Member>, Failure> {
        match &self.form {
            Form::Whole(whole) => Step::TakeMember
                .charge(view, whole.len() + whole.edit_count() as u64)
                .map(|()| whole.members()),
            Form::Paged(collection) => {
                if let Some(live) = self.search_live(view, 0..self.len() as usize)? {
                    return Ok(live);
                }
                let items = collection.tree(BY_NAME).range(view, 0..u64::MAX, false)?;
                self.without_due(view, items.into_iter().map(|item| (item.name, item.value)).collect())
            }
        }
    }

    /// All members, in the order of their names.
    pub fn all(&self, view: &mut View<'_>) -> Result<Vec<Member>, Failure> {
        let is_sorted = matches!(self.form, Form::Whole(_));
        // The sort is charged first, so that a key which is far too large is rejected without reading it.
        Step::SortMember.charge(view, if is_sorted { 0 } else { self.len() })?;
        let mut members = self.unordered(view)?;
        // Comparisons of names cost time also when the view has loaded the names before.
        view.charge_bytes(members.iter().map(|(name, _)| name.len()).sum())?;
        if is_sorted {
            return Ok(members);
        }
        members.sort_by_cached_key(|(name, _)| leading_bytes(name));
        for tied in members.chunk_by_mut(|one, other| leading_bytes(&one.0) == leading_bytes(&other.0)) {
            tied.sort_unstable_by(|one, other| one.0.cmp(&other.0));
        }
        Ok(members)
    }

    /// Writes the changes into the key, and keeps its expiry. A key without members is deleted.
    pub fn save(&self, view: &mut View<'_>) -> Result<(), Failure> {
        match &self.form {
            _ if !self.is_changed => Ok(()),
            Form::Paged(collection) => collection.save(view, self.key),
            Form::Whole(whole) => {
                let value = stored_value(view, whole.clone())?;
                view.update(self.key, value);
                Ok(())
            }
        }
    }
}

/// The start of a name as a number with the same order. Sorting by it avoids a cache miss for each comparison.
fn leading_bytes(name: &[u8]) -> u128 {
    let mut bytes = [0; size_of::<u128>()];
    let length = name.len().min(bytes.len());
    bytes[..length].copy_from_slice(&name[..length]);
    u128::from_be_bytes(bytes)
}

pub(super) fn name_item((name, value): Member) -> Item {
    Item { number: name_hash(&name), name, value }
}

/// Removes a member of a sorted set from the tree of scores, given its item in the tree of names.
fn delete_score(view: &mut View<'_>, collection: Collection, item: &Item) -> Result<(), Failure> {
    collection.tree(BY_SCORE).delete_all(view, &[score_item(&item.name, &item.value)?.key()])
}

/// Sets or removes a member of a whole value, and returns its previous value. The view's copy stays unchanged.
fn edit(
    view: &mut View<'_>,
    whole: &mut Arc<Whole>,
    name: &Bytes,
    value: Option<Bytes>,
) -> Result<Option<Bytes>, Failure> {
    if Arc::get_mut(whole).is_none() {
        Step::SkipMember.charge(view, whole.edit_count() as u64)?;
    }
    Step::SortMember.charge(view, 1)?;
    Ok(Arc::make_mut(whole).set(name, value))
}

/// The value for a key: the members, or the head of new pages.
pub(super) fn stored_value(view: &mut View<'_>, whole: Arc<Whole>) -> Result<Value, Failure> {
    let storage = view.storage_for(whole.encoded_bytes())?;
    if storage != Storage::Whole {
        let collection = build(view, whole.kind, whole.members())?;
        let journal = (storage == Storage::PagesWithJournal)
            .then(|| view.start_journal(collection.number, whole.encode()));
        return Ok(Value::Paged(Collection { journal, ..collection }.head()));
    }
    if whole.edit_count() <= EDITS_MAX || whole.len() == 0 {
        return Ok(Value::Whole(whole));
    }
    view.charge_bytes(whole.encoded_bytes())?;
    Step::SkipMember.charge(view, whole.len())?;
    Ok(Value::of(whole.encode()))
}

/// A new paged collection of distinct members.
pub(super) fn build(
    view: &mut View<'_>,
    kind: CollectionKind,
    members: Vec<Member>,
) -> Result<Collection, Failure> {
    let collection = Collection { count: members.len() as u64, ..Collection::create(view, kind)? };
    let mut fill = |tree, mut items: Vec<Item>| {
        Step::CopyMember.charge(view, collection.count)?;
        items.sort_unstable_by(|one, other| one.key().cmp(&other.key()));
        collection.tree(tree).insert(view, 0, &items)
    };
    if kind == CollectionKind::SortedSet {
        fill(
            BY_SCORE,
            members.iter().map(|(name, value)| score_item(name, value)).collect::<Result<_, _>>()?,
        )?;
    }
    fill(BY_NAME, members.into_iter().map(name_item).collect())?;
    Ok(collection)
}
