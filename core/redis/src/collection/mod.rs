//! Keys whose members are in pages ([`Collection`]), and hashes, sets and sorted sets in either form ([`Members`]).

mod combine;
mod deadlines;
mod live;
mod members;
mod sample;
mod scores;
mod work;

use bytes::Bytes;
use keyspace::program::{FieldCheck, Journal, PageId};

pub(crate) use combine::{SetOperation, count_common};
pub(crate) use members::Members;
pub(crate) use sample::{SCANNED_DEFAULT, random_members, scan, unindexed_step};
pub(crate) use scores::{score_of, score_value, sort_by_score};
pub(crate) use work::Step;

pub(crate) use crate::whole::{Member, Scored};
use crate::{
    Failure,
    tree::{COUNTER_PAGE, Item, Pages, Tree},
    value::{CollectionKind, Head, Value},
    view::View,
    whole::{Whole, member_bytes},
};

/// The tree that lists the trees made by [`Collection::new_tree`]. Trees with lower IDs are free for any use.
const DIRECTORY_TREE: u64 = 5;
/// The page with the collection's header.
const HEADER_PAGE: u64 = 6;

/// A paged key: any number of trees, and a header.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Collection {
    kind: CollectionKind,
    number: u64,
    /// Number of members, which the caller keeps up to date.
    pub count: u64,
    journal: Option<Journal>,
    fields: Option<FieldCheck>,
}

impl Collection {
    /// The paged collection in a key; `None` if the key does not exist.
    pub fn open(
        view: &mut View<'_>,
        key: &Bytes,
        kind: CollectionKind,
    ) -> Result<Option<Collection>, Failure> {
        match view.value(key)? {
            None => Ok(None),
            Some(Value::Paged(head)) if head.kind == kind => Ok(Some(Collection::of(head))),
            Some(_) => Err(Failure::WRONG_TYPE),
        }
    }

    /// An empty collection, which belongs to no key until it is saved.
    pub fn create(view: &mut View<'_>, kind: CollectionKind) -> Result<Collection, Failure> {
        Ok(Collection::of(Head::empty(kind, view.new_collection()?)))
    }

    fn of(head: Head) -> Collection {
        let Head { kind, count, collection, journal, fields } = head;
        Collection { kind, number: collection, count, journal, fields }
    }

    fn head(self) -> Head {
        let Collection { kind, number, count, journal, fields } = self;
        Head { kind, count, collection: number, journal, fields }
    }

    /// Records the change of a member's value in the journal, if the collection has one.
    fn note_edit(&mut self, view: &mut View<'_>, name: &Bytes, old: Option<&Bytes>, new: Option<&Bytes>) {
        let Some(journal) = self.journal.as_mut().filter(|_| old != new) else { return };
        let size =
            |value: Option<&Bytes>| value.map_or(0, |value| member_bytes(self.kind, name, value) as u64);
        journal.value_bytes = (journal.value_bytes + size(new)).saturating_sub(size(old));
        view.note_edit(self.number, name, new);
    }

    /// The tree with an ID from 0 to 4, or with the ID of a tree from [`Collection::new_tree`].
    pub fn tree(self, id: u64) -> Tree {
        Tree::new(self.number, id)
    }

    /// Adds an empty tree.
    pub fn new_tree(self, view: &mut View<'_>) -> Result<Tree, Failure> {
        let directory = self.tree(DIRECTORY_TREE);
        let id = directory.allocate(view, 1)?.start;
        directory.put(view, &Item { number: id, ..Item::default() })?;
        Ok(self.tree(id))
    }

    /// Deletes a tree from [`Collection::new_tree`] with its items.
    pub fn drop_tree(self, view: &mut View<'_>, tree: Tree) -> Result<(), Failure> {
        tree.remove(view, 0..u64::MAX)?;
        self.tree(DIRECTORY_TREE).delete(view, tree.id(), b"").map(drop)
    }

    /// The header; empty if none was set.
    pub fn header(self, view: &mut View<'_>) -> Result<Bytes, Failure> {
        Ok(view.page(self.page_id(HEADER_PAGE))?.unwrap_or_default())
    }

    pub fn set_header(self, view: &mut View<'_>, header: Bytes) {
        view.put_page(self.page_id(HEADER_PAGE), header);
    }

    /// Writes the head into a key, and keeps the key's expiry. Only a stream exists without members.
    pub fn save(self, view: &mut View<'_>, key: &Bytes) -> Result<(), Failure> {
        if self.count == 0 && self.kind != CollectionKind::Stream {
            view.remove(key);
        } else {
            let fields = self.next_check(view)?;
            view.update(key, Value::Paged(Head { fields, ..self.head() }));
        }
        view.check()
    }

    fn page_id(self, number: u64) -> PageId {
        PageId { collection: self.number, number }
    }
}

/// Copies all pages of a collection, and returns the value of the copy.
pub(crate) fn copy(view: &mut View<'_>, head: Head) -> Result<Value, Failure> {
    if head.kind == CollectionKind::String {
        return view.read_string(head, 0..head.count as usize).map(Value::String);
    }
    let source = Collection::of(head);
    let mut whole = None;
    if head.journal.is_some() {
        Step::SortMember.charge(view, head.count)?;
        let items = source.tree(members::BY_NAME).range(view, 0..u64::MAX, false)?;
        whole = Some(Whole::of(head.kind, items.into_iter().map(|item| (item.name, item.value)).collect()));
    }
    // The deadlines of fields are only in the pages.
    if let Some(whole) = whole.take_if(|_| head.fields.is_none()) {
        return members::stored_value(view, whole.into());
    }
    let number = view.new_collection()?;
    let journal = whole.map(|whole| view.start_journal(number, whole.encode()));
    let copy = Collection { number, journal, ..source };
    let listed = source.tree(DIRECTORY_TREE).range(view, 0..u64::MAX, false)?;
    for id in (0..=DIRECTORY_TREE).chain(listed.iter().map(|item| item.number)) {
        source.tree(id).copy_to(view, copy.number)?;
    }
    for number in [HEADER_PAGE, COUNTER_PAGE] {
        if let Some(bytes) = view.page(source.page_id(number))? {
            view.put_page(copy.page_id(number), bytes);
        }
    }
    Ok(Value::Paged(copy.head()))
}

/// The size of a collection's members, estimated from the first items of its first tree.
pub(crate) fn estimate_bytes(view: &mut View<'_>, head: Head) -> Result<usize, Failure> {
    const SAMPLES: u64 = 5;
    if head.kind == CollectionKind::String {
        return Ok(head.count as usize);
    }
    let items = Collection::of(head).tree(0).range(view, 0..SAMPLES, false)?;
    let bytes: usize = items.iter().map(|item| item.name.len() + item.value.len()).sum();
    Ok(bytes.saturating_mul(head.count as usize) / items.len().max(1))
}

impl Pages for View<'_> {
    fn read(&mut self, id: PageId) -> Result<Option<Bytes>, Failure> {
        Step::SearchPage.charge(self, 1)?;
        self.tree_page(id)
    }

    fn write(&mut self, id: PageId, bytes: Bytes) -> Result<(), Failure> {
        self.put_tree_page(id, bytes)?;
        Step::RewritePage.charge(self, 1)
    }

    fn delete(&mut self, id: PageId) -> Result<(), Failure> {
        self.delete_tree_page(id)?;
        self.check()
    }

    fn charge_members(&mut self, count: u64) -> Result<(), Failure> {
        Step::CopyMember.charge(self, count)
    }
}
