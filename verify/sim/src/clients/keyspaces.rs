//! Keyspaces that are created and deleted, and whose contracts change. Every acknowledged write is in every later
//! strong read of its keyspace. No data appears in another keyspace of the same name. Nodes agree on contracts and
//! their versions. A deleted keyspace is absent at the node that acknowledged the deletion, later at all nodes, and
//! from every disk.

use std::collections::{BTreeMap, BTreeSet};

use keyspace::{Command, Expect, Outcome, Query, QueryAnswer};
use node::{CatalogAnswer, CatalogOp, ContractChange, KeyspaceInfo, Node, Op, Reply, ReplyBody, Request};
use types::{Applied, Contract, GroupId, Guarantee, NodeId, Problem, contract::Ack};

use crate::{
    checks::keyspaces::recorded_contract,
    clients::ClientOp,
    machine::host::Host,
    world::{dice::Dice, failure::Violation},
};

/// Names of the keyspaces that come and go. A world uses the first ones, as many as its plan says.
pub const NAMES: [&str; 12] = [
    "brief-a", "brief-b", "brief-c", "brief-d", "brief-e", "brief-f", "brief-g", "brief-h", "brief-i",
    "brief-j", "brief-k", "brief-l",
];
/// The only key that clients write and read in these keyspaces.
const KEY: &[u8] = b"key";

/// A request about a keyspace that comes and goes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeyspaceRequest {
    /// Create the keyspace.
    Create,
    /// Change fields of the keyspace's contract, optionally only if the contract has a given version.
    Alter {
        /// The changed fields, as JSON.
        changes: &'static str,
        /// The expected version of the contract.
        version: Option<u64>,
    },
    /// Delete the keyspace.
    Delete,
    /// Write a value that no other request writes.
    Put {
        /// The value.
        value: String,
        /// Whether the write may be acknowledged as soon as it is on the leader's disk.
        early: bool,
    },
    /// Read the key.
    Get {
        /// Time of the request, in virtual microseconds.
        asked_us: u64,
    },
}

/// Contract changes that clients request.
const CHANGES: [&str; 7] = [
    r#"{"ack":"all"}"#,
    r#"{"ack":"quorum"}"#,
    r#"{"idempotency_ttl_s":60,"quota_bytes":100000}"#,
    r#"{"quota_bytes":null}"#,
    r#"{"shards":2}"#,
    r#"{"lease_reads":true}"#,
    r#"{"lease_reads":false}"#,
];

impl KeyspaceRequest {
    /// Draws a random request.
    pub fn draw(dice: &mut Dice, now_us: u64, token: u64, early_acks: bool) -> KeyspaceRequest {
        match dice.below(100) {
            0..15 => KeyspaceRequest::Create,
            15..30 => {
                let version = if dice.chance(500) { Some(dice.between(1, 4)) } else { None };
                KeyspaceRequest::Alter { changes: dice.pick(&CHANGES), version }
            }
            30..38 => KeyspaceRequest::Delete,
            38..68 => {
                let early = early_acks && token.is_multiple_of(2);
                KeyspaceRequest::Put { value: format!("brief{token}"), early }
            }
            _ => KeyspaceRequest::Get { asked_us: now_us },
        }
    }

    /// Returns the operation for the node.
    pub fn op(&self) -> Op {
        match self {
            KeyspaceRequest::Create => Op::Catalog(CatalogOp::Create(Contract::default())),
            KeyspaceRequest::Alter { changes, version } => {
                let changes = serde_json::from_str(changes).expect("they are changes");
                Op::Catalog(CatalogOp::Alter { to: ContractChange::But(changes), version: *version })
            }
            KeyspaceRequest::Delete => Op::Catalog(CatalogOp::Delete { version: None }),
            KeyspaceRequest::Put { value, .. } => Op::Command(Command::Put {
                key: KEY.to_vec(),
                value: value.as_bytes().to_vec(),
                expect: Expect::Anything,
                lease: None,
            }),
            KeyspaceRequest::Get { .. } => Op::Query(Query::Get { key: KEY.to_vec() }),
        }
    }
}

impl KeyspaceRequest {
    /// Adds the options of this request to a request for the node.
    pub fn request(&self, mut request: Request) -> Request {
        if let KeyspaceRequest::Put { early: true, .. } = self {
            request.options.ack = Some(Ack::Leader);
        }
        request
    }
}

