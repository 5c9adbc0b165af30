//! `quorate stream read`: prints records, from a position or as a member of a consumer group.

use std::time::Duration;

use cli_support::{
    failure::{Failure, note},
    provisional::words::counted,
    streams::{CommandKeyspace, all_pages, check_available, lacking_partitions},
};
use quorate::streams::{Batch, Bounds, Delivery, Group, Reader, Start, Stream};
use serde_json::json;
use tokio::{task, time::timeout};
use types::contract::Read as Level;

use super::{args::Read, print::Format};

/// Time for which `--follow` waits for a cluster that does not serve it.
const PATIENCE: Duration = Duration::from_secs(60);
/// Longest wait of a poll at one node.
const WAIT: Duration = Duration::from_secs(5);
/// Time after which the uncommitted records of a killed command go to another member.
const LEASE: Duration = Duration::from_secs(15);
/// Maximum number of records in a poll, and so of the records that a crash repeats.
const POLL_RECORDS_MAX: u64 = 1_000;

pub async fn run(args: &Read, json: bool) -> Result<(), Failure> {
    let (remote, stream) = CommandKeyspace::with_stream(&args.named)?;
    let format = Format::of(json, args.values);
    let Some(group) = &args.group else { return from_position(&remote, &stream, args, format).await };
    // A poll would count an attempt, and lease records that this command cannot commit.
    if !args.no_commit && is_exactly_once(&remote, &stream, &args.named.stream).await? {
        let message = "the stream has delivery = exactly_once, and printing cannot be part of a transaction";
        return Err(Failure::usage(message).next("add --no-commit, and commit with `quorate txn`"));
    }
    let connection = &args.named.connection;
    let patience = if args.follow { PATIENCE.max(connection.timeout()) } else { connection.timeout() };
    let remote = CommandKeyspace::within(connection, patience)?;
    Member { group: remote.keyspace.group(group), remote, format }.consume(args).await
}

/// Looks in the list of streams first, which does not need the partitions' shards.
async fn is_exactly_once(remote: &CommandKeyspace, stream: &Stream, name: &str) -> Result<bool, Failure> {
    let listed = all_pages(&remote.keyspace, quorate::Keyspace::streams).await?;
    let summary = match listed.into_iter().find(|summary| summary.name == name) {
        Some(summary) => summary,
        None => remote.read(stream.describe()).await?.stream,
    };
    Ok(*summary.contract.get("delivery") == json!(Delivery::ExactlyOnce))
}

async fn from_position(
    remote: &CommandKeyspace,
    stream: &Stream,
    args: &Read,
    format: Format,
) -> Result<(), Failure> {
    let mut request = match args.follow {
        true => stream.follow(args.from).patience(PATIENCE),
        false => stream.read(args.from).patience(Duration::ZERO),
    };
    if args.partition.is_some() || matches!(args.from, Start::Offset(1..)) {
        request = request.partition(remote.one_partition(stream, args.partition).await?);
    }
    let level = match args.read {
        Level::Strong => quorate::Read::Strong,
        Level::Causal => quorate::Read::Causal,
        Level::Bounded(ms) => quorate::Read::Bounded(Duration::from_millis(ms)),
        Level::Eventual => quorate::Read::Eventual,
    };
    let mut reader = remote.read(request.level(level).partial()).await?;
    let mut left = args.limit.unwrap_or(u64::MAX);
    let mut outage = OutageNote::default();
    while left > 0 {
        if args.follow {
            outage.update(passed_over(&reader, args));
        }
        // The timeout lets an idle reader report an outage.
        let Ok(next) = timeout(WAIT, reader.next()).await else { continue };
        let Some(page) = remote.read(async { next.transpose() }).await? else { break };
        let count = left.min(page.records.len() as u64);
        format.print(&page.records[..count as usize])?;
        left -= count;
    }
    if !args.follow
        && let Some(failure) = passed_over(&reader, args)
    {
        return Err(failure);
    }
    if left > 0 && !matches!(format, Format::Json) {
        let state = if let Some(partition) = args.partition
            && let Ok(state) = stream.describe().partitions(partition, 1).read(level).await
        {
            state
        } else {
            remote.read(stream.describe().partial().read(level)).await?
        };
        note_open_transactions(&state.partitions, args.partition);
    }
    Ok(())
}

