//! The cluster that a backup is restored into.

use std::{collections::BTreeMap, time::Duration};

use backup::{End, KeyspaceContent, Kind, Section, Shard};
use bytes::Bytes;
use quorate::{Client, Condition, api::backup::SectionRestored};
use server::config::KEYSPACE_DEFAULT;
use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};
use types::{Contract, ErrorCode};

use super::keyspaces;
use crate::{
    client::{BulkKeyspace, Call, CallError, for_long_requests, only},
    failure::Failure,
    provisional::words::counted,
    streams::{group_names, name_list, stream_names},
    upgrade,
};

/// Keys that are removed concurrently.
const AT_ONCE: usize = 64;

/// Time for the nodes to learn of a cluster version that was just raised.
const LAG_PAUSE: Duration = Duration::from_secs(1);

/// Attempts to wait for the leaders of a new keyspace. Each lasts as long as a request may.
const LEADER_WAITS: u32 = 5;

/// The cluster that a backup is restored into. Clones share connections.
#[derive(Clone)]
pub struct Target {
    client: Client,
    /// Sends the sections, each of which has up to thousands of keys.
    sections: Client,
    /// The backup's id, in hexadecimal digits.
    id: String,
    replace: bool,
}

impl Target {
    /// A target for the backup with this id.
    pub fn new(client: Client, id: &[u8], replace: bool) -> Target {
        let id = id.iter().map(|byte| format!("{byte:02x}")).collect();
        Target { sections: for_long_requests(&client), client, id, replace }
    }

    /// Creates all keyspaces, each without keys and with its contract from the backup. A keyspace with streams or
    /// consumer groups is never deleted, since the backup lacks them. Returns a note for each such keyspace that was
    /// emptied instead.
    ///
    /// # Errors
    /// If the cluster rejects a contract. Nothing is changed if a keyspace has other keys, needs a newer cluster
    /// version, or would lose its streams.
    pub async fn prepare(&self, wanted: &[(&KeyspaceContent, &str)]) -> Result<Vec<String>, Failure> {
        let (known, nodes) = keyspaces(&self.client).await?;
        self.check_version(wanted).await?;
        let found = |name: &str| known.iter().find(|keyspace| keyspace.name == name);
        let fixed = |content: &KeyspaceContent, name: &str| {
            found(name)?.contract.refuses_change(&fitted(content, nodes).resolved(nodes))
        };
        let stays = |content: &KeyspaceContent, name: &str| {
            !self.replace
                && found(name).is_some_and(|old| old.contract == fitted(content, nodes).resolved(nodes))
        };
        let mut kept = BTreeMap::new();
        for (content, name) in
            wanted.iter().filter(|(content, name)| found(name).is_some() && !stays(content, name))
        {
            let Some(streams) = self.streams_and_groups(name).await? else { continue };
            if let Some((field, _)) = fixed(content, name) {
                return Err(unalterable(name, field, &format!("its deletion would delete {streams}"), &[]));
            }
            if !self.replace {
                let message = format!(
                    "nothing was restored: keyspace {name} has streams, and another contract than in the backup"
                );
                return Err(Failure::error(message).next(
                    "restore it under another name with --as, or add --replace, which replaces its keys and its \
                     contract, and keeps its streams",
                ));
            }
            kept.insert(*name, streams);
        }
        for (content, name) in wanted.iter().filter(|(_, name)| !self.replace && found(name).is_some()) {
            self.begin(content, name).await.map_err(|failure| Failure {
                message: format!("nothing was restored: {}", failure.message),
                ..failure
            })?;
        }
        // Only an attempt shows whether a keyspace can be deleted, so those that must be deleted come first.
        let mut wanted = wanted.to_vec();
        wanted.sort_by_key(|(content, name)| (fixed(content, name).is_none(), *name != KEYSPACE_DEFAULT));
        let mut prepared = Vec::new();
        for (content, name) in wanted.into_iter().filter(|(content, name)| !stays(content, name)) {
            let contract = fitted(content, nodes);
            if found(name).is_some() && (kept.contains_key(name) || !self.delete(name).await?) {
                if let Some((field, _)) = fixed(content, name) {
                    // The check for other data has started a restore, which must be ended before the error is returned.
                    self.finish(name).await?;
                    return Err(unalterable(
                        name,
                        field,
                        "the nodes' configuration prevents its deletion",
                        &prepared,
                    ));
                }
                self.empty(content, name).await.map_err(|failure| {
                    let message =
                        format!("keyspace {name} may have lost some of its keys: {}", failure.message);
                    Failure { message, ..failure }.next("run the same command again")
                })?;
            }
            prepared.push(name);
            let mut made = self.make(name, &contract).await;
            // The keyspace exists, and its leaders are being elected. The same request waits for them.
            for _ in 0..LEADER_WAITS {
                if made.as_ref().err().and_then(CallError::code) != Some("DEADLINE_EXCEEDED") {
                    break;
                }
                made = self.make(name, &contract).await;
            }
            made.map_err(|error| {
                let failure = Failure::from(error);
                let message = format!(
                    "the keyspace {name} cannot be created with its contract: {}; {}",
                    failure.message,
                    state_of(&prepared)
                );
                Failure { message, ..failure }
            })?;
        }
        let note = |(name, streams)| {
            format!(
                "keyspace {name} keeps its {streams}; records and offsets were not rolled back with the keys"
            )
        };
        Ok(kept.into_iter().map(note).collect())
    }

