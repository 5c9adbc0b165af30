//! The keys that a script uses, which only its run reveals.
//!
//! While a shard has holds, the leader tries such a program first, and judges it by the keys that it has read. A program
//! reads each key before it changes the key. If one of them is held, the run is dropped without effect, and the program
//! waits. Otherwise the program equals one that names exactly these keys. A long program is judged again after its job.

use std::cell::RefCell;

use keyspace::{
    KeyRange,
    commit::{Access, Footprint},
};
use redis::Program;
use storage::{GroupState, ReadRows, Row, RowMeta, StoreError};
use types::{GroupId, limits::is_reserved_key};

/// Rows that note the clients' keys which are read. Records and pages are reached only through their keys.
pub(super) struct UsedKeys<'a> {
    rows: &'a dyn ReadRows,
    access: Access,
    footprint: RefCell<&'a mut Footprint>,
}

impl<'a> UsedKeys<'a> {
    pub fn new(rows: &'a dyn ReadRows, program: &Program, footprint: &'a mut Footprint) -> UsedKeys<'a> {
        let access = if program.may_write() { Access::Write } else { Access::Read };
        UsedKeys { rows, access, footprint: RefCell::new(footprint) }
    }

    fn note_key(&self, key: &[u8]) {
        if !is_reserved_key(key) {
            self.footprint.borrow_mut().key(key, self.access);
        }
    }

    fn note_range(&self, start: &[u8], end: Option<&[u8]>) {
        let range = KeyRange { start: start.to_vec(), end: end.map(<[u8]>::to_vec) };
        self.footprint.borrow_mut().range(&range, self.access);
    }
}

impl ReadRows for UsedKeys<'_> {
    fn state(&self, group: GroupId) -> GroupState {
        self.rows.state(group)
    }

    fn meta(&self, group: GroupId, key: &[u8]) -> Result<Option<RowMeta>, StoreError> {
        self.note_key(key);
        self.rows.meta(group, key)
    }

    fn get(&self, group: GroupId, key: &[u8]) -> Result<Option<Row>, StoreError> {
        self.note_key(key);
        self.rows.get(group, key)
    }

    fn scan(
        &self,
        group: GroupId,
        start: &[u8],
        end: Option<&[u8]>,
        visit: &mut dyn FnMut(&[u8], Row) -> bool,
    ) -> Result<(), StoreError> {
        self.note_range(start, end);
        self.rows.scan(group, start, end, visit)
    }

    fn scan_meta(
        &self,
        group: GroupId,
        start: &[u8],
        end: Option<&[u8]>,
        visit: &mut dyn FnMut(&[u8], RowMeta) -> bool,
    ) -> Result<(), StoreError> {
        self.note_range(start, end);
        self.rows.scan_meta(group, start, end, visit)
    }
}
