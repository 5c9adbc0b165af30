//! Raises the revision from which the new keys of a Paxos keyspace begin, its *floor*, above those of a backup.
//!
//! The end of a shard leaves a deleted key, and the floor rises once a scan of all registers has found that key. The
//! ends are therefore sent before the keys, while that scan is short.

use std::{iter::repeat_with, time::Duration};

use backup::{Kind, REVISIONS_SKIPPED, Section, ShardEnd};
use cli_support::{client::CallError, failure::Failure};
use quorate::Read;
use tokio::time::{Instant, sleep};
use types::contract::Replication;

use super::{prepare::KeyspaceRestore, target::Target};

/// Time for the floors to rise. They do not rise while a node is down.
const WAIT_MAX: Duration = Duration::from_secs(10);
const POLL_EVERY: Duration = Duration::from_millis(200);

/// Begins the restore of a Paxos keyspace, and waits for its floors. Returns a note if they have not risen in time.
pub async fn raise(target: &Target, chosen: &KeyspaceRestore<'_>) -> Result<Option<String>, Failure> {
    let KeyspaceRestore { content, details, name, .. } = *chosen;
    if content.contract.replication != Replication::Paxos {
        return Ok(None);
    }
    target.begin(content, name).await?;
    let (sharding, revision) = (content.contract.sharding(), details.newest_key_revision);
    let end = Section::of(Kind::ShardEnd, &ShardEnd { revision, ..ShardEnd::default() });
    for shard in 0..sharding.shards {
        target.section(name, shard, end.encode().into()).await?;
    }
    let (keyspace, deadline) = (target.client().keyspace(name), Instant::now() + WAIT_MAX);
    for shard in 0..sharding.shards {
        // The receipt for a key that was never written has the floor.
        let keys = repeat_with(|| format!("restore/{:x}", fastrand::u128(..)));
        for key in keys.filter(|key| sharding.shard_of(key.as_bytes()) == shard) {
            let entry =
                keyspace.get(key).read(Read::Strong).await.map_err(|error| CallError::of_read(&error))?;
            if entry.receipt.revision > Some(revision + REVISIONS_SKIPPED) {
                break;
            }
            if Instant::now() > deadline {
                return Ok(Some(format!(
                    "keyspace {name}: new keys can repeat earlier revisions until all nodes are up and have scanned \
                     the keyspace"
                )));
            }
            sleep(POLL_EVERY).await;
        }
    }
    Ok(None)
}
