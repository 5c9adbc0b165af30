//! Writes to the keyspace: many changes in one transaction. Each key is bound to the lease with the same number as
//! in etcd.

use std::{collections::BTreeSet, rc::Rc};

use bytes::Bytes;
use cli_support::{failure::Failure, output::readable};
use etcd::pb::{
    etcdserverpb::{DeleteRangeRequest, PutRequest, RequestOp, TxnRequest, request_op::Request},
    mvccpb::KeyValue,
};
use etcd_rpc::COPIES_REQUEST;
use tonic::Code;
use types::limits::{KEY_BYTES_MAX, LEASED_KEY_BYTES_MAX, VALUE_BYTES_MAX};

use super::{history::Evidence, leases::Leases, pages::detached, report::some_names, undo_script};
use crate::{
    copies::{Copies, ListStore, hash_of},
    etcd_client::{Etcd, failed},
    undo::UndoFiles,
};

/// Largest number of changes in one transaction, below the limits of etcd and of Quorate.
const OPS_MAX: usize = 100;
/// Largest number of key and value bytes in a transaction with more than one change.
pub const BYTES_MAX: usize = 1024 * 1024;
/// Names of the two sides in messages.
pub const SOURCE: &str = "etcd";
pub const TARGET: &str = "the keyspace";

/// The keyspace migrated to, with the changes that wait for the next transaction.
pub struct Target {
    pub leases: Rc<Leases>,
    etcd: Etcd,
    ops: Vec<RequestOp>,
    /// Keys of the waiting changes: a transaction can change each key once.
    keys: BTreeSet<Bytes>,
    /// Leases of the waiting changes.
    lease_ids: BTreeSet<i64>,
    bytes: usize,
    pub evidence: Evidence,
    pub undo: UndoFiles,
    /// Values that must be saved before the next transaction.
    old_values: Vec<KeyValue>,
    copies: Copies,
    /// Number of changes written.
    pub changes: u64,
}

impl Target {
    /// Creates the target. A lease is copied when the first key with that lease is written.
    pub fn new(
        leases: Rc<Leases>,
        etcd: Etcd,
        copies: Copies,
        evidence: Evidence,
        undo: UndoFiles,
    ) -> Target {
        Target {
            leases,
            etcd,
            ops: Vec::new(),
            keys: BTreeSet::new(),
            lease_ids: BTreeSet::new(),
            bytes: 0,
            evidence,
            undo,
            old_values: Vec::new(),
            copies,
            changes: 0,
        }
    }

    /// Like [`Target::note_copy`] for a key's newest state. Its revisions replace those from before an accepted rollback.
    pub fn note_original(&mut self, kv: &KeyValue) -> bool {
        self.copies.set_revisions(&kv.key, [kv.create_revision, kv.mod_revision]);
        self.note_copy(kv)
    }

