//! The segment files of a data directory, shared by the node, the store's jobs and readers.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak},
};

use bytes::Bytes;
use types::GroupId;

use super::{Block, block_key, recent::RecentBlocks};
use crate::{DiskError, File, Files, StoreError, store::view::View};

/// Most files that a checkpoint has open. It writes them all before it syncs the first, so that they share commits of
/// the file system's journal.
const OPEN_FILES_MAX: usize = 64;
/// Most damaged blocks that wait for the node. Further ones are reported by their next read.
const DAMAGED_MAX: usize = 16_384;

/// The name of a segment's file.
pub fn file_name(group: GroupId, file: u64) -> String {
    format!("seg-{}-{file:016x}.log", group.0)
}

/// The group and the number in the name of a segment's file; `None` for other names.
pub fn parse_name(name: &str) -> Option<(GroupId, u64)> {
    let (group, file) = name.strip_prefix("seg-")?.strip_suffix(".log")?.split_once('-')?;
    Some((GroupId(group.parse().ok()?), u64::from_str_radix(file, 16).ok()?))
}

/// Keeps the files that a group has in a checkpoint, while another thread reads them.
#[derive(Debug)]
pub(crate) struct Pin {
    group: GroupId,
    files: PinnedFiles,
}

#[derive(Debug)]
enum PinnedFiles {
    OfView(Arc<View>),
    /// A list keeps no pages of the state file.
    Listed(BTreeSet<u64>),
}

/// The segment files of all groups.
#[derive(Debug)]
pub struct SegmentFiles {
    files: Arc<dyn Files>,
    /// Held while a file is created or removed, so that no thread replaces another's file.
    naming: Mutex<()>,
    /// This lock is never held during disk I/O.
    state: Mutex<State>,
    recent: Mutex<RecentBlocks>,
}

#[derive(Debug, Default)]
struct State {
    /// Files with blocks from peers, which the next job syncs.
    unsynced: BTreeSet<(GroupId, u64)>,
    /// Such files that a job is syncing.
    syncing: BTreeSet<(GroupId, u64)>,
    damaged: BTreeSet<(GroupId, Block)>,
    pins: Vec<Weak<Pin>>,
    /// Groups that copy blocks for a snapshot. No row describes these yet, so all their files stay.
    held: BTreeSet<GroupId>,
    /// Whether files without rows may exist.
    has_leftovers: bool,
}

