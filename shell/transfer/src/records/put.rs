//! `quorate stream put`: appends a record, or the lines of a file.
//!
//! Guarantee: the appended lines are a prefix of the input, and an error says where that prefix ends. Only one append
//! runs at a time, which keeps the order of each partition. A spread stream gets each chunk in one append for each shard,
//! so a failed chunk may be appended in part. The idempotency key then completes it.

use std::{
    collections::BTreeMap,
    ffi::OsStr,
    fs::File,
    io::{self, Read},
    os::{fd::AsFd, unix::ffi::OsStrExt},
    path::Path,
    thread,
    time::{Duration, Instant},
};

use base64::{Engine, prelude::BASE64_STANDARD};
use cli_support::{
    due_time::sent_due_time,
    failure::{Failure, note},
    input,
    output::{full_receipt, print_result, readable, readable_bytes, with_fields},
    progress::Progress,
    provisional::words::counted,
    signals::StopSignals,
    streams::CommandKeyspace,
};
use quorate::{
    Applied, Receipt, WriteCall,
    api::streams::{self as api, NewHeader},
    streams::{DueTime, IfWaiting, NewRecord, Stream, StreamSummary},
};
use serde_json::json;
use stream::{batch::partition_of, limits::BATCH_BYTES_MAX};
use tokio::sync::mpsc;
use xxhash_rust::xxh3::xxh3_128;

use super::{
    args::{LineFormat, Put, WaitingRule},
    lines::{ChunkSettings, Chunks, FRAMING_BYTES_MAX, Line},
};

/// Longest wait for the list of available partitions.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(1);

pub async fn run(args: &Put, json: bool) -> Result<(), Failure> {
    if args.format == Some(LineFormat::Json) && args.key_separator.is_some() {
        return Err(Failure::usage("--key-separator cannot split lines of JSON; nothing was sent")
            .next("omit it: each record has its own key"));
    }
    let remote = CommandKeyspace::of(&args.named.connection)?.fenced(args.fence.as_deref())?;
    let stream = remote.keyspace.stream(&args.named.stream);
    let idempotency_key = match &args.idempotency_key {
        Some(key) => key.clone(),
        None if args.file.is_none() && args.key.is_none() && args.partition.is_none() => {
            key_for_available(&stream).await
        }
        None => random_key(),
    };
    let producer = Producer { args, remote, stream, idempotency_key };
    match &args.file {
        Some(path) => producer.put_file(path, json).await,
        None => producer.put_one(json).await,
    }
}

fn random_key() -> String {
    format!("{:032x}", fastrand::u128(..))
}

/// An idempotency key that sends a record without a key to a working shard. The append reports any other problem.
async fn key_for_available(stream: &Stream) -> String {
    let state = stream.describe().partial().deadline(SURVEY_TIMEOUT).await;
    let Some(state) = state.ok().filter(|state| !state.partitions.is_empty()) else { return random_key() };
    let partitions = (state.partitions.len() + state.unavailable.len()) as u32;
    loop {
        let key = random_key();
        let partition = partition_of(key.as_bytes(), partitions);
        if state.unavailable.iter().all(|lacking| lacking.partition != partition) {
            return key;
        }
    }
}

struct Producer<'a> {
    args: &'a Put,
    remote: CommandKeyspace,
    stream: Stream,
    idempotency_key: String,
}

/// The acknowledged part of a file.
#[derive(Default)]
struct Tally {
    records: u64,
    bytes: u64,
    /// Records that an earlier attempt or command had appended.
    deduplicated: u64,
    next_line: u64,
    /// The first line whose record has a CR.
    line_with_cr: Option<u64>,
}

/// The numbers that select the shards of a spread stream's records.
#[derive(Clone, Copy)]
struct Spreading {
    id: u64,
    partitions: u32,
    shards: u32,
}

