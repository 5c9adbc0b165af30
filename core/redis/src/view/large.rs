//! Strings and leaves that exceed the value of a row. Their bytes are in *parts*, which are further pages.
//!
//! A string's head has its length, and the bytes that its parts lack are zeros. In the place of a long leaf is a
//! *stub* with the number of its parts.

use std::ops::Range;

use bytes::Bytes;
use keyspace::program::{
    FIRST_PART_PAGE, Journal, PageId, STRING_PART_BYTES, has_page, page, stored_piece, string_part,
    string_pieces,
};
use types::{
    ErrorCode, Problem,
    limits::{PAGE_BYTES_MAX, REDIS_STRING_BYTES_MAX, REDIS_VALUE_BYTES_MAX, VALUE_BYTES_MAX},
};

use super::{Fault, View, budget::LOAD_NS};
use crate::{
    Context, Failure, Value,
    tree::DAMAGED,
    value::{CollectionKind, Head},
};

/// Bytes in a part of a leaf, which is only written whole.
const LEAF_PART_BYTES: usize = 256_000;
/// The first byte of a stub. No page of a tree has this level.
const STUB: u8 = 0xff;

fn leaf_part(leaf: PageId, index: u8) -> PageId {
    PageId { number: FIRST_PART_PAGE | (leaf.number << u8::BITS) | u64::from(index), ..leaf }
}

/// The number of parts that a page of a tree stands for.
fn parts_of(page: Option<&[u8]>) -> u8 {
    if let Some(&[STUB, parts]) = page { parts } else { 0 }
}

