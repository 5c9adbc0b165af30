//! The meta group's row with the cluster's [nodes](types::topology), and clients' requests about it.
//!
//! A change reads the row, checks itself against it, and writes it by a compare-and-set. After a conflict the change
//! begins again, so concurrent operators lose nothing, and each change is checked against all earlier changes.
//!
//! The same read returns the keyspaces and their placements, since a lagging node would overlook new shards. The
//! losses with a disk are listed before the row is written, so no crash leaves a loss unlisted.

use keyspace::{Command, Expect, Outcome, Query, QueryAnswer, Txn, TxnOp, TxnOutcome};
use storage::{ReadRows, Row, Store};
use types::{
    Contract, GroupId, NodeId, Problem, Topology,
    limits::TXN_OPS_MAX,
    topology::{ChangeFacts, NodeState, ShardReplicas, TopologyChange},
};

use super::{facts, view::MetaView};
use crate::{
    api::{
        Fatal, Op, ReplyBody,
        catalog::{KeyspaceInfo, TopologyAnswer, TopologyOp},
        lost_writes::RecoveryRisks,
    },
    directory::{META_NAME, Placements},
    problems::not_understood,
};

/// Key of the row.
pub const KEY: &[u8] = b"topology";

/// The value of the row.
pub fn encode(topology: &Topology) -> Vec<u8> {
    serde_json::to_vec(topology).expect("a topology is plain data")
}

pub(super) fn decode(row: Option<&Row>, founders: &[NodeId]) -> Result<Topology, String> {
    let Some(row) = row else { return Ok(Topology::founding(founders)) };
    let topology: Topology = serde_json::from_slice(&row.value)
        .map_err(|error| format!("the topology cannot be read: {error}"))?;
    Ok(topology.at_revision(row.mod_revision)?)
}

/// The topology in a replica of the meta group.
///
/// # Errors
/// When the replica cannot be read.
pub fn read(store: &Store, founders: &[NodeId]) -> Result<Topology, Fatal> {
    let row = store.get(GroupId::META, KEY)?;
    decode(row.as_ref(), founders).map_err(|reason| Fatal::Recover { group: GroupId::META, reason })
}

/// The command that writes a changed topology, unless the row has changed since the topology was read.
pub fn write(changed: &Topology) -> Command {
    Command::Put {
        key: KEY.to_vec(),
        value: encode(changed),
        expect: facts::expect(changed.revision),
        lease: None,
    }
}

/// Whether a change to the meta group writes the row.
pub(super) fn is_written_by(command: &Command) -> bool {
    matches!(command, Command::Put { key, .. } if key == KEY)
}

/// The topology in a command that [writes](write()) the row, with the revision that the command expects.
pub(super) fn written_by(write: &Command) -> Option<Topology> {
    let Command::Put { value, expect, .. } = write else { return None };
    let revision = if let Expect::Revision(revision) = expect { *revision } else { 0 };
    serde_json::from_slice(value).ok().map(|topology| Topology { revision, ..topology })
}

/// The replicas of the meta group, and of each shard of these keyspaces.
pub(crate) fn shards(
    topology: &Topology,
    keyspaces: &[KeyspaceInfo],
    placed: &Placements,
    facts: &ChangeFacts,
) -> Vec<ShardReplicas> {
    let replicas = |name: &str, group: GroupId, contract: Contract, fixed: Option<u32>| match placed
        .shards
        .get(&group)
    {
        Some(placement) => placement.shard_replicas(topology, name, group, contract, &facts.reachable),
        None => topology.shard_replicas(name, group, contract, fixed, facts.members.get(&group)),
    };
    let mut shards = vec![replicas(META_NAME, GroupId::META, Contract::default(), None)];
    for KeyspaceInfo { name, group, contract, fixed_replicas, .. } in keyspaces {
        shards.extend(
            (0..contract.shards).map(|shard| replicas(name, group.shard(shard), *contract, *fixed_replicas)),
        );
    }
    shards
}

/// The read of the row.
pub(super) fn query() -> Op {
    Op::Query(Query::Get { key: KEY.to_vec() })
}

/// A client's request about the topology, between the meta group's answers.
#[derive(Debug)]
pub(super) struct TopologyTask {
    /// `None` if the client only reads.
    change: Option<TopologyChange>,
    is_dry_run: bool,
    facts: ChangeFacts,
    /// Items for the list of lost writes, which precede the write of the topology.
    unlisted: Vec<TxnOp>,
    /// The topology that is being written.
    writing: Option<Topology>,
}

