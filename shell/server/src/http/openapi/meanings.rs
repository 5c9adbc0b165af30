//! Descriptions of the fields of named schemas. They are in one place because many bodies share fields.

use serde_json::{Value, json};

/// Descriptions by `field`, or by `Schema.field` if a field has another meaning in that schema.
const MEANINGS: &[(&str, &str)] = &[
    // Keys and values.
    ("key", "The key, percent-encoded."),
    ("key_base64", "The key's bytes, in base64."),
    ("value", "The value."),
    ("value_base64", "The value's bytes, in base64."),
    ("value_bytes", "Length of the value, in bytes."),
    ("revision", "Revision of the keyspace after the change."),
    ("create_revision", "Revision at which the key was created."),
    ("mod_revision", "Revision of the key's last change."),
    ("version", "Number of changes to the key, counting its creation as 1."),
    ("existed", "Whether the key existed before the request."),
    ("receipt", "The guarantees that this response was served with."),
    ("Receipt.stream", "Position of appended, read or polled records; only in the body of a response."),
    ("items", "The items of the page."),
    ("next", "Position at which the next page starts; null on the last page."),
    ("AcceptedAnswer.revision", "Always null, because the write is not committed yet."),
    ("Compaction.revision", "Last revision to remove."),
    ("Compaction.shard", "Shard of the keyspace; default: 0."),
    ("oldest_revision", "Oldest revision that can be watched."),
    ("Conflict.value_base64", "The first 1,024 bytes of the superseded value, in base64."),
    ("value_xxh3_128", "XXH3 hash of the whole value."),
    ("part", "The field or member that the write set, percent-encoded; null if it set the whole value."),
    ("rule", "The rule that chose the winning write: the later timestamp wins."),
    ("by", "Time and node of the winning write."),
    ("wall_ms", "Time of the write, in milliseconds since 1970."),
    ("Conflict.node", "Node that accepted the write; null if it is not known."),
    ("dropped", "Number of earlier writes that were evicted because the list was full."),
    // Transactions and typed values.
    ("compares", "Conditions that decide whether `then` or `else` is applied."),
    ("then", "Operations to apply if all compares hold."),
    ("else", "Operations to apply if any compare fails."),
    ("succeeded", "Whether all compares held."),
    ("responses", "A response to each operation of the selected branch."),
    ("operations", "The operations, in the order in which they are applied."),
    ("OperatedAnswer.answers", "A response to each operation."),
    ("kind", "Type of the value."),
    ("ValueAnswer.value", "The whole value, or the requested field."),
    (
        "context",
        "Identifies the siblings (concurrent values) that were read. Send it with a write to replace them.",
    ),
    ("present", "Whether the member exists."),
    ("score", "The member's score; null if the member has none."),
    ("rank", "The member's rank, from 0 for the lowest score; null if the member has no score."),
    ("ValueAnswer.members", "The members of the page."),
    ("scores", "The members of the page with their scores."),
    (
        "total",
        "Number of members in the set. With `part=scores`, only members between `min` and `max` count.",
    ),
    ("expires_ms", "Time at which the key expires, in milliseconds since 1970; null if it does not expire."),
    // Batches and pipelines.
    ("requests", "The requests."),
    ("BatchAnswer.answers", "A response to each request."),
    ("calls_saved", "Number of HTTP requests saved, compared with sending each operation separately."),
    ("BatchPart.status", "HTTP status."),
    ("headers", "HTTP headers."),
    ("json", "The body, if it is JSON."),
    ("text", "The body, if it is text."),
    ("base64", "The body in base64, if it is neither JSON nor text."),
    ("get", "The keys to read first."),
    (
        "follow",
        "The subsequent steps. Each step finds key names in the values that the previous step read, and \
         reads those keys.",
    ),
    ("steps", "The keys that each step read."),
    (
        "PipelineAnswer.next",
        "Request body that continues a pipeline that stopped early; null if the pipeline finished.",
    ),
    // Leases, locks, elections.
    ("id", "ID of the lease."),
    ("ttl_ms", "The lease's time to live, in milliseconds."),
    ("remaining_ms", "Time until the lease expires, in milliseconds."),
    ("Lease.keys", "Keys that are bound to the lease."),
    ("LeaseRevoked.keys", "Number of deleted keys."),
    ("beside", "A key. The lease is created in this key's shard, and can bind only keys of that shard."),
    ("leases", "The leases of the page."),
    ("lease", "ID of the lease."),
    (
        "LockAcquire.ttl_ms",
        "Grant a new lease with this time to live, in milliseconds. Send either `ttl_ms` or `lease`.",
    ),
    (
        "keep_place",
        "Whether the client stays in the queue after the deadline, so that it can continue waiting with the \
         same lease.",
    ),
    ("name", "Name of the lock or election."),
    ("holder", "The client that holds the lock or leads the election; null if there is none."),
    ("waiters", "Number of waiting clients."),
    ("token", "Fencing token of the lock holder or candidate."),
    (
        "fence",
        "Send this value in the header `Quorate-Fence` to make a write conditional on holding the lock.",
    ),
    ("released", "Whether the lease was holding the lock or waiting for it before this request."),
    // Keyspaces and contracts.
    ("keyspaces", "All keyspaces."),
    ("Keyspace.name", "Name of the keyspace."),
    ("Keyspace.version", "Version of the contract."),
    ("contract", "The keyspace's contract: its replication, consistency and durability settings."),
    ("changes", "Changed fields, as `field: before -> now`."),
    ("created", "Whether the keyspace was created by this request."),
    ("explanation", "Describes how the keyspace behaves under failures, given its contract."),
    ("replication", "The replication protocol."),
    (
        "on_partition",
        "Behaviour of nodes that cannot reach a majority: they reject requests, accept them, or degrade to \
         stale reads and provisional writes.",
    ),
    ("replicas", "Number of nodes that hold a replica of the keyspace. In a contract, null means all nodes."),
    (
        "ack",
        "Default acknowledgement level: the replicas that must have a write before the client gets a \
         response.",
    ),
    (
        "read",
        "Default consistency of reads: `strong`, `causal`, `eventual`, or a staleness bound such as \
         `bounded(5s)`.",
    ),
    (
        "lease_reads",
        "Whether a leader that holds a read lease serves strong reads without contacting a majority.",
    ),
    ("values", "Type of the values."),
    ("shards", "Number of shards."),
    ("quota_bytes", "Maximum total size of keys and values, in bytes; null if there is no limit."),
    (
        "requests_per_s",
        "Maximum requests per second that each node accepts for the keyspace; null if there is no limit.",
    ),
    ("idempotency_ttl_s", "Retention time of idempotency keys, in seconds."),
    ("history_ttl_s", "Time for which old revisions can be watched and read, in seconds."),
    (
        "degrade_after_ms",
        "Time without a majority before the keyspace degrades, in milliseconds. It applies only with \
         `on_partition = degrade`.",
    ),
    (
        "reconcile",
        "Rule for reconciling provisional writes, which a node accepted without a majority, with the \
         committed data.",
    ),
    (
        "at_least",
        "Lower bound of every counter: an operation that would go below it is rejected. Null means no \
         bound.",
    ),
    ("majority", "Number of replicas that form a majority."),
    ("failures_survived", "Number of replicas that can fail while a majority remains."),
    (
        "failures_survived_with_one_slow",
        "Number of replicas that can fail while a majority remains that excludes one slow replica.",
    ),
    ("one_failure", "The keyspace's behaviour when one node fails."),
    ("two_failures", "The keyspace's behaviour when two nodes fail."),
    ("partition", "The keyspace's behaviour during a network partition."),
    ("slow_node", "The keyspace's behaviour when a node is slow."),
    ("notes", "Other consequences of the contract."),
    // Problems and receipts.
    ("type", "Path of the page on this server that explains the error code."),
    ("title", "Short summary of the error code."),
    ("Problem.status", "HTTP status."),
    ("detail", "Description of this particular failure."),
    ("code", "Error code."),
    ("applied", "Whether the operation was applied."),
    ("retry_safe", "Whether the same request can be repeated without harm."),
    ("next_step", "Advice on how to resolve the error."),
    (
        "current_revision",
        "With `CONFLICT`: the revision of the key's last change; 0 if the key does not exist.",
    ),
    ("retry_after_ms", "Time to wait before a retry, in milliseconds."),
    ("requested", "The consistency guarantee that the request asked for."),
    ("delivered", "The consistency guarantee that the response provides."),
    (
        "session",
        "Session token, which records what the session has seen. Send it as `Quorate-Session` with the next \
         request.",
    ),
    ("hlc", "Timestamp from the node's hybrid logical clock."),
    (
        "degraded",
        "Start and cause of the degradation while the replica serves requests without a majority; otherwise \
         null.",
    ),
    (
        "Receipt.revision",
        "Revision that the response reflects; null if there is no single revision, as for several shards or \
         a provisional write.",
    ),
    ("staleness_ms", "Upper bound of the data's staleness, in milliseconds; null if it is unknown."),
    (
        "acks",
        "Numbers of replicas: the total (`of`), those that had to acknowledge (`required`), those that did \
         (`got`), and those with the write on disk (`durable`).",
    ),
    ("served_by", "Node that served the request, as opposed to a node that only forwarded it."),
    ("attempts", "Number of attempts that the cluster made to serve the request; 1 if the first succeeded."),
    (
        "deduplicated",
        "Whether this is the stored response to an earlier request with the same idempotency key.",
    ),
    (
        "read_lease",
        "The leader's read lease, if the leader served this strong read without contacting other nodes.",
    ),
    ("hint", "Advice on how to send fewer requests; present only if the client sends redundant requests."),
    ("siblings", "Number of concurrent values of the key; only with `values = siblings`."),
    ("Receipt.shards", "Number of shards that the response combines."),
    // Provisional writes.
    (
        "provisional",
        "Identifies a provisional write: a write that a node accepted without a majority, to be reconciled \
         later.",
    ),
    ("Group.provisional", "Whether the replica is degraded, and the state of its provisional writes."),
    (
        "Receipt.pending",
        "Number of provisional writes that the session knows of, but that this replica has no outcome for. \
         The response does not reflect them.",
    ),
    ("difference", "The write's entry in the list of differences, if it has an entry."),
    ("current", "After a failed undo: the key's current revision and value; null if the key does not exist."),
    ("amount", "Amount that was spent or released from the reservation."),
    // Nodes and groups.
    ("node", "Number of the node."),
    ("nodes", "All members of the cluster."),
    ("members", "All members of the cluster."),
    ("group", "Number of the Raft group."),
    ("keyspace", "Name of the keyspace."),
    ("shard", "Shard of the keyspace."),
    ("role", "The node's Raft role. At the top level of a status, it is the role in the keyspace `default`."),
    ("term", "Raft term."),
    ("leader", "Number of the leader's node; null if this node knows no leader."),
    ("commit_index", "Highest log index known to be committed."),
    ("applied_index", "Highest log index applied by this node."),
    ("last_index", "Last index in this node's log."),
    ("first_index", "Lowest log index that this node has in memory."),
    ("Group.revision", "The keyspace's revision on this node."),
    ("Hash.revision", "The keyspace's revision on this node."),
    ("state_hash", "Hash of the replica's whole state."),
    ("Group.keys", "Number of live keys."),
    ("bytes", "Bytes of live keys and values."),
    (
        "compared",
        "Result of the last comparison of the replicas' state hashes; null before the first comparison.",
    ),
    (
        "differs_at_index",
        "Log index at which this replica was found to differ from the majority; null if no difference is \
         known.",
    ),
    ("rebuilding", "Whether a snapshot is going to replace this replica."),
    ("Group.replicas", "Replication progress of each replica; empty unless this node is the leader."),
    ("verified", "Result of the checkpoint's verification; present only with `verify=true`."),
    ("expected_hash", "Hash that was stored with the checkpoint."),
    ("computed_hash", "Hash of the data that was read."),
    ("matches", "Whether the hashes are equal; null if the checkpoint is empty."),
    ("matched_index", "Highest index up to which the replica's log is known to match."),
    ("lag_entries", "Number of log entries by which the replica lags."),
    ("lag_ms", "Time for which the replica has lacked its oldest missing entry, in milliseconds."),
    (
        "Replica.state",
        "The leader's mode for this replica: probing for the last matching entry, replicating entries, or \
         sending a snapshot.",
    ),
    ("recent_active", "Whether the replica answered within the last election timeout."),
    ("silent_ms", "Time since the last message from the node, in milliseconds; null if there was none."),
    (
        "phi",
        "Suspicion level of the node's silence: 3 means that one silence in a thousand lasts this long. It \
         is null until enough messages have arrived.",
    ),
    ("suspected", "Whether the failure detector suspects that the node has failed."),
    (
        "log_sync_us",
        "Typical duration of a log sync on that node, in microseconds; null if the node has written little \
         recently.",
    ),
    (
        "sync_us",
        "Typical duration of a log sync, in microseconds; null if the node has written little recently.",
    ),
    ("hand_overs", "Number of leadership transfers that this node began because its log was slow."),
    (
        "last_hand_over_ms",
        "Time since the last transfer counted in `hand_overs`, in milliseconds; null if there was none.",
    ),
    ("peer", "Address at which other nodes reach this member; null if none is known."),
    ("http", "Address of the HTTP API."),
    ("zone", "Zone of the node; null if none is configured."),
    (
        "state",
        "The node participates (`active`), is new and waits for the other members (`waiting`), is excluded \
         for `reason` (`refused`), or is not connected (`down`).",
    ),
    ("reason", "Reason why the node does not participate in the cluster; null if none is known."),
    ("disk", "ID of the node's data directory."),
    ("starts", "Number of times that the node has started on this disk; null if it is unknown."),
    ("release", "Release that the node runs."),
    ("new_disk", "Confirms that the node's empty data directory replaces the lost disk."),
    // The status of a node.
    ("Status.version", "Release that the node runs."),
    ("pid", "Process ID."),
    ("cluster", "ID of the cluster."),
    ("uptime_ms", "Time since the node started, in milliseconds."),
    ("ready", "Whether the node serves every keyspace."),
    ("healthy", "Whether the node is ready, and has disk space for puts."),
    ("pending_requests", "Number of client requests that are waiting for a response."),
    ("disk_has_space", "Whether the disk has enough free space to accept puts."),
    ("Status.disk", "Free and required disk space, and the size of the state file."),
    ("reasons", "Reasons why the node is not ready; empty if it is ready."),
    ("warnings", "Problems that do not stop the node from serving requests, such as a nearly full disk."),
    (
        "hlc_refused",
        "Number of timestamps from peers and sessions that were ignored because they were too far ahead of \
         this node's clock.",
    ),
    ("timing", "Timing settings."),
    ("peers", "The other nodes, as this node's failure detector sees them."),
    ("log", "Sync latency of this node's log, and the leadership transfers that slow syncs caused."),
    ("groups", "This node's Raft groups, including groups that currently have no leader."),
    ("leaderless", "Replicas of leaderless keyspaces."),
    ("paxos", "Replicas of Paxos keyspaces."),
    ("alive", "Always true."),
    // Upgrades, the ledger, disk space, lost writes, backups.
    ("cluster_version", "The cluster's version."),
    ("newest_version", "Newest cluster version that this node supports."),
    ("MemberRelease.newest_version", "Newest cluster version that the member supports."),
    ("held", "Whether automatic finalization of the upgrade is suspended."),
    (
        "finalizes_in_s",
        "Seconds until the upgrade is finalized automatically. It is null if no upgrade is pending, the \
         upgrade is held, or a member reports an older version.",
    ),
    ("clients", "Each recent client, with counts of its repeated and chained reads."),
    ("clients_max", "Maximum number of clients that the ledger tracks."),
    ("forgotten", "Number of clients that were evicted because the ledger was full."),
    ("before_bytes", "Length of the state file before defragmentation, in bytes."),
    ("after_bytes", "Length of the state file after defragmentation, in bytes."),
    ("acknowledged", "Number of items that were removed from the list."),
    ("records", "Number of restored records."),
    ("skipped", "Keys that were not restored, each with the limit that its value exceeds."),
];

