//! The meta group's rows: which keyspaces exist, under which contract, and the cluster's version. The meta group is
//! itself a keyspace, so that its facts are revisioned, hashed and snapshotted like any other.

use keyspace::{Command, Expect, Item, Keys, PutValue, TxnOp};
use prost::Message;
use storage::{ReadRows, Row, StoreError};
use types::{
    Contract, GroupId, NodeId, Replica, ReplicaId, Topology, contract::Replication, limits::SHARDS_MAX,
};

use crate::{
    api::catalog::KeyspaceInfo,
    catalog::facts,
    directory::{KEYSPACES, Lineage, creates_keyspace},
};

/// Name under which the cluster's version is stored among the keyspaces. No keyspace can have this name. Releases of
/// version 1 stop at a keyspace that they cannot read.
pub(crate) const VERSION_NAME: &str = "(cluster version)";

/// Record of a keyspace in the meta group, under `keyspaces/<name>`. The contract's version is the row's version.
/// Fields are only ever added: a field that an older record lacks has its default. Settings are spelled as in
/// contracts.
#[derive(Clone, PartialEq, Message)]
struct KeyspaceRecord {
    #[prost(string, tag = "1")]
    replication: String,
    #[prost(string, tag = "2")]
    on_partition: String,
    /// Number of shards, each a Raft group.
    #[prost(uint32, tag = "3")]
    shards: u32,
    /// The whole contract, as JSON. It says the same as the fields above, which older versions read.
    #[prost(string, optional, tag = "4")]
    contract: Option<String>,
    /// Time of the keyspace's creation, in microseconds. Its revisions are above this if a keyspace was deleted
    /// before. Written from cluster version 2 on; 0 in earlier records.
    #[prost(uint64, tag = "5")]
    revisions_from: u64,
    /// Whether a leaderless keyspace keeps its number of replicas while the cluster's size changes. Without this field,
    /// it does if the number is below the cluster's size at the keyspace's creation.
    #[prost(bool, optional, tag = "6")]
    has_fixed_replicas: Option<bool>,
    /// See [`Creation::version`].
    #[prost(uint32, tag = "7")]
    creator_version: u32,
    /// The first members of each shard, if the keyspace was balanced from its creation on.
    #[prost(message, repeated, tag = "8")]
    first_members: Vec<FirstMembers>,
    /// See [`Creation::lineage`].
    #[prost(message, optional, tag = "9")]
    lineage: Option<Lineage>,
}

/// The first members of one shard, beginning with the preferred leader.
#[derive(Clone, PartialEq, Message)]
struct FirstMembers {
    #[prost(uint64, repeated, tag = "1")]
    nodes: Vec<u64>,
    /// The replica ID of each node.
    #[prost(uint64, repeated, tag = "2")]
    ids: Vec<u64>,
}

/// The facts of a keyspace that its creation fixes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Creation {
    /// The revision above which the keyspace's revisions begin.
    pub revisions_from: u64,
    /// The newest cluster version that the creating node knew. A leader of release 0.7.0 reads it.
    pub version: u32,
    /// Present if the shards replace earlier shards. Written from cluster version 10 on.
    pub lineage: Option<Lineage>,
}

/// The cluster's version. Releases of version 1 read it as a [`KeyspaceRecord`], and show `needs` when they stop.
#[derive(Clone, PartialEq, Message)]
struct VersionRecord {
    #[prost(string, tag = "1")]
    needs: String,
    #[prost(uint32, tag = "5")]
    version: u32,
}

/// The row that records the cluster's version.
pub(crate) fn version_key() -> Vec<u8> {
    keyspace_key(VERSION_NAME)
}

/// The version of a cluster that has recorded none.
const UNRECORDED_VERSION: u32 = 1;

/// The change that raises the cluster's version if its row still has this revision. Revision 0 requires that the row is
/// absent.
pub(crate) fn raise_version(version: u32, revision: u64) -> Command {
    let needs = format!("this cluster was upgraded: start a release that supports cluster version {version}");
    let value = VersionRecord { needs, version }.encode_to_vec();
    Command::Put { key: version_key(), value, expect: facts::expect(revision), lease: None }
}

