//! The wait for a checkpoint from which a shard is copied.

use std::time::Duration;

use futures_util::future::BoxFuture;
use node::backup::{ShardView, ViewOutcome, no_checkpoint};
use tokio::time::{Instant, sleep};
use types::{Problem, SessionToken};

use crate::NodeHandle;

/// Interval for checking whether a checkpoint has been written.
const LOOK_EVERY: Duration = Duration::from_millis(10);

impl NodeHandle {
    /// Waits for a checkpoint with all that the session has seen, and all that this node has applied.
    ///
    /// # Errors
    /// If the caller may not copy the shard, this node has no replica of it, or the deadline passes.
    pub fn checkpointed<'a>(
        &'a self,
        keyspace: &'a str,
        shard: u32,
        session: SessionToken,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<Box<ShardView>, Problem>> {
        Box::pin(async move {
            let mut index = None;
            loop {
                match self.view_shard(keyspace.to_owned(), shard, session.clone(), index).await? {
                    ViewOutcome::Now(view) => return Ok(view),
                    ViewOutcome::Later(_) if Instant::now() >= deadline => return Err(no_checkpoint()),
                    ViewOutcome::Later(entry) => index = Some(entry),
                }
                sleep(LOOK_EVERY).await;
            }
        })
    }
}
