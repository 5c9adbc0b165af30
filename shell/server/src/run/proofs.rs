//! Strong reads of one shard that share a confirmation of the leader.
//!
//! The first read, the prover, takes the usual path. Reads that arrive while the prover waits in the inbox are its
//! sharers. The node begins the prover after they have arrived, so its [`ReadProof`] holds for them too. Each
//! sharer then reads the replica on its own thread. A sharer whose proof fails or is late takes the usual path.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use keyspace::Query;
use node::{Op, ReadProof, Request};
use tokio::sync::oneshot;
use types::{
    Contract,
    contract::{OnPartition, Read, Replication},
    shard_of,
};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Maximum number of sharers of one prover.
const SHARERS_MAX: usize = 256;
/// Number of shards whose provers can accept sharers at the same time, unless their hashes collide.
const SLOTS: usize = 256;

/// Sharers of a prover. `None` once the node has begun the prover.
type Open = Mutex<Option<Sharers>>;

/// The newest prover of each shard, with the shard's hash. The node rejects a proof of another shard.
#[derive(Debug)]
pub(super) struct Provers([Mutex<(u64, Weak<Open>)>; SLOTS]);

/// The role of a strong read in sharing a proof.
#[derive(Debug)]
pub(super) enum Share {
    Prover(Prover),
    /// The channel closes if the prover has no proof.
    Sharer(oneshot::Receiver<ReadProof>),
}

/// A read that accepts sharers. Dropping it releases them without a proof.
#[derive(Debug)]
pub(crate) struct Prover(Arc<Open>);

/// Reads that wait for a proof.
#[derive(Debug, Default)]
pub(super) struct Sharers(Vec<oneshot::Sender<ReadProof>>);

impl Provers {
    pub(super) fn new() -> Provers {
        Provers(std::array::from_fn(|_| Mutex::default()))
    }

    /// Makes a request a prover or a sharer. `None` unless it is a strong read of one key that needs a majority.
    pub(super) fn join(&self, contract: &Contract, request: &Request) -> Option<Share> {
        let Op::Query(Query::Get { key }) = &request.op else { return None };
        let may_degrade = request.options.may_degrade && contract.on_partition == OnPartition::Degrade;
        let is_strong = request.options.read.unwrap_or(contract.read) == Read::Strong;
        if !is_strong || contract.replication != Replication::Raft || contract.lease_reads || may_degrade {
            return None;
        }
        let hash = xxh3_64_with_seed(request.keyspace.as_bytes(), shard_of(key, contract.shards).into());
        let mut slot = lock(&self.0[hash as usize % SLOTS]);
        if let Some(open) = slot.1.upgrade().filter(|_| slot.0 == hash)
            && let Some(Sharers(sharers)) = &mut *lock(&open)
            && sharers.len() < SHARERS_MAX
        {
            let (sharer, proof) = oneshot::channel();
            sharers.push(sharer);
            return Some(Share::Sharer(proof));
        }
        let open = Arc::new(Mutex::new(Some(Sharers::default())));
        *slot = (hash, Arc::downgrade(&open));
        Some(Share::Prover(Prover(open)))
    }
}

impl Prover {
    /// Accepts no more sharers, and returns them if there are any. It must be called before the node begins the read.
    pub(super) fn close(self) -> Option<Sharers> {
        lock(&self.0).take().filter(|sharers| !sharers.0.is_empty())
    }
}

impl Sharers {
    pub(super) fn send(self, proof: ReadProof) {
        for sharer in self.0 {
            // The sharer may have stopped waiting.
            let _ = sharer.send(proof);
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot::error::TryRecvError;

    use super::*;

    fn join(provers: &Provers, keyspace: &str) -> Option<Share> {
        provers.join(&Contract::default(), &Request::new(keyspace, Op::Query(Query::Get { key: vec![1] })))
    }

    #[test]
    fn a_read_joins_only_a_prover_that_has_not_begun() {
        let provers = Provers::new();
        let Some(Share::Prover(first)) = join(&provers, "a") else { panic!("there is no prover yet") };
        let Some(Share::Sharer(_waiting)) = join(&provers, "a") else { panic!("the prover is open") };
        // Another thread may hold a reference while the prover is closed.
        let _held = first.0.clone();
        assert_eq!(first.close().map(|sharers| sharers.0.len()), Some(1));
        assert!(matches!(join(&provers, "a"), Some(Share::Prover(_))));
    }

    #[test]
    fn a_rejected_prover_releases_its_sharers() {
        let provers = Provers::new();
        let prover = join(&provers, "a");
        let Some(Share::Sharer(mut proof)) = join(&provers, "a") else { panic!("the prover is open") };
        assert!(matches!(join(&provers, "b"), Some(Share::Prover(_))));
        assert_eq!(proof.try_recv().unwrap_err(), TryRecvError::Empty);
        drop(prover);
        assert_eq!(proof.try_recv().unwrap_err(), TryRecvError::Closed);
    }
}
