//! This node's senders of reshards. They follow the jobs in the node's replica of the meta group.

use std::{collections::BTreeSet, time::Duration};

use backups::BATCH_CHANGES;
use futures_util::{
    StreamExt,
    future::{BoxFuture, join_all},
    stream::FuturesUnordered,
};
use gateway::NodeHandle;
use node::{CatalogAnswer, catalog::reshard_job, sender_duty::SenderDuty};
use tokio::time::{Instant, timeout};
use types::NodeId;

use crate::passes::work_on_pass;

/// Time limit of a piece of work, and of a report. It spans an election.
const TIME_LIMIT: Duration = Duration::from_secs(4);
/// Longest wait of a sender without work, unless the meta group changes. Its duty has timers.
const REST: Duration = Duration::from_millis(20);

/// Sends the shards that the reshards assign to this node, until the node stops. `node` is the server's own handle.
pub fn send_reshards(node: NodeHandle, own: NodeId) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let (mut facts, started) = (node.facts().clone(), Instant::now());
        let (mut running, mut numbers) = (FuturesUnordered::new(), BTreeSet::new());
        loop {
            let jobs = reshard_job::among(&facts.borrow_and_update());
            for job in jobs.iter().filter(|job| job.stage.is_running()) {
                let setup = (node.unique_wall_us(), BATCH_CHANGES);
                if let Some(duty) = SenderDuty::new(job, own, setup, millis_since(started))
                    && numbers.insert((job.keyspace.clone(), job.number))
                {
                    running.push(serve(&node, own, duty, started));
                }
            }
            tokio::select! {
                changed = facts.changed() => if changed.is_err() { return },
                Some(ended) = running.next() => drop(numbers.take(&ended)),
            }
        }
    })
}

fn millis_since(started: Instant) -> u64 {
    started.elapsed().as_millis() as u64
}

/// Works until the duty's attempt is over. Returns its keyspace and its number.
async fn serve(node: &NodeHandle, own: NodeId, mut duty: SenderDuty, started: Instant) -> (String, u64) {
    let (mut facts, name) = (node.facts().clone(), duty.job().keyspace.clone());
    loop {
        let jobs = reshard_job::among(&facts.borrow_and_update());
        if !jobs.iter().any(|job| job.keyspace == name && duty.follow(job, millis_since(started))) {
            return (name, duty.job().number);
        }
        let (orders, is_urgent) = (duty.orders(millis_since(started)), duty.job().is_urgent());
        let pieces =
            Vec::from_iter(orders.iter().map(|it| work_on_pass(node, it.clone(), is_urgent, TIME_LIMIT)));
        for (order, result) in orders.iter().zip(join_all(pieces).await) {
            duty.note(order, result, millis_since(started));
        }
        if let Some(report) = duty.report(millis_since(started)) {
            let reply =
                node.request(reshard_job::report_request(duty.job(), own, report.clone()), TIME_LIMIT).await;
            // The next turn repeats a report that was not stored.
            if reply.and_then(|it| it.body.into_catalog()).and_then(CatalogAnswer::into_reported) == Ok(true)
            {
                duty.confirm(report, millis_since(started));
            }
        }
        if orders.is_empty() && matches!(timeout(REST, facts.changed()).await, Ok(Err(_))) {
            return (name, duty.job().number);
        }
    }
}
