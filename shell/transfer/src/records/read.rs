//! `quorate stream read`: prints records, from a position or as a member of a consumer group.

use std::{io, slice, sync::Arc, time::Duration};

use cli_support::{
    failure::{Failure, note},
    provisional::words::counted,
    streams::{CommandKeyspace, all_pages, check_available, lacking_partitions},
};
use quorate::streams::{Batch, Bounds, Delivery, Group, Reader, Record, Start, Stream};
use serde_json::{Value, json};
use tokio::{task, time::timeout};
use types::contract::Read as Level;

use super::{args::Read, pipe::OutputPipe, print::Format};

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
    let delivery =
        if args.no_commit { Value::Null } else { delivery_of(&remote, &stream, &args.named.stream).await? };
    if delivery == json!(Delivery::ExactlyOnce) {
        let message = "the stream has delivery = exactly_once, and printing cannot be part of a transaction";
        return Err(Failure::usage(message).next("add --no-commit --json, and commit with `quorate txn`"));
    }
    let connection = &args.named.connection;
    let patience = if args.follow { PATIENCE.max(connection.timeout()) } else { connection.timeout() };
    let remote = CommandKeyspace::within(connection, patience)?;
    let pipe = OutputPipe::open()?.map(Arc::new);
    // Such a poll commits its records, so all but the first would be lost if the pipe's reader stops.
    let is_single = pipe.is_some() && delivery == json!(Delivery::AtMostOnce);
    let records_max = if is_single { 1 } else { POLL_RECORDS_MAX };
    Member { group: remote.keyspace.group(group), remote, format, pipe, records_max }.consume(args).await
}

/// The field `delivery` of a stream. Looks in the list of streams first, which does not need the partitions' shards.
async fn delivery_of(remote: &CommandKeyspace, stream: &Stream, name: &str) -> Result<Value, Failure> {
    let listed = all_pages(&remote.keyspace, quorate::Keyspace::streams).await?;
    let summary = match listed.into_iter().find(|summary| summary.name == name) {
        Some(summary) => summary,
        None => remote.read(stream.describe()).await?.stream,
    };
    Ok(summary.contract.get("delivery").clone())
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
    if left > 0 && !matches!(format, Format::Json(_)) {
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

/// Prints records. A pipe gets each record only once its reader has taken the previous record. An error comes with
/// the offset of the first record that the output may lack.
fn hand_over(records: &[Record], format: Format, pipe: Option<&OutputPipe>) -> Result<(), (u64, io::Error)> {
    let Some(first) = records.first() else { return Ok(()) };
    let Some(pipe) = pipe else { return format.print(records).map_err(|error| (first.offset, error)) };
    records.iter().try_for_each(|record| {
        let taken = format.print(slice::from_ref(record)).and_then(|()| pipe.wait_until_empty());
        taken.map_err(|error| (record.offset, error))
    })
}

/// A member of a consumer group that prints its records.
struct Member {
    remote: CommandKeyspace,
    group: Group,
    format: Format,
    pipe: Option<Arc<OutputPipe>>,
    /// Most records of a poll.
    records_max: u64,
}

impl Member {
    async fn consume(&self, args: &Read) -> Result<(), Failure> {
        let name = args.member.clone().unwrap_or_else(|| format!("cli-{:016x}", fastrand::u64(..)));
        let wait = if args.follow { WAIT } else { Duration::ZERO };
        let poll = self.group.poll(&args.named.stream, &name).lease(LEASE).wait(wait).partial();
        let mut outage = OutageNote::default();
        let mut left = args.limit.unwrap_or(u64::MAX);
        while left > 0 {
            let polled = self.remote.change(poll.clone().max(left.min(self.records_max) as u32)).await?;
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
                Some(batch) if args.no_commit => {
                    return Ok(self.format.uncommitted(batch.stream_id).print(&batch.records)?);
                }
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

    /// Prints a batch, and commits the records that the output has taken. The lease is renewed while a slow reader of the output blocks the printing.
    async fn process(&self, mut batch: Batch) -> Result<(), Failure> {
        let (format, records) = (self.format, std::mem::take(&mut batch.records));
        let (pipe, first) = (self.pipe.clone(), records.first().map(|record| record.offset));
        let mut printing = task::spawn_blocking(move || hand_over(&records, format, pipe.as_deref()));
        let is_committed = batch.delivery == Delivery::AtMostOnce;
        let printed = loop {
            if let Ok(printed) = timeout(LEASE / 3, &mut printing).await {
                break printed.expect("printing does not panic");
            }
            // The commit reports a lost lease. It succeeds unless another member has polled the records.
            if !is_committed {
                drop(self.group.renew(&batch).await);
            }
        };
        match printed {
            _ if is_committed => {}
            Ok(()) => drop(self.remote.change(self.group.commit(&batch)).await?),
            Err((unread, _)) => {
                if Some(unread) != first {
                    self.remote.change(self.group.commit_before(&batch, unread)).await?;
                }
                self.remote.change(self.group.retry(&batch, Duration::ZERO)).await?;
            }
        }
        Ok(printed.map_err(|(_, error)| error)?)
    }

    /// Reports partitions that were passed over, so that the end of the output is not taken for the stream's end.
    async fn note_leases(&self, stream: &str) -> Result<(), Failure> {
        if matches!(self.format, Format::Json(_)) {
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
