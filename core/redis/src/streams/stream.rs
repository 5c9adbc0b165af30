//! The stored form of a stream and its entries.

use bytes::{Buf, Bytes};

use super::{decode, encode, id::EntryId};
use crate::{
    Answer, Failure, Reply, View,
    collection::Collection,
    tree::{DAMAGED, Item, Tree},
    value::CollectionKind,
};

/// An open stream. Its key has the changes after [`Stream::save`].
pub(super) struct Stream {
    pub collection: Collection,
    /// A new entry needs a higher ID.
    pub last_id: EntryId,
    /// Highest ID that `XDEL` removed.
    pub max_deleted_id: EntryId,
    /// Number of entries ever added.
    pub entries_added: i64,
}

impl Stream {
    pub fn open(view: &mut View<'_>, key: &Bytes) -> Result<Option<Stream>, Failure> {
        let Some(collection) = Collection::open(view, key, CollectionKind::Stream)? else { return Ok(None) };
        let ([ms, sequence, deleted_ms, deleted_sequence, added], _) = decode(&collection.header(view)?)?;
        Ok(Some(Stream {
            collection,
            last_id: EntryId::new(ms, sequence),
            max_deleted_id: EntryId::new(deleted_ms, deleted_sequence),
            entries_added: added as i64,
        }))
    }

    pub fn create(view: &mut View<'_>) -> Result<Stream, Failure> {
        let collection = Collection::create(view, CollectionKind::Stream)?;
        Ok(Stream { collection, last_id: EntryId::ZERO, max_deleted_id: EntryId::ZERO, entries_added: 0 })
    }

    /// Stores the header and the length. A change of a group needs this too, to give the key a new revision.
    pub fn save(&self, view: &mut View<'_>, key: &Bytes) -> Result<(), Failure> {
        let (last, deleted) = (self.last_id, self.max_deleted_id);
        let numbers = [last.ms, last.sequence, deleted.ms, deleted.sequence, self.entries_added as u64];
        self.collection.set_header(view, encode(&numbers, &[]));
        self.collection.save(view, key)
    }

    pub fn len(&self) -> u64 {
        self.collection.count
    }

    pub fn entries(&self) -> Tree {
        self.collection.tree(0)
    }

    pub fn groups(&self) -> Tree {
        self.collection.tree(1)
    }

    pub fn first_entry(&self, view: &mut View<'_>) -> Result<Option<Item>, Failure> {
        (self.len() > 0).then(|| self.entries().get(view, 0)).transpose()
    }

    pub fn last_entry(&self, view: &mut View<'_>) -> Result<Option<Item>, Failure> {
        self.len().checked_sub(1).map(|rank| self.entries().get(view, rank)).transpose()
    }

    /// Adds an entry whose ID is above the last ID.
    pub fn append(&mut self, view: &mut View<'_>, id: EntryId, fields: &[Bytes]) -> Result<(), Failure> {
        let mut value = Vec::with_capacity(fields.iter().map(|text| size_of::<u32>() + text.len()).sum());
        for text in fields {
            value.extend_from_slice(&(text.len() as u32).to_le_bytes());
            value.extend_from_slice(text);
        }
        self.entries().insert(view, self.len(), &[id.item(value.into())])?;
        self.collection.count += 1;
        self.last_id = id;
        self.entries_added = self.entries_added.saturating_add(1);
        Ok(())
    }
}

/// The fields and values in an entry's item; `None` if their lengths are wrong.
pub(super) fn entry_fields(mut rest: Bytes) -> Option<Vec<Reply>> {
    let mut fields = Vec::new();
    while !rest.is_empty() {
        let length = rest.try_get_u32_le().ok()? as usize;
        fields.push((length <= rest.len()).then(|| Reply::Bulk(rest.split_to(length)))?);
    }
    Some(fields)
}

/// An entry's ID, with its fields and values.
pub(super) fn entry_reply(view: &mut View<'_>, entry: Item) -> Answer {
    let (id, fields) = (EntryId::of(&entry)?, entry_fields(entry.value).ok_or(DAMAGED)?);
    // A short field needs far more memory in a reply than in its page, and a command may repeat an entry.
    view.charge_items(fields.len() as u64)?;
    Ok(Reply::Array(vec![id.into(), Reply::Array(fields)]))
}

/// An array with a reply for each item.
pub(super) fn array_of<T>(items: Vec<T>, reply: impl FnMut(T) -> Answer) -> Answer {
    items.into_iter().map(reply).collect::<Result<_, _>>().map(Reply::Array)
}
