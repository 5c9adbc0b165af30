//! The lists of several old disks, merged in memory: the last change of each key, and each record once.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    fs::File,
    io::{self, BufRead, BufReader, Read},
    os::unix::ffi::OsStrExt,
    path::Path,
};

use base64::{Engine, prelude::BASE64_STANDARD};
use bytes::Bytes;
use cli_support::{failure::Failure, input};
use offline::Doubt;
use quorate::api::{
    binary::{in_base64, optional_base64},
    streams::{NewHeader, Record},
};
use serde::Deserialize;
use serde_json::Value;
use types::limits::RUN_KEY_PREFIX;
use xxhash_rust::xxh3::xxh3_64;

use super::{RECEIPTS_PREFIX, repeats::Repeats, report::WriteName};
use crate::{
    args::Reapply,
    lost::{decoded::Decoded, lines::FORMAT},
};

/// Longest line. It has up to three forms of a Redis key that one reply can hold.
const LINE_BYTES_MAX: u64 = 1 << 30;
const LIST_AGAIN: &str = "list the disk with `quorate lost-writes --data-dir DIR --plan FILE --json` of this release, and keep the last line";

#[derive(Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
enum Line {
    Key(KeyWrite),
    Record(RecordWrite),
    Delayed(RecordWrite),
    Setting(Setting),
    Provisional(Place),
    Note(Place),
    Counts { format: u32, cluster: String, recovery: u64, terms: BTreeMap<String, Vec<u64>> },
}

/// The fields of every line.
#[derive(Deserialize)]
pub(super) struct Place {
    keyspace: String,
    shard: usize,
    pub term: u64,
    pub doubt: Option<Doubt>,
}

/// A lost change of something without a history.
#[derive(Deserialize)]
struct Setting {
    #[serde(flatten)]
    place: Place,
    subject: String,
    operation: String,
    group: Option<String>,
}

impl Setting {
    /// Whether a group has lost progress. A function's worker commits no writes with its jobs.
    fn is_progress(&self) -> bool {
        let is_of_runs = self.group.as_ref().is_some_and(|group| group.starts_with(runs::QUEUE_PREFIX));
        self.subject == "offset" && self.operation == "set" && !is_of_runs
    }
}

/// A lost change of a key.
#[derive(Deserialize)]
pub(super) struct KeyWrite {
    #[serde(flatten)]
    pub place: Place,
    #[serde(rename = "key_base64", with = "in_base64")]
    pub key: Bytes,
    pub revision: u64,
    #[serde(rename = "value_base64", with = "optional_base64")]
    pub value: Option<Bytes>,
    pub decoded: Option<Decoded>,
    pub expires_ms: Option<u64>,
    pub lease: Option<String>,
    pub existed: bool,
    pub recovered_revision: u64,
    /// In hexadecimal digits, which no filter of JSON rounds.
    pub finished_hash: Option<String>,
}

/// A lost record, which may be delayed.
#[derive(Deserialize)]
pub(super) struct RecordWrite {
    #[serde(flatten)]
    pub place: Place,
    pub stream: String,
    pub stream_id: u64,
    pub partition: u32,
    /// The old offset, or the number of a delayed record.
    #[serde(alias = "offset")]
    pub number: u64,
    pub deliver_at_ms: Option<u64>,
    #[serde(default)]
    pub partition_end: u64,
    pub timestamp_ms: i64,
    pub key_base64: Option<String>,
    #[serde(deserialize_with = "Option::deserialize")]
    pub value_base64: Option<String>,
    pub headers: Vec<NewHeader>,
}

/// The identity of a record in its partition. A deposed leader's record can have the offset of another record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct RecordId {
    pub is_delayed: bool,
    pub number: u64,
    pub content_hash: u64,
}

impl KeyWrite {
    /// The order of a key's changes on all disks.
    pub fn order(&self) -> [u64; 2] {
        [self.place.term, self.revision]
    }

    /// Whether the change puts a key that the kept state lacks. A missing key then does not show that it is unchanged.
    pub fn is_of_new_key(&self) -> bool {
        self.value.is_some() && !self.existed
    }

    pub fn name(&self) -> WriteName<'_> {
        WriteName::Key { key: &self.key, is_deletion: self.value.is_none() }
    }
}