fn passed_over(reader: &Reader, args: &Read) -> Option<Failure> {
    let names = reader.unavailable().iter().map(|partition| format!("{}/{partition}", args.named.stream));
    lacking_partitions(&Vec::from_iter(names))
}

/// The last note about unavailable partitions, which `--follow` prints only when it changes.
#[derive(Default)]
struct OutageNote(Option<String>);

impl OutageNote {
    fn update(&mut self, outage: Option<Failure>) {
        let message = outage.map(|failure| failure.message);
        if message != self.0 {
            note(message.as_deref().unwrap_or("all partitions are available again"), None);
            self.0 = message;
        }
    }
}

/// Reports records that a read has left out because an open Kafka transaction precedes them.
fn note_open_transactions(partitions: &[Bounds], only: Option<u32>) {
    let read = partitions.iter().filter(|bounds| only.is_none_or(|only| only == bounds.partition));
    if let count @ 1.. = read.filter(|bounds| bounds.stable < bounds.high_watermark).count() as u64 {
        let message = format!(
            "open Kafka transactions hold back the newest records of {}",
            counted(count, "partition")
        );
        note(&message, Some("add --follow to wait until the transactions end"));
    }
}

/// A member of a consumer group that prints its records.
struct Member {
    remote: CommandKeyspace,
    group: Group,
    format: Format,
}

impl Member {
    async fn consume(&self, args: &Read) -> Result<(), Failure> {
        let name = args.member.clone().unwrap_or_else(|| format!("cli-{:016x}", fastrand::u64(..)));
        let wait = if args.follow { WAIT } else { Duration::ZERO };
        let poll = self.group.poll(&args.named.stream, &name).lease(LEASE).wait(wait).partial();
        let mut outage = OutageNote::default();
        let mut left = args.limit.unwrap_or(u64::MAX);
        while left > 0 {
            let polled = self.remote.change(poll.clone().max(left.min(POLL_RECORDS_MAX) as u32)).await?;
            if polled.skipped > 0 {
                note(
                    &format!(
                        "skipped {}, removed before the group's commit",
                        counted(polled.skipped, "offset")
                    ),
                    None,
                );
            }
            if args.follow {
                outage.update(check_available(&polled.unavailable).err());
            }
            match polled.batch {
                Some(batch) if args.no_commit => return Ok(self.format.print(&batch.records)?),
                Some(batch) => {
                    left = left.saturating_sub(batch.records.len() as u64);
                    self.process(batch).await?;
                }
                None if args.follow || polled.more => {}
                None => {
                    check_available(&polled.unavailable)?;
                    return self.note_leases(&args.named.stream).await;
                }
            }
        }
        Ok(())
    }

    /// Prints and commits a batch. The lease is renewed while a slow reader of the output blocks the printing.
    async fn process(&self, mut batch: Batch) -> Result<(), Failure> {
        let (format, records) = (self.format, std::mem::take(&mut batch.records));
        if batch.delivery == Delivery::AtMostOnce {
            return Ok(format.print(&records)?);
        }
        let mut printing = task::spawn_blocking(move || format.print(&records));
        let printed = loop {
            if let Ok(printed) = timeout(LEASE / 3, &mut printing).await {
                break printed.expect("printing does not panic");
            }
            // The commit reports a lost lease. It succeeds unless another member has polled the records.
            drop(self.group.renew(&batch).await);
        };
        let settle = if printed.is_ok() {
            self.group.commit(&batch)
        } else {
            self.group.retry(&batch, Duration::ZERO)
        };
        self.remote.change(settle).await?;
        Ok(printed?)
    }

    /// Reports partitions that were passed over, so that the end of the output is not taken for the stream's end.
    async fn note_leases(&self, stream: &str) -> Result<(), Failure> {
        if matches!(self.format, Format::Json) {
            return Ok(());
        }
        let Some(state) = self.remote.group_state(&self.group).await? else { return Ok(()) };
        let busy = state.partitions.iter().filter(|progress| progress.stream == stream && progress.lag > 0);
        if let count @ 1.. = busy.count() as u64 {
            let partitions = counted(count, "partition");
            let message =
                format!("the group still lags in {partitions}, which other members may have leased");
            note(&message, Some("add --follow to wait; `quorate stream lag` shows the owners"));
        }
        Ok(())
    }
}
