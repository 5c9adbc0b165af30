//! Requests of bulk commands, which must never get a degraded response: a request that names its level gets that
//! level, or is rejected.

use std::sync::Arc;

use quorate::{
    Applied, Code, Keyspace, Page, Read, ReadCall, Receipt, WriteCall,
    api::keyspaces::Contract,
    policy::Repeat,
    wire::{AttemptError, RemoteProblem},
};
use tokio::sync::OnceCell;
use types::{contract::OnPartition, limits::RANGE_ITEMS_MAX};

use super::{Call, CallError};

/// A keyspace whose requests get the levels of its contract or fail, even if the contract allows degrading.
#[derive(Clone)]
pub struct BulkKeyspace {
    keyspace: Keyspace,
    /// The contract, which clones share. The first request looks it up.
    contract: Arc<OnceCell<Contract>>,
}

impl BulkKeyspace {
    /// Wraps a keyspace. Nothing is sent.
    pub fn new(keyspace: Keyspace) -> BulkKeyspace {
        BulkKeyspace { keyspace, contract: Arc::default() }
    }

    /// Writes a value. With [`Repeat::Keyed`], the write is sent again after an unknown outcome even if it has no
    /// idempotency key, so only the caller may write this key.
    pub async fn put(&self, key: &[u8], value: &[u8], repeat: Repeat) -> Result<(), CallError> {
        self.write(repeated(self.keyspace.put(key, value), repeat), |written| &written.receipt).await
    }

    /// Deletes a key, with the repetitions of [`BulkKeyspace::put`]. It is a success if the key does not exist.
    pub async fn remove(&self, key: &[u8], repeat: Repeat) -> Result<(), CallError> {
        match self.write(repeated(self.keyspace.delete(key), repeat), |deleted| &deleted.receipt).await {
            Err(error) if error.code() == Some("KEY_NOT_FOUND") => Ok(()),
            removed => removed,
        }
    }

    /// Deletes keys of one Raft shard that only the caller writes, in one transaction.
    pub async fn remove_together(&self, keys: &[Vec<u8>]) -> Result<(), CallError> {
        let call = self.keyspace.transact([], keys.iter().map(quorate::txn::delete), []).repeatable();
        self.write(call, |transacted| &transacted.receipt).await
    }

    /// Reads a key, which must exist, and discards its value.
    pub async fn read_key(&self, key: &[u8]) -> Result<(), CallError> {
        self.read(self.keyspace.get(key), |entry| &entry.receipt).await.map(drop)
    }

    /// Reads the largest page of the keys with a prefix. `cursor` is the previous page's `next`.
    pub async fn page(&self, prefix: &[u8], cursor: Option<&str>, values: bool) -> Result<Page, CallError> {
        let call = self.keyspace.list(prefix).limit(RANGE_ITEMS_MAX);
        let call = if values { call } else { call.without_values() };
        self.read(cursor.into_iter().fold(call, ReadCall::after), |page| &page.receipt).await
    }

    async fn read<T>(&self, call: ReadCall<T>, receipt: fn(&T) -> &Receipt) -> Result<T, CallError> {
        if let Some(level) = self.degrading().await?.and_then(|contract| contract.read.as_ref()) {
            return Ok(call.parameter("read", level).send().await?.into_result());
        }
        let result = call.send().await?.into_result();
        if receipt(&result).degraded.is_some() { Err(degraded(false)) } else { Ok(result) }
    }

    async fn write<T>(&self, call: WriteCall<T>, receipt: fn(&T) -> &Receipt) -> Result<(), CallError> {
        if let Some(ack) = self.degrading().await?.and_then(|contract| contract.ack.as_ref()) {
            return call.parameter("ack", ack).send().await.map(drop);
        }
        let result = call.send().await?.into_result();
        if receipt(&result).degraded.is_some() { Err(degraded(true)) } else { Ok(()) }
    }

    /// The contract, as one node knows it.
    pub async fn contract(&self) -> Result<&Contract, CallError> {
        self.contract.get_or_try_init(|| look_up(&self.keyspace)).await
    }

    /// The contract, if it allows degrading.
    async fn degrading(&self) -> Result<Option<&Contract>, CallError> {
        let degrades =
            |contract: &&Contract| contract.on_partition.as_deref() == Some(OnPartition::Degrade.name());
        Ok(Some(self.contract().await?).filter(degrades))
    }
}

fn repeated<T>(call: WriteCall<T>, repeat: Repeat) -> WriteCall<T> {
    if repeat == Repeat::Keyed { call.repeatable() } else { call }
}

async fn look_up(keyspace: &Keyspace) -> Result<Contract, CallError> {
    let found = match keyspace.describe().read(Read::Eventual).send().await {
        Err(error) => match error.code().map(Code::from_name) {
            // The node may not have learned of a new keyspace yet.
            Some(Code::KeyspaceNotFound) => keyspace.describe().send().await?,
            _ => return Err(error),
        },
        Ok(found) => found,
    };
    Ok(found.into_result().keyspace.contract)
}

/// The error for a degraded response to a request that named no level.
fn degraded(is_change: bool) -> CallError {
    let applied = if is_change { Applied::Unknown } else { Applied::NotApplied };
    let detail = "the contract changed to on_partition = degrade during the command, and a node is degraded";
    let mut problem = RemoteProblem::new(Code::Conflict.name(), applied, detail);
    problem.next_step = "run the command again once a majority is back".into();
    let error = AttemptError::Problem(Box::new(problem));
    CallError { error, endpoint: None, is_change, maybe_applied: is_change, is_key_expired: false }
}