impl View<'_> {
    /// Refuses to write a part of this size, or to extend a string to this length. Only a program has pages.
    pub(crate) fn check_length(&self, part_bytes: usize, length: usize) -> Result<(), Failure> {
        let limit = match self.context {
            None if length > VALUE_BYTES_MAX => VALUE_BYTES_MAX,
            Some(_) if part_bytes > REDIS_VALUE_BYTES_MAX => REDIS_VALUE_BYTES_MAX,
            Some(_) if length > REDIS_STRING_BYTES_MAX => REDIS_STRING_BYTES_MAX,
            _ => return Ok(()),
        };
        Err(Failure::new(format!(
            "ERR string exceeds maximum allowed size (proto-max-bulk-len): a value of this store has at most \
             {limit} bytes"
        )))
    }

    /// A new string with pages, which belongs to no key yet.
    pub(super) fn new_string(&mut self, string: &[u8]) -> Result<Head, Failure> {
        let head = Head::empty(CollectionKind::String, self.new_collection()?);
        self.write_string(head, 0, string)
    }

    /// Visits the pieces of a range within the string in a key, until `visit` finds something. It gets each piece's
    /// range, and the first bytes of the piece, after which zeros follow. The view keeps no part, so the range may exceed
    /// the bytes that a program reads.
    pub(crate) fn search_string<T>(
        &mut self,
        key: &Bytes,
        bytes: Range<usize>,
        mut visit: impl FnMut(Range<usize>, &[u8]) -> Option<T>,
    ) -> Result<Option<T>, Failure> {
        let Some(head) = self.value(key)?.as_ref().and_then(Value::head) else {
            let string = self.substring(key, bytes.clone())?;
            return self.charge_bytes(string.len()).map(|()| visit(bytes, &string));
        };
        let Context { rows, group, .. } = self.shard()?;
        for (index, piece) in string_pieces(bytes) {
            let (id, start) = (string_part(head.collection, index), index * STRING_PART_BYTES);
            let part = match self.pages.get(&id).filter(|slot| slot.is_loaded) {
                Some(slot) => slot.now.clone(),
                None => self.stored(page(rows, group, id))?,
            };
            let stored = stored_piece(part.as_deref().unwrap_or_default(), piece.clone());
            self.spend(LOAD_NS);
            self.charge_bytes(stored.len())?;
            if let Some(found) = visit(start + piece.start..start + piece.end, stored) {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }

    /// Bytes within the length of a string with pages. Every node can return as many bytes as a command can write, so
    /// that is the limit at the leader too.
    pub(crate) fn read_string(&mut self, head: Head, bytes: Range<usize>) -> Result<Bytes, Failure> {
        if bytes.len() > REDIS_VALUE_BYTES_MAX {
            return Err(self.refuse(Problem::not_applied(
                ErrorCode::InvalidArgument,
                format!(
                    "the command reads {} bytes of a string, and the limit is {REDIS_VALUE_BYTES_MAX}",
                    bytes.len()
                ),
                "read the string in parts with GETRANGE",
            )));
        }
        let mut string = self.buffer_for(bytes.len())?;
        for (index, piece) in string_pieces(bytes) {
            let (part, end) = (self.page(string_part(head.collection, index))?, string.len() + piece.len());
            string.extend_from_slice(stored_piece(&part.unwrap_or_default(), piece));
            string.resize(end, 0);
        }
        Ok(string.into())
    }

    /// Overwrites a string with pages from an offset on, and returns its new head.
    pub(super) fn write_string(&mut self, head: Head, at: usize, mut bytes: &[u8]) -> Result<Head, Failure> {
        let end = at + bytes.len();
        for (index, within) in string_pieces(at..end) {
            let (id, (new, rest)) = (string_part(head.collection, index), bytes.split_at(within.len()));
            let old = self.page(id)?.unwrap_or_default();
            let mut part = vec![0; old.len().max(within.end)];
            part[..old.len()].copy_from_slice(&old);
            part[within].copy_from_slice(new);
            self.put_page(id, part.into());
            bytes = rest;
        }
        let count = head.count.max(end as u64);
        Ok(Head {
            count,
            journal: head.journal.map(|journal| Journal { value_bytes: count, ..journal }),
            ..head
        })
    }

    /// A page of a tree, with the bytes of all its parts.
    pub(crate) fn tree_page(&mut self, id: PageId) -> Result<Option<Bytes>, Failure> {
        let page = self.page(id)?;
        let parts @ 1.. = parts_of(page.as_deref()) else { return Ok(page) };
        if let Some(leaf) = self.pages.get(&id).and_then(|slot| slot.leaf.clone()) {
            return Ok(Some(leaf));
        }
        let mut leaf = self.buffer_for(usize::from(parts) * LEAF_PART_BYTES)?;
        for index in 0..parts {
            leaf.extend_from_slice(&self.page(leaf_part(id, index))?.ok_or(DAMAGED)?);
        }
        Ok(Some(self.pages.entry(id).or_default().leaf.insert(leaf.into()).clone()))
    }

    /// Writes a page of a tree. The page must be new, or have been read.
    pub(crate) fn put_tree_page(&mut self, id: PageId, page: Bytes) -> Result<(), Failure> {
        let old_parts = parts_of(self.pages.get(&id).and_then(|slot| slot.now.as_deref()));
        if page.len() <= PAGE_BYTES_MAX {
            self.delete_parts(id, 0..old_parts);
            self.put_page(id, page);
            return Ok(());
        }
        let parts = u8::try_from(page.len().div_ceil(LEAF_PART_BYTES)).map_err(|_| DAMAGED)?;
        // A new neighbour splits off, and leaves the long leaf as it was.
        if self.pages.get(&id).is_some_and(|slot| slot.leaf.as_ref() == Some(&page)) {
            return self.charge_bytes(page.len() / 4);
        }
        for (index, part) in (0..parts).zip(page.chunks(LEAF_PART_BYTES)) {
            self.put_page(leaf_part(id, index), page.slice_ref(part));
        }
        self.delete_parts(id, parts..old_parts);
        self.put_page(id, Bytes::copy_from_slice(&[STUB, parts]));
        self.check()?;
        self.pages.entry(id).or_default().leaf = Some(page);
        Ok(())
    }

    /// Removes a page of a tree with its parts. Only a stub is read.
    pub(crate) fn delete_tree_page(&mut self, id: PageId) -> Result<(), Failure> {
        let Context { rows, group, .. } = self.shard()?;
        if !self.pages.get(&id).is_some_and(|slot| slot.is_loaded)
            && self.stored(has_page(rows, group, leaf_part(id, 0)))?
        {
            self.page(id)?;
        }
        self.delete_parts(id, 0..parts_of(self.pages.get(&id).and_then(|slot| slot.now.as_deref())));
        self.delete_page(id);
        Ok(())
    }

    fn delete_parts(&mut self, leaf: PageId, indexes: Range<u8>) {
        indexes.for_each(|index| self.delete_page(leaf_part(leaf, index)));
    }

    /// Memory for joining parts.
    fn buffer_for(&mut self, bytes: usize) -> Result<Vec<u8>, Failure> {
        if bytes > VALUE_BYTES_MAX && self.defers_large_values {
            return Err(self.fail(Fault::Deferred(bytes as u64)));
        }
        self.count_joined(bytes)?;
        Ok(Vec::with_capacity(bytes))
    }
}
