//! Runs a piece of a reshard's pass on a thread for blocking work.

use std::time::Duration;

use backups::{NodeCalls, PassBudget, continue_pass};
use futures_util::future::BoxFuture;
use gateway::NodeHandle;
use keyspace::reshard::passes::SenderProgress;
use node::senders::{PassOrder, ShardContents};
use tokio::runtime::Handle;
use types::Problem;

use crate::calls::ServerCalls;

/// Time after which a piece ends, so that the node can follow its job, and report.
const WORK_MAX: Duration = Duration::from_millis(500);

/// Works on the sender of an order. Unless the work [is urgent](PassBudget::is_urgent), it yields to clients.
///
/// # Errors
/// As for [`continue_pass`], and if the node does not lend the sender.
pub fn work_on_pass(
    node: &NodeHandle,
    order: PassOrder,
    is_urgent: bool,
    time_limit: Duration,
) -> BoxFuture<'_, Result<(SenderProgress, ShardContents), Problem>> {
    Box::pin(async move {
        let (calls, runtime) = (ServerCalls::new(node.clone()), Handle::current());
        let mut loan = node.lend_sender(order).await?;
        let lent_at = calls.now();
        let budget =
            PassBudget { lent_at, until: WORK_MAX.min(time_limit / 2), deadline: time_limit, is_urgent };
        let work = tokio::task::spawn_blocking(move || {
            runtime.block_on(continue_pass(&calls, &mut loan, budget))?;
            Ok((loan.sender().progress(), loan.contents))
        });
        work.await.unwrap_or_else(|_| Err(types::unexpected()))
    })
}