    /// Lists a value as a copy, and returns whether it is new in the list.
    pub fn note_copy(&mut self, kv: &KeyValue) -> bool {
        if self.copies.revisions(&kv.key).is_none_or(|[_, modified]| modified < kv.mod_revision) {
            self.copies.set_revisions(&kv.key, [kv.create_revision, kv.mod_revision]);
        }
        self.evidence.note_write(kv);
        self.leases.note_used(kv.lease);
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

    /// Keeps a value that the next change deletes or replaces, if the source may have lost it.
    pub async fn preserve(&mut self, old: &KeyValue) -> Result<(), Failure> {
        if !self.evidence.is_in_doubt {
            return Ok(());
        }
        let bytes: usize = self.old_values.iter().chain([old]).map(|kv| kv.key.len() + kv.value.len()).sum();
        if self.old_values.len() >= OPS_MAX || bytes > BYTES_MAX {
            self.save_old_values().await?;
        }
        self.old_values.push(detached(old));
        Ok(())
    }

    async fn save_old_values(&mut self) -> Result<(), Failure> {
        let old = std::mem::take(&mut self.old_values);
        if !old.is_empty() {
            self.undo.save(&mut self.etcd, old.len() as u64, undo_script::values(old)).await?;
        }
        Ok(())
    }

    /// Sets a key to the source's value and lease.
    ///
    /// # Errors
    /// If the waiting changes had to be written first and the target rejected them.
    pub async fn put(&mut self, kv: KeyValue) -> Result<(), Failure> {
        check_size(&kv)?;
        self.make_room(&kv.key, kv.key.len() + kv.value.len()).await?;
        self.note_copy(&kv);
        self.lease_ids.extend(Some(kv.lease).filter(|lease| *lease != 0));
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
        self.save_old_values().await?;
        self.copies.save(&mut self.etcd).await?;
        if self.ops.is_empty() {
            return Ok(());
        }
        let keys = std::mem::take(&mut self.keys);
        self.bytes = 0;
        let (ops, leases) = (std::mem::take(&mut self.ops), std::mem::take(&mut self.lease_ids));
        self.leases.grant(&leases).await?;
        self.changes += ops.len() as u64;
        let txn = TxnRequest { success: ops, ..TxnRequest::default() };
        let write = async |etcd: &Etcd| match &txn.success[..] {
            // The largest put does not fit into a transaction.
            [RequestOp { request: Some(Request::RequestPut(put)) }] => {
                etcd.kv().put(put.clone()).await.map(drop)
            }
            _ => etcd.kv().txn(txn.clone()).await.map(drop),
        };
        let mut answer = self.etcd.call(&write).await;
        if answer.as_ref().is_err_and(|refused| refused.code() == Code::NotFound) {
            // A lease known to exist has expired since.
            self.leases.forget(&leases);
            self.leases.grant(&leases).await?;
            answer = self.etcd.call(&write).await;
        }
        if let Err(refused) = answer {
            return Err(failed(&format!("{TARGET}, from key {} on", some_names(keys.first())), &refused));
        }
        for op in txn.success {
            if let Some(Request::RequestDeleteRange(deleted)) = op.request {
                self.copies.remove(&deleted.key);
            }
        }
        self.copies.save(&mut self.etcd).await
    }
}

impl ListStore for Etcd {
    async fn ask_list(&mut self, verb: &str, argument: &[u8]) -> Result<Result<Bytes, String>, Failure> {
        let value = [COPIES_REQUEST, verb.as_bytes(), b" ", argument].concat().into();
        let lasting =
            [Code::InvalidArgument, Code::PermissionDenied, Code::FailedPrecondition, Code::Unimplemented];
        let put = PutRequest { value, ..PutRequest::default() };
        match self.call(async |etcd| etcd.kv().put(put.clone()).await).await {
            Ok(response) => Ok(Ok(response.into_inner().prev_kv.unwrap_or_default().value)),
            Err(refused) if lasting.contains(&refused.code()) => Ok(Err(refused.message().to_owned())),
            Err(refused) => Err(failed(TARGET, &refused).next("run the command again with --resume")),
        }
    }
}

/// Rejects a key or value that is too large for the keyspace. The message names the key; the rejection of a whole
/// transaction would only give the position of the change.
fn check_size(kv: &KeyValue) -> Result<(), Failure> {
    const SHOWN: usize = 80;
    let shown = readable(&kv.key[..kv.key.len().min(SHOWN)]);
    let (what, bytes, limit) = match (kv.key.len(), kv.value.len()) {
        (key, _) if key > KEY_BYTES_MAX => ("has", key, KEY_BYTES_MAX),
        (key, _) if kv.lease != 0 && key > LEASED_KEY_BYTES_MAX => {
            ("has a lease and", key, LEASED_KEY_BYTES_MAX)
        }
        (_, value) if value > VALUE_BYTES_MAX => ("has a value of", value, VALUE_BYTES_MAX),
        _ => return Ok(()),
    };
    let more = if kv.key.len() > SHOWN { "…" } else { "" };
    Err(Failure::error(format!("key {shown}{more} of {SOURCE} {what} {bytes} bytes; the limit is {limit}"))
        .next("shorten or delete it there, then run it again with --resume"))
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
