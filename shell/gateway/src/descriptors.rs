//! File descriptors: one budget for the connections of all APIs, beside a reserve for the node's files and peers.
//!
//! A node that cannot open a segment of its log cannot write. So clients must never take the last descriptors. Each
//! API also has a part of the budget to itself, so that the clients of one API cannot lock out probes at another.

use std::sync::Arc;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Smallest reserve. A checkpoint opens up to 64 files, runs 64, readers of streams 32, and the handshakes of peers 64.
const RESERVE_MIN: u64 = 256;
/// Divisor of the limit that gives a larger reserve, for the snapshots that a node with many shards receives at once.
const RESERVE_DIVISOR: u64 = 8;
/// Divisor of the budget that gives the sum of the APIs' own parts.
const OWN_PARTS_DIVISOR: usize = 4;

/// Raises this process's own limit as far as it may.
pub fn raise_limit() {
    let limit = getrlimit(Resource::Nofile);
    let raised = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit });
    if let Err(error) = raised {
        tracing::warn!(%error, open_files = limit.current, "could not raise the limit of open files");
    }
}

/// The descriptors that the connections of all APIs may use.
#[derive(Debug)]
pub struct DescriptorBudget {
    shared: Arc<Semaphore>,
    own_per_api: usize,
    connections_per_api_max: usize,
}

impl DescriptorBudget {
    /// Divides the process's limit of open files between `apis` APIs, at least one.
    pub fn of_process(apis: usize, connections_per_api_max: usize) -> DescriptorBudget {
        let most = most_connections(getrlimit(Resource::Nofile).current);
        let wanted = connections_per_api_max.saturating_mul(apis);
        if wanted > most {
            tracing::warn!(
                wanted,
                most,
                "the limit of open files allows fewer connections to all APIs than configured; raise it (ulimit -n)"
            );
        }
        DescriptorBudget::new(most, apis, connections_per_api_max)
    }

    fn new(total: usize, apis: usize, connections_per_api_max: usize) -> DescriptorBudget {
        let own_per_api = (total / OWN_PARTS_DIVISOR / apis).max(1);
        let shared = Arc::new(Semaphore::new(total.saturating_sub(own_per_api * apis)));
        DescriptorBudget { shared, own_per_api, connections_per_api_max: connections_per_api_max.min(total) }
    }

    /// The slots of one of the APIs.
    pub fn slots(&self) -> ConnectionSlots {
        ConnectionSlots {
            configured: Arc::new(Semaphore::new(self.connections_per_api_max)),
            own: Arc::new(Semaphore::new(self.own_per_api)),
            shared: self.shared.clone(),
            configured_max: self.connections_per_api_max,
        }
    }
}

/// The limits on the connections of one API.
#[derive(Clone, Debug)]
pub struct ConnectionSlots {
    configured: Arc<Semaphore>,
    own: Arc<Semaphore>,
    shared: Arc<Semaphore>,
    configured_max: usize,
}

impl ConnectionSlots {
    /// Waits until the API may accept a connection. The permits must outlive its socket.
    pub(crate) async fn acquire(&self) -> [OwnedSemaphorePermit; 2] {
        let configured = self.configured.clone().acquire_owned().await;
        let descriptor = tokio::select! {
            biased;
            own = self.own.clone().acquire_owned() => own,
            shared = self.shared.clone().acquire_owned() => shared,
        };
        [configured, descriptor].map(|permit| permit.expect("the semaphores are never closed"))
    }

    /// Whether [`ConnectionSlots::acquire`] would wait.
    pub(crate) fn are_taken(&self) -> bool {
        self.free() == 0
    }

    /// Whether the API has over three quarters of the connections that it could have now.
    pub fn are_scarce(&self) -> bool {
        self.free() < (self.configured_max - self.configured.available_permits()).div_ceil(3)
    }

    fn free(&self) -> usize {
        let descriptors = self.own.available_permits() + self.shared.available_permits();
        self.configured.available_permits().min(descriptors)
    }
}

/// Largest number of connections for a limit of `open_files`; `None` means no limit. Clients get at least a quarter.
fn most_connections(open_files: Option<u64>) -> usize {
    let open_files = open_files.unwrap_or(u64::MAX);
    let reserve = RESERVE_MIN.max(open_files / RESERVE_DIVISOR);
    let most = open_files.saturating_sub(reserve).max(open_files / 4).max(1);
    usize::try_from(most).unwrap_or(usize::MAX).min(Semaphore::MAX_PERMITS)
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn connections_leave_descriptors_for_files() {
        assert_eq!(most_connections(None), Semaphore::MAX_PERMITS);
        assert_eq!(most_connections(Some(8_192)), 7_168);
        assert_eq!(most_connections(Some(1_024)), 768);
        assert_eq!(most_connections(Some(256)), 64);
        assert_eq!(most_connections(Some(0)), 1);
    }

    fn take_all(slots: &ConnectionSlots) -> Vec<[OwnedSemaphorePermit; 2]> {
        std::iter::from_fn(|| slots.acquire().now_or_never()).collect()
    }

    #[test]
    fn apis_share_the_budget_but_keep_their_own_parts() {
        let budget = DescriptorBudget::new(80, 2, 4_096);
        let (first, second) = (budget.slots(), budget.slots());
        let (of_first, of_second) = (take_all(&first), take_all(&second));
        assert_eq!((of_first.len(), of_second.len(), second.are_taken()), (70, 10, true));
        drop(of_first);
        assert_eq!(take_all(&second).len(), 60);
        assert_eq!(take_all(&DescriptorBudget::new(80, 2, 3).slots()).len(), 3);
    }
}