/// The cluster version that a change to the meta group sets; `None` for any other change.
pub(crate) fn raises_version(command: &Command) -> Option<Result<u32, String>> {
    match command {
        Command::Put { key, value, .. } if *key == version_key() => Some(decode_version(value)),
        Command::Delete { key, .. } if *key == version_key() => Some(Err("it is never removed".into())),
        _ => None,
    }
}

/// The version in its row, which may be below the floor. Release 0.1.0 had version 1, and no such row.
///
/// # Errors
/// When it is damaged.
pub(crate) fn recorded_version(row: Option<&storage::Row>) -> Result<u32, String> {
    row.map_or(Ok(UNRECORDED_VERSION), |row| decode_version(&row.value))
}

/// The version in a record.
///
/// # Errors
/// When it is damaged.
fn decode_version(bytes: &[u8]) -> Result<u32, String> {
    match VersionRecord::decode(bytes) {
        Ok(record) if record.version > UNRECORDED_VERSION => Ok(record.version),
        Ok(record) => Err(format!("the cluster's version is recorded as {}", record.version)),
        Err(error) => Err(format!("the cluster's version cannot be read: {error}")),
    }
}

/// Encodes the record of a contract in which every setting is spelled out.
pub(crate) fn encode_contract(contract: &Contract, has_fixed_replicas: bool, creation: Creation) -> Vec<u8> {
    encode_record(contract, has_fixed_replicas, creation, &[])
}

/// Like [`encode_contract`], with the [first members](first_members) of a balanced keyspace.
pub(super) fn encode_record(
    contract: &Contract,
    has_fixed_replicas: bool,
    creation: Creation,
    shards: &[Vec<Replica>],
) -> Vec<u8> {
    let of_shard = |members: &Vec<Replica>| {
        let (nodes, ids) = members.iter().map(|member| (member.node.0, member.id.0)).unzip();
        FirstMembers { nodes, ids }
    };
    let record = KeyspaceRecord {
        first_members: shards.iter().map(of_shard).collect(),
        replication: contract.replication.to_string(),
        on_partition: contract.on_partition.to_string(),
        shards: contract.shards,
        contract: Some(serde_json::to_string(contract).expect("a contract is plain data")),
        revisions_from: creation.revisions_from,
        creator_version: creation.version,
        lineage: creation.lineage,
        has_fixed_replicas: (contract.replication == Replication::Leaderless).then_some(has_fixed_replicas),
    };
    record.encode_to_vec()
}

/// The first members of each shard in a keyspace's record, beginning with the preferred leader. The list is empty if
/// the keyspace began on all voters.
pub(super) fn first_members(bytes: &[u8]) -> Vec<Vec<Replica>> {
    let member = |(node, id)| Replica { node: NodeId(node), id: ReplicaId(id) };
    let shards = KeyspaceRecord::decode(bytes).unwrap_or_default().first_members.into_iter();
    shards
        .take(SHARDS_MAX as usize)
        .map(|shard| shard.nodes.into_iter().zip(shard.ids).map(member).collect())
        .collect()
}

/// The facts of its creation in a keyspace's record.
pub(crate) fn creation(bytes: &[u8]) -> Creation {
    let record = KeyspaceRecord::decode(bytes).unwrap_or_default();
    Creation {
        revisions_from: record.revisions_from,
        version: record.creator_version,
        lineage: record.lineage,
    }
}

/// The facts of a keyspace's creation in a replica of the meta group.
pub(crate) fn creation_of(rows: &dyn ReadRows, name: &str) -> Result<Creation, StoreError> {
    Ok(rows
        .get(GroupId::META, &keyspace_key(name))?
        .map(|record| creation(&record.value))
        .unwrap_or_default())
}

/// The group of the first shard of the keyspace with this record.
pub(super) fn group_of(record: &Row) -> GroupId {
    let named = creation(&record.value).lineage.and_then(|lineage| lineage.group);
    named.map_or(GroupId::of_keyspace(record.create_revision), GroupId)
}

/// A successor's record for the name of its keyspace.
pub(super) fn switched(successor: &KeyspaceInfo, record: &Row) -> Vec<u8> {
    let created = creation(&record.value);
    let lineage = created.lineage.map(|lineage| Lineage { group: Some(successor.group.0), ..lineage });
    encode_record(&successor.contract, false, Creation { lineage, ..created }, &first_members(&record.value))
}

