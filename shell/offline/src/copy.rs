//! A backup or a list of losses from the data directory of a stopped node. The logs are applied in memory, so no file
//! is changed.

use std::{collections::BTreeSet, fmt::Display, path::Path, sync::Arc};

use backup::Section;
use backup_service::stopped;
use backups::{Emit, ExportError};
use host::disk::ReadOnlyDir;
use node::{
    KeyspaceInfo,
    recovery::{OldDisk, StoppedNode, StoppedState},
};
use storage::OverlayFiles;
use types::{ClusterId, NodeId, SYSTEM_KEYSPACE};

use super::{OfflineError, Plan, RecoveryError, check_path, load};

/// The data of a stopped node. All calls block. No server can start on the directory while this value exists.
#[derive(Debug)]
pub struct StoppedCopy {
    cluster: ClusterId,
    state: StoppedState,
    keyspaces: Vec<KeyspaceInfo>,
}

impl StoppedCopy {
    /// Reads a data directory with its whole log.
    ///
    /// # Errors
    /// If the directory is in use or damaged, or is not a member's.
    pub fn open(path: &Path) -> Result<StoppedCopy, OfflineError> {
        let node = load_unchanged(path)?;
        let cluster = node.identity.cluster;
        let state = StoppedState::of(node).map_err(unreadable)?;
        let keyspaces = state
            .keyspaces()
            .iter()
            .filter(|found| {
                found.name != SYSTEM_KEYSPACE && types::shard::split_successor(&found.name).is_none()
            })
            .cloned()
            .collect();
        Ok(StoppedCopy { cluster, state, keyspaces })
    }

    /// The stopped node.
    pub fn node(&self) -> NodeId {
        self.state.node()
    }

    /// The keyspaces of clients, with their contracts.
    pub fn keyspaces(&self) -> &[KeyspaceInfo] {
        &self.keyspaces
    }

    /// Whether the node has a usable copy of a shard. A leaderless shard may be placed on other nodes only.
    pub fn has_shard(&self, keyspace: &str, shard: u32) -> bool {
        self.state.shard(keyspace, shard).is_some()
    }

    /// Passes the sections of a shard to `emit`, until it returns false. The batches of the closed segments with the
    /// `known` digests are left out.
    ///
    /// # Errors
    /// If the node has no intact copy of the shard, or `emit` returns false.
    pub fn export_shard(
        &self,
        keyspace: &str,
        shard: u32,
        known: &BTreeSet<[u8; 16]>,
        emit: &mut dyn FnMut(Section) -> bool,
    ) -> Result<(), OfflineError> {
        let copy = self.state.shard(keyspace, shard);
        let copy = copy.ok_or_else(|| OfflineError::NoCopy { keyspace: keyspace.to_owned(), shard })?;
        export(emit, |emit| stopped::export_shard(self.cluster, keyspace, shard, copy, known, emit))
    }

    /// Passes the sections of the whole cluster to `emit`, until it returns false.
    ///
    /// # Errors
    /// If the node's state is damaged, or `emit` returns false.
    pub fn export_cluster(&self, emit: &mut dyn FnMut(Section) -> bool) -> Result<(), OfflineError> {
        export(emit, |emit| stopped::export_cluster(&self.state, emit))
    }
}

/// Reads a data directory from before a recovery, for the list of its losses.
///
/// # Errors
/// If the directory is in use or damaged, or is not from just before the plan's recovery.
pub fn open_old_disk<'a>(path: &Path, plan: &'a Plan) -> Result<OldDisk<'a>, OfflineError> {
    OldDisk::of(load_unchanged(path)?, plan).map_err(|error| match error {
        RecoveryError::Disk(error) => unreadable(error),
        error => error.into(),
    })
}

/// Opens a data directory so that all changes stay in memory.
fn load_unchanged(path: &Path) -> Result<StoppedNode, OfflineError> {
    check_path(path)?;
    let files = OverlayFiles::new(Arc::new(ReadOnlyDir::open(path)?)).map_err(unreadable)?;
    // The next step of these errors would be that of a recovery.
    load(Arc::new(files)).map_err(|error| match error {
        OfflineError::NotDataDir | OfflineError::NoMembers | OfflineError::OldFormat => error,
        error => unreadable(error),
    })
}

fn export(
    emit: &mut dyn FnMut(Section) -> bool,
    run: impl FnOnce(Emit<'_>) -> Result<(), ExportError>,
) -> Result<(), OfflineError> {
    let exported = run(&mut |section| emit(section).then_some(()).ok_or(ExportError::Disconnected));
    exported.map_err(|error| match error {
        ExportError::Disconnected => OfflineError::Stopped,
        ExportError::Failed(problem) => OfflineError::Unreadable(problem.message),
    })
}

fn unreadable(error: impl Display) -> OfflineError {
    OfflineError::Unreadable(error.to_string())
}
