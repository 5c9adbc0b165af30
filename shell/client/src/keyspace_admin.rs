//! Calls that administer one keyspace: its contract, history, replicas and backups.

use std::time::Duration;

use bytes::Bytes;
use http::{HeaderValue, Method, header};
use hyper::body::Incoming;
use serde::Serialize;

use crate::{
    Keyspace, ReadCall, WriteCall, answers,
    api::{
        backup::SectionRestored,
        conflicts::Conflicts,
        keys::{Compacted, Compaction},
        keyspaces::{KeyspaceAltered, KeyspaceCreated, KeyspaceDeleted, KeyspaceDetails},
        replicas::RebuildStarted,
    },
    outgoing::{Class, Outgoing},
    wire::{AttemptError, Endpoint, TIMEOUT_HEADER},
};

/// Time in which a node must write the checkpoint from which a backup is read, in milliseconds.
const CHECKPOINT_MS: u64 = 60_000;
/// Time for the node's response after that.
const RESPONSE_MAX: Duration = Duration::from_secs(5);

impl Keyspace {
    /// Reads the keyspace's contract, with an explanation of the faults that it survives.
    pub fn describe(&self) -> ReadCall<KeyspaceDetails> {
        ReadCall::new(self.client.clone(), self.of_contract(Class::Read, Method::GET), answers::json)
    }

    /// Creates the keyspace with a [`Contract`](crate::api::keyspaces::Contract), or with anything else that serializes
    /// to such an object. The call succeeds if the keyspace exists with an equal contract. With a
    /// [condition](WriteCall::only_if), it replaces the contract of the existing keyspace.
    pub fn put_contract(&self, contract: &impl Serialize) -> WriteCall<KeyspaceCreated> {
        self.client.administer(self.of_contract(Class::Write, Method::PUT).json(contract))
    }

    /// Changes the fields of the contract that `changes` has as a JSON object. A null unsets its field.
    pub fn alter(&self, changes: &impl Serialize) -> WriteCall<KeyspaceAltered> {
        self.client.administer(self.of_contract(Class::Write, Method::PATCH).json(changes))
    }

    /// Deletes the keyspace with all its data.
    pub fn delete_keyspace(&self) -> WriteCall<KeyspaceDeleted> {
        self.client.administer(self.of_contract(Class::Write, Method::DELETE))
    }

    /// Discards the history before a revision. A keyspace with several shards needs the `shard`.
    pub fn compact(&self, revision: u64, shard: Option<u32>) -> WriteCall<Compacted> {
        self.post("compact", &Compaction { revision, shard }, answers::json).repeatable()
    }

    /// Reads a page of the superseded writes of a leaderless keyspace. `after` is the previous page's `next`.
    pub fn conflicts(&self, after: Option<&str>) -> ReadCall<Conflicts> {
        after.into_iter().fold(self.query("conflicts", None), |call, after| call.parameter("cursor", after))
    }

    /// Makes the responding node replace its replica with the state of the other nodes. Send it with a client of that
    /// node alone, or with [`response_of`](WriteCall::response_of).
    pub fn rebuild(&self) -> WriteCall<RebuildStarted> {
        self.client.administer(self.unkeyed(Class::Write, Method::POST, "rebuild")).repeatable()
    }

    /// Begins to read one shard from one node, as sections of a backup file.
    ///
    /// # Errors
    /// The failure of the single attempt.
    pub async fn back_up(&self, endpoint: &Endpoint, shard: u32) -> Result<Incoming, AttemptError> {
        let path = format!("{}/backup?shard={shard}", self.path());
        let wait = Duration::from_millis(CHECKPOINT_MS) + RESPONSE_MAX;
        self.client.transport().open(endpoint, &path, &[(TIMEOUT_HEADER, CHECKPOINT_MS.into())], wait).await
    }

    /// Restores one section of a backup file into a shard. `backup` is the backup's ID in hexadecimal digits. With
    /// `replace`, the section replaces existing users of the etcd API, and ends another backup's unfinished restore.
    pub fn restore(
        &self,
        backup: &str,
        shard: u32,
        replace: bool,
        section: Bytes,
    ) -> WriteCall<SectionRestored> {
        let outgoing = Outgoing { body: section, ..self.unkeyed(Class::Write, Method::POST, "restore") };
        self.client
            .administer(outgoing)
            .header(header::CONTENT_TYPE, HeaderValue::from_static("application/octet-stream"))
            .parameter("backup", backup)
            .parameter("shard", shard.to_string())
            .parameter("replace", replace.to_string())
            .repeatable()
    }

    /// A request for the keyspace itself, which takes neither an idempotency key nor a fence.
    pub(crate) fn of_contract(&self, class: Class, method: Method) -> Outgoing {
        Outgoing::new(self.name(), class, method, self.path())
    }

    /// A request for a route that takes no idempotency key.
    pub(crate) fn unkeyed(&self, class: Class, method: Method, what: &str) -> Outgoing {
        Outgoing { idempotency_key: None, ..self.outgoing(class, method, what) }
    }
}
