//! The data of a cluster that a backup leaves out. The file lists this data, so a restore can name it too.

use std::time::Duration;

use backup::{Omission, Start};
use quorate::Client;
use serde_json::{Value, json};
use types::contract::{OnPartition, Replication, Values};

use super::ExistingKeyspace;
use crate::{
    client::{Call, CallError},
    conflicts,
    failure::{Failure, note},
    lost,
    provisional::words::{command, counted},
    streams::{NAMES_MAX, OmittedStreams, group_names, name_list},
};

/// Time limit of a request that counts omitted data. A list that is unavailable must not delay the backup for long.
pub const TIMEOUT: Duration = Duration::from_secs(10);

/// The sentence about the data that every keyspace loses.
pub const ALWAYS_OMITTED: &str =
    "a backup has no earlier revisions of keys, and no idempotency keys of appends or of Paxos keyspaces";

/// Lists the omitted data of these keyspaces. With `is_whole_cluster`, the list includes data outside keyspaces.
/// Data that cannot be counted is listed without a count, since that is no reason to have no backup.
pub async fn find(
    client: &Client,
    keyspaces: &[ExistingKeyspace],
    streams: &OmittedStreams,
    is_whole_cluster: bool,
) -> Vec<Omission> {
    let (mut found, lost) = (Vec::new(), lost::listed(client).await);
    for ExistingKeyspace { name, contract } in keyspaces {
        let keyspace = client.keyspace(name);
        found.push(named(name, "stream", Some(streams.names(name).to_vec())));
        match contract.replication {
            Replication::Raft => {
                found.push(named(name, "consumer_group", group_names(client, name).await.ok()));
                let own = |items: &Vec<_>| lost::count_of(items, name);
                found.push(unnamed(name, "lost_write", lost.as_ref().ok().map(own)));
                let listed =
                    keyspace.differences(None).await.map_err(|error| CallError::of_read(&error).into());
                let counts = if_supported(listed.map(|listed| (listed.pending, listed.total)));
                found.push(unnamed(name, "pending_write", counts.map(|(pending, _)| pending)));
                found.push(unnamed(name, "difference", counts.map(|(_, differences)| differences)));
            }
            Replication::Leaderless => {
                let count = conflicts::listed(&keyspace).await.map(|(items, _)| items.len() as u64);
                found.push(unnamed(name, "superseded_write", if_supported(count)));
            }
            Replication::Paxos => {}
        }
        // Reservations can be read only for one key at a time.
        if contract.on_partition == OnPartition::Degrade && contract.values == Values::Counter {
            found.push(unnamed(name, "reservation", None));
        }
    }
    if is_whole_cluster {
        let users = client.kafka_users().send().await.map_err(Failure::from);
        let names = users.map(|listed| listed.users.iter().map(|user| user.name.clone()).collect());
        found.push(named("", "kafka_user", if_supported(names)));
    }
    found.retain(|omission| omission.count != Some(0));
    found
}

/// The result of a listing, which is empty if the keyspace or the cluster's version has no such data.
fn if_supported<T: Default>(listed: Result<T, Failure>) -> Option<T> {
    match listed {
        Err(failure) if failure.is_unsupported() => Some(T::default()),
        listed => listed.ok(),
    }
}

fn unnamed(keyspace: &str, kind: &str, count: Option<u64>) -> Omission {
    Omission { keyspace: keyspace.to_owned(), kind: kind.to_owned(), count, names: Vec::new() }
}

fn named(keyspace: &str, kind: &str, names: Option<Vec<String>>) -> Omission {
    let count = names.as_ref().map(|names| names.len() as u64);
    Omission {
        names: names.into_iter().flatten().take(NAMES_MAX).collect(),
        ..unnamed(keyspace, kind, count)
    }
}

/// The omissions as JSON; null if the file does not list them.
pub fn json(start: &Start) -> Value {
    let item = |Omission { keyspace, kind, count, names }: &Omission| {
        let keyspace = Some(keyspace).filter(|name| !name.is_empty());
        json!({"keyspace": keyspace, "kind": kind, "count": count, "names": names})
    };
    if start.lists_omissions { start.omissions.iter().map(item).collect() } else { Value::Null }
}

/// Prints a note for each omission.
pub fn print(start: &Start) {
    if !start.lists_omissions {
        let message = format!(
            "the backup contains no streams, consumer groups, Kafka users or provisional writes; release {} did not \
             record whether the cluster had any",
            start.release
        );
        note(&message, None);
    }
    for Omission { keyspace, kind, count, names } in &start.omissions {
        let noun = kind.replace('_', " ").replace("kafka", "Kafka");
        let mut data =
            count.map_or_else(|| format!("any {noun}s"), |count| format!("the {}", counted(count, &noun)));
        if !keyspace.is_empty() {
            data += &format!(" of keyspace {keyspace}");
        }
        if !names.is_empty() {
            data += &format!(" ({})", name_list(names, count.unwrap_or_default()));
        }
        let next_step = match kind.as_str() {
            "stream" => Some(format!("{} saves records", command(keyspace, "stream read STREAM --json"))),
            "kafka_user" => Some("a new cluster needs `quorate kafka user add` for each user".to_owned()),
            _ => None,
        };
        note(&format!("the backup does not contain {data}"), next_step.as_deref());
    }
}