/// What a [`TopologyTask`] needs next.
pub(super) enum TaskStep {
    /// A further request to the meta group.
    Ask(Op),
    /// The answer, which is given once this node follows its revision.
    Answer(Box<TopologyAnswer>),
}

impl TopologyTask {
    pub fn new(op: TopologyOp, facts: ChangeFacts) -> TopologyTask {
        let (change, is_dry_run, facts) = match op {
            TopologyOp::Show => (None, false, facts),
            TopologyOp::Change { change, is_dry_run, addresses } => {
                (Some(change), is_dry_run, ChangeFacts { addresses, ..facts })
            }
        };
        TopologyTask { change, is_dry_run, facts, unlisted: Vec::new(), writing: None }
    }

    /// The topology after the change, which is checked against the shards of this view.
    fn check(&mut self, view: &MetaView) -> Result<Option<Topology>, Problem> {
        let Some(change) = &self.change else { return Ok(None) };
        self.facts.shards = shards(&view.topology, &view.keyspaces, &view.placed, &self.facts);
        view.topology.changed(change, &self.facts).map(Some)
    }

    /// Prepares an item for each keyspace that may lose writes with a disk that the change declares lost.
    fn note_losses(&mut self, found: &Topology, changed: &Topology) {
        types::planted!(if types::Planted::AcceptedLossNotListed.is_planted() {
            return;
        });
        for disk in changed.in_state(NodeState::Lost).filter(|disk| !found.is_lost(*disk)) {
            for loss in self.facts.losses_with(disk.node) {
                let item = RecoveryRisks {
                    group: loss.group,
                    number: disk.id.0,
                    nodes: changed.in_state(NodeState::Lost).map(|replica| replica.node).collect(),
                    wall_ms: self.facts.wall_ms,
                    risks: loss.risks(),
                    keyspace: loss.keyspace,
                };
                self.unlisted.push(TxnOp::put(item.row_key(), item.row_value()));
            }
        }
    }

    /// Lists the next losses, or else writes the topology.
    fn next_write(&mut self, changed: Topology) -> TaskStep {
        let then = self.unlisted.split_off(self.unlisted.len().saturating_sub(TXN_OPS_MAX));
        let command =
            if then.is_empty() { write(&changed) } else { Command::Txn(Txn { then, ..Txn::default() }) };
        self.writing = Some(changed);
        TaskStep::Ask(Op::Command(command))
    }

    /// Takes the meta group's answer.
    pub fn step(&mut self, founders: &[NodeId], body: ReplyBody) -> Result<TaskStep, Problem> {
        let (topology, is_changed) = match (body, self.writing.take()) {
            (ReplyBody::Answer(QueryAnswer::Get { row, .. }), _) => {
                (decode(row.as_ref(), founders).map_err(not_understood)?, false)
            }
            (ReplyBody::Answer(QueryAnswer::Txn(outcome)), _) => {
                let view = MetaView::decode(outcome, founders).map_err(not_understood)?;
                let (changed, found) = (self.check(&view)?, view.topology);
                match changed.filter(|changed| *changed != found) {
                    None => (found, false),
                    Some(changed) if self.is_dry_run => (changed, true),
                    Some(changed) => {
                        self.note_losses(&found, &changed);
                        return Ok(self.next_write(changed));
                    }
                }
            }
            (ReplyBody::Outcome(Outcome::Txn(TxnOutcome::Done { .. })), Some(changed)) => {
                return Ok(self.next_write(changed));
            }
            (ReplyBody::Outcome(Outcome::Put { revision, .. }), Some(written)) => {
                (written.at_revision(revision).map_err(|reason| not_understood(reason.into()))?, true)
            }
            (ReplyBody::Outcome(Outcome::Conflict { .. }), _) => {
                types::mark!("topology_change_repeated");
                return Ok(TaskStep::Ask(MetaView::query()));
            }
            _ => return Err(not_understood("the meta group's answer is to another question".into())),
        };
        let facts = std::mem::take(&mut self.facts);
        Ok(TaskStep::Answer(Box::new(TopologyAnswer { topology, is_changed, facts })))
    }
}