/// The contract in a group's record, for the cluster's present size, and the number of replicas if it is fixed.
fn decode_contract(
    bytes: &[u8],
    group: GroupId,
    topology: &Topology,
) -> Result<(Contract, Option<u32>), String> {
    let record = KeyspaceRecord::decode(bytes).map_err(|error| error.to_string())?;
    let contract: Contract = match &record.contract {
        Some(json) => serde_json::from_str(json).map_err(|error| error.to_string())?,
        None if record.replication == "raft" && record.on_partition == "reject" && record.shards == 1 => {
            Contract::default()
        }
        None => return Err(format!("{record:?} has a version that this release does not support")),
    };
    let is_fixed = |replicas: &u32| {
        let was_subset = || *replicas < topology.first_members(group).voter_count();
        contract.is_placed()
            || (contract.replication == Replication::Leaderless
                && record.has_fixed_replicas.unwrap_or_else(was_subset))
    };
    let replicas = contract.replicas.filter(is_fixed);
    Ok((Contract { replicas, ..contract }.resolved(topology.size()), replicas))
}

/// The change that creates a keyspace, unless one of the name exists.
pub(crate) fn create(
    name: &str,
    contract: &Contract,
    has_fixed_replicas: bool,
    creation: Creation,
) -> Command {
    Command::Put {
        key: keyspace_key(name),
        value: encode_contract(contract, has_fixed_replicas, creation),
        expect: Expect::Absent,
        lease: None,
    }
}

/// The change that gives a keyspace another contract, provided that `record` is still current.
pub(crate) fn alter(wanted: &KeyspaceInfo, record: &Row) -> Command {
    let expect = Expect::Revision(record.mod_revision);
    Command::Put { key: keyspace_key(&wanted.name), value: altered(wanted, record), expect, lease: None }
}

/// A keyspace's record with another contract.
pub(super) fn altered(wanted: &KeyspaceInfo, record: &Row) -> Vec<u8> {
    let (created, first) = (creation(&record.value), first_members(&record.value));
    encode_record(&wanted.contract, wanted.fixed_replicas.is_some(), created, &first)
}

/// The change that deletes a keyspace, if its record is still of this revision.
pub(crate) fn delete(name: &str, revision: u64) -> Command {
    Command::Delete { key: keyspace_key(name), expect: Expect::Revision(revision) }
}

/// Whether a change to the meta group alters or deletes a keyspace that exists.
pub(crate) fn alters(command: &Command) -> bool {
    match command {
        Command::Put { key, expect: Expect::Revision(_), .. }
        | Command::Delete { key, expect: Expect::Revision(_) } => key.starts_with(KEYSPACES),
        _ => false,
    }
}

/// The keyspace that a change deletes.
pub(crate) fn deletes(command: &Command) -> Option<&str> {
    let key = match command {
        Command::Delete { key, .. } => key,
        Command::Txn(txn) => match txn.then.first()? {
            TxnOp::Delete { keys: Keys::One(key), .. } => key,
            _ => return None,
        },
        _ => return None,
    };
    std::str::from_utf8(key.strip_prefix(KEYSPACES)?).ok()
}

/// The key and the record of the keyspace that a change creates.
pub(super) fn created(command: &Command) -> Option<(&Vec<u8>, &Vec<u8>)> {
    match command {
        _ if !creates_keyspace(command) => None,
        Command::Put { key, value, .. } => Some((key, value)),
        Command::Txn(txn) => match txn.then.first()? {
            TxnOp::Put { key, value: PutValue::Given(value), .. } => Some((key, value)),
            _ => None,
        },
        _ => None,
    }
}

/// Shards of the keyspace that a change creates.
pub(crate) fn shards(creation: &Command) -> u32 {
    let Some((_, value)) = created(creation) else { return 1 };
    KeyspaceRecord::decode(value.as_slice()).map_or(1, |record| record.shards)
}

/// The fixed number of replicas of the keyspace that a change creates, if it has such a number.
pub(crate) fn fixed_replicas(creation: &Command) -> Option<u32> {
    let Command::Put { value, .. } = creation else { return None };
    let record = KeyspaceRecord::decode(value.as_slice()).ok()?;
    let json = record.contract.filter(|_| record.has_fixed_replicas == Some(true))?;
    serde_json::from_str::<Contract>(&json).ok()?.replicas
}

