//! Verifying the pieces of backups against their manifests, without an identity.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use serde::Serialize;

use crate::{
    BackupId, Error, ErrorKind, Repository, Step, TRANSFERS_MAX, catalog::Loaded, manifest::Piece,
    store::Folder,
};

/// The extent of a check.
#[derive(Clone, Debug, Default)]
pub struct CheckOptions {
    /// The only backup to check.
    pub only: Option<BackupId>,
    /// Whether only the presence and the size of pieces are checked, so that no piece is read.
    pub is_quick: bool,
}

/// A piece or a manifest that is missing or changed.
#[derive(Clone, Debug, Serialize)]
pub struct DamagedObject {
    /// Its path in the repository.
    pub object: String,
    /// Description of the damage, with the path.
    pub reason: String,
    /// The checked backups that cannot be restored without it.
    pub backups: Vec<BackupId>,
}

/// The result of a check.
#[derive(Clone, Debug, Default, Serialize)]
pub struct CheckReport {
    /// Number of checked backups.
    pub backups: u64,
    /// Number of checked pieces. A shared piece counts once.
    pub pieces: u64,
    /// Size of these pieces.
    pub bytes: u64,
    /// All damage that was found.
    pub damaged: Vec<DamagedObject>,
    /// Whether the repository has recorded the findings, so that no later backup reuses a damaged piece.
    pub is_recorded: bool,
}

impl Repository {
    /// Checks backups, and records damaged pieces in the repository.
    ///
    /// # Errors
    /// If there is no backup to check, or the storage fails. Damage is not an error.
    pub async fn check(
        &self,
        options: &CheckOptions,
        progress: &mut dyn FnMut(Step),
    ) -> Result<CheckReport, Error> {
        let mut ids = self.ids().await?;
        ids.retain(|id| options.only.as_ref().is_none_or(|only| only == id));
        if ids.is_empty() {
            let wanted = options.only.as_ref().map_or("backups".to_owned(), |id| format!("backup {id}"));
            return Err(self.has_no(&wanted));
        }
        let mut report =
            CheckReport { backups: ids.len() as u64, is_recorded: true, ..CheckReport::default() };
        // Each piece with the positions in `ids` of the backups that use it.
        let mut pieces: BTreeMap<String, (Piece, Vec<usize>)> = BTreeMap::new();
        let mut manifests = self.manifests(ids.clone());
        for position in 0..ids.len() {
            match manifests.try_next().await? {
                Some(Loaded::Valid(manifest)) => {
                    for piece in manifest.pieces() {
                        let entry = pieces.entry(piece.name.as_str().to_owned());
                        entry.or_insert_with(|| (piece.clone(), Vec::new())).1.push(position);
                    }
                }
                Some(Loaded::Unreadable(backup)) => report.damaged.push(DamagedObject {
                    object: format!("backups/{}.json", backup.id),
                    reason: backup.reason,
                    backups: vec![backup.id],
                }),
                Some(Loaded::Removed) | None => {}
            }
        }
        let inventory = &self.inventory().await?;
        report.pieces = pieces.len() as u64;
        let mut verdicts = stream::iter(pieces.into_values())
            .map(|(piece, users)| async move {
                let fault =
                    if options.is_quick { Ok(inventory.fault(&piece)) } else { self.fault(&piece).await };
                fault.map(|fault| (piece, users, fault))
            })
            .buffered(TRANSFERS_MAX);
        while let Some((piece, mut users, fault)) = verdicts.try_next().await? {
            let name = piece.name.as_str();
            // A repository that cannot be written is still checked.
            if report.is_recorded && fault.is_some() && !inventory.damaged.contains(name) {
                report.is_recorded = self.store.put(Folder::Damaged, name, Bytes::new()).await.is_ok();
            } else if fault.is_none() && inventory.damaged.contains(name) {
                // The piece was repaired from a copy. A record that stays only prevents its reuse.
                let _ = self.store.delete(Folder::Damaged, name).await;
            }
            if let Some(reason) = fault {
                users.dedup();
                let backups = users.into_iter().map(|position| ids[position].clone()).collect();
                report.damaged.push(DamagedObject { object: format!("pieces/{name}"), reason, backups });
            }
            report.bytes += piece.bytes;
            progress(Step { pieces_total: report.pieces, bytes: piece.bytes });
        }
        // The pieces of a backup that was pruned meanwhile are rightly missing.
        let remaining = self.ids().await?;
        report.damaged.retain_mut(|damage| {
            damage.backups.retain(|id| remaining.binary_search(id).is_ok());
            !damage.backups.is_empty()
        });
        Ok(report)
    }

    /// Reads a piece, and describes its damage.
    pub(crate) async fn fault(&self, piece: &Piece) -> Result<Option<String>, Error> {
        match self.load_piece(piece.clone(), None).await {
            Ok(_) => Ok(None),
            Err(error) if error.kind == ErrorKind::Damaged => Ok(Some(error.message)),
            Err(error) => Err(error),
        }
    }
}