/// The hash of a record's key, its value, and the names and values of its headers, all in base64.
fn hash_of_parts(parts: impl Iterator<Item = Option<String>>) -> u64 {
    xxh3_64(Value::from_iter(parts).to_string().as_bytes())
}

/// The [`RecordId::content_hash`] that a live record would have in a list.
pub(super) fn content_hash_of(record: &Record) -> u64 {
    let headers = record.headers.iter().flat_map(|header| [Some(&header.name), header.value.as_ref()]);
    let parts = [record.key.as_ref(), record.value.as_ref()].into_iter().chain(headers);
    hash_of_parts(parts.map(|part| part.map(|bytes| BASE64_STANDARD.encode(bytes))))
}

impl RecordWrite {
    fn id(&self) -> RecordId {
        let headers = self.headers.iter().flat_map(|header| [&header.name_base64, &header.value_base64]);
        let parts = [&self.key_base64, &self.value_base64].into_iter().chain(headers);
        RecordId {
            is_delayed: self.deliver_at_ms.is_some(),
            number: self.number,
            content_hash: hash_of_parts(parts.cloned()),
        }
    }

    pub fn name(&self) -> WriteName<'_> {
        let RecordWrite { ref stream, partition, number, deliver_at_ms, .. } = *self;
        WriteName::Record { stream, partition, number, is_delayed: deliver_at_ms.is_some() }
    }
}

/// The records of each partition, by the stream's name, its ID and the partition's number.
pub(super) type Partitions = BTreeMap<(String, u64, u32), BTreeMap<RecordId, RecordWrite>>;

/// The selected writes of a keyspace.
#[derive(Default)]
pub(super) struct KeyspaceWrites {
    pub keys: BTreeMap<Bytes, KeyWrite>,
    pub partitions: Partitions,
}

impl KeyspaceWrites {
    pub fn names(&self) -> impl Iterator<Item = WriteName<'_>> {
        let records = self.partitions.values().flat_map(BTreeMap::values).map(RecordWrite::name);
        self.keys.values().map(KeyWrite::name).chain(records)
    }
}

/// The content of all lists.
#[derive(Default)]
pub(super) struct Lists {
    pub cluster: String,
    /// The revision of the meta group at which the recovery took effect.
    pub recovery: u64,
    pub keyspaces: BTreeMap<String, KeyspaceWrites>,
    /// Each of the `keyspaces` has an entry.
    pub repeats: BTreeMap<String, Repeats>,
    /// Number of the lines with settings, provisional writes and the audit log.
    pub other_lines: u64,
    pub notes: u64,
    /// Number of the lines with keys and wakeups of durable functions.
    pub run_lines: u64,
    /// The latest term of each shard of each keyspace.
    terms: BTreeMap<(String, usize), u64>,
}

impl Lists {
    /// Reads the selected writes.
    pub fn read(args: &Reapply) -> Result<Lists, Failure> {
        let mut lists = Lists::default();
        for path in &args.lists {
            lists.read_file(path, args).map_err(|failure| Failure {
                message: format!("{}: {}; nothing was written", path.display(), failure.message),
                ..failure
            })?;
        }
        // A disk of a later term has every write that was committed in an earlier term.
        for KeyspaceWrites { keys, partitions } in lists.keyspaces.values_mut() {
            let records = partitions.values_mut().flat_map(BTreeMap::values_mut).map(|it| &mut it.place);
            for place in keys.values_mut().map(|it| &mut it.place).chain(records) {
                if lists.terms.get(&(place.keyspace.clone(), place.shard)) > Some(&place.term) {
                    place.doubt = Some(Doubt::Uncommitted);
                }
            }
        }
        for name in lists.keyspaces.keys() {
            let repeats = lists.repeats.entry(name.clone()).or_default();
            repeats.has_gaps |= lists.terms.contains_key(&(name.clone(), 1));
            repeats.is_selected = !(args.prefix.is_empty() && args.stream.is_empty());
        }
        lists.check_selection(args)?;
        Ok(lists)
    }

