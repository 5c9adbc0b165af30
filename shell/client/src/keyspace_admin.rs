//! Calls that administer one keyspace: its contract, history and replicas. Backups also have calls for the
//! whole cluster.

use std::time::Duration;

use bytes::Bytes;
use http::{HeaderValue, Method, header};
use hyper::body::Incoming;
use serde::Serialize;

use crate::{
    Client, Keyspace, ReadCall, WriteCall, answers,
    api::{
        backup::{BackupCut, CutNeed, KeptCut, RestoreContents, RestorePlan, SectionRestored},
        conflicts::Conflicts,
        keys::{Compacted, Compaction},
        keyspaces::{ContractChecked, KeyspaceAltered, KeyspaceCreated, KeyspaceDeleted, KeyspaceDetails},
        replicas::RebuildStarted,
        rewind::{KeyDifferences, RevisionAtTime, RewindRequest, Rewound},
    },
    cluster::change,
    outgoing::{Class, Outgoing},
    wire::{AttemptError, Endpoint, TIMEOUT_HEADER},
};

/// Time in which a node must write the checkpoint from which a backup is read, in milliseconds.
const CHECKPOINT_MS: u64 = 60_000;
/// Time for the node's response after that.
const RESPONSE_MAX: Duration = Duration::from_secs(5);

/// Options for the backup of a shard.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BackupOptions {
    /// Whether the node sends its own copy, without asking a majority.
    pub is_eventual: bool,
    /// Digests of closed segments whose batches the node leaves out, 16 bytes each. The limit is
    /// [`KNOWN_SEGMENTS_MAX`](crate::api::backup::KNOWN_SEGMENTS_MAX) digests.
    pub known_segments: Bytes,
}

impl Client {
    /// Begins to read the state of the whole cluster from one node, as sections of a backup file. With `is_eventual`,
    /// the node sends its own copy.
    ///
    /// # Errors
    /// The failure of the single attempt.
    pub async fn back_up_cluster(
        &self,
        endpoint: &Endpoint,
        is_eventual: bool,
    ) -> Result<Incoming, AttemptError> {
        let path = if is_eventual { "/v1/backup?read=eventual" } else { "/v1/backup" };
        self.open_sections(endpoint, path, Bytes::new()).await
    }

    /// Asks whether a backup with these contents can be restored, and changes nothing. `backup` is the backup's ID in
    /// hexadecimal digits. With `replace`, the restore may replace existing data.
    pub fn check_restore(
        &self,
        backup: &str,
        replace: bool,
        contents: &RestoreContents,
    ) -> ReadCall<RestorePlan> {
        let outgoing = Outgoing::new("", Class::Read, Method::POST, "/v1/restore/check".to_owned());
        ReadCall::new(self.clone(), Outgoing { alone: true, ..outgoing.json(contents) }, answers::json)
            .parameter("backup", backup)
            .parameter("replace", replace.to_string())
    }

    /// Restores one section with state of the whole cluster. With `replace`, the section replaces existing users.
    pub fn restore_cluster(&self, replace: bool, section: Bytes) -> WriteCall<SectionRestored> {
        self.administer(Outgoing { body: section, ..change(Method::POST, "/v1/restore") })
            .header(header::CONTENT_TYPE, HeaderValue::from_static("application/octet-stream"))
            .parameter("replace", replace.to_string())
            .repeatable()
    }

    async fn open_sections(
        &self,
        endpoint: &Endpoint,
        path: &str,
        body: Bytes,
    ) -> Result<Incoming, AttemptError> {
        let headers = [(TIMEOUT_HEADER, CHECKPOINT_MS.into())];
        let wait = Duration::from_millis(CHECKPOINT_MS) + RESPONSE_MAX;
        self.transport()
            .open_with_body(endpoint, path, &headers, body, wait)
            .await
            .map_err(|failed| failed.error)
    }
}

impl Keyspace {
    /// Reads the keyspace's contract, with an explanation of the faults that it survives.
    pub fn describe(&self) -> ReadCall<KeyspaceDetails> {
        ReadCall::new(self.client.clone(), self.of_contract(Class::Read, Method::GET), answers::json)
    }

