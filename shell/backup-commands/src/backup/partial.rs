//! Backups without the shards that have stopped.
//!
//! Guarantee: no command takes such a backup for a whole one. A backup names its omissions in its first section, so the
//! shards are probed before the copy begins.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use backup::Omission;
use cli_support::failure::Failure;
use keyspace::holders_in;
use quorate::{
    BackupOptions, Client, Keyspace,
    wire::{AttemptError, Endpoint},
};
use tokio::time::{Instant, sleep};
use types::{contract::Replication, shard::describe_shards};

use super::{
    ExistingKeyspace, PROBE_TIMEOUT,
    caveats::{SHARD, uncounted},
    keyspaces,
};

/// Time in which a leader notices that it has lost its majority, or a majority elects a leader.
pub const ELECTION_TIME: Duration = Duration::from_secs(4);
/// Pause between two requests for the leaders.
const PROBE_PAUSE: Duration = Duration::from_millis(250);

/// Numbers of shards by their keyspaces. No set is empty.
pub type ShardSets = BTreeMap<String, BTreeSet<u32>>;

/// The shards, for a message.
pub fn shard_list(shards: &ShardSets) -> String {
    let names = shards.iter().map(|(name, own)| describe_shards(name, &Vec::from_iter(own.iter().copied())));
    Vec::from_iter(names).join(", ")
}

/// The omissions of these shards, with all their numbers.
pub fn omissions(shards: &ShardSets) -> impl Iterator<Item = Omission> {
    shards.iter().map(|(name, own)| Omission {
        count: Some(own.len() as u64),
        names: own.iter().map(u32::to_string).collect(),
        ..uncounted(name, SHARD)
    })
}

/// The shards that none of these nodes can send.
pub async fn find_stopped(
    client: &Client,
    endpoints: &[Endpoint],
    keyspaces: &[ExistingKeyspace],
    is_eventual: bool,
) -> ShardSets {
    let (mut stopped, until) = (ShardSets::new(), Instant::now() + ELECTION_TIME);
    for ExistingKeyspace { name, contract } in keyspaces {
        let (keyspace, all) = (client.keyspace(name), BTreeSet::from_iter(0..contract.shards));
        let shards = match contract.replication {
            Replication::Raft if !is_eventual => without_leader(&keyspace, endpoints, all, until).await,
            _ => without_copy(&keyspace, endpoints, all).await,
        };
        stopped.extend((!shards.is_empty()).then(|| (name.clone(), shards)));
    }
    stopped
}

/// Whether none of these nodes names a leader of a Raft shard within the time of an election.
pub async fn is_stopped(keyspace: &Keyspace, endpoints: &[Endpoint], shard: u32) -> bool {
    !without_leader(keyspace, endpoints, [shard].into(), Instant::now() + ELECTION_TIME).await.is_empty()
}

/// If the first endpoint knows no leader of a Raft shard, continues at the next that does. In a partition, each side can
/// lead some shards, and a node of the other side would wait for a minute.
pub async fn skip_cut_off(keyspace: &Keyspace, endpoints: &mut [Endpoint], shard: u32) {
    for place in 0..endpoints.len() {
        match keyspace.leaders().response_of(&endpoints[place], PROBE_TIMEOUT).await {
            Ok(known) if known.leaders.get(shard as usize).is_some_and(Option::is_some) => {
                return endpoints.rotate_left(place);
            }
            Err(_) if place == 0 => return,
            _ => {}
        }
    }
}

/// The shards for which no node names a leader until that time. If no node says, the copy finds out.
async fn without_leader(
    keyspace: &Keyspace,
    endpoints: &[Endpoint],
    mut shards: BTreeSet<u32>,
    until: Instant,
) -> BTreeSet<u32> {
    let mut is_known = false;
    loop {
        for endpoint in endpoints {
            if !shards.is_empty()
                && let Ok(known) = keyspace.leaders().response_of(endpoint, PROBE_TIMEOUT).await
            {
                shards.retain(|shard| known.leaders.get(*shard as usize).is_none_or(Option::is_none));
                is_known = true;
            }
        }
        if shards.is_empty() || !is_known {
            return BTreeSet::new();
        }
        if Instant::now() >= until {
            return shards;
        }
        sleep(PROBE_PAUSE).await;
    }
}

/// The shards of which each node says that it has no replica.
async fn without_copy(
    keyspace: &Keyspace,
    endpoints: &[Endpoint],
    mut shards: BTreeSet<u32>,
) -> BTreeSet<u32> {
    let options = BackupOptions { is_eventual: true, ..BackupOptions::default() };
    for endpoint in endpoints {
        for shard in shards.clone() {
            match keyspace.back_up(endpoint, shard, &options).await {
                Err(AttemptError::Problem(problem)) if holders_in(&problem.detail).is_some() => {}
                Ok(_) | Err(AttemptError::Problem(_)) => _ = shards.remove(&shard),
                Err(_) => break,
            }
        }
    }
    shards
}

/// Checks that the user accepts a backup without these shards.
///
/// # Errors
/// If shards are missing, and `--partial` is not given.
pub fn check_accepted(name: &str, missing: &ShardSets, is_accepted: bool) -> Result<(), Failure> {
    if missing.is_empty() || is_accepted {
        return Ok(());
    }
    let message =
        format!("{name} is a partial backup: it lacks {}; nothing was changed", shard_list(missing));
    Err(Failure::error(message).next("use a whole backup, or add --partial to accept the other shards"))
}

/// Checks that the cluster has none of these keyspaces, which a backup has only in part.
///
/// # Errors
/// If `--replace` would delete keys that the backup lacks.
pub async fn check_absent(client: &Client, names: &[&str]) -> Result<(), Failure> {
    let (known, _) = keyspaces(client, false).await?;
    let Some(ExistingKeyspace { name, .. }) = known.iter().find(|keyspace| names.contains(&&*keyspace.name))
    else {
        return Ok(());
    };
    let message = format!(
        "nothing was changed: the backup lacks shards, but --replace would delete all keys of keyspace {name}"
    );
    Err(Failure::error(message).next(format!(
        "restore it under a new name with --keyspace and --as, or first run `quorate keyspace delete {name}`"
    )))
}