    /// Fails if the cluster's version does not allow the contract or the restore of a keyspace.
    async fn check_version(&self, wanted: &[(&KeyspaceContent, &str)]) -> Result<(), Failure> {
        let needs = wanted.iter().map(|(content, name)| {
            (content.contract.cluster_version().max(content.contract.restore_version()), name)
        });
        let Some((needed, name)) = needs.max() else { return Ok(()) };
        let mut version = upgrade::ask(&self.client, Client::upgrade).await?.cluster_version;
        if version < needed {
            // A node that lags reports an old version. The version is never lowered, so the highest report counts.
            sleep(LAG_PAUSE).await;
            for endpoint in self.client.endpoints() {
                let node = only(&self.client, endpoint);
                if let Ok(Ok(upgrade)) = timeout(LAG_PAUSE, upgrade::ask(&node, Client::upgrade)).await {
                    version = version.max(upgrade.cluster_version);
                }
            }
        }
        if version >= needed {
            return Ok(());
        }
        let message = format!(
            "nothing was changed: keyspace {name} needs cluster version {needed}, and the cluster is at {version}"
        );
        let failure = Failure::error(message)
            .next("finalize the upgrade with `quorate upgrade finalize`, then restore again");
        Err(Failure { code: Some(ErrorCode::UnsupportedVersion.name().to_owned()), ..failure })
    }

    /// Describes a keyspace's streams and consumer groups; `None` if it has neither.
    async fn streams_and_groups(&self, name: &str) -> Result<Option<String>, Failure> {
        let (streams, groups) =
            (stream_names(&self.client, name).await?, group_names(&self.client, name).await?);
        let lists = [("stream", streams), ("consumer group", groups)];
        let parts = lists.iter().filter(|(_, names)| !names.is_empty()).map(|(noun, names)| {
            let count = names.len() as u64;
            format!("{} ({})", counted(count, noun), name_list(names, count))
        });
        Ok(parts.reduce(|streams, groups| format!("{streams} and {groups}")))
    }

    /// Begins the restore of a keyspace. This fails if the keyspace has keys that are not from the backup.
    async fn begin(&self, content: &KeyspaceContent, name: &str) -> Result<(), Failure> {
        let revision = content.shards.first().map_or(0, |shard| shard.revision);
        let head = Section::of(Kind::Shard, &Shard { revision, ..Shard::default() });
        self.section(name, 0, head.encode().into()).await
    }

    /// Deletes a keyspace's keys, and ends any unfinished restore into it. Continuing that restore would skip the keys
    /// that it had restored, since they count as deleted by a client.
    async fn empty(&self, content: &KeyspaceContent, name: &str) -> Result<(), Failure> {
        self.delete_keys(name).await?;
        self.begin(content, name).await?;
        self.finish(name).await
    }

    /// Creates a keyspace. One that cannot be deleted is altered instead.
    async fn make(&self, name: &str, contract: &Contract) -> Result<(), CallError> {
        let put = || self.client.keyspace(name).put_contract(contract).repeatable();
        match put().send().await {
            Err(error) if error.code() == Some("CONFLICT") => {
                put().only_if(Condition::Exists).send().await.map(drop)
            }
            made => made.map(drop),
        }
    }

    /// Deletes a keyspace. Returns false if the nodes' configuration names it, which prevents its deletion.
    async fn delete(&self, name: &str) -> Result<bool, CallError> {
        match self.client.keyspace(name).delete_keyspace().repeatable().send().await {
            // An earlier attempt already deleted the keyspace.
            Err(error) if error.code() == Some("KEYSPACE_NOT_FOUND") => Ok(true),
            Err(error) if error.code() == Some("INVALID_ARGUMENT") => Ok(false),
            deleted => deleted.map(|_| true),
        }
    }