/// The row that records a keyspace.
pub(crate) fn keyspace_key(name: &str) -> Vec<u8> {
    [KEYSPACES, name.as_bytes()].concat()
}

/// The rows of all keyspaces.
pub(crate) fn all_keyspaces() -> keyspace::KeyRange {
    keyspace::prefix_range(KEYSPACES)
}

/// Reads the record of a keyspace.
///
/// # Errors
/// When this version does not understand its record.
pub(crate) fn info(key: &[u8], row: &Row, topology: &Topology) -> Result<KeyspaceInfo, String> {
    let name = String::from_utf8_lossy(key.get(KEYSPACES.len()..).unwrap_or_default()).into_owned();
    let group = group_of(row);
    let (contract, fixed_replicas) = decode_contract(&row.value, group, topology)
        .map_err(|reason| format!("keyspace {name:?}: {reason}"))?;
    Ok(KeyspaceInfo { name, group, version: row.version, contract, fixed_replicas })
}

/// Reads the records in a list of [`all_keyspaces`].
///
/// # Errors
/// As for [`info`].
pub(crate) fn infos(items: &[Item], topology: &Topology) -> Result<Vec<KeyspaceInfo>, String> {
    let keyspaces = items.iter().filter(|item| item.key != version_key());
    keyspaces.map(|item| info(&item.key, &item.row, topology)).collect()
}

#[cfg(test)]
mod tests {
    use types::NodeId;

    use super::*;

    /// Three founders, and a cluster that has grown to this size since the keyspace was created.
    fn decode(record: &[u8], size: u64) -> Result<(Contract, Option<u32>), String> {
        let of_size = |size| Topology::founding(&(0..size).map(NodeId).collect::<Vec<_>>());
        let mut topology = of_size(3);
        let grown = types::topology::Stage { from_revision: Some(9), ..of_size(size).stages.remove(0) };
        topology.stages.push(grown);
        decode_contract(record, GroupId::of_keyspace(2), &topology)
    }

    #[test]
    fn only_a_fixed_number_of_replicas_stays_when_the_cluster_grows() {
        let replicas = |stored, has_fixed_replicas| {
            let contract =
                Contract { replication: Replication::Leaderless, ..Contract::default() }.resolved(stored);
            let record =
                KeyspaceRecord::decode(encode_contract(&contract, false, Creation::default()).as_slice())
                    .unwrap();
            let record = KeyspaceRecord { has_fixed_replicas, ..record };
            decode(&record.encode_to_vec(), 5).unwrap().0.replicas.unwrap()
        };
        assert_eq!([replicas(3, Some(true)), replicas(3, Some(false))], [3, 5]);
        assert_eq!([replicas(2, None), replicas(3, None)], [2, 5], "records of earlier releases");
    }

    #[test]
    fn a_record_without_a_contract_means_the_default() {
        let old = KeyspaceRecord {
            replication: "raft".into(),
            on_partition: "reject".into(),
            shards: 1,
            contract: None,
            revisions_from: 0,
            creator_version: 0,
            has_fixed_replicas: None,
            first_members: Vec::new(),
            lineage: None,
        };
        assert_eq!(decode(&old.encode_to_vec(), 3), Ok((Contract::default().resolved(3), None)));
        let unknown = KeyspaceRecord { replication: "chain".into(), ..old };
        assert!(decode(&unknown.encode_to_vec(), 3).is_err());
        assert!(decode(&[0xff], 3).is_err());
    }

    #[test]
    fn a_release_of_version_1_cannot_read_the_clusters_version_as_a_keyspace() {
        let Command::Put { key, value, .. } = raise_version(2, 0) else { panic!("it is a put") };
        assert_eq!(decode_version(&value), Ok(2));
        assert!(key.starts_with(KEYSPACES));
        let refused = decode(&value, 3).expect_err("it is no contract");
        assert!(refused.contains("start a release that supports cluster version 2"), "{refused}");
        assert!(decode_version(&encode_contract(&Contract::default(), false, Creation::default())).is_err());
    }

    #[test]
    fn a_contract_survives_its_record() {
        let contract = Contract { idempotency_ttl_s: 60, ..Contract::default() }.resolved(3);
        let created = Creation { revisions_from: 7, version: 9, lineage: None };
        let record = encode_contract(&contract, false, created);
        assert_eq!((decode(&record, 3), creation(&record)), (Ok((contract, None)), created));
    }
}