impl Producer<'_> {
    fn key<'a>(&'a self, line: &'a Line) -> Option<&'a [u8]> {
        line.key.as_deref().or(self.args.key.as_deref().map(OsStrExt::as_bytes))
    }

    fn partition(&self, line: &Line) -> Option<u32> {
        self.args.partition.or(line.partition.filter(|_| !self.args.repartition))
    }

    /// Divides lines into parts that one append can have.
    fn by_shard<'a>(&self, lines: &'a [Line], spreading: Option<Spreading>) -> Vec<Vec<&'a Line>> {
        let mut parts = BTreeMap::<Option<u32>, Vec<&Line>>::new();
        for line in lines {
            let shard = spreading.and_then(|Spreading { id, partitions, shards }| {
                let partition =
                    self.partition(line).or_else(|| Some(partition_of(self.key(line)?, partitions)))?;
                Some(stream::shard_of(id, partition, shards))
            });
            parts.entry(shard).or_default().push(line);
        }
        parts.into_values().collect()
    }

    async fn spreading(&self, stream: &StreamSummary) -> Result<Option<Spreading>, Failure> {
        if stream.contract.get("spread").as_bool() != Some(true) {
            return Ok(None);
        }
        let shards = self
            .remote
            .read(self.remote.keyspace.describe())
            .await?
            .keyspace
            .contract
            .shards
            .unwrap_or(1)
            .max(1);
        let partitions = stream.contract.get("partitions").as_u64().unwrap_or(1) as u32;
        Ok(Some(Spreading { id: stream.id, partitions, shards }))
    }

    /// A line's record with the command's options.
    fn record(&self, line: &Line) -> NewRecord {
        let encoded = |bytes: Option<&[u8]>| bytes.map(|bytes| BASE64_STANDARD.encode(bytes));
        let headers = line.headers.iter().map(|(name, value)| NewHeader {
            name: Some(name.clone()),
            value_base64: encoded(value.as_deref()),
            ..NewHeader::default()
        });
        let record = NewRecord::from(api::NewRecord {
            key_base64: encoded(self.key(line)),
            value_base64: Some(encoded(line.value.as_deref())),
            headers: headers.collect(),
            partition: self.partition(line),
            timestamp_ms: line.timestamp_ms,
            deliver_at_ms: self.args.deliver_at_ms,
            delay_ms: self.args.delay_ms,
            delay_max_ms: self.args.delay_max_ms,
            ..api::NewRecord::default()
        });
        self.args.header.iter().fold(record, |record, (name, value)| record.header(name, value))
    }

    async fn put_one(&self, json: bool) -> Result<(), Failure> {
        let next_step = "split it, or append each line with `--file -`";
        let value = self.args.value.as_deref().map(|value| record_value(value, next_step)).transpose()?;
        let record = self.record(&Line { value, ..Line::default() });
        if let Some(name) = &self.args.name {
            return self.put_named(name, record, json).await;
        }
        let appended = self.change_once(self.stream.append(record)).await?;
        let partition = appended.partition;
        let outcome = match appended.offset {
            Some(offset) => format!("appended to partition {partition} at offset {offset}"),
            None => format!("scheduled for partition {partition}; the record gets its offset when it is due"),
        };
        let id = appended.delayed_id.map(String::from);
        print_result(json, &appended, self.report(outcome, id.as_deref(), &appended.receipt));
        Ok(())
    }

    async fn put_named(&self, name: &str, record: NewRecord, json: bool) -> Result<(), Failure> {
        let keeps = self.args.if_waiting == Some(WaitingRule::Keep);
        let if_waiting = if keeps { IfWaiting::Keep } else { IfWaiting::Replace };
        let result = self.change_once(self.stream.put_delayed(name, record, if_waiting)).await?;
        let (outcome, id) = match (result.found, keeps) {
            (false, _) => ("scheduled; the record gets its offset when it is due".to_owned(), Some(name)),
            (true, false) => ("scheduled in place of the waiting record".to_owned(), Some(name)),
            (true, true) => {
                (format!("kept the waiting record {}; nothing was changed", readable(name.as_bytes())), None)
            }
        };
        let document = with_fields(json!(result), [("delayed_id", json!(name))]);
        print_result(json, &document, self.report(outcome, id, &result.receipt));
        Ok(())
    }

    /// Sends the command's only change.
    async fn change_once<T: Send + 'static>(&self, call: WriteCall<T>) -> Result<T, Failure> {
        let result = self.remote.change(call.idempotency_key(&self.idempotency_key)).await;
        result.map_err(|failure| match self.repetition(&failure) {
            Some(options) => {
                failure.next(format!("run the command again with {options}: it appends only once"))
            }
            None => failure,
        })
    }

    /// The text about one record. A delayed record's ID has its own line, since scripts may compare the first line.
    fn report(&self, mut text: String, delayed_id: Option<&str>, receipt: &Receipt) -> String {
        if receipt.deduplicated && self.args.idempotency_key.is_some() {
            text += " (by an earlier request with this idempotency key)";
        }
        let after = |delay_ms| DueTime::after(Duration::from_millis(delay_ms)).deliver_at_ms;
        if let Some((id, at_ms)) = delayed_id.zip(self.args.deliver_at_ms.or(self.args.delay_ms.map(after))) {
            let (word, at_ms) =
                self.args.delay_max_ms.map_or(("at", at_ms), |max_ms| ("by", at_ms.min(after(max_ms))));
            text += &format!("\nID {} is due {word} {}", readable(id.as_bytes()), sent_due_time(at_ms));
        }
        if self.args.receipt {
            text += &format!("\n{:#}", full_receipt(receipt));
        }
        text
    }

    async fn put_file(&self, path: &Path, json: bool) -> Result<(), Failure> {
        let started = Instant::now();
        let (file, splitting, spreading) = self.open(path).await?;
        let progress = Progress::counting("put", "records", None, json);
        let mut tally = Tally { next_line: self.args.from_line, ..Tally::default() };
        let sent = self.send(file, splitting, spreading, &mut tally, &progress).await;
        progress.finish();
        let Tally { records, bytes, deduplicated, next_line, line_with_cr } = tally;
        let seconds = started.elapsed().as_secs_f64();
        let summary = json!({
            "event": "appended", "complete": sent.is_ok(), "records": records, "bytes": bytes, "seconds": seconds,
            "deduplicated": deduplicated, "next_line": next_line, "idempotency_key": self.idempotency_key,
            "line_with_cr": line_with_cr,
        });
        let mut text =
            format!("appended {} ({}) in {seconds:.1} s", counted(records, "record"), readable_bytes(bytes));
        if deduplicated > 0 {
            text += &format!(", {deduplicated} of them in an earlier attempt");
        }
        print_result(json, &summary, text);
        if let Some(line) = line_with_cr.filter(|_| !json) {
            note(
                &format!(
                    "line {line} has a CR inside; the input's lines end with LF, so each CR stayed in its record"
                ),
                Some("if CR is meant to end lines too, convert the input with `tr '\\r' '\\n'`"),
            );
        }
        sent.map_err(|failure| {
            let resume = format!("continue with --from-line {next_line}");
            let step = match (self.repetition(&failure), &failure.next_step) {
                (Some(options), _) => format!("{resume} {options}: no line is appended twice"),
                (None, Some(step)) => format!("{step}; then {resume}"),
                (None, None) => resume,
            };
            failure.next(step)
        })
    }

    async fn open(&self, path: &Path) -> Result<(File, ChunkSettings, Option<Spreading>), Failure> {
        let file = match path.as_os_str() == "-" {
            true => io::stdin().as_fd().try_clone_to_owned().map(File::from),
            false => File::open(path),
        };
        let file = file.map_err(|error| {
            Failure::error(format!("cannot read {}: {error}", path.display()))
                .next("name a file that you can read")
        })?;
        let stream = self.remote.read(self.stream.describe().partial()).await?.stream;
        let Put { key, header, .. } = self.args;
        let headers = header.iter().map(|(name, value)| FRAMING_BYTES_MAX + name.len() + value.len());
        let splitting = ChunkSettings {
            from_line: self.args.from_line,
            is_json: self.args.format == Some(LineFormat::Json),
            separator: self.args.key_separator.clone(),
            batch_bytes_max: stream
                .contract
                .get("batch_bytes_max")
                .as_u64()
                .map_or(BATCH_BYTES_MAX, |max| max as usize),
            overhead_bytes: FRAMING_BYTES_MAX
                + key.as_ref().map_or(0, |key| key.len())
                + headers.sum::<usize>(),
            eager: self.args.idempotency_key.is_none() && !file.metadata()?.is_file(),
        };
        Ok((file, splitting, self.spreading(&stream).await?))
    }

    /// Appends the chunks. A signal ends the command between two appends, so that the tally is exact.
    async fn send(
        &self,
        file: File,
        splitting: ChunkSettings,
        spreading: Option<Spreading>,
        tally: &mut Tally,
        progress: &Progress,
    ) -> Result<(), Failure> {
        let mut signals = StopSignals::listen()?;
        let is_text = !splitting.is_json;
        let (sender, mut receiver) = mpsc::channel(1);
        // A plain thread is used, since the runtime waits for blocking tasks at shutdown, and the input may never end.
        thread::Builder::new().spawn(move || {
            match input::record_lines(file, splitting.line_bytes_max() as u64 + 1) {
                Ok(lines) => Chunks::new(lines, splitting).try_for_each(|chunk| sender.blocking_send(chunk)),
                Err(error) => sender.blocking_send(Err(format!("line 1 cannot be read: {error}"))),
            }
        })?;
        // The user's key is hashed, so that a line number still fits after it, however long the key is.
        let prefix = xxh3_128(self.idempotency_key.as_bytes());
        loop {
            let chunk = tokio::select! {
                biased;
                how = signals.next() => return Err(Failure::error(format!("the command was {how}"))),
                chunk = receiver.recv() => chunk.transpose(),
            };
            let lines =
                chunk.map_err(|error| Failure::error(error).next("correct the input"))?.unwrap_or_default();
            let (Some(first), Some(last)) = (lines.first(), lines.last()) else { return Ok(()) };
            let mut deduplicated = 0;
            for (number, part) in self.by_shard(&lines, spreading).into_iter().enumerate() {
                let records = part.iter().map(|line| self.record(line));
                let append = self
                    .stream
                    .append_all(records)
                    .idempotency_key(format!("{prefix:032x}-{}", part[0].number));
                let appended = self.remote.change(append).await.map_err(|failure| {
                    let message = format!("lines {} to {}: {}", first.number, last.number, failure.message);
                    // The earlier parts of these lines are appended.
                    let applied = if number > 0 { Some(Applied::Unknown) } else { failure.applied };
                    Failure { message, applied, ..failure }
                })?;
                deduplicated += if appended.receipt.deduplicated { part.len() as u64 } else { 0 };
            }
            let (count, bytes) = (lines.len() as u64, lines.iter().map(Line::bytes).sum::<usize>() as u64);
            tally.records += count;
            tally.bytes += bytes;
            tally.deduplicated += deduplicated;
            tally.next_line = last.number + 1;
            let with_cr =
                || lines.iter().find(|line| is_text && line.has_carriage_return()).map(|line| line.number);
            tally.line_with_cr = tally.line_with_cr.or_else(with_cr);
            progress.add_paths(count);
            progress.add_bytes(bytes);
        }
    }

    /// The options that repeat a failed append exactly, if it may have been applied.
    fn repetition(&self, failure: &Failure) -> Option<String> {
        failure.applied.filter(|applied| *applied != Applied::NotApplied)?;
        Some(format!("--idempotency-key {:?}", self.idempotency_key))
    }
}

/// The bytes of a record's value on the command line, where `-` means standard input.
///
/// # Errors
/// If standard input cannot be read, or is too large. `next_step` is the advice for a value that is too large.
pub fn record_value(argument: &OsStr, next_step: &str) -> Result<Vec<u8>, Failure> {
    if argument != "-" {
        return Ok(argument.as_bytes().to_vec());
    }
    let mut value = Vec::new();
    io::stdin().lock().take(BATCH_BYTES_MAX as u64 + 1).read_to_end(&mut value)?;
    if value.len() > BATCH_BYTES_MAX {
        let message = format!("the value is larger than {BATCH_BYTES_MAX} bytes; nothing was sent");
        return Err(Failure::error(message).next(next_step));
    }
    Ok(value)
}
