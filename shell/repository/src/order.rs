//! The order in which backups were taken, whatever their clocks said.
//!
//! Of two backups that did not overlap, the later has the higher ID, or names the earlier in its manifest. The last
//! backup therefore has the highest ID that no other backup names.

use std::collections::{BTreeMap, BTreeSet};

use crate::{BackupId, BackupInfo};

/// Difference between two machines' clocks that does not count as a wrong clock.
const SKEW_MS_MAX: u64 = 300_000;

impl BackupInfo {
    /// Whether the backup's time is after the present.
    pub(crate) fn is_from_future(&self, wall_ms: u64) -> bool {
        self.wall_ms > wall_ms.saturating_add(SKEW_MS_MAX)
    }

    /// The earlier backups with higher IDs. Without lower IDs, no manifests can form a cycle.
    pub(crate) fn overtaken(&self) -> impl Iterator<Item = &BackupId> {
        self.follows.iter().flatten().filter(|id| **id > self.id)
    }
}

/// Sorts backups, the oldest first.
pub(crate) fn sorted(backups: Vec<BackupInfo>) -> Vec<BackupInfo> {
    let mut followers: BTreeMap<BackupId, usize> = BTreeMap::new();
    for id in backups.iter().flat_map(BackupInfo::overtaken) {
        *followers.entry(id.clone()).or_default() += 1;
    }
    let mut left: BTreeMap<_, _> = backups.into_iter().map(|backup| (backup.id.clone(), backup)).collect();
    let mut unnamed: BTreeSet<_> = left.keys().filter(|id| !followers.contains_key(id)).cloned().collect();
    let mut sorted = Vec::new();
    while let Some(id) = unnamed.pop_last() {
        let Some(last) = left.remove(&id) else { continue };
        for id in last.overtaken() {
            let count = followers.get_mut(id).expect("all were counted");
            *count -= 1;
            unnamed.extend((*count == 0).then(|| id.clone()));
        }
        sorted.push(last);
    }
    sorted.reverse();
    sorted
}

/// Gives sorted backups their times. A backup is no older than a predecessor, unless that is from the future.
pub(crate) fn with_times<'a>(
    sorted: impl IntoIterator<Item = &'a BackupInfo>,
    wall_ms: u64,
) -> Vec<(&'a BackupInfo, u64)> {
    let mut reached_ms = 0;
    let with_time = |backup: &'a BackupInfo| {
        let time_ms = backup.wall_ms.max(reached_ms);
        if !backup.is_from_future(wall_ms) {
            reached_ms = time_ms;
        }
        (backup, time_ms)
    };
    sorted.into_iter().map(with_time).collect()
}
