//! The choice of the backup that a restore reads.

use std::collections::BTreeSet;

use crate::{
    BackupId, BackupInfo, Error, ErrorKind, Listing, Repository, StoredBackup, Summary, catalog::Loaded,
    order,
};

/// The choice of a backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Selector {
    /// The backup that started last.
    Newest,
    /// The backup with this ID.
    Id(BackupId),
    /// The newest backup that started at or before this time, in milliseconds since the Unix epoch.
    At(u64),
}

/// The backups among which a choice by time is made.
#[derive(Clone, Copy, Debug, Default)]
pub struct Filter<'a> {
    /// A keyspace that the backup must have. By default, the backup must be of the whole cluster.
    pub keyspace: Option<&'a str>,
    /// The ID of the backup's cluster.
    pub cluster: Option<&'a str>,
}

/// A chosen backup.
pub struct Selection {
    /// The backup.
    pub backup: StoredBackup,
    /// The reasons why the user may have expected another backup.
    pub notes: Vec<String>,
    /// The clusters among whose backups the choice was made.
    pub origins: Origins,
    /// A newer backup that has all keyspaces of the chosen backup.
    pub rival: Option<BackupId>,
}

/// The clusters that some backups are from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origins {
    /// Nothing suggests a second cluster.
    One,
    /// Some backups name one cluster, and the others name none.
    Uncertain,
    /// The backups name several clusters.
    Several,
}

impl Summary {
    /// Whether a whole restore prefers this backup to a newer, partial one.
    fn outranks(&self, partial: &Summary) -> bool {
        self.scope.as_ref().map_or(self.keyspaces > partial.keyspaces, |scope| !scope.is_partial)
    }

    /// Whether this backup has all keyspaces of another. Without their names, their numbers are compared.
    fn covers(&self, other: &Summary) -> bool {
        match (&self.scope, &other.scope) {
            (Some(own), Some(other)) => other.keyspaces.keys().all(|name| own.keyspaces.contains_key(name)),
            _ => self.keyspaces >= other.keyspaces,
        }
    }
}

impl Filter<'_> {
    fn admits(&self, summary: &Summary) -> bool {
        let has_data = match (self.keyspace, &summary.scope) {
            (Some(name), Some(scope)) => scope.keyspaces.contains_key(name),
            _ => summary.keyspace.is_none() || summary.keyspace.as_deref() == self.keyspace,
        };
        has_data && (self.cluster.is_none() || summary.cluster.as_deref() == self.cluster)
    }
}

impl Repository {
    /// Finds a backup. `wall_ms` is the present.
    ///
    /// # Errors
    /// If no backup matches, or its manifest is unreadable. An older backup never takes its place.
    pub async fn select(
        &self,
        selector: &Selector,
        filter: Filter<'_>,
        wall_ms: u64,
    ) -> Result<Selection, Error> {
        let until_ms = match selector {
            Selector::Id(id) => {
                return Ok(Selection {
                    backup: self.stored(id).await?,
                    notes: Vec::new(),
                    origins: Origins::One,
                    rival: None,
                });
            }
            Selector::Newest => u64::MAX,
            Selector::At(until_ms) => *until_ms,
        };
        let Listing { backups, unreadable } = self.list().await?;
        let timed = order::with_times(&backups, wall_ms).into_iter().rev();
        let in_time: Vec<_> =
            timed.filter_map(|(backup, time_ms)| (time_ms <= until_ms).then_some(backup)).collect();
        // Only its ID selects a backup that lacks shards.
        let fits = |backup: &&BackupInfo| {
            filter.admits(&backup.summary) && !backup.summary.lacks_shards(filter.keyspace)
        };
        let fitting = || in_time.iter().copied().filter(fits);
        let newest = fitting().next();
        let partial = newest.filter(|backup| filter.keyspace.is_none() && backup.summary.is_partial());
        let chosen =
            partial.and_then(|partial| fitting().find(|it| it.summary.outranks(&partial.summary))).or(newest);
        let is_newer = |id: &BackupId| {
            chosen.is_none_or(|chosen| *id > chosen.id && chosen.overtaken().all(|earlier| earlier != id))
        };
        if let Some(newer) = unreadable.iter().rfind(|it| it.id.is_at_or_before(until_ms) && is_newer(&it.id))
        {
            return Err(Error::damaged(&newer.reason));
        }
        let chosen = chosen.ok_or_else(|| match (backups.first(), in_time.first()) {
            (None, _) => self.has_no("backups"),
            (Some(oldest), None) => {
                self.has_no(&format!("backup at or before that time; the oldest is from {}", oldest.time))
            }
            (_, Some(other)) => self.has_only(other, selector, filter),
        })?;
        let clusters: BTreeSet<_> = fitting().filter_map(|backup| backup.summary.cluster.as_ref()).collect();
        let origins = match clusters.len() {
            2.. => Origins::Several,
            1 if fitting().any(|backup| backup.summary.cluster.is_none()) => Origins::Uncertain,
            _ => Origins::One,
        };
        let rival = fitting()
            .take_while(|it| it.id != chosen.id)
            .find(|it| it.summary.covers(&chosen.summary))
            .map(|it| it.id.clone());
        let mut newer = in_time.iter().take_while(|backup| backup.id != chosen.id);
        let skips_newer = newer.any(|backup| {
            filter.admits(&backup.summary) || Filter { keyspace: None, ..filter }.admits(&backup.summary)
        });
        let has_wrong_clock = chosen.is_from_future(wall_ms)
            || backups.iter().any(|backup| {
                backup.overtaken().next().is_some()
                    && (backup.id == chosen.id || *selector != Selector::Newest)
            });
        let doubts = [
            (clusters.len() > 1, "the repository has backups of several clusters, which --cluster selects"),
            (origins == Origins::Uncertain, "some backups name no cluster, and may be from another one"),
            (skips_newer, "a newer backup lacks some of the data"),
            (has_wrong_clock, "some backups were taken with a wrong clock"),
        ];
        let notes = doubts
            .iter()
            .filter(|(holds, _)| *holds)
            .map(|(_, doubt)| format!("backup {} was chosen; {doubt}", chosen.id));
        Ok(Selection { notes: notes.collect(), origins, rival, backup: self.stored(&chosen.id).await? })
    }

    async fn stored(&self, id: &BackupId) -> Result<StoredBackup, Error> {
        match self.manifest(id.clone()).await? {
            Loaded::Valid(manifest) => Ok(StoredBackup::new(self.clone(), *manifest)),
            Loaded::Unreadable(backup) => Err(Error::damaged(backup.reason)),
            Loaded::Removed => Err(self.has_no(&format!("backup {id}"))),
        }
    }

    /// The error if the filter admits no backup.
    fn has_only(&self, other: &BackupInfo, selector: &Selector, filter: Filter<'_>) -> Error {
        let scope =
            filter.keyspace.map_or("the whole cluster".to_owned(), |name| format!("keyspace {name:?}"));
        let cluster = filter.cluster.map(|id| format!(" from cluster {id}")).unwrap_or_default();
        let time = if *selector == Selector::Newest { "" } else { " at or before that time" };
        let shards = if other.summary.lacks_shards(filter.keyspace) { " with all shards" } else { "" };
        let message = format!("the repository {self} has no backup of {scope}{shards}{cluster}{time}");
        let option =
            other.summary.keyspace.as_ref().map(|name| format!("--keyspace {name}, or ")).unwrap_or_default();
        Error::new(
            ErrorKind::NotFound,
            message,
            format!("use {option}an --id from `quorate repository list`"),
        )
    }
}
