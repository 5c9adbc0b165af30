//! The passes of a live reshard, by the server's code. Requests are short, so the shards' batches interleave.

use std::time::Duration;

use backups::{NodeCalls, PassBudget, continue_pass};
use keyspace::reshard::{
    DroppedData,
    passes::{PassKind, SenderSetup},
};
use node::senders::{PassGoal, PassOrder};
use types::{ErrorCode, GroupId, NodeId, Problem};

use super::{Customer, KEYSPACE, server::Server};
use crate::world::failure::Violation;

/// Number of failed requests in a row after which the command gives up.
const FAILURES_MAX: u32 = 12;

/// The senders of one reshard.
pub(super) struct Passes<'a> {
    client: &'a Customer,
    number: u64,
    /// The node that sends each old shard, once one has lent a sender.
    nodes: Vec<Option<NodeId>>,
    batch_changes: usize,
}

impl<'a> Passes<'a> {
    pub fn new(client: &'a Customer, number: u64, shards: u32) -> Passes<'a> {
        Passes {
            client,
            number,
            nodes: vec![None; shards as usize],
            batch_changes: client.pick(&[4, 32, 256]),
        }
    }

    /// Does one piece of work on all old shards. `None` if the reshard has to begin again.
    pub async fn round(&mut self, goal: impl Fn(usize) -> PassGoal) -> Option<()> {
        let (client, mut open, mut failures) = (self.client, Vec::from_iter(0..self.nodes.len()), 0);
        while !open.is_empty() {
            let shard = client.pick(&open);
            // A command behind a load balancer can reach a second node.
            match self.nodes[shard].filter(|_| !client.in_chaos() || !client.chance(5)) {
                Some(node) => client.node.set(node),
                None => client.choose_node(),
            }
            match self.request(shard, goal(shard)).await {
                Some(Ok(is_done)) => {
                    open.retain(|other| !is_done || *other != shard);
                    failures = 0;
                }
                Some(Err(problem)) if problem.code == ErrorCode::Corrupt => {
                    let violation =
                        Violation::safety("reshard_copies_match", format!("shard {shard}: {problem}"));
                    client.require(if client.is_cut() { Ok(()) } else { Err(violation) });
                    return None;
                }
                Some(Err(Problem { code: ErrorCode::Conflict | ErrorCode::KeyspaceNotFound, .. }))
                    if failures > 2 =>
                {
                    return None;
                }
                _ if failures == FAILURES_MAX || client.is_cut() => return None,
                _ => {
                    failures += 1;
                    client.back_off().await;
                }
            }
        }
        Some(())
    }

    /// Returns whether the work of the goal is done; `None` if the node is down.
    async fn request(&mut self, shard: usize, goal: PassGoal) -> Option<Result<bool, Problem>> {
        let client = self.client;
        let setup = SenderSetup {
            id: client.unique(),
            dropped: DroppedData::default(),
            batch_changes: self.batch_changes,
        };
        let order = PassOrder {
            keyspace: KEYSPACE.to_owned(),
            number: self.number,
            shard: shard as u32,
            goal,
            setup,
        };
        let boot = client.boot();
        let mut loan = match client.inspect(move |node, now| node.lend_sender(now, &order)).await? {
            Ok(loan) => loan,
            Err(problem) => return Some(Err(problem)),
        };
        self.nodes[shard].get_or_insert(client.node.get());
        client.shop.exported.borrow_mut().insert((client.node.get(), shard as u32));
        let server = Server::reach(client).await.filter(|_| client.boot() == boot)?;
        // Some deadlines pass while a batch is in flight, which then arrives beside its repetition.
        let time_ms = if client.chance(50) { 1 + client.below(10) } else { 4 * client.timeout_ms() };
        let (lent_at, is_urgent) = (server.now(), client.pick(&[false, true]));
        let until = lent_at + Duration::from_millis(client.below(60));
        let budget =
            PassBudget { lent_at, until, deadline: lent_at + Duration::from_millis(time_ms), is_urgent };
        let result = server.run(client, continue_pass(&server, &mut loan, budget)).await;
        for (_, reply) in server.replies().iter().filter(|(request, _)| request.keyspace != KEYSPACE) {
            let shards = reply.receipt.session.iter().filter(|(group, _)| *group != GroupId::META);
            client.shop.copied_indexes.borrow_mut().extend(shards);
        }
        Some(result?.map(|()| {
            let progress = loan.sender().progress();
            progress.is_done
                && match goal {
                    PassGoal::CatchUp => true,
                    PassGoal::Comparison => progress.is_compared,
                    PassGoal::Last(_) => progress.kind == PassKind::Last,
                    PassGoal::Close => progress.kind == PassKind::Close,
                }
        }))
    }
}
