//! Writes to the keyspace: many changes in one transaction. Each key is bound to the lease with the same number as
//! in etcd.

use std::{collections::BTreeSet, time::Duration};

use bytes::Bytes;
use cli_support::{failure::Failure, output::readable};
use etcd::pb::{
    etcdserverpb::{
        DeleteRangeRequest, LeaseGrantRequest, LeaseKeepAliveRequest, LeaseLeasesRequest,
        LeaseTimeToLiveRequest, PutRequest, RequestOp, TxnRequest, request_op::Request,
    },
    mvccpb::KeyValue,
};
use etcd_rpc::COPIES_REQUEST;
use tokio::{sync::mpsc, time::timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status};
use types::limits::{KEY_BYTES_MAX, VALUE_BYTES_MAX};

use crate::{
    copies::{Copies, ListStore, hash_of},
    etcd_client::{Etcd, failed},
};

/// Largest number of changes in one transaction, below the limits of etcd and of Quorate.
const OPS_MAX: usize = 100;
/// Largest number of key and value bytes in a transaction with more than one change.
const BYTES_MAX: usize = 1024 * 1024;
/// Longest interval between two rounds of keep-alives: the source may have new leases.
const KEEP_ALIVE_EVERY_MAX: Duration = Duration::from_secs(2);
/// Number of keep-alives sent before the first response is read.
const KEEP_ALIVES_AT_ONCE: usize = 256;
/// Longest wait for the response to a keep-alive.
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(5);
/// Names of the two sides in messages.
pub const SOURCE: &str = "etcd";
pub const TARGET: &str = "the keyspace";

/// The keyspace migrated to, with the changes that wait for the next transaction.
pub struct Target {
    source: Etcd,
    etcd: Etcd,
    ops: Vec<RequestOp>,
    /// Keys of the waiting changes: a transaction can change each key once.
    keys: BTreeSet<Bytes>,
    /// Leases of the waiting changes.
    leases: BTreeSet<i64>,
    bytes: usize,
    /// Leases known to exist in the target.
    granted: BTreeSet<i64>,
    copies: Copies,
    /// Number of changes written.
    pub changes: u64,
}

impl Target {
    /// Creates the target. A lease is copied from `source` when the first key with that lease is written.
    pub fn new(source: Etcd, etcd: Etcd, copies: Copies) -> Target {
        Target {
            source,
            etcd,
            ops: Vec::new(),
            keys: BTreeSet::new(),
            leases: BTreeSet::new(),
            bytes: 0,
            granted: BTreeSet::new(),
            copies,
            changes: 0,
        }
    }

    /// Lists a value as a copy, and returns whether it is new in the list.
    pub fn note_copy(&mut self, kv: &KeyValue) -> bool {
        self.copies.add(&kv.key, hash_of(0, [&kv.value]))
    }

    /// Notes that the keyspace has this value, and no earlier copy of the key.
    pub fn note_written(&mut self, kv: &KeyValue) {
        self.copies.keep_only(&kv.key, hash_of(0, [&kv.value]));
    }

    /// Whether a key that the source lacks may be deleted.
    pub fn may_delete(&self, kv: &KeyValue) -> bool {
        self.copies.may_delete(&kv.key, hash_of(0, [&kv.value]))
    }

    /// Sets a key to the source's value and lease.
    ///
    /// # Errors
    /// If the waiting changes had to be written first and the target rejected them.
    pub async fn put(&mut self, kv: KeyValue) -> Result<(), Failure> {
        check_size(&kv)?;
        self.make_room(&kv.key, kv.key.len() + kv.value.len()).await?;
        self.note_copy(&kv);
        self.leases.extend(Some(kv.lease).filter(|lease| *lease != 0));
        let put = PutRequest { key: kv.key, value: kv.value, lease: kv.lease, ..PutRequest::default() };
        self.ops.push(RequestOp { request: Some(Request::RequestPut(put)) });
        Ok(())
    }

