//! Removing old backups, and deleting the pieces that no backup uses.
//!
//! The order of the steps keeps concurrent backups whole; `shell/repository/FORMAT.md` has the proof.

use std::collections::BTreeSet;

use futures_util::{StreamExt, TryStreamExt, stream};
use serde::Serialize;

use crate::{
    BackupId, BackupInfo, Error, ErrorKind, Repository, Step,
    catalog::{Loaded, UnreadableBackup},
    manifest::Manifest,
    markers::{Activity, Marker, OtherMarkers},
    order,
    retention::{ExtraCopy, SoleCopy, kept_by_rules, newest_copies},
    store::{Folder, Object},
};

/// Number of pieces that are deleted at once.
const DELETIONS_MAX: usize = 16;

/// The rules of a prune. A backup stays if any rule keeps it. Without rules, all backups stay.
///
/// The rules apply separately to each series: the backups of one cluster that are whole, partial, or of one keyspace.
#[derive(Clone, Debug, Default)]
pub struct PruneOptions {
    /// Number of newest backups that stay.
    pub keep_last: Option<u64>,
    /// Age up to which backups stay.
    pub keep_within_ms: Option<u64>,
    /// Backups that are removed regardless of the rules.
    pub remove: Vec<BackupId>,
    /// Whether `remove` may name the last usable backup of a keyspace.
    pub allow_empty: bool,
    /// Whether the result is only predicted.
    pub is_dry_run: bool,
}

/// The result of a prune.
#[derive(Clone, Debug, Default, Serialize)]
pub struct PruneReport {
    /// Whether nothing was changed.
    pub dry_run: bool,
    /// The remaining backups, the oldest first.
    pub kept: Vec<BackupId>,
    /// The remaining backups that no rule keeps.
    pub sole_copies: Vec<SoleCopy>,
    /// The remaining backups that only the rules of their own series keep.
    pub extra_copies: Vec<ExtraCopy>,
    /// The removed backups, the oldest first.
    pub removed: Vec<BackupId>,
    /// Number of deleted pieces.
    pub pieces: u64,
    /// Size of these pieces.
    pub bytes: u64,
    /// Backups that are being written. If there is one, no piece was deleted.
    pub running_backups: Vec<BackupId>,
}

impl Repository {
    /// Removes backups, and deletes unused pieces. `wall_ms` is the present.
    ///
    /// # Errors
    /// If another prune runs, a manifest is unreadable, the last backup would be removed, or the storage fails. The
    /// backups that the rules keep are whole after any error.
    pub async fn prune(
        &self,
        options: &PruneOptions,
        wall_ms: u64,
        progress: &mut dyn FnMut(Step),
    ) -> Result<PruneReport, Error> {
        if options.is_dry_run {
            let report = self.choose(options, wall_ms).await?;
            return self.sweep(report, None, wall_ms, progress).await;
        }
        let marker = Marker::new(Activity::Prune, BackupId::new(wall_ms));
        self.announce(&marker).await.map_err(|error| error.leaving("nothing was removed"))?;
        let result = self.prune_announced(&marker, options, wall_ms, progress).await;
        self.withdraw(&marker).await;
        result
    }

    async fn prune_announced(
        &self,
        marker: &Marker,
        options: &PruneOptions,
        wall_ms: u64,
        progress: &mut dyn FnMut(Step),
    ) -> Result<PruneReport, Error> {
        let chosen = async {
            self.exclude_other_prunes(marker, wall_ms).await?;
            let report = self.choose(options, wall_ms).await?;
            self.confirm(marker).await.map(|()| report)
        };
        let report = chosen.await.map_err(|error| error.leaving("nothing was removed"))?;
        let removal = async {
            for id in &report.removed {
                self.store.delete(Folder::Backups, &Manifest::object_name(id)).await?;
            }
            self.sweep(report, Some(marker), wall_ms, progress).await
        };
        removal
            .await
            .map_err(|error| error.leaving("the prune is incomplete, and the kept backups are unchanged"))
    }

    async fn exclude_other_prunes(&self, marker: &Marker, wall_ms: u64) -> Result<(), Error> {
        let OtherMarkers { alive, dead } = self.other_markers(Some(marker), wall_ms, &[]).await?;
        if let Some(other) = alive.iter().find(|other| other.activity == Activity::Prune) {
            let message = format!("another prune has been running since {}", other.id.time());
            let next_step =
                "wait for it; if it was killed on another machine, its marker expires after an hour";
            return Err(Error::new(ErrorKind::Conflict, message, next_step));
        }
        for other in dead.iter().filter(|other| other.activity == Activity::Prune) {
            self.store.delete(Folder::Running, &other.name()).await?;
        }
        Ok(())
    }

