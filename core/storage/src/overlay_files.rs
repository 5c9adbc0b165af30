//! A directory whose changes stay in memory. The store can thus recover and checkpoint a stopped node's state, while
//! the node's files are only read.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use crate::{DiskError, File, Files};

/// Size of the units in which changes are kept.
const PAGE_BYTES: u64 = 4096;

/// A view of a directory that nothing else changes meanwhile. Its memory grows with the written bytes.
#[derive(Debug)]
pub struct OverlayFiles {
    base: Arc<dyn Files>,
    names: Mutex<BTreeMap<String, Inode>>,
}

/// A file without an open handle.
#[derive(Clone, Debug, Default)]
struct Inode {
    /// The file's name in the base; `None` for a created file.
    origin: Option<String>,
    patch: Arc<Mutex<Patch>>,
}

/// The changes of one file. Bytes from `len` on are zeros.
#[derive(Debug, Default)]
struct Patch {
    len: u64,
    /// Length of the part of the base file that no truncation has removed.
    base_len: u64,
    /// Written pages by their position.
    pages: BTreeMap<u64, Vec<u8>>,
}

#[derive(Debug)]
struct OverlayFile {
    base: Option<Arc<dyn File>>,
    patch: Arc<Mutex<Patch>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn not_found(name: &str) -> DiskError {
    DiskError::NotFound(name.to_owned())
}

impl OverlayFiles {
    /// A view with the present files of `base`.
    ///
    /// # Errors
    /// If a file cannot be opened.
    pub fn new(base: Arc<dyn Files>) -> Result<OverlayFiles, DiskError> {
        let mut names = BTreeMap::new();
        for name in base.list()? {
            let len = base.open(&name)?.len()?;
            let patch = Arc::new(Mutex::new(Patch { len, base_len: len, pages: BTreeMap::new() }));
            names.insert(name.clone(), Inode { origin: Some(name), patch });
        }
        Ok(OverlayFiles { base, names: Mutex::new(names) })
    }
}

impl Files for OverlayFiles {
    fn list(&self) -> Result<Vec<String>, DiskError> {
        Ok(lock(&self.names).keys().cloned().collect())
    }

    fn open(&self, name: &str) -> Result<Arc<dyn File>, DiskError> {
        let Inode { origin, patch } = lock(&self.names).get(name).cloned().ok_or_else(|| not_found(name))?;
        let base = origin.map(|origin| self.base.open(&origin)).transpose()?;
        Ok(Arc::new(OverlayFile { base, patch }))
    }

    fn create(&self, name: &str) -> Result<Arc<dyn File>, DiskError> {
        lock(&self.names).insert(name.to_owned(), Inode::default());
        self.open(name)
    }

    fn rename(&self, from: &str, to: &str) -> Result<(), DiskError> {
        let mut names = lock(&self.names);
        let inode = names.remove(from).ok_or_else(|| not_found(from))?;
        names.insert(to.to_owned(), inode);
        Ok(())
    }

    fn remove(&self, name: &str) -> Result<(), DiskError> {
        lock(&self.names).remove(name).map(drop).ok_or_else(|| not_found(name))
    }

