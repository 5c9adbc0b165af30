//! One server's senders of reshards, by the server's code. Pieces of work are short, so the shards' batches interleave.

use std::time::Duration;

use backups::{NodeCalls, PassBudget, continue_pass};
use keyspace::reshard::passes::SenderProgress;
use node::{
    CatalogAnswer, ReplyBody,
    catalog::{ReshardJob, SenderReport, reshard_job},
    sender_duty::SenderDuty,
    senders::{PassOrder, ShardContents},
};
use types::{ErrorCode, GroupId, NodeId, Problem};

use super::{Customer, KEYSPACE, server::Server};
use crate::world::{failure::Violation, plan::MS};

/// Time limit of a piece of work, and of a report.
const TIME_LIMIT_MS: u64 = 2_000;

/// Follows the jobs in the node's replica of the meta group, while the operator watches a reshard.
pub(super) async fn run(client: Customer, node: NodeId) {
    client.node.set(node);
    while !client.shop.is_closed.get() {
        if let Some(job) = own_job(&client).await
            && let setup = (client.unique(), client.pick(&[4, 32, 256, 256]))
            && let Some(duty) = SenderDuty::new(&job, node, setup, client.now_us() / MS)
        {
            serve(&client, duty).await;
        } else {
            client.pause(if client.shop.is_resharding.get() { 10 * MS } else { 50 * MS }).await;
        }
    }
}

async fn own_job(client: &Customer) -> Option<ReshardJob> {
    if !client.shop.is_resharding.get() {
        return None;
    }
    client.inspect(|node, _| node.reshard_jobs().into_iter().find(|job| job.keyspace == KEYSPACE)).await?
}

/// Works until the duty's attempt is over, or the node's process ends.
async fn serve(client: &Customer, mut duty: SenderDuty) -> Option<()> {
    let (boot, now_ms) = (client.boot()?, || client.now_us() / MS);
    let seems_busy = client.chance(250);
    while duty.follow(&own_job(client).await?, now_ms()) && client.boot() == Some(boot) {
        let is_held = client.shop.held_stage.get() == Some(duty.job().stage);
        let orders = if is_held { Vec::new() } else { duty.orders(now_ms()) };
        for order in &orders {
            let result =
                work(client, order, duty.job().is_urgent()).await.filter(|_| client.boot() == Some(boot))?;
            if let Err(problem) = &result {
                client.shop.failed_pieces.update(|count| count + 1);
                // A new era closes the shop, until the operator has cancelled the reshard.
                if problem.code == ErrorCode::Corrupt && client.shop.is_open.get() {
                    let message = format!("shard {}: {problem}", order.shard);
                    client.require(Err(Violation::safety("reshard_copies_match", message)));
                }
            }
            duty.note(order, result, now_ms());
        }
        if let Some(report) = duty.report(now_ms()) {
            let sent =
                if seems_busy && client.in_chaos() { of_busy_keyspace(&report) } else { report.clone() };
            let request = reshard_job::report_request(duty.job(), client.node.get(), sent);
            match client.response(client.send(request, TIME_LIMIT_MS)).await.map(|reply| reply.body) {
                Ok(ReplyBody::Catalog(CatalogAnswer::Reported(true))) => duty.confirm(report, now_ms()),
                _ => client.back_off().await,
            }
        } else if orders.is_empty() {
            // Some delays let the clients write more between two passes.
            let is_slow = client.in_chaos() && client.chance(60);
            client.pause(if is_slow { client.below(300 * MS) } else { 8 * MS }).await;
        }
    }
    Some(())
}

/// A report as if each pass also had a large load that never shrinks. No world has so many writes, and the pace rises.
fn of_busy_keyspace(report: &SenderReport) -> SenderReport {
    const ROWS: u64 = 50_000;
    const TOOK_MS: u64 = 2_000;
    SenderReport {
        rows: report.rows + ROWS,
        took_ms: report.took_ms.map(|ms| ms + TOOK_MS),
        ..report.clone()
    }
}

/// Runs one piece of work. `None` if the node is down.
async fn work(
    client: &Customer,
    order: &PassOrder,
    is_urgent: bool,
) -> Option<Result<(SenderProgress, ShardContents), Problem>> {
    let (boot, lent) = (client.boot(), order.clone());
    let mut loan = match client.inspect(move |node, now| node.lend_sender(now, &lent)).await? {
        Ok(loan) => loan,
        Err(problem) => return Some(Err(problem)),
    };
    client.shop.exported.borrow_mut().insert((client.node.get(), order.shard));
    let server = Server::reach(client).await.filter(|_| client.boot() == boot)?;
    // Some deadlines pass while a batch is in flight, which then arrives beside its repetition.
    let time_ms = if client.chance(50) { 1 + client.below(10) } else { TIME_LIMIT_MS };
    let lent_at = server.now();
    let until = lent_at + Duration::from_millis(client.below(60));
    let budget = PassBudget { lent_at, until, deadline: lent_at + Duration::from_millis(time_ms), is_urgent };
    let result = server.run(client, continue_pass(&server, &mut loan, budget)).await;
    for (_, reply) in server.replies().iter().filter(|(request, _)| request.keyspace != KEYSPACE) {
        let shards = reply.receipt.session.iter().filter(|(group, _)| *group != GroupId::META);
        client.shop.copied_indexes.borrow_mut().extend(shards);
    }
    Some(result?.map(|()| (loan.sender().progress(), loan.contents)))
}
