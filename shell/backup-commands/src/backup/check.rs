//! Verifies a backup, and lists its contents.

use std::collections::{BTreeMap, BTreeSet};

use backup::{
    Contents, Kind, LocatedSection, PARTIAL_FORMAT, ShardContent, ShardEnd,
    stream_records::{GroupRecord, StreamCounts, StreamRecord},
};
use backups::{offsets::PartitionEnds, withheld::PendingDraws};
use cli_support::{
    failure::{Failure, note},
    output::say,
    progress::Progress,
    provisional::words::counted,
};
use comfy_table::{Table, presets};
use indicatif::HumanBytes;
use serde_json::{Value, json};

use super::{
    caveats::{Caveats, SHARD},
    input::Input,
    partial::{ShardSets, shard_list},
    spread::SpreadStreams,
};

/// A backup that was read to its end without an error.
#[derive(Default)]
pub struct VerifiedBackup {
    /// The backup's format.
    pub format: u32,
    /// The backup's totals.
    pub contents: Contents,
    /// Further facts about each keyspace, by its name.
    pub details: BTreeMap<String, KeyspaceDetails>,
    /// The kinds of the sections of the whole cluster.
    pub cluster_kinds: BTreeSet<u32>,
}

/// The facts about a keyspace's backup that a restore needs before it begins.
#[derive(Default)]
pub struct KeyspaceDetails {
    /// The contract of each stream as JSON, by its name.
    pub streams: BTreeMap<String, String>,
    /// Names of the consumer groups.
    pub groups: BTreeSet<String>,
    /// The kinds of the sections.
    pub section_kinds: BTreeSet<u32>,
    /// Size of all sections in bytes.
    pub bytes: u64,
    /// The highest revision of a key.
    pub newest_key_revision: u64,
    /// The amounts that pending writes take from reservations.
    pub draws: PendingDraws,
    /// The ends of spread partitions, which bound the groups' offsets.
    pub ends: PartitionEnds,
    /// Number of the shards that the backup has.
    pub shards: u32,
    /// Number of the shards that the backup lacks.
    pub missing_shards: u32,
}

impl VerifiedBackup {
    /// The shards that `--partial` has left out of all keyspaces, or `only` of one.
    pub fn stopped_shards(&self, only: Option<&str>) -> ShardSets {
        let start = self.contents.start.iter().filter(|_| self.format == PARTIAL_FORMAT);
        start
            .flat_map(|start| &start.omissions)
            .filter(|it| it.kind == SHARD && only.is_none_or(|only| only == it.keyspace))
            .map(|it| (it.keyspace.clone(), it.names.iter().filter_map(|name| name.parse().ok()).collect()))
            .collect()
    }

    /// Adds a section that the totals have accepted.
    fn add(&mut self, LocatedSection { section, bytes, .. }: &LocatedSection) {
        if section.kind().is_cluster() {
            self.cluster_kinds.insert(section.kind() as u32);
        }
        let is_of_shard = !self.contents.is_whole() || section.kind() == Kind::ShardEnd;
        let Some(keyspace) = self.contents.keyspaces.last().filter(|_| is_of_shard) else {
            return;
        };
        let details = self.details.entry(keyspace.name.clone()).or_default();
        details.section_kinds.insert(section.kind() as u32);
        details.bytes += bytes.len() as u64;
        details.ends.add(section, keyspace);
        match section.kind() {
            // The other shards have only copies of contracts.
            Kind::Streams if keyspace.shards.last().is_some_and(|last| last.shard == 0) => {
                details.streams.extend(
                    section.records::<StreamRecord>().flatten().map(|stream| (stream.name, stream.contract)),
                );
            }
            Kind::Groups => {
                details.groups.extend(section.records::<GroupRecord>().flatten().map(|group| group.name));
            }
            Kind::ShardEnd => {
                let revision = section.record::<ShardEnd>().map_or(0, |end| end.revision);
                details.newest_key_revision = details.newest_key_revision.max(revision);
                details.shards = keyspace.shards.len() as u32;
                details.missing_shards = keyspace.contract.shards.saturating_sub(details.shards);
            }
            Kind::Pending => details.draws.add(section),
            Kind::ProvisionalEnd => details.draws.add_disks(section),
            _ => {}
        }
    }
}

/// Reads and verifies a whole backup. `visit` gets each valid section, with the totals so far.
///
/// # Errors
/// If it is not a complete backup. The error names the position.
pub async fn verify(
    input: &Input,
    is_quiet: bool,
    mut visit: impl FnMut(&LocatedSection, &Contents) -> Result<(), Failure>,
) -> Result<VerifiedBackup, Failure> {
    let (mut reader, mut verified) = (input.sections()?, VerifiedBackup::default());
    let progress = Progress::of_bytes("verify", input.bytes, is_quiet);
    let mut spread = SpreadStreams::default();
    let read = async {
        while let Some(found) = reader.take().await? {
            verified.contents.take(&found).map_err(|damage| input.refused(&damage))?;
            verified.add(&found);
            spread.add(&found.section, &verified.contents);
            // Release 0.3.0 completes such a backup.
            if found.section.kind() == Kind::ShardEnd
                && let Some(name) = spread.missing(&verified.contents)
            {
                let message = format!(
                    "the backup lacks partitions of stream {name}, which was created or deleted meanwhile"
                );
                note(&message, Some("take that stream from another backup"));
            }
            visit(&found, &verified.contents)?;
            progress.add_bytes(found.bytes.len() as u64);
        }
        Ok::<(), Failure>(())
    };
    let read = read.await;
    progress.finish();
    read.map(|()| VerifiedBackup { format: reader.format().unwrap_or_default(), ..verified })
}