    /// Decides which backups stay.
    async fn choose(&self, options: &PruneOptions, wall_ms: u64) -> Result<PruneReport, Error> {
        let ids = self.ids().await?;
        // A backup that still has its marker may yet withdraw its manifest, so it replaces no older backup.
        let markers = self.store.list(Folder::Running).await?;
        let unconfirmed: Vec<BackupId> =
            markers.iter().filter_map(|object| Marker::parse(&object.name)).map(|marker| marker.id).collect();
        if let Some(unknown) = options.remove.iter().find(|id| !ids.contains(id)) {
            return Err(self.has_no(&format!("backup {unknown}")));
        }
        let inventory = self.inventory().await?;
        let (mut backups, mut usable, mut removed) = (Vec::new(), BTreeSet::new(), Vec::new());
        let mut manifests = self.manifests(ids);
        while let Some(loaded) = manifests.try_next().await? {
            match loaded {
                Loaded::Valid(manifest) => {
                    backups.push(BackupInfo::of(&manifest));
                    if manifest.pieces().all(|piece| inventory.fault(piece).is_none()) {
                        usable.insert(manifest.id);
                    }
                }
                Loaded::Unreadable(backup) if options.remove.contains(&backup.id) => removed.push(backup.id),
                Loaded::Unreadable(backup) => return Err(unknown_pieces(&backup)),
                Loaded::Removed => {}
            }
        }
        let backups = order::sorted(backups);
        let (named, mut candidates): (Vec<_>, Vec<_>) =
            backups.iter().partition(|backup| options.remove.contains(&backup.id));
        let mut keeps: BTreeSet<_> = candidates
            .extract_if(.., |backup| unconfirmed.contains(&backup.id))
            .map(|backup| backup.id.clone())
            .collect();
        let is_usable = |backup: &&BackupInfo| usable.contains(&backup.id);
        let copies = newest_copies(candidates.iter().copied().filter(is_usable));
        let lost = newest_copies(named.iter().copied().filter(is_usable))
            .into_keys()
            .find(|data| !copies.contains_key(data));
        let leaves_none = if named.iter().any(is_usable) {
            !candidates.iter().any(is_usable)
        } else {
            candidates.is_empty() && !options.remove.is_empty()
        };
        if (leaves_none || lost.is_some()) && !options.allow_empty {
            let data = lost.map(|(_, data)| format!(" of {data}")).unwrap_or_default();
            let message = format!("--remove would leave the repository without a usable backup{data}");
            return Err(Error::new(ErrorKind::Usage, message, "take a backup first, or add --allow-empty"));
        }
        let (by_rules, extra_copies) = kept_by_rules(&candidates, &usable, options, wall_ms);
        keeps.extend(by_rules);
        let mut report =
            PruneReport { dry_run: options.is_dry_run, removed, extra_copies, ..PruneReport::default() };
        for ((_, data), id) in copies {
            if keeps.insert(id.clone()) {
                report.sole_copies.push(SoleCopy { id: id.clone(), data: data.to_string() });
            }
        }
        for BackupInfo { id, .. } in backups {
            if keeps.contains(&id) { &mut report.kept } else { &mut report.removed }.push(id);
        }
        Ok(report)
    }

    /// Deletes the pieces that no backup uses. Without a marker, it only counts them.
    async fn sweep(
        &self,
        mut report: PruneReport,
        marker: Option<&Marker>,
        wall_ms: u64,
        progress: &mut dyn FnMut(Step),
    ) -> Result<PruneReport, Error> {
        // The order matters: first the pieces, then the markers, then the manifests.
        let mut pieces = self.store.list(Folder::Pieces).await?;
        let records = self.store.list(Folder::Damaged).await?;
        let OtherMarkers { alive, dead } = self.other_markers(marker, wall_ms, &pieces).await?;
        if marker.is_some() {
            for other in &dead {
                self.store.delete(Folder::Running, &other.name()).await?;
            }
        }
        let running = alive.into_iter().filter(|other| other.activity == Activity::Backup);
        report.running_backups = running.map(|other| other.id).collect();
        if !report.running_backups.is_empty() {
            return Ok(report);
        }
        let used = self.used_pieces(&report).await?;
        let is_unused =
            |object: &Object| BackupId::owning(&object.name).is_some() && !used.contains(&object.name);
        pieces.retain(is_unused);
        report.pieces = pieces.len() as u64;
        report.bytes = pieces.iter().map(|piece| piece.bytes).sum();
        let Some(marker) = marker else { return Ok(report) };
        self.confirm(marker).await?;
        let mut deletions =
            stream::iter(pieces)
                .map(|piece| async move {
                    self.store.delete(Folder::Pieces, &piece.name).await.map(|()| piece.bytes)
                })
                .buffer_unordered(DELETIONS_MAX);
        while let Some(bytes) = deletions.try_next().await? {
            progress(Step { pieces_total: report.pieces, bytes });
        }
        for record in records.into_iter().filter(is_unused) {
            self.store.delete(Folder::Damaged, &record.name).await?;
        }
        Ok(report)
    }

    /// The pieces of the kept backups, and of the backups that were completed since these were chosen.
    async fn used_pieces(&self, report: &PruneReport) -> Result<BTreeSet<String>, Error> {
        let mut ids: BTreeSet<BackupId> = self.ids().await?.into_iter().chain(report.kept.clone()).collect();
        if report.dry_run {
            ids.retain(|id| !report.removed.contains(id));
        }
        let mut used = BTreeSet::new();
        let mut manifests = self.manifests(ids.into_iter().collect());
        while let Some(loaded) = manifests.try_next().await? {
            match loaded {
                Loaded::Valid(manifest) => {
                    used.extend(manifest.pieces().map(|piece| piece.name.as_str().to_owned()))
                }
                Loaded::Unreadable(backup) => return Err(unknown_pieces(&backup)),
                Loaded::Removed => {
                    let message = "another process has removed a backup during the prune";
                    return Err(Error::new(ErrorKind::Conflict, message, "run the command again"));
                }
            }
        }
        Ok(used)
    }
}

fn unknown_pieces(backup: &UnreadableBackup) -> Error {
    let message = format!("{}, so the pieces of that backup are unknown", backup.reason);
    let next_step = format!("use the release that wrote it, or remove it with --remove {}", backup.id);
    Error::new(ErrorKind::Damaged, message, next_step)
}
