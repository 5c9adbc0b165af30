//! Checks of the keyspace with `on_partition = degrade`.
//!
//! Guarantees G-DEGRADE and G-RECONCILE are checked against two records that no node can see: a `replay` of the
//! committed log, and the provisional writes that each disk received (`logs`).
//!
//! | module | checks |
//! |---|---|
//! | `isolation` | the times at which replicas are degraded |
//! | `logs` | each new provisional write against its request and its node's state |
//! | `outcomes` | each decision of each node, and that no surviving write stays without one |
//! | `responses`, `reads`, `lookups` | each response and its receipt |

mod content;
mod isolation;
mod logs;
mod lookups;
mod outcomes;
mod reads;
mod replay;
mod responses;

use std::collections::BTreeMap;

use keyspace::provisional::Write;
use node::{NodeEvent, Output};
use types::{GroupId, NodeId, clock::Dot};

use crate::{
    checks::invariants::CheckOutcome,
    clients::degrade::NAME,
    world::{World, failure::Violation},
};

/// Everything that is known about one shard.
#[derive(Debug)]
pub struct Shard {
    group: GroupId,
    replay: replay::Replay,
    /// Every write that any node handed to its provisional log.
    writes: BTreeMap<Dot, Write>,
    /// The provisional log of each disk, by node and number of disks that the node had lost before.
    logs: BTreeMap<(NodeId, usize), logs::Log>,
    contacts: BTreeMap<NodeId, isolation::Contact>,
    /// Whether a node has stopped the shard. Its last entries may then be gone before the replay could see them.
    is_deleted: bool,
}

/// Fails with a broken invariant unless a condition holds or the invariant is left out.
fn require(holds: bool, broken: impl FnOnce() -> Violation) -> Result<(), Violation> {
    if holds { Ok(()) } else { Err(broken()).unless_left_out() }
}

impl World {
    /// Records and checks a node's poll, before any other check sees the poll or its outputs.
    pub(crate) fn check_degradable(&mut self, node: NodeId, outputs: &[Output]) -> Result<(), Violation> {
        let process = self.hosts[node.0 as usize].process.as_ref();
        // The replay cannot follow the jump of a recovery.
        let is_checked = self.plan.degraders > 0 && self.operators.rescue.is_none();
        let Some(process) = process.filter(|_| is_checked) else { return Ok(()) };
        if self.degradable.is_empty() {
            for group in process.node.keyspace_groups(NAME).unwrap_or_default() {
                let replay = replay::Replay::above(process.node.group_revisions_from(group));
                let (writes, logs, contacts) = Default::default();
                self.degradable.push(Shard { group, replay, writes, logs, contacts, is_deleted: false });
                self.oracle.effects.ignore(group);
            }
        }
        for Shard { group, replay, is_deleted, .. } in &mut self.degradable {
            *is_deleted |= outputs.iter().any(|output| matches!(output, Output::Event(NodeEvent::GroupStopped { group: stopped, .. }) if stopped == group));
            let Some(raft) = process.node.raft(*group) else { continue };
            for entry in (replay.next_index()..=raft.commit_index()).filter_map(|index| raft.entry(index)) {
                replay.on_commit(self.now_us, entry);
            }
        }
        for shard in 0..self.degradable.len() {
            if self.degradable[shard].is_deleted {
                continue;
            }
            self.check_isolation(shard, node)?;
            for output in outputs {
                match output {
                    Output::Write(batch) => {
                        self.check_logged(shard, node, batch)?;
                        self.check_proposed(shard, node, batch)?;
                    }
                    Output::Event(NodeEvent::Reconciled { group, decision, .. })
                        if *group == self.degradable[shard].group =>
                    {
                        self.degradable[shard].check_decision(node, *decision)?;
                    }
                    _ => {}
                }
            }
            self.degradable[shard].check_revision(&self.hosts[node.0 as usize])?;
        }
        Ok(())
    }
}
