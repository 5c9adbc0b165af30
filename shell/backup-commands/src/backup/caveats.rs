//! The data that a backup lacks, or may lack. The backup records it, so all commands name it in the same words.

use std::collections::BTreeSet;

use backup::{Contents, Omission, Start, inventory::GAPS};
use cli_support::{
    failure::{Failure, note},
    provisional::words::counted,
    streams::{NAMES_MAX, name_list},
};
use repository::Scope;
use serde::Serialize;
use serde_json::{Value, json};

use crate::args::{Backup, BackupRead};

/// The kind of omission for all data outside of keyspaces.
pub const CLUSTER_STATE: &str = "cluster_state";
/// The kind of omission for the keyspaces that the caller may not see.
pub const HIDDEN_KEYSPACE: &str = "hidden_keyspace";
/// The kind of omission for the users of the etcd API.
pub const ETCD_USER: &str = "etcd_user";
/// The kind of omission for provisional writes.
const PENDING_WRITE: &str = "pending_write";
/// The kind of omission for shards.
pub const SHARD: &str = "shard";
/// The data outside of keyspaces, for messages.
pub const CLUSTER_STATE_NOUNS: &str =
    "the cluster's users, roles, protections, Kafka users, Redis functions and lost writes";

/// An omission whose items were not counted. `keyspace` is empty for data of the whole cluster.
pub fn uncounted(keyspace: &str, kind: &str) -> Omission {
    Omission { keyspace: keyspace.to_owned(), kind: kind.to_owned(), count: None, names: Vec::new() }
}

/// An omission of these items; `None` if there are no items.
pub fn named(keyspace: &str, kind: &str, names: &[String]) -> Option<Omission> {
    let (count, first) = (Some(names.len() as u64), names.iter().take(NAMES_MAX).cloned().collect());
    (!names.is_empty()).then(|| Omission { count, names: first, ..uncounted(keyspace, kind) })
}

/// An omission of the provisional writes of these nodes, and perhaps of unknown nodes; `None` without any node.
pub fn pending_writes(keyspace: &str, nodes: &[u64], has_unknown_nodes: bool) -> Option<Omission> {
    let mut names: Vec<String> = nodes.iter().map(|node| format!("node {node}")).collect();
    names.extend(has_unknown_nodes.then(|| "unknown nodes".to_owned()));
    (!names.is_empty()).then(|| Omission { names, ..uncounted(keyspace, PENDING_WRITE) })
}

/// The data in a backup, as a repository records it.
pub fn scope(contents: &Contents, lacks_shards: bool) -> Scope {
    let omits =
        |kind: &str| contents.start.iter().flat_map(|start| &start.omissions).any(|it| it.kind == kind);
    let names = contents.keyspaces.iter().map(|keyspace| &keyspace.name);
    Scope {
        keyspaces: names
            .map(|name| (name.clone(), Caveats::of(contents, Some(name)).is_complete()))
            .collect(),
        has_users: !omits(CLUSTER_STATE),
        is_partial: lacks_shards || omits(HIDDEN_KEYSPACE),
    }
}

/// A shard that was read without a majority.
#[derive(Serialize)]
struct ShardRisk {
    keyspace: String,
    shard: u32,
    reason: String,
}

/// Everything that the reader of a backup must know about its gaps.
pub struct Caveats {
    start: Start,
    risks: Vec<ShardRisk>,
    open_transactions: u64,
    /// The keyspaces that may have half a transaction.
    without_cut: Vec<String>,
}

impl Caveats {
    /// The caveats of a whole backup, or of one of its keyspaces.
    pub fn of(contents: &Contents, only: Option<&str>) -> Caveats {
        let is_chosen = |keyspace: &str| only.is_none_or(|only| only == keyspace);
        let mut start = contents.start.clone().unwrap_or_default();
        start.omissions.retain(|omission| is_chosen(&omission.keyspace));
        let mut caveats = Caveats {
            start,
            risks: Vec::new(),
            open_transactions: 0,
            without_cut: super::cut::lacking(contents, only),
        };
        for keyspace in contents.keyspaces.iter().filter(|keyspace| is_chosen(&keyspace.name)) {
            for shard in &keyspace.shards {
                caveats.open_transactions += shard.streams.open_transactions;
                caveats.risks.extend(shard.local.map(|local| ShardRisk {
                    keyspace: keyspace.name.clone(),
                    shard: shard.shard,
                    reason: local.risk(shard.node, keyspace.contract.replication),
                }));
            }
        }
        caveats
    }

    /// Whether a shard was read without a majority.
    pub fn may_lack_writes(&self) -> bool {
        !self.risks.is_empty()
    }

    /// Whether each keyspace that needs a cut has one.
    pub fn has_cuts(&self) -> bool {
        self.without_cut.is_empty()
    }

    /// Whether the backup has all data that a backup can have.
    pub fn is_complete(&self) -> bool {
        self.start.lists_omissions && self.start.omissions.is_empty() && self.risks.is_empty()
    }

