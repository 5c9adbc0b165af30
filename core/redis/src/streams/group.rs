//! The stored form of groups, consumers and pending entries.
//!
//! A pending entry is in its group's tree, and its ID is in the tree of exactly one consumer. Only this module changes
//! these trees.

use bytes::Bytes;

use super::{decode, encode, id::EntryId, stream::Stream};
use crate::{
    Failure, View,
    collection::Collection,
    tree::{DAMAGED, Item, Tree},
};

/// A consumer group. [`Group::save`] stores a change of its position.
pub(super) struct Group {
    collection: Collection,
    pub name: Bytes,
    pub last_delivered_id: EntryId,
    /// Number of entries ever added up to the last delivered ID, if it is known.
    pub entries_read: Option<i64>,
    pub consumers: Tree,
    pub pending: Tree,
}

/// A member of a group.
pub(super) struct Consumer {
    pub name: Bytes,
    pub seen_ms: u64,
    pub pending_ids: Tree,
}

/// An entry that was delivered and is not acknowledged.
pub(super) struct PendingEntry {
    pub id: EntryId,
    pub delivered_ms: u64,
    pub deliveries: i64,
    pub consumer: Bytes,
}

impl PendingEntry {
    /// An entry at its first delivery.
    pub fn new(id: EntryId, consumer: &Bytes, now_ms: u64) -> PendingEntry {
        PendingEntry { id, delivered_ms: now_ms, deliveries: 1, consumer: consumer.clone() }
    }

    pub fn of(item: &Item) -> Result<PendingEntry, Failure> {
        let ([delivered_ms, deliveries], consumer) = decode(&item.value)?;
        Ok(PendingEntry { id: EntryId::of(item)?, delivered_ms, deliveries: deliveries as i64, consumer })
    }

    fn item(&self) -> Item {
        self.id.item(encode(&[self.delivered_ms, self.deliveries as u64], &self.consumer))
    }

    pub fn idle_ms(&self, view: &View<'_>) -> u64 {
        view.now_ms().saturating_sub(self.delivered_ms)
    }
}

/// Longest name of a consumer. Each pending entry repeats the name.
const CONSUMER_NAME_BYTES_MAX: usize = 1_024;

/// Most new pending entries that are in memory before they are charged as work.
const DELIVERY_BATCH: usize = 256;

impl Group {
    /// A group at the start of the stream, which is not stored yet.
    pub fn new(view: &mut View<'_>, stream: &Stream, name: &Bytes) -> Result<Group, Failure> {
        let collection = stream.collection;
        Ok(Group {
            collection,
            name: name.clone(),
            last_delivered_id: EntryId::ZERO,
            entries_read: None,
            consumers: collection.new_tree(view)?,
            pending: collection.new_tree(view)?,
        })
    }

    fn of(stream: &Stream, item: Item) -> Result<Group, Failure> {
        let ([ms, sequence, read, consumers, pending], _) = decode(&item.value)?;
        let collection = stream.collection;
        Ok(Group {
            collection,
            name: item.name,
            last_delivered_id: EntryId::new(ms, sequence),
            entries_read: i64::try_from(read).ok(),
            consumers: collection.tree(consumers),
            pending: collection.tree(pending),
        })
    }

    pub fn find(view: &mut View<'_>, stream: &Stream, name: &[u8]) -> Result<Option<Group>, Failure> {
        stream.groups().find(view, 0, name)?.map(|item| Group::of(stream, item)).transpose()
    }

    /// The stream's groups, ordered by name.
    pub fn all(view: &mut View<'_>, stream: &Stream) -> Result<Vec<Group>, Failure> {
        stream
            .groups()
            .range(view, 0..u64::MAX, false)?
            .into_iter()
            .map(|item| Group::of(stream, item))
            .collect()
    }

    /// A stream and one of its groups, if both exist.
    pub fn open(view: &mut View<'_>, key: &Bytes, name: &[u8]) -> Result<Option<(Stream, Group)>, Failure> {
        let Some(stream) = Stream::open(view, key)? else { return Ok(None) };
        Ok(Group::find(view, &stream, name)?.map(|group| (stream, group)))
    }

    /// Like [`Group::open`], but both must exist.
    pub fn require(view: &mut View<'_>, key: &Bytes, name: &[u8]) -> Result<(Stream, Group), Failure> {
        Group::open(view, key, name)?.ok_or_else(|| no_key_or_group(key, name, ""))
    }

    pub fn save(&self, view: &mut View<'_>, stream: &Stream) -> Result<(), Failure> {
        let (last, read) = (self.last_delivered_id, self.entries_read.unwrap_or(-1) as u64);
        let value = encode(&[last.ms, last.sequence, read, self.consumers.id(), self.pending.id()], &[]);
        stream.groups().put(view, &Item { number: 0, name: self.name.clone(), value }).map(drop)
    }

    /// Removes the group with all its pages.
    pub fn destroy(self, view: &mut View<'_>, stream: &Stream) -> Result<(), Failure> {
        let of_consumers = self.all_consumers(view)?.into_iter().map(|consumer| consumer.pending_ids);
        for tree in of_consumers.chain([self.consumers, self.pending]) {
            self.collection.drop_tree(view, tree)?;
        }
        stream.groups().delete(view, 0, &self.name).map(drop)
    }

    fn consumer_of(&self, item: Item) -> Result<Consumer, Failure> {
        let ([seen_ms, tree], _) = decode(&item.value)?;
        Ok(Consumer { name: item.name, seen_ms, pending_ids: self.collection.tree(tree) })
    }

    pub fn consumer(&self, view: &mut View<'_>, name: &[u8]) -> Result<Option<Consumer>, Failure> {
        self.consumers.find(view, 0, name)?.map(|item| self.consumer_of(item)).transpose()
    }

