//! `quorate repository`: list, check and prune the backups in a directory or in S3.

use cli_support::{
    failure::{Failure, note},
    output::{readable_bytes, say},
    progress::Progress,
    provisional::words::counted,
};
use comfy_table::{Table, presets};
use repository::{BackupInfo, CheckOptions, CheckReport, PruneOptions, Repository, SoleCopy, Step};
use serde_json::json;

use crate::{
    args::{CheckRepository, PruneRepository, RepositoryCommand, RepositoryLocation},
    backup::shard_list,
};

/// Runs `quorate repository`.
///
/// # Errors
/// If the repository is unreachable or damaged.
pub async fn run(command: RepositoryCommand, json: bool) -> Result<(), Failure> {
    match command {
        RepositoryCommand::List(args) => list(&open(&args)?, json).await,
        RepositoryCommand::Check(args) => check(args, json).await,
        RepositoryCommand::Prune(args) => prune(args, json).await,
    }
}

fn open(args: &RepositoryLocation) -> Result<Repository, Failure> {
    args.access.open(&args.location, false)
}

async fn list(repository: &Repository, json: bool) -> Result<(), Failure> {
    let listing = repository.list().await?;
    if json {
        say!("{}", json!(listing));
        return Ok(());
    }
    let mut table = Table::new();
    table.load_style(presets::NOTHING);
    table.set_header(["ID", "TIME", "KEYSPACES", "KEYS", "STREAMS", "SIZE", "NOTES"]);
    let has_several_clusters =
        listing.backups.windows(2).any(|pair| pair[0].summary.cluster != pair[1].summary.cluster);
    for backup in &listing.backups {
        table.add_row([
            backup.id.to_string(),
            backup.time.clone(),
            backup.summary.keyspaces.to_string(),
            backup.summary.keys.to_string(),
            backup.summary.streams.to_string(),
            readable_bytes(backup.bytes),
            remarks(backup, has_several_clusters),
        ]);
    }
    if !listing.backups.is_empty() {
        say!("{table}");
    } else if listing.unreadable.is_empty() {
        say!("{repository} has no backups");
    }
    for backup in &listing.unreadable {
        note(&backup.reason, None);
    }
    Ok(())
}

fn remarks(backup: &BackupInfo, names_cluster: bool) -> String {
    let remarks = [
        backup.summary.cluster.as_ref().filter(|_| names_cluster).map(|id| format!("cluster {id}")),
        backup.summary.is_partial().then(|| "partial".to_owned()),
        backup
            .summary
            .lacks_shards(None)
            .then(|| format!("lacks {}", shard_list(&backup.summary.missing_shards))),
        backup.summary.keyspace.as_ref().map(|name| format!("only {name:?}")),
        backup.summary.may_lack_writes.then(|| "without a majority".to_owned()),
        backup.is_encrypted.then(|| "encrypted".to_owned()),
    ];
    remarks.into_iter().flatten().collect::<Vec<_>>().join(", ")
}

async fn check(args: CheckRepository, json: bool) -> Result<(), Failure> {
    let repository = open(&args.repository)?;
    let options = CheckOptions { only: args.backup, is_quick: args.quick };
    let mut progress = PieceProgress { doing: "check", quiet: json, bar: None };
    let report = repository.check(&options, &mut |step| progress.add(step)).await?;
    drop(progress);
    if json {
        say!("{}", json!(report));
    } else {
        print_check(&report, args.quick);
        for BackupInfo { id, summary, .. } in repository.list().await?.backups {
            if summary.lacks_shards(None) && options.only.as_ref().is_none_or(|only| *only == id) {
                note(
                    &format!("backup {id} is partial: it lacks {}", shard_list(&summary.missing_shards)),
                    None,
                );
            }
        }
    }
    if report.damaged.is_empty() {
        return Ok(());
    }
    let next_step = match report.is_recorded {
        true => "take a new backup, which stores the damaged segments again; then prune the damaged backups",
        false => {
            "repeat the check with permission and space to write, or new backups may reuse damaged pieces"
        }
    };
    let message = format!("the repository has {}", counted(report.damaged.len() as u64, "damaged object"));
    Err(Failure::error(message).next(next_step))
}

fn print_check(report: &CheckReport, is_quick: bool) {
    for damage in &report.damaged {
        let backups: Vec<String> = damage.backups.iter().map(ToString::to_string).collect();
        say!("{}\n  cannot be restored: {}", damage.reason, backups.join(", "));
    }
    say!(
        "checked the {} of {} ({}) in {}{}",
        if is_quick { "sizes" } else { "checksums" },
        counted(report.pieces, "piece"),
        readable_bytes(report.bytes),
        counted(report.backups, "backup"),
        if report.damaged.is_empty() { ": no damage found" } else { "" },
    );
}

async fn prune(args: PruneRepository, json: bool) -> Result<(), Failure> {
    let repository = open(&args.repository)?;
    let options = PruneOptions {
        keep_last: args.keep_last,
        keep_within_ms: args.keep_within,
        remove: args.remove,
        allow_empty: args.allow_empty,
        is_dry_run: args.dry_run,
    };
    let wall_ms = crate::wall_ms();
    let mut progress = PieceProgress { doing: "prune", quiet: json, bar: None };
    let report = repository.prune(&options, wall_ms, &mut |step| progress.add(step)).await?;
    drop(progress);
    if json {
        say!("{}", json!(report));
        return Ok(());
    }
    let (removed, kept) = if report.dry_run { ("would remove", "would keep") } else { ("removed", "kept") };
    for id in &report.removed {
        say!("{removed} {id}");
    }
    say!(
        "{removed} {} and {} ({}), and {kept} {}",
        counted(report.removed.len() as u64, "backup"),
        counted(report.pieces, "piece"),
        readable_bytes(report.bytes),
        counted(report.kept.len() as u64, "backup"),
    );
    for copy in &report.extra_copies {
        let next_step = format!("once it is not needed, add --remove {}", copy.id);
        note(&format!("backup {} stays, since {}", copy.id, copy.reason), Some(&next_step));
    }
    for SoleCopy { id, data } in &report.sole_copies {
        let next_step = format!("once that data is not needed, add --remove {id} --allow-empty");
        note(&format!("backup {id} stays, since no newer backup has {data}"), Some(&next_step));
    }
    for id in &report.running_backups {
        let next_step =
            "prune again after the backup; a backup that writes nothing for an hour counts as dead";
        note(&format!("no piece is deleted while backup {id} is running"), Some(next_step));
    }
    Ok(())
}

/// A progress bar that appears once the number of pieces is known.
struct PieceProgress {
    doing: &'static str,
    quiet: bool,
    bar: Option<Progress>,
}

impl PieceProgress {
    fn add(&mut self, step: Step) {
        let (doing, quiet) = (self.doing, self.quiet);
        let bar = self
            .bar
            .get_or_insert_with(|| Progress::counting(doing, "pieces", Some(step.pieces_total), quiet));
        bar.add_bytes(step.bytes);
        bar.add_path();
    }
}

impl Drop for PieceProgress {
    fn drop(&mut self) {
        if let Some(bar) = &self.bar {
            bar.finish();
        }
    }
}