    /// An empty plan for a misspelled name would suggest that nothing is left to write.
    fn check_selection(&self, args: &Reapply) -> Result<(), Failure> {
        let writes = || self.keyspaces.values();
        let is_listed =
            |name: &&String| writes().flat_map(|it| it.partitions.keys()).any(|it| it.0 == **name);
        let keyspace = args.connection.named_keyspace();
        let missing = if let Some(name) = keyspace.filter(|name| self.terms.keys().all(|it| it.0 != *name)) {
            format!("keyspace {name:?}")
        } else if let Some(name) = args.stream.iter().find(|name| !is_listed(name)) {
            format!("record of a stream {name:?}")
        } else if let Some(prefix) = args.prefix.iter().find(|prefix| {
            !writes().flat_map(|it| it.keys.keys()).any(|key| key.starts_with(prefix.as_bytes()))
        }) {
            format!("key with the prefix \"{}\"", prefix.display())
        } else {
            return Ok(());
        };
        Err(Failure::usage(format!("the lists have no {missing}; nothing was written"))
            .next("correct the option, or omit it"))
    }

    fn read_file(&mut self, path: &Path, args: &Reapply) -> Result<(), Failure> {
        let unreadable =
            |error: io::Error| Failure::error(error.to_string()).next("name a file that you can read");
        let file: Box<dyn Read> = match path.as_os_str() == "-" {
            true => Box::new(io::stdin()),
            false => Box::new(File::open(path).map_err(unreadable)?),
        };
        let mut file = BufReader::new(input::record_lines(file, LINE_BYTES_MAX).map_err(unreadable)?);
        let (mut text, mut is_complete) = (Vec::new(), false);
        for number in 1_u64.. {
            text.clear();
            if file.by_ref().take(LINE_BYTES_MAX).read_until(b'\n', &mut text).map_err(unreadable)? == 0 {
                break;
            }
            if !text.trim_ascii().is_empty() {
                let line = serde_json::from_slice(&text).map_err(|error| invalid(number, &text, &error))?;
                is_complete = matches!(line, Line::Counts { .. });
                self.add(line, args)?;
            }
        }
        // A list without its end may lack the last values of its keys.
        let cut_off =
            || Failure::error("the list does not end with its counts, so it is incomplete").next(LIST_AGAIN);
        is_complete.then_some(()).ok_or_else(cut_off)
    }

    fn repeats_in(&mut self, place: &Place) -> &mut Repeats {
        self.repeats.entry(place.keyspace.clone()).or_default()
    }