/// Checks the responses about keyspaces that come and go.
#[derive(Debug, Default)]
pub struct TransientKeyspaces {
    /// Number of names in use.
    count: usize,
    /// Name of each group.
    names: BTreeMap<GroupId, String>,
    /// Group of each name on each node, after the node's last poll and the poll before it.
    at: BTreeMap<(NodeId, &'static str), [Option<GroupId>; 2]>,
    /// Boot and meta revision of each node when its list of keyspaces was last checked.
    looked: BTreeMap<NodeId, (u64, u64)>,
    /// Every contract seen so far, by group and version.
    contracts: BTreeMap<(GroupId, u64), Contract>,
    deleted: BTreeSet<GroupId>,
    /// Group in which each value was written, if a response named it.
    written: BTreeMap<String, GroupId>,
    /// Values whose write was rejected.
    refused: BTreeSet<String>,
    /// Acknowledged writes of each group: time and revision.
    acknowledged: BTreeMap<GroupId, Vec<(u64, u64)>>,
}

fn broken(invariant: &'static str, message: String) -> Violation {
    Violation::safety(invariant, message)
}

impl TransientKeyspaces {
    /// Creates the checks for the first `count` names.
    pub fn new(count: usize) -> TransientKeyspaces {
        TransientKeyspaces { count, ..TransientKeyspaces::default() }
    }

    /// Checks a node's keyspaces after a poll.
    pub fn after_poll(&mut self, host: &Host, state: &Node) -> Result<(), Violation> {
        for name in NAMES.into_iter().take(self.count) {
            let now = state.known_keyspace_group(name);
            let [last, _] = self.at.get(&(host.id, name)).copied().unwrap_or_default();
            self.at.insert((host.id, name), [now, last]);
        }
        let revision = state.group_state(GroupId::META).revision;
        if self.looked.insert(host.id, (host.boot, revision)) == Some((host.boot, revision)) {
            return Ok(());
        }
        let known = state.known_keyspaces();
        let known = known.map_err(|error| broken("contracts_are_understood", error.to_string()))?;
        for keyspace in &known {
            let replicas = keyspace.fixed_replicas.unwrap_or(state.topology().size());
            if keyspace.contract.replicas != Some(replicas) {
                let message = format!("node {} has {keyspace:?} for {replicas} replicas", host.id);
                return Err(broken("a_version_is_one_contract", message));
            }
            self.see(keyspace)?;
        }
        for name in NAMES.into_iter().take(self.count) {
            let recorded = known.iter().find(|keyspace| keyspace.name == name).map(|keyspace| keyspace.group);
            let runs = state.known_keyspace_group(name);
            // While a snapshot of the meta group is installed, the group's rows are still those of the last
            // checkpoint.
            let installing = state.raft(GroupId::META).is_some_and(raft_group::RaftGroup::is_installing);
            if recorded != runs && !installing {
                let message =
                    format!("node {} runs {name} as {runs:?}, and knows it as {recorded:?}", host.id);
                return Err(broken("nodes_serve_the_keyspaces_they_know", message));
            }
        }
        Ok(())
    }

    /// Checks a contract from a node's replica or a response against the contracts seen before.
    fn see(&mut self, keyspace: &KeyspaceInfo) -> Result<(), Violation> {
        let own = types::shard::client_name(&keyspace.name);
        let name = self.names.entry(keyspace.group).or_insert_with(|| own.to_owned());
        if name != own {
            return Err(broken("a_keyspace_is_one_group", format!("{name:?} is {keyspace:?}")));
        }
        let version = (keyspace.group, keyspace.version);
        let contract = recorded_contract(keyspace);
        let known = *self.contracts.entry(version).or_insert(contract);
        if known != contract {
            return Err(broken("a_version_is_one_contract", format!("{keyspace:?}, elsewhere {known:?}")));
        }
        Ok(())
    }