    /// Whether the backup lacks data besides the cluster's state, which a backup of one keyspace never has.
    pub fn lacks_data(&self) -> bool {
        self.start.omissions.iter().any(|it| ![CLUSTER_STATE, ETCD_USER].contains(&it.kind.as_str()))
    }

    /// Checks that the backup lacks only what its options leave out. `outcome` says what has become of it otherwise.
    ///
    /// # Errors
    /// Names the first other gap.
    pub fn check_requested(&self, args: &Backup, outcome: &str) -> Result<(), Failure> {
        let is_one_copy = args.data_dir.is_some() || args.read == Some(BackupRead::Eventual);
        let is_requested = |omission: &&Omission| match omission.kind.as_str() {
            CLUSTER_STATE | ETCD_USER => args.connection.named_keyspace().is_some(),
            PENDING_WRITE => is_one_copy,
            _ => false,
        };
        let omission = self.start.omissions.iter().find(|omission| !is_requested(omission));
        let (gap, step) = match (omission, self.without_cut.first()) {
            _ if args.partial => return Ok(()),
            (Some(omission), _) if [HIDDEN_KEYSPACE, CLUSTER_STATE].contains(&omission.kind.as_str()) => (
                "the users, and the keyspaces that this user cannot see".to_owned(),
                "use a login with the action `backup`, or name one keyspace with --keyspace",
            ),
            (Some(omission), _) => {
                (described(omission), "take a backup of the running cluster once all nodes respond")
            }
            (None, Some(keyspace)) if !is_one_copy => {
                (format!("a cut of keyspace {keyspace}"), "take another backup")
            }
            _ => return Ok(()),
        };
        Err(Failure::error(format!("the backup is incomplete: it lacks {gap}; {outcome}"))
            .next(format!("{step}; --partial accepts an incomplete backup")))
    }

    /// Adds the caveats to a JSON object. `omitted` is null if the backup does not list its omissions.
    pub fn added_to(&self, mut event: Value) -> Value {
        let omitted = self.start.omissions.iter().map(|Omission { keyspace, kind, count, names }| {
            let keyspace = Some(keyspace).filter(|name| !name.is_empty());
            json!({"keyspace": keyspace, "kind": kind, "count": count, "names": names})
        });
        event["omitted"] = if self.start.lists_omissions { omitted.collect() } else { Value::Null };
        event["may_lack"] = json!(self.risks);
        event["without_cut"] = json!(self.without_cut);
        event["never_included"] =
            GAPS.iter().map(|gap| json!({"name": gap.name, "reason": gap.reason})).collect();
        event
    }

    /// Prints a note for each caveat.
    pub fn print(&self) {
        let never: Vec<&str> = GAPS.iter().map(|gap| gap.name).collect();
        note(&format!("no backup contains: {}", never.join("; ")), None);
        if !self.start.lists_omissions {
            let message = format!(
                "the backup contains no streams, consumer groups, Kafka users or provisional writes; release {} \
                 did not record whether the cluster had any",
                self.start.release
            );
            note(&message, None);
        }
        for omission in &self.start.omissions {
            note(&format!("the backup does not contain {}", described(omission)), None);
        }
        for (keyspace, reason) in
            BTreeSet::from_iter(self.risks.iter().map(|risk| (&risk.keyspace, &risk.reason)))
        {
            note(&format!("keyspace {keyspace} may lack writes: {reason}"), None);
        }
        for keyspace in &self.without_cut {
            let message = format!(
                "keyspace {keyspace} was saved without a cut, so it may have half a transaction; its restore needs --accept-partial"
            );
            note(&message, None);
        }
        if self.open_transactions > 0 {
            let transactions = counted(self.open_transactions, "open transaction");
            note(&format!("a restore aborts the backup's {transactions}"), None);
        }
    }
}

fn described(Omission { keyspace, kind, count, names }: &Omission) -> String {
    if kind == CLUSTER_STATE {
        return CLUSTER_STATE_NOUNS.to_owned();
    }
    let noun = kind.replace('_', " ");
    let mut data =
        count.map_or_else(|| format!("any {noun}s"), |count| format!("the {}", counted(count, &noun)));
    if !keyspace.is_empty() {
        data += &format!(" of keyspace {keyspace}");
    }
    match count {
        _ if names.is_empty() => data,
        Some(count) => format!("{data} ({})", name_list(names, *count)),
        None => format!("{data} on {}", name_list(names, 0)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_omission_names_its_items_or_its_nodes() {
        let streams = named("shop", "stream", &["orders".to_owned()]).unwrap();
        assert_eq!(described(&streams), "the 1 stream of keyspace shop (orders)");
        let pending = pending_writes("stock", &[2], false).unwrap();
        assert_eq!(described(&pending), "any pending writes of keyspace stock on node 2");
        assert!(named("shop", "stream", &[]).is_none());
    }
}