    fn add(&mut self, line: Line, args: &Reapply) -> Result<(), Failure> {
        let is_chosen =
            |place: &Place| args.connection.named_keyspace().is_none_or(|name| name == place.keyspace);
        let selects_all = args.prefix.is_empty() && args.stream.is_empty();
        match line {
            // Only the cluster writes its audit log.
            Line::Key(KeyWrite { place, .. }) | Line::Record(RecordWrite { place, .. })
                if place.keyspace == types::SYSTEM_KEYSPACE =>
            {
                self.other_lines += u64::from(is_chosen(&place));
            }
            // Only the cluster writes these keys, and a run repeats its lost steps itself.
            Line::Key(write) if write.key.starts_with(&RUN_KEY_PREFIX) => {
                self.run_lines += u64::from(is_chosen(&write.place));
                if write.value.as_ref().is_some_and(|value| runs::is_step_with_writes(&write.key, value)) {
                    self.repeats_in(&write.place).steps.insert((write.place.shard, write.revision));
                }
            }
            // The sweeper replaces the wakeups that runs lack.
            Line::Record(write)
                if write.stream.starts_with(runs::QUEUE_PREFIX) && !args.stream.contains(&write.stream) =>
            {
                self.run_lines += u64::from(is_chosen(&write.place));
            }
            Line::Key(write) => {
                let is_selected =
                    selects_all || args.prefix.iter().any(|it| write.key.starts_with(it.as_bytes()));
                if is_selected
                    && is_chosen(&write.place)
                    && !write.key.starts_with(RECEIPTS_PREFIX.as_bytes())
                {
                    let change = (write.key.clone(), (write.place.shard, write.revision));
                    self.repeats_in(&write.place).changes.insert(change);
                    let keys = &mut self.keyspaces.entry(write.place.keyspace.clone()).or_default().keys;
                    keep_best(keys.entry(write.key.clone()), write, |it| {
                        (it.order(), it.place.doubt.is_none())
                    });
                }
            }
            Line::Record(write) | Line::Delayed(write) => {
                if (selects_all || args.stream.contains(&write.stream)) && is_chosen(&write.place) {
                    let partitions =
                        &mut self.keyspaces.entry(write.place.keyspace.clone()).or_default().partitions;
                    let records = partitions.entry((write.stream.clone(), write.stream_id, write.partition));
                    let rank = |it: &RecordWrite| (it.place.term, it.place.doubt.is_none(), it.partition_end);
                    keep_best(records.or_default().entry(write.id()), write, rank);
                }
            }
            Line::Setting(setting) => {
                self.other_lines += u64::from(is_chosen(&setting.place));
                self.repeats_in(&setting.place).has_lost_progress |= setting.is_progress();
            }
            Line::Provisional(place) => self.other_lines += u64::from(is_chosen(&place)),
            Line::Note(place) => {
                self.notes += u64::from(is_chosen(&place));
                self.repeats_in(&place).has_gaps = true;
            }
            Line::Counts { format, .. } if format != FORMAT => {
                let message = format!("the list has format {format}, and this release reads format {FORMAT}");
                return Err(Failure::error(message).next(LIST_AGAIN));
            }
            Line::Counts { cluster, recovery, terms, .. } => {
                if self.recovery != 0 && (&self.cluster, self.recovery) != (&cluster, recovery) {
                    let message = "the list is of another cluster or recovery than the lists before it";
                    return Err(Failure::usage(message).next("give the lists of one plan"));
                }
                (self.cluster, self.recovery) = (cluster, recovery);
                for (keyspace, terms) in terms {
                    for (shard, term) in terms.into_iter().enumerate() {
                        keep_best(self.terms.entry((keyspace.clone(), shard)), term, |term| *term);
                    }
                }
            }
        }
        Ok(())
    }
}

fn keep_best<K: Ord, V, R: Ord>(entry: Entry<'_, K, V>, new: V, rank: impl Fn(&V) -> R) {
    match entry {
        Entry::Occupied(mut old) if rank(old.get()) < rank(&new) => drop(old.insert(new)),
        Entry::Occupied(_) => {}
        Entry::Vacant(free) => drop(free.insert(new)),
    }
}

fn invalid(number: u64, text: &[u8], error: &serde_json::Error) -> Failure {
    let line: Value = serde_json::from_slice(text).unwrap_or_default();
    let lacks = |field: &str| line["kind"].is_string() && line.get(field).is_none();
    let is_old = match line["kind"] == "counts" {
        true => lacks("format"),
        false => line["shard"].is_u64() && lacks("term"),
    };
    let message = match is_old {
        true => "the list is from release 0.6.0, whose lines do not tell whether a key has changed since"
            .to_owned(),
        false => format!("line {number} is not a line of a list of lost writes: {error}"),
    };
    Failure::error(message).next(LIST_AGAIN)
}

#[cfg(test)]
mod tests {
    use clap::{Args, FromArgMatches};
    use serde_json::json;

    use super::*;

    #[test]
    fn the_keys_of_runs_are_counted_and_the_other_keys_are_selected() {
        let command = Reapply::augment_args(clap::Command::new("reapply"));
        let args = Reapply::from_arg_matches(&command.get_matches_from(["reapply", "-"])).unwrap();
        let mut lists = Lists::default();
        for key in [[&RUN_KEY_PREFIX[..], b"r"].concat(), b"tea".to_vec()] {
            let line = json!({
                "kind": "key", "keyspace": "shop", "shard": 0, "term": 1, "key_base64": BASE64_STANDARD.encode(key),
                "revision": 7, "value_base64": "MQ==", "existed": false, "recovered_revision": 3,
            });
            assert!(lists.add(serde_json::from_str(&line.to_string()).unwrap(), &args).is_ok());
        }
        assert_eq!(lists.run_lines, 1);
        assert_eq!(
            Vec::from_iter(lists.keyspaces["shop"].keys.keys().cloned()),
            [Bytes::from_static(b"tea")]
        );
    }
}