/// The sum of one count of the streams of all shards.
pub fn stream_total(contents: &Contents, count: fn(&StreamCounts) -> u64) -> u64 {
    let shards = contents.keyspaces.iter().flat_map(|keyspace| &keyspace.shards);
    shards.map(|shard| count(&shard.streams)).sum()
}

/// Lists the contents of a verified backup.
pub fn print(input: &Input, verified: &VerifiedBackup, json: bool) {
    let VerifiedBackup { contents, format, .. } = verified;
    let (start, caveats) = (contents.start.clone().unwrap_or_default(), Caveats::of(contents, None));
    let (cluster, stopped) = (contents.cluster, verified.stopped_shards(None));
    if json {
        let keyspaces = contents.keyspaces.iter().map(|keyspace| {
            json!({
                "name": keyspace.name, "contract": keyspace.whole_contract(), "nodes": keyspace.nodes,
                "users": keyspace.users, "shards": keyspace.shards.iter().map(shard_json).collect::<Vec<_>>(),
            })
        });
        let keyspaces: Vec<_> = keyspaces.collect();
        let cluster = json!({
            "users": cluster.users, "roles": cluster.roles, "protections": cluster.protections,
            "kafka_users": cluster.kafka_users, "lost_writes": cluster.lost_writes, "is_enforced": cluster.is_enforced,
            "functions": cluster.functions,
        });
        let event = json!({
            "event": "verified", "format": format, "wall_ms": start.wall_ms, "release": start.release,
            "keyspaces": keyspaces, "cluster": cluster, "notes": input.notes, "missing_shards": stopped,
        });
        say!("{}", caveats.added_to(event));
        return;
    }
    say!("{}", table(contents));
    let size = HumanBytes(contents.bytes() + stream_total(contents, |streams| streams.bytes));
    let keys = counted(contents.keys(), "key");
    let streams = counted(stream_total(contents, |streams| streams.streams), "stream");
    let balanced = contents.keyspaces.iter().filter(|keyspace| keyspace.contract.is_placed());
    let partial = Vec::from_iter(balanced.filter_map(|keyspace| {
        let (saved, all) = (keyspace.shards.len(), keyspace.contract.shards as usize);
        (saved < all).then(|| format!("{saved} of {all} shards of keyspace {}", keyspace.name))
    }));
    let extent = match partial.is_empty() {
        _ if !stopped.is_empty() => format!("a partial backup without {}", shard_list(&stopped)),
        true if caveats.lacks_data() => "a backup with gaps".to_owned(),
        true => "a complete backup".to_owned(),
        false => format!("a backup with only {}", partial.join(" and ")),
    };
    say!("\n{} is {extent}, written by release {}: {keys}, {streams}, {size}", input.name, start.release);
    let states = || contents.keyspaces.iter().flat_map(|keyspace| &keyspace.shards).map(|shard| shard.state);
    let others: [(u64, &str); 10] = [
        (states().map(|state| state.reservations).sum(), "reservation"),
        (states().map(|state| state.pending_writes).sum(), "pending write"),
        (states().map(|state| state.differences).sum(), "difference"),
        (states().map(|state| state.superseded_writes).sum(), "superseded write"),
        (cluster.lost_writes, "lost-writes item"),
        (cluster.users, "user"),
        (cluster.roles, "role"),
        (cluster.protections, "protection"),
        (cluster.kafka_users, "Kafka user"),
        (cluster.functions, "Redis function"),
    ];
    let others = others.into_iter().filter(|(count, _)| *count > 0).map(|(count, noun)| counted(count, noun));
    if let Some(list) = others.reduce(|list, next| format!("{list}, {next}")) {
        say!("the backup also has {list}");
    }
    caveats.print();
}

fn shard_json(shard: &ShardContent) -> Value {
    let (streams, state) = (shard.streams, shard.state);
    json!({
        "shard": shard.shard, "revision": shard.revision, "keys": shard.keys, "bytes": shard.bytes,
        "leases": shard.leases, "idempotency_keys": shard.once, "streams": streams.streams,
        "segments": streams.segments, "stream_bytes": streams.bytes, "groups": streams.groups,
        "producers": streams.producers, "open_transactions": streams.open_transactions,
        "reservations": state.reservations, "pending_writes": state.pending_writes, "held_writes": state.held_writes,
        "differences": state.differences, "superseded_writes": state.superseded_writes,
        "paged_keys": shard.redis.collections, "deadlines": shard.redis.deadlines,
    })
}

fn table(contents: &Contents) -> Table {
    let mut table = Table::new();
    table.load_style(presets::NOTHING);
    table.set_header([
        "KEYSPACE",
        "REPLICATION",
        "SHARD",
        "REVISION",
        "KEYS",
        "SIZE",
        "LEASES",
        "IDEMPOTENCY KEYS",
        "STREAMS",
        "GROUPS",
    ]);
    for keyspace in &contents.keyspaces {
        for shard in &keyspace.shards {
            table.add_row([
                keyspace.name.clone(),
                keyspace.whole_contract()["replication"].as_str().unwrap_or_default().to_owned(),
                shard.shard.to_string(),
                if shard.revision == 0 { String::new() } else { shard.revision.to_string() },
                shard.keys.to_string(),
                HumanBytes(shard.bytes + shard.streams.bytes).to_string(),
                shard.leases.to_string(),
                shard.once.to_string(),
                shard.streams.streams.to_string(),
                shard.streams.groups.to_string(),
            ]);
        }
    }
    table
}
