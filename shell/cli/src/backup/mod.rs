//! `quorate backup` and `quorate restore`: save keyspaces to a file, and restore them.
//!
//! Guarantee: a file under its final name is a complete backup. A restore changes nothing before the whole file was
//! verified. The format is in `core/backup`; the nodes produce and apply the sections.

mod check;
mod omissions;
mod output;
mod parts;
mod restore;
mod target;
mod voters;

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use ::backup::{Contents, Kind, Section, Start};
use quorate::Client;
use serde_json::json;
use types::{Contract, contract::Replication};

use crate::{
    args::Backup,
    client::Call,
    failure::Failure,
    output::{say, tell},
    streams::OmittedStreams,
    tree::progress::Progress,
};
use output::Output;
use parts::ShardCopier;

pub use restore::run as restore;

/// Time for which a shard may fail at every node before the backup is given up.
pub const PATIENCE: Duration = Duration::from_secs(60);

/// A keyspace of the cluster.
#[derive(Clone, Debug)]
pub struct ExistingKeyspace {
    /// Name of the keyspace.
    pub name: String,
    /// Contract of the keyspace.
    pub contract: Contract,
}

/// All keyspaces of a cluster, and the number of its nodes.
///
/// # Errors
/// If the cluster does not respond.
pub async fn keyspaces(client: &Client) -> Result<(Vec<ExistingKeyspace>, u32), Failure> {
    let found = client.keyspaces().send().await?.into_result();
    let known = found.keyspaces.into_iter().map(|keyspace| {
        let contract = crate::keyspaces::contract_of(&keyspace.contract).map_err(|failure| {
            Failure::error(format!("the contract of keyspace {:?} is invalid: {failure}", keyspace.name))
                .next("use a binary of the cluster's release")
        })?;
        Ok(ExistingKeyspace { name: keyspace.name, contract })
    });
    Ok((known.collect::<Result<_, Failure>>()?, found.receipt.acks.of))
}

/// Runs `quorate backup`.
///
/// # Errors
/// If the cluster does not respond, or the file cannot be written.
pub async fn run(args: Backup, json: bool) -> Result<(), Failure> {
    if args.check {
        return check::run(&args.file, json);
    }
    let started = Instant::now();
    let client = args.connection.client_within(args.connection.timeout().max(PATIENCE))?;
    let (mut known, _) = keyspaces(&client).await?;
    if let Some(only) = args.connection.named_keyspace() {
        known.retain(|keyspace| keyspace.name == only);
        if known.is_empty() {
            let list = "`quorate keyspace list` shows the keyspaces";
            return Err(Failure::error(format!("keyspace {only:?} does not exist")).next(list));
        }
    }
    let omitted = OmittedStreams::of(&client, known.iter().map(|keyspace| &*keyspace.name)).await?;
    let mut output = Output::create(&args.file)?;
    let counting = args.connection.client_within(omissions::TIMEOUT)?;
    let omissions =
        omissions::find(&counting, &known, &omitted, args.connection.named_keyspace().is_none()).await;
    let wall_ms = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as u64;
    let id = std::iter::repeat_with(|| fastrand::u8(..)).take(16).collect();
    let start = Start {
        id,
        wall_ms,
        release: env!("CARGO_PKG_VERSION").to_owned(),
        omissions,
        lists_omissions: true,
    };
    output.begin(&Section::of(Kind::Start, &start))?;
    let progress = Progress::counting("backup", "keys", None, json);
    let mut contents = Contents::default();
    let mut parts = ShardCopier::new(&client, &progress).await;
    for keyspace in &known {
        if keyspace.contract.replication == Replication::Leaderless {
            // A learner's copy may be incomplete.
            parts.use_voters().await?;
        }
        for shard in 0..keyspace.contract.shards {
            if keyspace.contract.replication == Replication::Paxos {
                parts.of_majority(&keyspace.name, shard, &mut output, &mut contents).await?;
            } else {
                parts.of_any(&keyspace.name, shard, &mut output, &mut contents).await?;
            }
        }
    }
    let bytes = output.finish()?;
    progress.finish();
    let (seconds, name) = (started.elapsed().as_secs_f64(), args.file.display());
    let (keyspaces, keys) = (contents.keyspaces.len(), contents.keys());
    if !json {
        omissions::print(&start);
    }
    if args.file.as_os_str() == "-" {
        if json && !start.omissions.is_empty() {
            tell!("{}", json!({"streams_omitted": omitted, "omitted": omissions::json(&start)}));
        }
        return Ok(());
    }
    if json {
        say!(
            "{}",
            json!({
                "event": "backed_up", "file": name.to_string(), "keyspaces": keyspaces, "keys": keys,
                "bytes": contents.bytes(), "file_bytes": bytes, "seconds": seconds, "streams_omitted": omitted,
                "omitted": omissions::json(&start),
            })
        );
    } else {
        let size = indicatif::HumanBytes(bytes);
        say!("backed up {keyspaces} keyspaces with {keys} keys to {name} ({size}) in {seconds:.1} s");
        say!("{}", omissions::ALWAYS_OMITTED);
    }
    Ok(())
}