    /// Reads the leader of each shard of a Raft keyspace, as the responding node knows them.
    pub fn leaders(&self) -> ReadCall<crate::api::keyspaces::ShardLeaders> {
        self.query("leaders", None)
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

    /// Asks whether the keyspace could be created with this contract, and how it would behave under failures. A
    /// contradiction is a result, not an error.
    pub fn check_contract(&self, contract: &impl Serialize) -> ReadCall<ContractChecked> {
        let outgoing = Outgoing::new("", Class::Read, Method::POST, "/v1/contracts/check".to_owned());
        ReadCall::new(self.client.clone(), outgoing.json(contract), answers::json)
            .parameter("keyspace", self.name())
    }

    /// Like [`Keyspace::check_contract`], for the changes that [`Keyspace::alter`] takes.
    pub fn check_changes(&self, changes: &impl Serialize) -> ReadCall<ContractChecked> {
        self.check_contract(changes).parameter("alter", "true")
    }

    /// Deletes the keyspace with all its data, the grants on it, and the users and roles that it owns.
    pub fn delete_keyspace(&self) -> WriteCall<KeyspaceDeleted> {
        self.client.administer(self.of_contract(Class::Write, Method::DELETE))
    }

    /// Discards the history before a revision. A keyspace with several shards needs the `shard`.
    pub fn compact(&self, revision: u64, shard: Option<u32>) -> WriteCall<Compacted> {
        self.post("compact", &Compaction { revision, shard }, answers::json).repeatable()
    }

    /// Discards the history of all shards up to the position of a list.
    pub fn compact_to(&self, position: &str) -> WriteCall<Compacted> {
        let outgoing = self.outgoing(Class::Write, Method::POST, "compact");
        self.client.administer(outgoing).parameter("position", position).repeatable()
    }

    /// Finds a shard's revision at a time, in milliseconds since the Unix epoch.
    pub fn revision_at(&self, at_ms: u64, shard: u32) -> ReadCall<RevisionAtTime> {
        self.query("revision", None)
            .parameter("at_ms", at_ms.to_string())
            .parameter("shard", shard.to_string())
    }

    /// Reads a page of a shard's keys that differ between the revision `to` and the later revision `from`, which is the
    /// newest by default. `after` is the previous page's `next`.
    pub fn compare_revisions(
        &self,
        prefix: &[u8],
        shard: u32,
        to: u64,
        from: Option<u64>,
        after: Option<&str>,
    ) -> ReadCall<KeyDifferences> {
        let call = self.query("rewind", None).parameter("prefix", prefix);
        let call = call.parameter("shard", shard.to_string()).parameter("to", to.to_string());
        let call = from.into_iter().fold(call, |call, from| call.parameter("from", from.to_string()));
        after.into_iter().fold(call, |call, after| call.parameter("cursor", after))
    }

    /// Gives keys their values of an earlier revision, unless they have changed since another revision.
    pub fn rewind(&self, request: &RewindRequest) -> WriteCall<Rewound> {
        self.client.administer(self.unkeyed(Class::Write, Method::POST, "rewind").json(request)).repeatable()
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
    pub async fn back_up(
        &self,
        endpoint: &Endpoint,
        shard: u32,
        options: &BackupOptions,
    ) -> Result<Incoming, AttemptError> {
        self.client
            .open_sections(endpoint, &self.backup_path(shard, options), options.known_segments.clone())
            .await
    }

    fn backup_path(&self, shard: u32, options: &BackupOptions) -> String {
        // Nodes of release 0.7.0 send format 1 by default.
        let mut path = format!("{}/backup?shard={shard}&format=2", self.path());
        if options.is_eventual {
            path += "&read=eventual";
        }
        path
    }

    /// Asks whether the keyspace has had a transaction across shards, so that its backup needs a cut.
    pub fn needs_cut(&self) -> ReadCall<CutNeed> {
        self.query("cut", None)
    }

    /// Takes a cut for a backup. A node keeps its part for a minute after its last use.
    pub fn take_cut(&self) -> WriteCall<BackupCut> {
        self.client.administer(self.unkeyed(Class::Write, Method::POST, "cut")).repeatable()
    }

    /// Makes the responding node keep its part of a cut for another minute.
    pub fn keep_cut(&self, cut: u64) -> WriteCall<KeptCut> {
        self.client
            .administer(self.unkeyed(Class::Write, Method::PUT, "cut"))
            .parameter("cut", cut.to_string())
            .repeatable()
    }

    /// Makes the responding node drop its part of a cut.
    pub fn release_cut(&self, cut: u64) -> WriteCall<KeptCut> {
        self.client
            .administer(self.unkeyed(Class::Write, Method::DELETE, "cut"))
            .parameter("cut", cut.to_string())
            .repeatable()
    }

    /// Like [`Keyspace::back_up`], from the node that keeps the shard for a cut.
    ///
    /// # Errors
    /// The failure of the single attempt.
    pub async fn back_up_cut(
        &self,
        endpoint: &Endpoint,
        cut: &BackupCut,
        shard: u32,
        options: &BackupOptions,
    ) -> Result<Incoming, AttemptError> {
        let index = cut.shards.get(shard as usize).map_or(0, |copy| copy.index);
        let path = format!("{}&cut={}&index={index}", self.backup_path(shard, options), cut.cut);
        self.client.open_sections(endpoint, &path, options.known_segments.clone()).await
    }

    /// Begins to read one node's pending provisional writes of a shard, as sections of a backup file.
    ///
    /// # Errors
    /// The failure of the single attempt.
    pub async fn back_up_pending(&self, endpoint: &Endpoint, shard: u32) -> Result<Incoming, AttemptError> {
        let path = format!("{}/backup/pending?shard={shard}", self.path());
        self.client.open_sections(endpoint, &path, Bytes::new()).await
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
            // `quorate backup` reads shard 0 first. Release 0.7.0 would refuse a query parameter.
            .header(header::HeaderName::from_static("quorate-in-order"), HeaderValue::from_static("true"))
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