    /// Deletes a key.
    ///
    /// # Errors
    /// As for [`Target::put`].
    pub async fn delete(&mut self, key: Bytes) -> Result<(), Failure> {
        self.make_room(&key, key.len()).await?;
        let delete = DeleteRangeRequest { key, ..DeleteRangeRequest::default() };
        self.ops.push(RequestOp { request: Some(Request::RequestDeleteRange(delete)) });
        Ok(())
    }

    async fn make_room(&mut self, key: &Bytes, bytes: usize) -> Result<(), Failure> {
        if self.ops.len() >= OPS_MAX || self.bytes + bytes > BYTES_MAX || self.keys.contains(key) {
            self.flush().await?;
        }
        self.bytes += bytes;
        self.keys.insert(key.clone());
        Ok(())
    }

    /// Writes the waiting changes in one transaction.
    ///
    /// # Errors
    /// If the target rejects the transaction; then none of its changes is applied.
    pub async fn flush(&mut self) -> Result<(), Failure> {
        self.copies.save(&mut self.etcd).await?;
        if self.ops.is_empty() {
            return Ok(());
        }
        self.keys.clear();
        self.bytes = 0;
        let (ops, leases) = (std::mem::take(&mut self.ops), std::mem::take(&mut self.leases));
        self.grant(&leases).await?;
        self.changes += ops.len() as u64;
        let txn = TxnRequest { success: ops, ..TxnRequest::default() };
        let mut answer = self.etcd.kv().txn(txn.clone()).await;
        if answer.as_ref().is_err_and(|refused| refused.code() == Code::NotFound) {
            // A lease known to exist has expired since.
            self.granted.clear();
            self.grant(&leases).await?;
            answer = self.etcd.kv().txn(txn.clone()).await;
        }
        answer.map_err(|refused| {
            failed(TARGET, &refused)
                .next("correct the cause, then run the command again with --resume to continue")
        })?;
        for op in txn.success {
            if let Some(Request::RequestDeleteRange(deleted)) = op.request {
                self.copies.remove(&deleted.key);
            }
        }
        self.copies.save(&mut self.etcd).await
    }

    /// Grants all leases of the source, including those without keys.
    ///
    /// # Errors
    /// If a side does not answer or rejects a request.
    pub async fn grant_all(&mut self) -> Result<(), Failure> {
        let (wanted, existing) =
            (leases_of(&self.source, SOURCE).await?, leases_of(&self.etcd, TARGET).await?);
        self.granted = &wanted & &existing;
        self.grant(&wanted).await
    }

    /// Grants the missing ones of these leases, with the IDs and times to live that they have in the source.
    async fn grant(&mut self, leases: &BTreeSet<i64>) -> Result<(), Failure> {
        let missing: Vec<i64> = leases.difference(&self.granted).copied().collect();
        for id in missing {
            let taken = take_over(&self.source, &self.etcd, id).await;
            taken.map_err(|refused| failed("a lease could not be taken over", &refused))?;
            self.granted.insert(id);
        }
        Ok(())
    }

    /// Returns the number of leases copied.
    pub fn leases(&self) -> usize {
        self.granted.len()
    }
}

impl ListStore for Etcd {
    async fn ask_list(&mut self, verb: &str, argument: &[u8]) -> Result<Result<Bytes, String>, Failure> {
        let value = [COPIES_REQUEST, verb.as_bytes(), b" ", argument].concat().into();
        let lasting =
            [Code::InvalidArgument, Code::PermissionDenied, Code::FailedPrecondition, Code::Unimplemented];
        match self.kv().put(PutRequest { value, ..PutRequest::default() }).await {
            Ok(response) => Ok(Ok(response.into_inner().prev_kv.unwrap_or_default().value)),
            Err(refused) if lasting.contains(&refused.code()) => Ok(Err(refused.message().to_owned())),
            Err(refused) => Err(failed(TARGET, &refused).next("run the command again with --resume")),
        }
    }
}

async fn leases_of(side: &Etcd, name: &str) -> Result<BTreeSet<i64>, Failure> {
    let listed =
        side.lease().lease_leases(LeaseLeasesRequest {}).await.map_err(|refused| failed(name, &refused))?;
    Ok(listed.into_inner().leases.iter().map(|lease| lease.id).collect())
}

