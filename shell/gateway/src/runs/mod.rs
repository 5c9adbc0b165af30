//! Durable functions: the way of their requests to the node, the wait for results, the sweeper, and the metrics.
//!
//! The crate `runs` decides everything. Its generic functions are compiled only here, behind boxed futures.

mod caller;
mod endings;
mod function;
mod metrics;
mod store;
mod sweeper;

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use host::metrics::Registry;
use tokio::time::Instant;
use types::GroupId;

pub use caller::{Right, RunCaller};
pub use function::FunctionHandle;
pub(crate) use sweeper::sweep_forever;

use endings::Endings;
use metrics::RunMetrics;

/// A keyspace, and a function in it.
type FunctionName = (String, String);

/// The time at which this node last found each queue. The first group identifies the keyspace, whose name can be used
/// again.
type KnownQueues = Mutex<HashMap<(Option<GroupId>, String), Instant>>;

/// The state that all requests about runs share.
#[derive(Debug)]
pub struct Runs {
    known_queues: Arc<KnownQueues>,
    endings: Endings,
    metrics: RunMetrics,
}

impl Runs {
    pub(crate) fn register(registry: &mut Registry) -> Runs {
        Runs {
            known_queues: Arc::default(),
            endings: Endings::default(),
            metrics: RunMetrics::register(registry),
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