/// Adds descriptions to the fields of every named schema that have none.
pub(super) fn describe(schemas: &mut Value) {
    for (schema, body) in schemas.as_object_mut().into_iter().flatten() {
        // All schemas whose names begin with `Keyspace` contain the fields of the schema `Keyspace`.
        let schema = if schema.starts_with("Keyspace") { "Keyspace" } else { schema };
        for (field, property) in body["properties"].as_object_mut().into_iter().flatten() {
            if let (None, Some(meaning)) = (property.get("description"), meaning(schema, field)) {
                property["description"] = json!(meaning);
            }
        }
    }
}

fn meaning(schema: &str, field: &str) -> Option<&'static str> {
    let find = |name: &str| MEANINGS.iter().find(|(known, _)| *known == name).map(|(_, meaning)| *meaning);
    find(&format!("{schema}.{field}")).or_else(|| find(field))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_field_of_a_body_is_described_once() {
        let document = super::super::document();
        let schemas = document["components"]["schemas"].as_object().unwrap();
        let mut used = std::collections::BTreeSet::new();
        for (schema, body) in schemas {
            for (field, property) in body["properties"].as_object().into_iter().flatten() {
                let meaning = property["description"].as_str();
                assert!(meaning.is_some(), "{schema}.{field} has no meaning in {}", file!());
                used.extend(meaning);
            }
        }
        let unused: Vec<_> = MEANINGS.iter().filter(|(_, meaning)| !used.contains(meaning)).collect();
        assert!(unused.is_empty(), "no body has these fields: {unused:?}");
        let names: std::collections::BTreeSet<_> = MEANINGS.iter().map(|(name, _)| name).collect();
        assert_eq!(names.len(), MEANINGS.len(), "a field is listed twice");
    }
}