    /// Deletes all keys of a keyspace.
    async fn delete_keys(&self, name: &str) -> Result<(), CallError> {
        let keyspace = BulkKeyspace::new(self.client.keyspace(name));
        loop {
            let keys = keyspace.page(&[], None, false).await?.items;
            if keys.is_empty() {
                return Ok(());
            }
            let mut removing = JoinSet::new();
            for item in keys {
                if removing.len() == AT_ONCE {
                    removing.join_next().await.expect("some are under way").expect("it does not panic")?;
                }
                let keyspace = keyspace.clone();
                removing.spawn(async move { keyspace.remove(&item.key).await });
            }
            removing.join_all().await.into_iter().collect::<Result<(), CallError>>()?;
        }
    }

    /// Sends a section.
    ///
    /// # Errors
    /// If the cluster rejects it, or does not respond.
    pub async fn section(&self, name: &str, shard: u32, bytes: Bytes) -> Result<(), Failure> {
        Ok(self.send(name, shard, bytes).await.map(drop)?)
    }

    /// Sends a section of rows. Returns a sentence about each key that could not be restored.
    ///
    /// # Errors
    /// As for [`Target::section`].
    pub async fn rows(&self, name: &str, shard: u32, bytes: Bytes) -> Result<Vec<String>, Failure> {
        Ok(self.send(name, shard, bytes).await?.skipped)
    }

    /// Sends the users of the etcd API. Returns a note if there are other users, which stay.
    ///
    /// # Errors
    /// As for [`Target::section`].
    pub async fn users(&self, name: &str, bytes: Bytes) -> Result<Option<String>, Failure> {
        match self.send(name, 0, bytes).await {
            Ok(_) => Ok(None),
            Err(error) if error.code() == Some("CONFLICT") => {
                let kept = "the cluster already has users of the etcd API: they are kept, and the users of the backup were not restored";
                Ok(Some(kept.to_owned()))
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Marks a keyspace as completely restored. Further sections are then rejected.
    ///
    /// # Errors
    /// As for [`Target::section`].
    pub async fn finish(&self, name: &str) -> Result<(), Failure> {
        let end = Section::of(Kind::End, &End::default());
        self.section(name, 0, end.encode().into()).await
    }

    async fn send(&self, name: &str, shard: u32, section: Bytes) -> Result<SectionRestored, CallError> {
        let call = self.sections.keyspace(name).restore(&self.id, shard, self.replace, section);
        Ok(call.send().await?.into_result())
    }
}

/// Failure for a keyspace that can neither be deleted nor get the backup's value of `field`.
fn unalterable(name: &str, field: &str, obstacle: &str, prepared: &[&str]) -> Failure {
    let message = format!(
        "keyspace {name} differs from the backup in `{field}`, which cannot be changed, and {obstacle}; {}",
        state_of(prepared)
    );
    Failure::error(message).next("restore it under another name with --keyspace and --as")
}

/// Describes the cluster after a preparation that failed.
fn state_of(prepared: &[&str]) -> String {
    match prepared {
        [] => "no keys were changed".to_owned(),
        names => format!(
            "nothing was restored, and these keyspaces are now empty or deleted: {}",
            names.join(", ")
        ),
    }
}

/// The contract for a cluster with this many nodes: a keyspace that was on every node is on every node again.
fn fitted(content: &KeyspaceContent, nodes: u32) -> Contract {
    let replicas = content.contract.replicas.filter(|replicas| *replicas < content.nodes);
    Contract { replicas: replicas.map(|replicas| replicas.min(nodes)), ..content.contract }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_keyspace_is_on_as_many_nodes_as_it_can_be() {
        let content = |replicas, nodes| KeyspaceContent {
            name: "a".to_owned(),
            contract: Contract { replicas: Some(replicas), ..Contract::default() },
            nodes,
            users: false,
            shards: Vec::new(),
        };
        for (replicas, nodes, new, expected) in
            [(3, 3, 1, None), (3, 3, 5, None), (1, 1, 3, None), (2, 5, 3, Some(2)), (3, 5, 2, Some(2))]
        {
            assert_eq!(
                fitted(&content(replicas, nodes), new).replicas,
                expected,
                "{replicas} of {nodes} to {new}"
            );
        }
    }
}
