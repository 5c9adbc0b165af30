//! The operators who give commands to the placer. After the faults, they unpin all shards.

use std::collections::VecDeque;

use node::{CatalogOp, Op, PlacerOp, Request};
use types::{Contract, ErrorCode, GroupId, NodeId};

use crate::{
    clients::{ClientOp, TTLS_S, op},
    faults::topology::Attempt,
    world::{World, failure::Violation},
};

/// A step of an operator, in one keyspace.
#[derive(Clone, Copy, Debug)]
pub(crate) enum PlacerStep {
    /// Create the keyspace with this number of shards.
    Create(u32),
    /// Create the keyspace with this index, as its clients do.
    CreateUsual(usize),
    /// Place the keyspace with this number of replicas.
    Place(u32),
    /// Move a replica.
    Move { shard: u32, from: NodeId, to: NodeId },
    /// Wait while a node's replica leaves or is erased.
    AwaitErasure(GroupId, NodeId),
    /// Return a shard to the placer.
    Unpin(u32),
}

/// The remaining steps of one operator.
#[derive(Debug)]
struct PlacerOrder {
    keyspace: String,
    steps: VecDeque<PlacerStep>,
    /// Whether the order outlasts refusals, and the end of the faults.
    is_required: bool,
    attempt: Option<Attempt>,
}

/// The open orders.
#[derive(Debug, Default)]
pub(crate) struct PlacerOrders(VecDeque<PlacerOrder>);

impl PlacerOrders {
    /// Returns the number of open orders.
    pub fn count(&self) -> usize {
        self.0.len()
    }

    /// Returns the next step of each order, with its keyspace.
    pub fn open_steps(&self) -> impl Iterator<Item = (&str, PlacerStep)> {
        self.0.iter().map(|order| (order.keyspace.as_str(), order.steps[0]))
    }
}

impl World {
    /// Lets an operator take these steps, one after another.
    pub(super) fn order_placer(&mut self, keyspace: &str, steps: Vec<PlacerStep>, is_required: bool) {
        self.note(format_args!("an operator begins {steps:?} in {keyspace}"));
        let order =
            PlacerOrder { keyspace: keyspace.into(), steps: steps.into(), is_required, attempt: None };
        self.operators.placer.0.push_back(order);
    }

    pub(super) fn continue_placer_orders(&mut self) -> Result<(), Violation> {
        if !self.in_chaos() && self.operators.placer.count() == 0 {
            let pinned = self.oracle.placements.shards.values().filter(|shard| shard.row.is_pinned);
            for shard in pinned.cloned().collect::<Vec<_>>() {
                self.order_placer(&shard.keyspace, vec![PlacerStep::Unpin(shard.number)], false);
            }
        }
        for mut order in std::mem::take(&mut self.operators.placer.0) {
            if self.continue_step(&mut order)? {
                order.steps.pop_front();
            }
            if !order.steps.is_empty() {
                self.operators.placer.0.push_back(order);
            }
        }
        Ok(())
    }

    /// Sends an order's next command, or takes the response to it. Returns whether the step is over.
    fn continue_step(&mut self, order: &mut PlacerOrder) -> Result<bool, Violation> {
        if let Some(attempt) = order.attempt {
            let Some(result) = self.result_of(attempt) else { return Ok(false) };
            order.attempt = None;
            self.counts.add(if result.is_ok() { "placer_commands" } else { "placer_commands_failed" }, 1);
            let is_final = |code| matches!(code, ErrorCode::InvalidArgument | ErrorCode::KeyspaceNotFound);
            return Ok(result.err().is_none_or(|problem| !order.is_required && is_final(problem.code)));
        }
        let op = match order.steps[0] {
            PlacerStep::Unpin(shard) => CatalogOp::Placer(PlacerOp::Unpin { shard: Some(shard) }),
            _ if !order.is_required && !self.in_chaos() => return Ok(true),
            PlacerStep::Create(shards) => CatalogOp::Create(Contract { shards, ..Contract::default() }),
            PlacerStep::CreateUsual(_) if self.oracle.catalog.group(&order.keyspace).is_some() => {
                return Ok(true);
            }
            PlacerStep::CreateUsual(keyspace) => {
                match op(keyspace, &ClientOp::Create(self.operators.dice.pick(&TTLS_S))) {
                    Op::Catalog(create) => create,
                    other => unreachable!("{other:?} creates nothing"),
                }
            }
            PlacerStep::Place(replicas) => {
                self.oracle.catalog.placed.insert((order.keyspace.clone(), replicas));
                CatalogOp::Placer(PlacerOp::Place { replicas: Some(replicas) })
            }
            PlacerStep::Move { shard, from, to } => CatalogOp::Placer(PlacerOp::Move { shard, from, to }),
            PlacerStep::AwaitErasure(group, node) => {
                let shard = self.oracle.placements.shards.get(&group);
                return Ok(shard.is_none_or(|shard| {
                    shard.row.on(node).is_none() || shard.voters().any(|voter| voter == node)
                }));
            }
        };
        let request = self.plan.with_placement(Request::new(order.keyspace.as_str(), Op::Catalog(op)));
        order.attempt = self.ask_any(request)?;
        Ok(false)
    }
}