impl SegmentFiles {
    /// `names` are those of all files in the directory.
    pub(crate) fn new(files: Arc<dyn Files>, names: &[String]) -> SegmentFiles {
        let has_leftovers = names.iter().any(|name| parse_name(name).is_some());
        SegmentFiles {
            files,
            naming: Mutex::default(),
            state: State { has_leftovers, ..State::default() }.into(),
            recent: Mutex::default(),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn recent(&self) -> MutexGuard<'_, RecentBlocks> {
        self.recent.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn open_or_create(&self, group: GroupId, file: u64) -> Result<Arc<dyn File>, DiskError> {
        let _naming = self.naming.lock().unwrap_or_else(PoisonError::into_inner);
        let name = file_name(group, file);
        match self.files.open(&name) {
            Err(DiskError::NotFound(_)) => self.files.create(&name),
            opened => opened,
        }
    }

    /// Reads the first `bytes` of a block, without verifying them.
    pub(super) fn read(&self, group: GroupId, block: Block, bytes: usize) -> Result<Vec<u8>, DiskError> {
        self.files.open(&file_name(group, block.file))?.read_vec_at(block.position, bytes)
    }

    /// Whether the file already has a block that was to be copied from a peer. The next job then syncs the file.
    pub fn adopt(&self, group: GroupId, block: Block) -> bool {
        let _naming = self.naming.lock().unwrap_or_else(PoisonError::into_inner);
        let has = self.read(group, block, block.bytes as usize).is_ok_and(|bytes| block.matches(&[bytes]));
        if has {
            self.state().unsynced.insert((group, block.file));
        }
        has
    }

    /// Writes a verified block from a peer. The next job syncs the file.
    pub fn restore(&self, group: GroupId, block: Block, bytes: &[u8]) -> Result<(), DiskError> {
        self.open_or_create(group, block.file)?.write_at(block.position, bytes)?;
        self.state().unsynced.insert((group, block.file));
        Ok(())
    }

    pub(super) fn awaits_sync(&self, group: GroupId, file: u64) -> bool {
        let state = self.state();
        state.unsynced.contains(&(group, file)) || state.syncing.contains(&(group, file))
    }

    pub(crate) fn report_damaged(&self, group: GroupId, block: Block) {
        let damaged = &mut self.state().damaged;
        if damaged.len() < DAMAGED_MAX {
            damaged.insert((group, block));
        }
    }

    /// Takes the blocks whose read has failed since the last call. Their segments may have been removed meanwhile.
    pub fn take_damaged(&self) -> BTreeSet<(GroupId, Block)> {
        std::mem::take(&mut self.state().damaged)
    }

    /// Keeps all files of a group, until a snapshot is installed or [`SegmentFiles::release`] is called.
    pub fn hold(&self, group: GroupId) {
        self.state().held.insert(group);
    }

    /// Allows the removal of the files that a group copied for a snapshot which it no longer needs.
    pub fn release(&self, group: GroupId) {
        let mut state = self.state();
        state.has_leftovers |= state.held.remove(&group);
    }

    pub(crate) fn pin(&self, group: GroupId, view: Arc<View>) -> Arc<Pin> {
        self.add_pin(Pin { group, files: PinnedFiles::OfView(view) })
    }

    pub(crate) fn pin_listed(&self, group: GroupId, files: BTreeSet<u64>) -> Arc<Pin> {
        self.add_pin(Pin { group, files: PinnedFiles::Listed(files) })
    }

    fn add_pin(&self, pin: Pin) -> Arc<Pin> {
        let (pin, pins) = (Arc::new(pin), &mut self.state().pins);
        pins.retain(|pin| pin.strong_count() > 0);
        pins.push(Arc::downgrade(&pin));
        pin
    }

    /// Whether a checkpoint would remove leftover files, or make repairs durable.
    pub(crate) fn wants_checkpoint(&self) -> bool {
        let state = self.state();
        let can_sweep = state.has_leftovers && state.pins.iter().all(|pin| pin.strong_count() == 0);
        state.held.is_empty() && (can_sweep || !state.unsynced.is_empty())
    }

    /// Writes the batches of a checkpoint durably.
    pub(crate) fn write<'a>(
        &self,
        tails: impl Iterator<Item = (GroupId, u64, &'a [(u64, Bytes)])>,
    ) -> Result<(), DiskError> {
        let mut written = Vec::new();
        for (group, number, batches) in tails {
            let Some((position, _)) = batches.first() else { continue };
            let file = self.open_or_create(group, number)?;
            let pieces: Vec<&[u8]> = batches.iter().map(|(_, batch)| &batch[..]).collect();
            file.write_bulk_at(*position, &pieces)?;
            written.push(file);
            if written.len() == OPEN_FILES_MAX {
                written.drain(..).try_for_each(sync)?;
            }
        }
        written.into_iter().try_for_each(sync)
    }

    /// Makes the blocks from peers durable.
    pub(crate) fn sync_restored(&self) -> Result<(), DiskError> {
        let syncing = {
            let mut state = self.state();
            // An earlier job may have ended with a shortage.
            let unsynced = std::mem::take(&mut state.unsynced);
            state.syncing.extend(unsynced);
            state.syncing.clone()
        };
        for (group, file) in syncing {
            match self.files.open(&file_name(group, file)) {
                Err(DiskError::NotFound(_)) => {}
                opened => sync(opened?)?,
            }
        }
        self.state().syncing.clear();
        Ok(())
    }

    /// Removes the files that have no rows in the newest checkpoint. `released` says whether the checkpoint's job
    /// removed rows of blocks.
    pub(crate) fn sweep(&self, view: &View, released: bool) -> Result<(), StoreError> {
        if !std::mem::take(&mut self.state().has_leftovers) && !released {
            return Ok(());
        }
        match self.remove_files_without_rows(view) {
            // The job has committed, so the next one continues.
            Err(error) if error.is_shortage() => self.state().has_leftovers = true,
            removed => removed?,
        }
        Ok(())
    }

    fn remove_files_without_rows(&self, view: &View) -> Result<(), StoreError> {
        for name in self.files.list()? {
            let Some((group, file)) = parse_name(&name) else { continue };
            if has_rows(view, group, file)? {
                continue;
            }
            let _naming = self.naming.lock().unwrap_or_else(PoisonError::into_inner);
            let pins: Vec<_> = self.state().pins.iter().filter_map(Weak::upgrade).collect();
            let mut stays = self.state().held.contains(&group);
            for pin in pins.iter().filter(|pin| pin.group == group) {
                stays |= match &pin.files {
                    PinnedFiles::OfView(view) => has_rows(view, group, file)?,
                    PinnedFiles::Listed(files) => files.contains(&file),
                };
            }
            if stays {
                self.state().has_leftovers = true;
                continue;
            }
            types::mark!("segment_file_removed");
            match self.files.remove(&name) {
                Ok(()) | Err(DiskError::NotFound(_)) => {}
                Err(DiskError::NoSpace) => self.state().has_leftovers = true,
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }
}

fn has_rows(view: &View, group: GroupId, file: u64) -> Result<bool, StoreError> {
    let end = block_key(file.saturating_add(1), 0);
    Ok(view.range(group, &block_key(file, 0), Some(&end))?.next()?.is_some())
}

/// A failed sync is final, even if the reason is a full disk.
fn sync(file: Arc<dyn File>) -> Result<(), DiskError> {
    if types::has_bug!(types::Planted::SegmentsUnsynced.is_planted()) {
        return Ok(());
    }
    file.sync().map_err(|error| DiskError::Io(format!("a segment cannot be synced: {error}")))
}
