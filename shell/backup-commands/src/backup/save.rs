//! Takes a backup: copies a source to a destination, and reports the result.

use std::time::Instant;

use backup::{Contents, FORMAT, Kind, PARTIAL_FORMAT, Section, Start};
use cli_support::{
    failure::{Failure, note},
    output::{say, tell},
    progress::Progress,
    provisional::words::counted,
};
use indicatif::HumanBytes;
use repository::{Recipients, Summary};
use serde_json::json;

use super::{
    PATIENCE,
    caveats::{self, Caveats},
    check::stream_total,
    cluster::ClusterSource,
    interruption::Interruption,
    output::{Destination, Output, WrittenBackup},
    partial::{self, ShardSets, shard_list},
    stopped::StoppedSource,
};
use crate::args::{Backup, BackupRead};

/// Number of times that a backup is begun. An encrypted file cannot be rewound when a node fails, a partial backup
/// names its missing shards first, and a reused piece may turn out to be damaged.
const ATTEMPTS_MAX: u32 = 3;

/// The outcome of an incomplete backup that replaces no file.
const WRITTEN: &str = "it was written all the same";

/// The origin of a backup's data.
enum Source {
    Cluster(Box<ClusterSource>),
    Stopped(Box<StoppedSource>),
}

/// A backup that is ready to be copied.
struct BackupJob<'a> {
    source: Source,
    destination: Destination,
    recipients: Recipients,
    start: Start,
    /// The only keyspace of the backup.
    only: Option<&'a str>,
    /// Whether the pieces of earlier backups are reused without being read.
    trusts_repository: bool,
}

/// Takes a backup.
///
/// # Errors
/// If the data cannot be read, or the backup cannot be written, or lacks data that its options ask for.
pub async fn run(args: Backup, json: bool) -> Result<(), Failure> {
    let started = Instant::now();
    let mut attempts = 0;
    let (job, (contents, written)) = loop {
        let mut job = BackupJob::open(&args).await?;
        let progress = Progress::counting("backup", "keys", None, json);
        let written = job.write(&args, &progress).await;
        progress.finish();
        attempts += 1;
        let is_outdated = matches!(&job.source, Source::Cluster(source) if source.is_outdated);
        if !is_outdated || job.destination.is_stream() || attempts == ATTEMPTS_MAX {
            break (job, written?);
        }
    };
    let (caveats, missing) = (Caveats::of(&contents, None), job.missing_shards());
    let report = match &job.source {
        Source::Cluster(source) if caveats.is_complete() => Some(source.report(caveats.has_cuts()).await),
        _ => None,
    };
    let (seconds, name) = (started.elapsed().as_secs_f64(), job.destination.name());
    let (keyspaces, keys) = (contents.keyspaces.len(), contents.keys());
    let streams = stream_total(&contents, |streams| streams.streams);
    let is_stdout = matches!(job.destination, Destination::Stdout);
    if json {
        let repository = written.committed.map(|stored| {
            json!({
                "id": stored.id, "bytes": stored.bytes, "new_bytes": stored.new_bytes,
                "new_segments": stored.new_segments, "reused_segments": stored.reused_segments,
            })
        });
        let stream_bytes = stream_total(&contents, |streams| streams.bytes);
        let groups = stream_total(&contents, |streams| streams.groups);
        let (is_encrypted, is_reported) = (!job.recipients.is_empty(), matches!(report, Some(Ok(()))));
        let event = caveats.added_to(json!({
            "event": "backed_up", "file": name, "format": job.file_format(), "keyspaces": keyspaces, "keys": keys,
            "bytes": contents.bytes(), "streams": streams, "stream_bytes": stream_bytes, "groups": groups,
            "file_bytes": written.bytes, "seconds": seconds, "is_encrypted": is_encrypted,
            "is_reported": is_reported, "repository": repository, "streams_omitted": {},
            "missing_shards": missing,
        }));
        if is_stdout {
            tell!("{event}");
        } else {
            say!("{event}");
        }
        return caveats.check_requested(&args, WRITTEN);
    }
    caveats.print();
    if !missing.is_empty() {
        let step = "keep the last whole backup, and take another once `quorate status` shows all shards";
        note(&format!("the backup is partial: it lacks {}", shard_list(&missing)), Some(step));
    }
    for keyspace in
        contents.keyspaces.iter().filter(|it| missing.get(&it.name).is_some_and(|own| own.contains(&0)))
    {
        if keyspace.shards.iter().any(|shard| shard.streams.segments > 0) {
            let message = format!(
                "the streams of keyspace {} cannot be restored without its first shard, which lists them",
                keyspace.name
            );
            note(
                &message,
                Some("add --read eventual if a replica of that shard runs, or use `quorate stream read`"),
            );
        }
    }
    if let Some(Err(failure)) = report {
        note(&format!("the backup is complete, but the cluster's metric does not show it: {failure}"), None);
    }
    if !is_stdout {
        let (streams, size) = (counted(streams, "stream"), HumanBytes(written.bytes));
        let (keyspaces, keys) = (counted(keyspaces as u64, "keyspace"), counted(keys, "key"));
        say!("backed up {keyspaces} with {keys} and {streams} to {name} ({size}) in {seconds:.1} s");
    }
    if let Some(stored) = written.committed {
        let (added, reused) = (HumanBytes(stored.new_bytes), counted(stored.reused_segments, "segment"));
        say!("backup {} added {added}, and shares {reused} with earlier backups", stored.id);
    }
    caveats.check_requested(&args, WRITTEN)
}

