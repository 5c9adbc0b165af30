//! Listing the backups of a repository.

use std::collections::BTreeSet;

use futures_util::{Stream, StreamExt, TryStreamExt, stream};
use serde::Serialize;

use crate::{
    BackupId, Error, ErrorKind, Repository, Summary, TRANSFERS_MAX,
    manifest::{MANIFEST_BYTES_MAX, Manifest},
    order,
    store::Folder,
};

/// Description of a backup.
#[derive(Clone, Debug, Serialize)]
pub struct BackupInfo {
    /// Name of the backup.
    pub id: BackupId,
    /// Its start, as in RFC 3339.
    pub time: String,
    /// Its start, in milliseconds since the Unix epoch.
    pub wall_ms: u64,
    /// Its contents.
    #[serde(flatten)]
    pub summary: Summary,
    /// Size of all its pieces, including shared pieces.
    pub bytes: u64,
    /// Number of these pieces.
    pub pieces: u64,
    /// Whether a restore needs an identity.
    pub is_encrypted: bool,
    /// See [`Manifest::follows`].
    #[serde(skip)]
    pub(crate) follows: Option<BTreeSet<BackupId>>,
}

impl BackupInfo {
    pub(crate) fn of(manifest: &Manifest) -> BackupInfo {
        BackupInfo {
            id: manifest.id.clone(),
            time: manifest.id.time(),
            wall_ms: manifest.wall_ms,
            summary: manifest.summary.clone(),
            bytes: manifest.pieces().map(|piece| piece.bytes).sum(),
            pieces: manifest.pieces().count() as u64,
            is_encrypted: !manifest.recipients.is_empty(),
            follows: manifest.follows.clone(),
        }
    }
}

/// A backup whose manifest is damaged, or from a newer release.
#[derive(Clone, Debug, Serialize)]
pub struct UnreadableBackup {
    /// Name of the backup.
    pub id: BackupId,
    /// Description of the problem.
    pub reason: String,
}

/// The backups of a repository, the oldest first.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Listing {
    /// The backups with a valid manifest. Their pieces are not verified.
    pub backups: Vec<BackupInfo>,
    /// All other backups.
    pub unreadable: Vec<UnreadableBackup>,
}

/// The state of a manifest.
pub(crate) enum Loaded {
    Valid(Box<Manifest>),
    Unreadable(UnreadableBackup),
    /// A prune has removed the backup since it was listed.
    Removed,
}

impl Repository {
    /// Lists the backups. Needs no identity.
    ///
    /// # Errors
    /// If the storage fails.
    pub async fn list(&self) -> Result<Listing, Error> {
        let mut listing = Listing::default();
        let mut manifests = self.manifests(self.ids().await?);
        while let Some(loaded) = manifests.try_next().await? {
            match loaded {
                Loaded::Valid(manifest) => listing.backups.push(BackupInfo::of(&manifest)),
                Loaded::Unreadable(backup) => listing.unreadable.push(backup),
                Loaded::Removed => {}
            }
        }
        Ok(Listing { backups: order::sorted(listing.backups), ..listing })
    }

    pub(crate) fn has_no(&self, wanted: &str) -> Error {
        let next_step = "check the location; `quorate repository list` shows its backups";
        Error::new(ErrorKind::NotFound, format!("the repository {self} has no {wanted}"), next_step)
    }

    /// The IDs of all backups, in ascending order.
    pub(crate) async fn ids(&self) -> Result<Vec<BackupId>, Error> {
        let objects = self.store.list(Folder::Backups).await?;
        let mut ids: Vec<BackupId> =
            objects.iter().filter_map(|object| object.name.strip_suffix(".json")?.parse().ok()).collect();
        ids.sort();
        Ok(ids)
    }

    /// Loads manifests in this order. Only a few are in memory at once.
    pub(crate) fn manifests(&self, ids: Vec<BackupId>) -> impl Stream<Item = Result<Loaded, Error>> + Unpin {
        stream::iter(ids).map(move |id| self.manifest(id)).buffered(TRANSFERS_MAX)
    }

    pub(crate) async fn manifest(&self, id: BackupId) -> Result<Loaded, Error> {
        let name = Manifest::object_name(&id);
        let decoded = match self.store.get(Folder::Backups, &name, MANIFEST_BYTES_MAX).await {
            Ok(Some(bytes)) => Manifest::decode(&id, &bytes),
            Ok(None) => return Ok(Loaded::Removed),
            Err(error) if error.kind == ErrorKind::Damaged => Err(error.message),
            Err(error) => return Err(error),
        };
        Ok(match decoded {
            Ok(manifest) => Loaded::Valid(Box::new(manifest)),
            Err(reason) => {
                let reason = format!("the manifest backups/{name} is unreadable: {reason}");
                Loaded::Unreadable(UnreadableBackup { id, reason })
            }
        })
    }
}
