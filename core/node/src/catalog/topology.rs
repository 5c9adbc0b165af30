//! The meta group's row with the cluster's [nodes](types::topology), and clients' requests about it.
//!
//! A change reads the row, checks itself against it, and writes it by a compare-and-set. After a conflict the change
//! begins again, so concurrent operators lose nothing, and each change is checked against all earlier changes.

use keyspace::{Command, Expect, Outcome, Query, QueryAnswer};
use storage::{ReadRows, Row, Store};
use types::{
    GroupId, NodeId, Problem, Topology,
    topology::{ChangeFacts, TopologyChange},
};

use super::facts;
use crate::{
    api::{
        Fatal, Op, ReplyBody,
        catalog::{TopologyAnswer, TopologyOp},
    },
    problems::not_understood,
};

/// Key of the row.
pub const KEY: &[u8] = b"topology";

/// The value of the row.
pub fn encode(topology: &Topology) -> Vec<u8> {
    serde_json::to_vec(topology).expect("a topology is plain data")
}

fn decode(row: Option<&Row>, founders: &[NodeId]) -> Result<Topology, String> {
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

/// The read with which every request begins.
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
        match op {
            TopologyOp::Show => TopologyTask { change: None, is_dry_run: false, facts, writing: None },
            TopologyOp::Change { change, is_dry_run, addresses } => TopologyTask {
                change: Some(change),
                is_dry_run,
                facts: ChangeFacts { addresses, ..facts },
                writing: None,
            },
        }
    }

    /// Takes the meta group's answer.
    pub fn step(&mut self, founders: &[NodeId], body: ReplyBody) -> Result<TaskStep, Problem> {
        let (topology, is_changed) = match (body, self.writing.take()) {
            (ReplyBody::Answer(QueryAnswer::Get { row, .. }), _) => {
                let found = decode(row.as_ref(), founders).map_err(not_understood)?;
                let changed =
                    self.change.as_ref().map(|change| found.changed(change, &self.facts)).transpose()?;
                match changed.filter(|changed| *changed != found) {
                    None => (found, false),
                    Some(changed) if self.is_dry_run => (changed, true),
                    Some(changed) => {
                        let command = write(&changed);
                        self.writing = Some(changed);
                        return Ok(TaskStep::Ask(Op::Command(command)));
                    }
                }
            }
            (ReplyBody::Outcome(Outcome::Put { revision, .. }), Some(written)) => {
                (written.at_revision(revision).map_err(|reason| not_understood(reason.into()))?, true)
            }
            (ReplyBody::Outcome(Outcome::Conflict { .. }), _) => {
                types::mark!("topology_change_repeated");
                return Ok(TaskStep::Ask(query()));
            }
            _ => return Err(not_understood("the meta group's answer is to another question".into())),
        };
        let facts = std::mem::take(&mut self.facts);
        Ok(TaskStep::Answer(Box::new(TopologyAnswer { topology, is_changed, facts })))
    }
}