impl<'a> BackupJob<'a> {
    async fn open(args: &'a Backup) -> Result<BackupJob<'a>, Failure> {
        let recipients = Recipients::parse(&args.recipient)?;
        let destination = Destination::of(args)?;
        let wall_ms = crate::wall_ms();
        let only = args.connection.named_keyspace();
        let (omissions, source) = if let Some(path) = &args.data_dir {
            let source = StoppedSource::open(path, only)?;
            (source.omissions(), Source::Stopped(Box::new(source)))
        } else {
            let client = args.connection.client_within(args.connection.timeout().max(PATIENCE))?;
            let source =
                ClusterSource::open(client, only, args.read == Some(BackupRead::Eventual), args.partial)
                    .await?;
            (source.omissions.clone(), Source::Cluster(Box::new(source)))
        };
        let id = std::iter::repeat_with(|| fastrand::u8(..)).take(16).collect();
        let release = env!("CARGO_PKG_VERSION").to_owned();
        let start = Start { id, wall_ms, release, omissions, lists_omissions: true };
        Ok(BackupJob {
            source,
            destination,
            recipients,
            start,
            only,
            trusts_repository: args.trust_repository,
        })
    }

    fn missing_shards(&self) -> ShardSets {
        match &self.source {
            Source::Cluster(source) => source.stopped.clone().unwrap_or_default(),
            Source::Stopped(_) => ShardSets::new(),
        }
    }

    fn file_format(&self) -> u32 {
        if self.missing_shards().is_empty() { FORMAT } else { PARTIAL_FORMAT }
    }

    /// Writes the backup. After a failure, its data is removed from the destination.
    async fn write(
        &mut self,
        args: &Backup,
        progress: &Progress,
    ) -> Result<(Contents, WrittenBackup), Failure> {
        // A pipe needs no cleanup, and a write to it may block for ever.
        let is_stream = self.destination.is_stream();
        let mut interruption = if is_stream { Interruption::default() } else { Interruption::listen()? };
        let mut attempts = 0;
        loop {
            attempts += 1;
            let begin =
                Output::begin(&self.destination, &self.recipients, self.file_format(), &self.start, progress);
            let mut output = interruption.guard(begin).await?;
            if let Err(failure) = self.copy(&mut output, &mut interruption).await {
                let begins_again = output.is_spoiled() && !is_stream && attempts < ATTEMPTS_MAX;
                output.abort().await;
                if begins_again {
                    continue;
                }
                return Err(failure);
            }
            let (contents, missing_shards) = (output.contents().clone(), self.missing_shards());
            // The file may be the last good backup.
            if let Destination::File(path) = &self.destination
                && !is_stream
                && path.metadata().is_ok_and(|earlier| earlier.len() > 0)
                && let Err(failure) = Caveats::of(&contents, None)
                    .check_requested(args, &format!("it was dropped, and {} is unchanged", path.display()))
            {
                output.abort().await;
                return Err(failure);
            }
            let summary = Summary {
                cluster: contents
                    .keyspaces
                    .iter()
                    .find_map(|keyspace| Some(keyspace.origin.as_ref()?.cluster.clone())),
                scope: Some(caveats::scope(&contents, !missing_shards.is_empty())),
                keyspace: self.only.map(str::to_owned),
                may_lack_writes: Caveats::of(&contents, None).may_lack_writes() || !missing_shards.is_empty(),
                missing_shards,
                keyspaces: contents.keyspaces.len() as u64,
                keys: contents.keys(),
                streams: stream_total(&contents, |streams| streams.streams),
            };
            let finished = interruption.guard(async { Ok(output.finish(summary).await) }).await;
            let written = finished.map_err(|signal| {
                signal.next("check whether the backup exists; earlier backups are whole")
            })?;
            return Ok((contents, written?));
        }
    }

    async fn copy(
        &mut self,
        output: &mut Output<'_>,
        interruption: &mut Interruption,
    ) -> Result<(), Failure> {
        let mut start = self.start.clone();
        start.omissions.extend(partial::omissions(&self.missing_shards()));
        output.add(Section::of(Kind::Start, &start)).await?;
        match &mut self.source {
            Source::Cluster(source) => interruption.guard(source.copy(output)).await?,
            Source::Stopped(source) => source.copy(output, interruption)?,
        }
        if self.trusts_repository { Ok(()) } else { interruption.guard(output.verify_reused()).await }
    }
}