/// Rejects a key or value that is too large for the keyspace. The message names the key; the rejection of a whole
/// transaction would only give the position of the change.
fn check_size(kv: &KeyValue) -> Result<(), Failure> {
    const SHOWN: usize = 80;
    let shown = readable(&kv.key[..kv.key.len().min(SHOWN)]);
    let (what, bytes, limit) = match (kv.key.len(), kv.value.len()) {
        (key, _) if key > KEY_BYTES_MAX => ("has", key, KEY_BYTES_MAX),
        (_, value) if value > VALUE_BYTES_MAX => ("has a value of", value, VALUE_BYTES_MAX),
        _ => return Ok(()),
    };
    let more = if kv.key.len() > SHOWN { "…" } else { "" };
    Err(Failure::error(format!("key {shown}{more} of {SOURCE} {what} {bytes} bytes; the limit is {limit}"))
        .next("shorten or delete it there, then run it again with --resume"))
}

/// Keeps alive the target's leases that the source still has. With `all`, it also grants leases that the target
/// lacks, since their owners are about to move to the target. Returns the time until the next round.
///
/// # Errors
/// If a side does not answer.
pub async fn keep_alive(source: &Etcd, target: &Etcd, all: bool) -> Result<Duration, Status> {
    let listed = source.lease().lease_leases(LeaseLeasesRequest {}).await?.into_inner().leases;
    let mut shortest = KEEP_ALIVE_EVERY_MAX;
    for some in listed.chunks(KEEP_ALIVES_AT_ONCE) {
        let (sender, requests) = mpsc::channel(KEEP_ALIVES_AT_ONCE);
        for lease in some {
            // The channel has room for all messages of a chunk.
            let _ = sender.try_send(LeaseKeepAliveRequest { id: lease.id });
        }
        drop(sender);
        let mut answers = target.lease().lease_keep_alive(ReceiverStream::new(requests)).await?.into_inner();
        for lease in some {
            let answer = timeout(KEEP_ALIVE_TIMEOUT, answers.message()).await;
            let answer =
                answer.map_err(|_| Status::deadline_exceeded("a lease was not kept alive in time"))??;
            let seconds = match answer.map(|answer| answer.ttl) {
                Some(ttl @ 1..) => ttl,
                _ if all => take_over(source, target, lease.id).await?,
                _ => continue,
            };
            shortest = shortest.min(Duration::from_secs(seconds.cast_unsigned()) / 3);
        }
    }
    Ok(shortest)
}

/// Grants a lease with the ID and time to live that it has in the source. Returns the time to live in seconds.
async fn take_over(source: &Etcd, target: &Etcd, id: i64) -> Result<i64, Status> {
    let found = source.lease().lease_time_to_live(LeaseTimeToLiveRequest { id, keys: false }).await;
    let granted = match found {
        Ok(found) => found.into_inner().granted_ttl,
        Err(refused) if refused.code() == Code::NotFound => 0,
        Err(refused) => return Err(refused),
    };
    // A lease that has expired in the source gets one second: then the target removes its keys too.
    let ttl = granted.max(1);
    match target.lease().lease_grant(LeaseGrantRequest { id, ttl }).await {
        Err(refused) if refused.code() != Code::FailedPrecondition => Err(refused),
        // The lease was granted now or earlier.
        _ => Ok(ttl),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_oversized_key_or_value_is_named() {
        let kv = |key: &str, key_bytes: usize, value_bytes: usize| KeyValue {
            key: format!("{key}{}", "x".repeat(key_bytes)).into(),
            value: vec![0; value_bytes].into(),
            ..KeyValue::default()
        };
        assert!(check_size(&kv("jobs/17/", KEY_BYTES_MAX - 8, VALUE_BYTES_MAX)).is_ok());
        let refused = [kv("jobs/17/", KEY_BYTES_MAX, 0), kv("jobs/17/", 1, VALUE_BYTES_MAX + 1)];
        for refused in refused.map(|kv| check_size(&kv).expect_err("it is too long").message) {
            assert!(refused.starts_with("key jobs/17/x") && refused.len() < 200, "{refused}");
        }
    }
}
