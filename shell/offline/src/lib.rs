//! The data directory of a stopped node, for the recovery from a lost majority and for backups. The directory is
//! locked while it is used, so no server can start on it.

mod copy;
mod plan_file;

use std::{path::Path, sync::Arc};

use host::disk::{DataDir, DataDirError, RECOVERY_FILE, requests};
use node::recovery::{self, Conversion, StoppedNode};
use storage::{
    Files, Identity, IdentityError, OldStore, OwnDisk, OwnDiskError, PeerRecords, RecordError, Store,
    StoreError, StoreOptions, identity::IDENTITY_FILE, wal,
};
use types::Limits;

pub use copy::{StoppedCopy, open_old_disk};
pub use node::recovery::{
    ApplyOutcome, Doubt, Inspection, KeyspacePlan, Loss, LossPlace, LostKey, OldDisk, Plan, PlanRequest,
    Progress, RecoveryError, RedisPages, Subject, content_hash, name_nodes, plan,
};
pub use plan_file::{newest_plan_file, plan_file};

/// Reasons why a step on a data directory did not complete.
#[derive(Debug, thiserror::Error)]
pub enum OfflineError {
    /// The path is not a node's data directory.
    #[error("it is not the data directory of a node, because it has no file {IDENTITY_FILE}")]
    NotDataDir,
    /// The directory was last used by release 0.1.0, which records neither the members nor its starts.
    #[error("the directory does not record the cluster's members")]
    NoMembers,
    /// An earlier release wrote the store.
    #[error("the directory has the store of an earlier release")]
    OldFormat,
    /// The store was not converted, and is unchanged.
    #[error("{0}")]
    Unconverted(node::Fatal),
    /// The directory is in use, or cannot be opened.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// The directory's identity is damaged.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The record of the disk is damaged.
    #[error(transparent)]
    Disk(#[from] OwnDiskError),
    /// The records of the peers cannot be read.
    #[error(transparent)]
    Peers(#[from] RecordError),
    /// The write-ahead log is damaged.
    #[error(transparent)]
    Log(#[from] wal::OpenError),
    /// The step itself was refused, or failed.
    #[error(transparent)]
    Recovery(#[from] RecoveryError),
    /// The copy of the plan cannot be written.
    #[error("the plan cannot be kept in the data directory: {0}")]
    PlanFile(std::io::Error),
    /// A backup cannot read the node's data.
    #[error("{0}")]
    Unreadable(String),
    /// The node has no usable copy of a shard.
    #[error(
        "the node has no copy of shard {shard} of keyspace {keyspace:?}, or its copy differs from the others"
    )]
    NoCopy {
        /// The keyspace.
        keyspace: String,
        /// The shard's number.
        shard: u32,
    },
    /// The receiver of a backup's sections took no more.
    #[error("the backup was stopped before its end")]
    Stopped,
}

impl OfflineError {
    /// The operator's next step, unless the message has one.
    pub fn next_step(&self) -> Option<&'static str> {
        match self {
            OfflineError::NotDataDir => Some("give the `data_dir` of the node's configuration"),
            OfflineError::NoMembers => {
                Some("start the node once with this release, stop it, and repeat the command")
            }
            OfflineError::OldFormat => Some(
                "use that release, or run `quorate upgrade convert --data-dir DIR` first, on the directory or on a copy",
            ),
            OfflineError::PlanFile(_)
            | OfflineError::Unconverted(node::Fatal::Store(
                StoreError::Disk(_) | StoreError::NoRoomToConvert { .. },
            )) => Some("free some space or repair the disk, and repeat the command"),
            OfflineError::Unconverted(_) => Some(
                "the store is unchanged; restore its files, use the data directory of another node, or read the intact \
                 data with the release that wrote it",
            ),
            OfflineError::DataDir(_) | OfflineError::Stopped => None,
            OfflineError::Unreadable(_) | OfflineError::NoCopy { .. } => {
                Some("use the data directory of another node")
            }
            OfflineError::Identity(_)
            | OfflineError::Disk(_)
            | OfflineError::Peers(_)
            | OfflineError::Log(_) => Some("if this disk cannot be repaired, name its node with --lost"),
            OfflineError::Recovery(error) => Some(error.next_step()),
        }
    }
}

/// Describes a stopped node. No data is changed.
///
/// # Errors
/// See [`OfflineError`].
pub fn inspect(path: &Path, progress: &mut dyn FnMut(Progress)) -> Result<Inspection, OfflineError> {
    inspect_locked(&lock(path)?, progress)
}

/// Like [`inspect`], for the process that has locked the directory.
///
/// # Errors
/// See [`OfflineError`].
pub fn inspect_locked(
    data_dir: &DataDir,
    progress: &mut dyn FnMut(Progress),
) -> Result<Inspection, OfflineError> {
    Ok(recovery::inspect(load(data_dir.files())?, progress)?)
}

/// Applies a plan to a stopped node, and ends its part in `quorate recover run`. The call can be repeated after any error.
///
/// # Errors
/// See [`OfflineError`].
pub fn apply(
    path: &Path,
    plan: &Plan,
    progress: &mut dyn FnMut(Progress),
) -> Result<ApplyOutcome, OfflineError> {
    let data_dir = lock(path)?;
    let outcome = apply_locked(&data_dir, plan, progress)?;
    requests::remove_if_present(path, RECOVERY_FILE)
        .map_err(|source| DataDirError::Io { path: path.to_owned(), source })?;
    Ok(outcome)
}

/// Applies a plan for the process that has locked the directory. The directory [keeps the plan](plan_file()).
///
/// # Errors
/// See [`OfflineError`].
pub fn apply_locked(
    data_dir: &DataDir,
    plan: &Plan,
    progress: &mut dyn FnMut(Progress),
) -> Result<ApplyOutcome, OfflineError> {
    let node = load(data_dir.files())?;
    plan_file::keep_while(data_dir.files().path(), plan, || recovery::apply(node, plan, progress))
}

/// Converts the store of an earlier release. Returns whether there was one. The call can be repeated after any error.
///
/// # Errors
/// See [`OfflineError`].
pub fn convert(path: &Path, progress: &mut dyn FnMut(u64)) -> Result<bool, OfflineError> {
    let data_dir = lock(path)?;
    let files: Arc<dyn Files> = data_dir.files();
    let (identity, own, records) = read_records(&*files)?;
    let unconverted = |error: StoreError| OfflineError::Unconverted(error.into());
    let Some(store) = OldStore::open(files.clone(), store_options()).map_err(unconverted)? else {
        return Ok(false);
    };
    let conversion =
        Conversion::of(store, &wal::read(&*files, &identity)?, identity.node, own.founders(&records));
    conversion.map_err(OfflineError::Unconverted)?.run(progress).map_err(unconverted)?;
    Ok(true)
}

fn lock(path: &Path) -> Result<DataDir, OfflineError> {
    // Locking would create a directory that does not exist.
    check_path(path)?;
    Ok(DataDir::open(path)?)
}

fn check_path(path: &Path) -> Result<(), OfflineError> {
    match path.join(IDENTITY_FILE).try_exists() {
        Ok(false) => Err(OfflineError::NotDataDir),
        _ => Ok(()),
    }
}

fn store_options() -> StoreOptions {
    StoreOptions { cache_bytes: Limits::default().store_cache_bytes }
}

fn read_records(files: &dyn Files) -> Result<(Identity, OwnDisk, PeerRecords), OfflineError> {
    let identity = Identity::load(files)?.ok_or(OfflineError::NotDataDir)?;
    let own = OwnDisk::load(files)?.ok_or(OfflineError::NoMembers)?;
    Ok((identity, own, PeerRecords::load(files)?.unwrap_or_default()))
}

fn load(files: Arc<dyn Files>) -> Result<StoppedNode, OfflineError> {
    let (identity, own, records) = read_records(&*files)?;
    Ok(StoppedNode {
        identity,
        replica: own.replica(identity.node, &records),
        founders: own.founders(&records).to_vec(),
        start: own.starts.last(),
        log: wal::read(&*files, &identity)?,
        store: Store::open(files, store_options()).map_err(|error| match error {
            StoreError::OldFormat => OfflineError::OldFormat,
            error => RecoveryError::from(error).into(),
        })?,
    })
}

#[cfg(test)]
mod tests {
    use types::{ClusterId, NodeId};

    use super::*;

    #[test]
    fn a_wrong_path_is_refused_and_not_created() {
        let parent = tempfile::tempdir().expect("a temporary directory");
        let path = parent.path().join("misspelled");
        assert!(matches!(inspect(&path, &mut |_| {}), Err(OfflineError::NotDataDir)));
        assert!(!path.exists());
    }

    #[test]
    fn the_directory_of_a_running_node_is_refused() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let running = DataDir::open(directory.path()).expect("it is free");
        let identity = Identity { cluster: ClusterId([1; 16]), node: NodeId(0) };
        Identity::load_or_create(&*running.files(), &identity).expect("it is written");
        let refused = inspect(directory.path(), &mut |_| {});
        assert!(matches!(refused, Err(OfflineError::DataDir(DataDirError::InUse { .. }))), "{refused:?}");
        drop(running);
        assert!(matches!(inspect(directory.path(), &mut |_| {}), Err(OfflineError::NoMembers)));
    }
}
