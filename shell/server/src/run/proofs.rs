//! Strong reads of one shard that share a confirmation of the leader.
//!
//! The first read, the prover, takes the usual path. Reads that arrive while the prover waits in the inbox are its
//! followers. The node begins the prover after they have arrived, so its [`ReadProof`] holds for them too. Each
//! follower then reads the replica on its own thread. A follower whose proof fails or is late takes the usual path.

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

/// Most followers of one prover.
const FOLLOWERS_MAX: usize = 256;
/// Number of shards whose provers can accept followers at the same time, unless their hashes collide.
const SLOTS: usize = 256;

/// Followers of a prover. `None` once the node has begun the prover.
type Open = Mutex<Option<Followers>>;

/// The newest prover of each shard, with the shard's hash. The node rejects a proof of another shard.
#[derive(Debug)]
pub(super) struct Provers([Mutex<(u64, Weak<Open>)>; SLOTS]);

/// The part of a strong read in sharing.
#[derive(Debug)]
pub(super) enum Share {
    Prover(Prover),
    /// The channel closes if the prover has no proof.
    Follower(oneshot::Receiver<ReadProof>),
}

/// A read that accepts followers. Dropping it releases them without a proof.
#[derive(Debug)]
pub(crate) struct Prover(Arc<Open>);

/// Reads that wait for a proof.
#[derive(Debug, Default)]
pub(super) struct Followers(Vec<oneshot::Sender<ReadProof>>);

impl Provers {
    pub(super) fn new() -> Provers {
        Provers(std::array::from_fn(|_| Mutex::default()))
    }

    /// Makes a request a prover or a follower. `None` unless it is a strong read of one key that needs a majority.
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
            && let Some(Followers(followers)) = &mut *lock(&open)
            && followers.len() < FOLLOWERS_MAX
        {
            let (follower, proof) = oneshot::channel();
            followers.push(follower);
            return Some(Share::Follower(proof));
        }
        let open = Arc::new(Mutex::new(Some(Followers::default())));
        *slot = (hash, Arc::downgrade(&open));
        Some(Share::Prover(Prover(open)))
    }
}

impl Prover {
    /// Accepts no more followers, and returns them if there are any. It must be called before the node begins the read.
    pub(super) fn close(self) -> Option<Followers> {
        lock(&self.0).take().filter(|followers| !followers.0.is_empty())
    }
}

impl Followers {
    pub(super) fn send(self, proof: ReadProof) {
        for follower in self.0 {
            // The follower may have stopped waiting.
            let _ = follower.send(proof);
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
    fn a_read_follows_only_a_prover_that_has_not_begun() {
        let provers = Provers::new();
        let Some(Share::Prover(first)) = join(&provers, "a") else { panic!("there is no prover yet") };
        let Some(Share::Follower(_waiting)) = join(&provers, "a") else { panic!("the prover is open") };
        // Another thread may hold a reference while the prover is closed.
        let _held = first.0.clone();
        assert_eq!(first.close().map(|followers| followers.0.len()), Some(1));
        assert!(matches!(join(&provers, "a"), Some(Share::Prover(_))));
    }

    #[test]
    fn a_rejected_prover_releases_its_followers() {
        let provers = Provers::new();
        let prover = join(&provers, "a");
        let Some(Share::Follower(mut proof)) = join(&provers, "a") else { panic!("the prover is open") };
        assert!(matches!(join(&provers, "b"), Some(Share::Prover(_))));
        assert_eq!(proof.try_recv().unwrap_err(), TryRecvError::Empty);
        drop(prover);
        assert_eq!(proof.try_recv().unwrap_err(), TryRecvError::Closed);
    }
}