    /// Checks a response to a client.
    pub fn on_reply(
        &mut self,
        now_us: u64,
        node: NodeId,
        (name, ask): (&'static str, &KeyspaceRequest),
        result: &Result<Reply, Problem>,
    ) -> Result<(), Violation> {
        let reply = match (result, ask) {
            (Ok(reply), _) => reply,
            (Err(problem), KeyspaceRequest::Put { value, .. }) if problem.applied == Applied::NotApplied => {
                self.refused.insert(value.clone());
                return Ok(());
            }
            (Err(_), _) => return Ok(()),
        };
        match (&reply.body, ask) {
            (ReplyBody::Catalog(CatalogAnswer::Created { keyspace, .. }), KeyspaceRequest::Create) => {
                self.see(keyspace)
            }
            (
                ReplyBody::Catalog(CatalogAnswer::Altered { keyspace, changes }),
                KeyspaceRequest::Alter { version, .. },
            ) => {
                let next = version.map(|version| version + u64::from(!changes.is_empty()));
                if next.is_some_and(|next| next != keyspace.version) {
                    return Err(broken("altering_compares_versions", format!("{ask:?} gave {keyspace:?}")));
                }
                self.see(keyspace)
            }
            (ReplyBody::Catalog(CatalogAnswer::Deleted(keyspace)), KeyspaceRequest::Delete) => {
                self.deleted.insert(keyspace.group);
                let [now, _] = self.at.get(&(node, name)).copied().unwrap_or_default();
                if now == Some(keyspace.group) {
                    let message = format!("node {node} acknowledged the end of {keyspace:?}, and runs it");
                    return Err(broken("deleted_is_gone_where_it_was_asked", message));
                }
                Ok(())
            }
            // The checks in `early` compare these writes with the log and the list of lost writes.
            (ReplyBody::Accepted, KeyspaceRequest::Put { early: true, .. }) => Ok(()),
            (ReplyBody::Outcome(Outcome::Put { revision, .. }), KeyspaceRequest::Put { value, .. }) => {
                let group = self.answered_by(node, name, reply)?;
                self.bind(value, group)?;
                self.acknowledged.entry(group).or_default().push((now_us, *revision));
                Ok(())
            }
            (ReplyBody::Outcome(Outcome::OverQuota { .. }), KeyspaceRequest::Put { .. }) => Ok(()),
            (ReplyBody::Answer(QueryAnswer::Get { row, .. }), KeyspaceRequest::Get { asked_us }) => {
                let group = self.answered_by(node, name, reply)?;
                if let Some(row) = row {
                    let value = String::from_utf8_lossy(&row.value).into_owned();
                    if self.refused.contains(&value) {
                        return Err(broken(
                            "refused_writes_never_happen",
                            format!("{value} in group {group}"),
                        ));
                    }
                    self.bind(&value, group)?;
                }
                let found = row.as_ref().map_or(0, |row| row.mod_revision);
                let before = self.acknowledged.get(&group).into_iter().flatten();
                let newest =
                    before.filter(|(at_us, _)| at_us < asked_us).map(|(_, revision)| *revision).max();
                let strong = reply.receipt.delivered == Guarantee::Linearizable;
                if strong && newest.is_some_and(|newest| newest > found) {
                    let message = format!("group {group}: {newest:?} was acknowledged, and {found} is read");
                    return Err(broken("acknowledged_writes_stay", message));
                }
                Ok(())
            }
            (body, ask) => Err(broken("answers_fit", format!("{ask:?} got {body:?}"))),
        }
    }

    /// Returns the group that the response comes from: the group that the node ran under this name when it
    /// answered.
    fn answered_by(&mut self, node: NodeId, name: &'static str, reply: &Reply) -> Result<GroupId, Violation> {
        let mut groups = reply.receipt.session.iter().map(|(group, _)| group);
        let (Some(group), None) = (groups.next(), groups.next()) else {
            return Err(broken("answers_fit", format!("not of one group: {:?}", reply.receipt)));
        };
        let ran = self.at.get(&(node, name)).copied().unwrap_or_default();
        if self.names.get(&group).map(String::as_str) != Some(name) || !ran.contains(&Some(group)) {
            let message = format!("node {node} answers for {name} from group {group}, and runs {ran:?}");
            return Err(broken("deleted_keyspaces_do_not_answer", message));
        }
        Ok(group)
    }

    /// Checks that a value occurs in one group only.
    fn bind(&mut self, value: &str, group: GroupId) -> Result<(), Violation> {
        let known = *self.written.entry(value.to_owned()).or_insert(group);
        if known == group {
            return Ok(());
        }
        let message = format!("{value} of group {known} is in group {group}, of the same name");
        Err(broken("a_new_keyspace_is_empty", message))
    }

    /// Checks a node after all faults are healed. The error names remains of deleted keyspaces.
    pub fn settled(&self, host: &Host, state: &Node) -> Result<(), String> {
        let known = state.known_keyspaces().map_err(|error| error.to_string())?;
        let living = known.iter().filter(|keyspace| NAMES.contains(&keyspace.name.as_str()));
        let living: BTreeSet<GroupId> = living.map(|keyspace| keyspace.group).collect();
        if let Some(group) = living.intersection(&self.deleted).next() {
            return Err(format!("node {} has group {group}, which was deleted", host.id));
        }
        let mut runs: BTreeSet<GroupId> =
            state.groups().into_iter().flat_map(|group| [group, group.provisional_log()]).collect();
        runs.extend(state.paxos_groups());
        runs.extend(state.leaderless_groups());
        if let Some(group) = state.stored_groups().into_iter().find(|group| !runs.contains(group)) {
            return Err(format!("node {} has rows of group {group}, which does not run", host.id));
        }
        Ok(())
    }
}

/// Returns the keyspace and the request of an operation on a keyspace that comes and goes.
pub fn of(client_op: &ClientOp) -> Option<(&'static str, &KeyspaceRequest)> {
    match client_op {
        ClientOp::Brief { name, ask } => Some((name, ask)),
        _ => None,
    }
}