    fn free_bytes(&self) -> Result<u64, DiskError> {
        Ok(u64::MAX)
    }
}

impl OverlayFile {
    /// Fills `buffer` from the first `base_len` bytes of the base file, and with zeros after them.
    fn read_base(&self, base_len: u64, offset: u64, buffer: &mut [u8]) -> Result<(), DiskError> {
        let stored = base_len.saturating_sub(offset).min(buffer.len() as u64);
        let (stored, rest) = buffer.split_at_mut(stored as usize);
        rest.fill(0);
        match &self.base {
            Some(base) if !stored.is_empty() => base.read_at(offset, stored),
            _ => Ok(()),
        }
    }
}

/// Copies the bytes that two ranges of a file have in common. Each range has the position of its first byte.
fn copy_overlap((from_at, from): (u64, &[u8]), (to_at, to): (u64, &mut [u8])) {
    let start = from_at.max(to_at);
    let end = (from_at + from.len() as u64).min(to_at + to.len() as u64);
    let part = |at: u64| (start - at) as usize..(end - at) as usize;
    to[part(to_at)].copy_from_slice(&from[part(from_at)]);
}

fn page_start(offset: u64) -> u64 {
    offset - offset % PAGE_BYTES
}

impl File for OverlayFile {
    fn len(&self) -> Result<u64, DiskError> {
        Ok(lock(&self.patch).len)
    }

    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> Result<(), DiskError> {
        let patch = lock(&self.patch);
        let end = offset.checked_add(buffer.len() as u64).filter(|end| *end <= patch.len);
        let end =
            end.ok_or_else(|| DiskError::Io(format!("a read at byte {offset} passes the end of its file")))?;
        self.read_base(patch.base_len, offset, buffer)?;
        for (at, page) in patch.pages.range(page_start(offset)..end) {
            copy_overlap((*at, page.as_slice()), (offset, &mut *buffer));
        }
        Ok(())
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> Result<(), DiskError> {
        let (patch, end) = (&mut *lock(&self.patch), offset + bytes.len() as u64);
        for at in (page_start(offset)..end).step_by(PAGE_BYTES as usize) {
            let page = match patch.pages.entry(at) {
                Entry::Occupied(page) => page.into_mut(),
                Entry::Vacant(place) => {
                    let mut page = vec![0; PAGE_BYTES as usize];
                    self.read_base(patch.base_len, at, &mut page)?;
                    place.insert(page)
                }
            };
            copy_overlap((offset, bytes), (at, page.as_mut_slice()));
        }
        patch.len = patch.len.max(end);
        Ok(())
    }

    fn set_len(&self, len: u64) -> Result<(), DiskError> {
        let mut patch = lock(&self.patch);
        patch.pages.retain(|at, _| *at < len);
        if let Some(page) = patch.pages.get_mut(&page_start(len)) {
            page[(len % PAGE_BYTES) as usize..].fill(0);
        }
        patch.base_len = patch.base_len.min(len);
        patch.len = len;
        Ok(())
    }

    fn sync(&self) -> Result<(), DiskError> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::MemFiles;

    fn content(files: &dyn Files, name: &str) -> Vec<u8> {
        let file = files.open(name).expect("it exists");
        let mut bytes = vec![7; file.len().expect("it is open") as usize];
        file.read_at(0, &mut bytes).expect("it is that long");
        bytes
    }

    fn base(bytes: &[u8]) -> (MemFiles, OverlayFiles) {
        let base = MemFiles::new();
        base.create("a").and_then(|file| file.write_at(0, bytes)).expect("there is room");
        let overlay = OverlayFiles::new(Arc::new(base.clone())).expect("it can be read");
        (base, overlay)
    }

    proptest! {
        /// A change without a length sets the file's length.
        #[test]
        fn a_file_has_its_changes_and_its_base_has_none(
            changes in prop::collection::vec((0..14_000_usize, prop::option::of(1..9_000_usize)), 0..8),
        ) {
            let original: Vec<u8> = (0..10_000_u32).map(|at| (at % 251) as u8).collect();
            let ((base, overlay), mut model) = (base(&original), original.clone());
            for (byte, (at, length)) in (1_u8..).zip(changes) {
                let file = overlay.open("a").unwrap();
                if let Some(length) = length {
                    file.write_at(at as u64, &vec![byte; length]).unwrap();
                    model.resize(model.len().max(at + length), 0);
                    model[at..at + length].fill(byte);
                } else {
                    file.set_len(at as u64).unwrap();
                    model.resize(at, 0);
                }
                let mut tail = vec![7; model.len() - at];
                file.read_at(at as u64, &mut tail).unwrap();
                prop_assert_eq!(&tail[..], &model[at..]);
                prop_assert_eq!(&content(&overlay, "a"), &model);
            }
            prop_assert_eq!(content(&base, "a"), original);
        }
    }

    #[test]
    fn names_change_only_in_the_overlay() {
        let (base, overlay) = base(b"old");
        overlay.rename("a", "b").expect("it exists");
        overlay.create("a").and_then(|file| file.write_at(0, b"new")).expect("there is room");
        assert_eq!((content(&overlay, "a"), content(&overlay, "b")), (b"new".to_vec(), b"old".to_vec()));
        overlay.remove("b").expect("it exists");
        assert_eq!(overlay.open("b").err(), Some(not_found("b")));
        assert_eq!((base.list(), content(&base, "a")), (Ok(vec!["a".to_owned()]), b"old".to_vec()));
    }
}
