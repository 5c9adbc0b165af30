//! The backups that a prune keeps.
//!
//! Guarantee: no rule removes the newest usable and complete backup of a keyspace, or of a cluster's users.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use serde::Serialize;

use crate::{BackupId, BackupInfo, PruneOptions, order};

/// A backup that no rule keeps, but that no newer backup replaces.
#[derive(Clone, Debug, Serialize)]
pub struct SoleCopy {
    /// The backup.
    pub id: BackupId,
    /// The data of which it is the newest copy.
    pub data: String,
}

/// A backup that stays although it is neither recent nor among the newest backups of the whole repository.
#[derive(Clone, Debug, Serialize)]
pub struct ExtraCopy {
    /// The backup.
    pub id: BackupId,
    /// The reason, as a clause.
    pub reason: String,
}

/// Data of which a repository keeps a copy.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Data<'a> {
    CompleteKeyspace(&'a str),
    Keyspace(&'a str),
    Users,
}

impl fmt::Display for Data<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Data::CompleteKeyspace(name) => write!(out, "the complete keyspace {name:?}"),
            Data::Keyspace(name) => write!(out, "the keyspace {name:?}"),
            Data::Users => out.write_str("the users"),
        }
    }
}

/// For each cluster and its data, the last of these sorted backups that has the data.
pub(crate) fn newest_copies<'a>(
    sorted: impl Iterator<Item = &'a BackupInfo>,
) -> BTreeMap<(Option<&'a str>, Data<'a>), &'a BackupId> {
    let mut copies = BTreeMap::new();
    for BackupInfo { id, summary, .. } in sorted {
        let Some(scope) = &summary.scope else { continue };
        let keyspaces = scope.keyspaces.iter().flat_map(|(name, is_complete)| {
            [Some(Data::Keyspace(name)), is_complete.then_some(Data::CompleteKeyspace(name))]
        });
        let data = keyspaces.chain([scope.has_users.then_some(Data::Users)]).flatten();
        copies.extend(data.map(|data| ((summary.cluster.as_deref(), data), id)));
    }
    copies
}

/// Applies the rules to sorted backups. The `usable` backups have all their pieces, without known damage.
pub(crate) fn kept_by_rules(
    sorted: &[&BackupInfo],
    usable: &BTreeSet<BackupId>,
    options: &PruneOptions,
    wall_ms: u64,
) -> (BTreeSet<BackupId>, Vec<ExtraCopy>) {
    let has_rules = options.keep_last.is_some() || options.keep_within_ms.is_some();
    let (mut all_series, mut kept) = (BTreeMap::<_, Vec<_>>::new(), BTreeSet::new());
    for (backup, time_ms) in order::with_times(sorted.iter().copied(), wall_ms).into_iter().rev() {
        // A backup of release 0.3.0 from the future has no known place, so it replaces no other backup.
        let is_unordered = backup.follows.is_none() && backup.is_from_future(wall_ms);
        let is_recent = options.keep_within_ms.is_some_and(|ms| wall_ms.saturating_sub(time_ms) <= ms);
        if !has_rules || is_recent {
            kept.insert(backup.id.clone());
        }
        let summary = &backup.summary;
        all_series
            .entry((
                &summary.cluster,
                &summary.keyspace,
                summary.is_partial(),
                summary.lacks_shards(None),
                is_unordered,
            ))
            .or_default()
            .push(backup);
    }
    let count = usize::try_from(options.keep_last.unwrap_or(1).max(1)).unwrap_or(usize::MAX);
    kept.extend(sorted.iter().rev().take(count).map(|backup| backup.id.clone()));
    let mut extra = Vec::new();
    for ((.., is_unordered), series) in &all_series {
        let whole = || series.iter().filter(|backup| usable.contains(&backup.id));
        let confirmed = || whole().filter(|backup| !backup.summary.may_lack_writes);
        // Without a scope, only the number of keyspaces shows that a newer backup is partial.
        let widest = confirmed()
            .rev()
            .max_by_key(|backup| backup.summary.keyspaces)
            .filter(|backup| backup.summary.scope.is_none());
        let separate = format!("the rules apply separately to {}", series_name(series[0], *is_unordered));
        let newest = series.iter().take(count).map(|backup| (Some(backup), separate.as_str()));
        let fallbacks = [
            (whole().next(), "the newer backups are damaged"),
            (confirmed().next(), "the newer backups are damaged, or were taken without a majority"),
            (widest, "the newer backups of release 0.3.0 have fewer keyspaces"),
        ];
        for (backup, reason) in newest.chain(fallbacks) {
            if let Some(backup) = backup
                && kept.insert(backup.id.clone())
            {
                extra.push(ExtraCopy { id: backup.id.clone(), reason: reason.to_owned() });
            }
        }
    }
    (kept, extra)
}

fn series_name(backup: &BackupInfo, is_unordered: bool) -> String {
    let kind = match &backup.summary.keyspace {
        _ if backup.summary.lacks_shards(None) => "the backups with missing shards".to_owned(),
        Some(name) => format!("the backups of keyspace {name:?}"),
        None if backup.summary.is_partial() => "the partial backups".to_owned(),
        None => "the whole backups".to_owned(),
    };
    match &backup.summary.cluster {
        _ if is_unordered => format!("{kind} with a time in the future"),
        Some(cluster) => format!("{kind} of cluster {cluster}"),
        None => format!("{kind} that name no cluster, such as those of release 0.3.0"),
    }
}