    /// The group's consumers, ordered by name.
    pub fn all_consumers(&self, view: &mut View<'_>) -> Result<Vec<Consumer>, Failure> {
        self.consumers
            .range(view, 0..u64::MAX, false)?
            .into_iter()
            .map(|item| self.consumer_of(item))
            .collect()
    }

    /// Records that a consumer is active now, and creates it if necessary.
    pub fn touch_consumer(&self, view: &mut View<'_>, name: &Bytes) -> Result<Consumer, Failure> {
        let pending_ids = match self.consumer(view, name)? {
            Some(consumer) => consumer.pending_ids,
            None => {
                view.observed.side_event = Some("xgroup-createconsumer");
                self.collection.new_tree(view)?
            }
        };
        let consumer = Consumer { name: name.clone(), seen_ms: view.now_ms(), pending_ids };
        self.save_consumer(view, &consumer).map(|()| consumer)
    }

    pub fn save_consumer(&self, view: &mut View<'_>, consumer: &Consumer) -> Result<(), Failure> {
        let value = encode(&[consumer.seen_ms, consumer.pending_ids.id()], &[]);
        self.consumers.put(view, &Item { number: 0, name: consumer.name.clone(), value }).map(drop)
    }

    /// Removes a consumer with its pending entries, and returns their number.
    pub fn remove_consumer(&self, view: &mut View<'_>, consumer: &Consumer) -> Result<usize, Failure> {
        let ids = consumer.pending_ids.range(view, 0..u64::MAX, false)?;
        self.pending.delete_all(view, &ids.iter().map(Item::key).collect::<Vec<_>>())?;
        self.collection.drop_tree(view, consumer.pending_ids)?;
        self.consumers.delete(view, 0, &consumer.name)?;
        Ok(ids.len())
    }

    pub fn pending_entry(&self, view: &mut View<'_>, id: EntryId) -> Result<Option<PendingEntry>, Failure> {
        id.find_in(view, self.pending)?.as_ref().map(PendingEntry::of).transpose()
    }

    /// The pending entry for an item of a consumer's tree.
    pub fn resolve(&self, view: &mut View<'_>, item: &Item) -> Result<PendingEntry, Failure> {
        self.pending_entry(view, EntryId::of(item)?)?.ok_or(DAMAGED)
    }

    /// Stores a pending entry as this consumer's, and takes it from any other consumer.
    pub fn assign(
        &self,
        view: &mut View<'_>,
        consumer: &Consumer,
        entry: PendingEntry,
    ) -> Result<(), Failure> {
        let entry = PendingEntry { consumer: consumer.name.clone(), ..entry };
        match self.pending.put(view, &entry.item())?.as_ref().map(PendingEntry::of).transpose()? {
            Some(previous) if previous.consumer == consumer.name => return Ok(()),
            Some(previous) => self.take_from_consumer(view, &previous)?,
            None => {}
        }
        consumer.pending_ids.put(view, &entry.id.item(Bytes::new())).map(drop)
    }

    /// Records the first delivery of entries with ascending IDs.
    pub fn deliver(&self, view: &mut View<'_>, consumer: &Consumer, ids: &[EntryId]) -> Result<(), Failure> {
        let now_ms = view.now_ms();
        for batch in ids.chunks(DELIVERY_BATCH) {
            let mut entries = batch.iter().map(|id| PendingEntry::new(*id, &consumer.name, now_ms));
            let end = self.pending.len(view)?;
            if batch[0].rank_in(view, self.pending)? < end {
                // After `XGROUP SETID` or a forced claim, the entries may be pending already.
                entries.try_for_each(|entry| self.assign(view, consumer, entry))?;
                continue;
            }
            self.pending.insert(view, end, &entries.map(|entry| entry.item()).collect::<Vec<_>>())?;
            let end = consumer.pending_ids.len(view)?;
            let items: Vec<Item> = batch.iter().map(|id| id.item(Bytes::new())).collect();
            consumer.pending_ids.insert(view, end, &items)?;
        }
        Ok(())
    }

    /// Removes a pending entry, and returns whether it existed.
    pub fn acknowledge(&self, view: &mut View<'_>, id: EntryId) -> Result<bool, Failure> {
        let Some(item) = id.delete_from(view, self.pending)? else { return Ok(false) };
        self.take_from_consumer(view, &PendingEntry::of(&item)?)?;
        Ok(true)
    }

    fn take_from_consumer(&self, view: &mut View<'_>, entry: &PendingEntry) -> Result<(), Failure> {
        let owner = self.consumer(view, &entry.consumer)?.ok_or(DAMAGED)?;
        entry.id.delete_from(view, owner.pending_ids).map(drop)
    }
}

/// Checks the name of a consumer that a command may create.
pub(super) fn consumer_name(name: &Bytes) -> Result<&Bytes, Failure> {
    if name.len() > CONSUMER_NAME_BYTES_MAX {
        return Err(Failure::new(format!(
            "ERR quorate: not carried out: the consumer's name has {} bytes, and the limit is \
             {CONSUMER_NAME_BYTES_MAX}; use a shorter name",
            name.len()
        )));
    }
    Ok(name)
}

pub(super) fn no_key_or_group(key: &[u8], group: &[u8], suffix: &str) -> Failure {
    let [key, group] = [key, group].map(String::from_utf8_lossy);
    Failure::new(format!("NOGROUP No such key '{key}' or consumer group '{group}'{suffix}"))
}

pub(super) fn no_group(key: &[u8], group: &[u8]) -> Failure {
    let [key, group] = [key, group].map(String::from_utf8_lossy);
    Failure::new(format!("NOGROUP No such consumer group '{group}' for key name '{key}'"))
}
