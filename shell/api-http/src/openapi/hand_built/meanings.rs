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
    ("version", "Number of changes to the key. The key's creation counts as the first change."),
    ("existed", "Whether the key existed before the request."),
    ("receipt", "The consistency and durability guarantees that apply to this response."),
    (
        "Receipt.stream",
        "Position in the stream of the records that the request appended, read or polled. This field \
         appears only in the response body, not in the `Quorate-Receipt` header.",
    ),
    ("items", "The items of the page."),
    ("next", "Position at which the next page starts; null on the last page."),
    ("AcceptedAnswer.revision", "Always null, because the write is not committed yet."),
    ("Compaction.revision", "Last revision to remove."),
    ("Compaction.shard", "Shard of the keyspace; default: 0."),
    ("oldest_revision", "Oldest revision that can be watched."),
    ("Conflict.value_base64", "The first 1,024 bytes of the superseded value, in base64."),
    ("value_xxh3_128", "XXH3 hash of the whole value."),
    (
        "part",
        "The map field or member that the write changed, percent-encoded. Null means that the write \
        set the whole value.",
    ),
    ("rule", "The rule that chose the winning write: the later timestamp wins."),
    ("by", "Time of the write that won the conflict, and the node that accepted that write."),
    ("wall_ms", "Time of the write, in milliseconds since 1970."),
    ("Conflict.node", "Node that accepted the write; null if it is not known."),
    ("dropped", "Number of older entries that were evicted from this list because the list was full."),
    // Transactions and typed values.
    ("compares", "Conditions that decide whether `then` or `else` is applied."),
    ("then", "Operations to apply if all conditions in `compares` are true."),
    ("else", "Operations to apply if any condition in `compares` is false."),
    ("succeeded", "Whether all conditions in `compares` were true."),
    ("responses", "A response to each operation in the branch that was applied (`then` or `else`)."),
    ("operations", "The operations, in the order in which they are applied."),
    ("OperatedAnswer.answers", "A response to each operation."),
    ("kind", "Type of the value."),
    ("ValueAnswer.value", "The whole value, or the requested field."),
    (
        "context",
        "Token that identifies the siblings (concurrent values) that this read returned. To replace \
        these siblings, send the token with a write.",
    ),
    ("present", "Whether the member exists."),
    ("score", "The member's score; null if the member has none."),
    (
        "rank",
        "The member's rank in the sorted set; null if the member has no score. The member with the \
        lowest score has rank 0.",
    ),
    ("ValueAnswer.members", "The members of the page."),
    ("scores", "The members of the page with their scores."),
    (
        "total",
        "Number of members in the set. With `part=scores`, only members whose score is between `min` \
        and `max` are counted.",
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
        "The steps that follow the first read. Each step extracts key names from the values that the \
        previous step read. The step then reads the keys with these names.",
    ),
    ("steps", "The keys that each step read."),
    (
        "PipelineAnswer.next",
        "If the pipeline stopped early, send this value as the body of a new request to continue. The field \
         is null if the pipeline finished.",
    ),
    // Leases, locks, elections.
    ("id", "ID of the lease."),
    ("ttl_ms", "The lease's time to live, in milliseconds."),
    ("remaining_ms", "Time until the lease expires, in milliseconds."),
    ("Lease.keys", "Keys that are bound to the lease."),
    ("LeaseRevoked.keys", "Number of deleted keys."),
    (
        "beside",
        "A key that selects the lease's shard. The lease is created in the shard that this key \
        belongs to. Only keys in the same shard can be bound to the lease.",
    ),
    ("leases", "The leases of the page."),
    ("lease", "ID of the lease."),
    (
        "LockAcquire.ttl_ms",
        "Grant a new lease with this time to live, in milliseconds. Send either `ttl_ms` or `lease`.",
    ),
    (
        "keep_place",
        "Whether the client keeps its place in the queue when the request's deadline passes. The client can \
         then continue to wait by repeating the request with the same lease.",
    ),
    ("name", "Name of the lock or election."),
    ("holder", "The client that holds the lock or leads the election; null if there is none."),
    ("waiters", "Number of waiting clients."),
    ("token", "Fencing token of the lock holder or candidate."),
    (
        "fence",
        "Send this value in the header `Quorate-Fence` to make a write conditional on holding the lock.",
    ),
    ("released", "Whether the client with this lease was the lock's holder or a waiter before this request."),
    // Keyspaces and contracts.
    ("keyspaces", "All keyspaces."),
    ("Keyspace.name", "Name of the keyspace."),
    ("Keyspace.version", "Version of the contract."),
    ("contract", "The keyspace's contract: its replication, consistency and durability settings."),
    ("changes", "The contract fields that changed, each in the format `field: old value -> new value`."),
    ("created", "Whether the keyspace was created by this request."),
    ("explanation", "Describes how the keyspace behaves under failures, given its contract."),
    ("replication", "The replication protocol."),
    (
        "on_partition",
        "Behaviour of a node that cannot reach a majority. With `reject`, the node rejects requests. With \
         `accept`, the node keeps accepting requests. With `degrade`, the node serves stale reads, and \
         accepts provisional writes that the leader may refuse later.",
    ),
    ("replicas", "Number of nodes that hold a replica of the keyspace. Null means all nodes."),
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
        "Whether a leader that holds a read lease serves strong reads and keep-alives without contacting a majority.",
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
        "Time for which a node must be cut off from a majority before it degrades, in milliseconds. A \
         degraded node serves stale reads and accepts provisional writes. This setting applies only with \
         `on_partition = degrade`.",
    ),
    (
        "reconcile",
        "Rule that resolves conflicts between provisional writes and the committed data. A \
        provisional write is a write that a node accepted without a majority.",
    ),
    (
        "at_least",
        "Minimum value of every counter in the keyspace. An operation that would take a counter \
        below this minimum is rejected. Null means no minimum.",
    ),
    ("Explanation.replicas", "Number of nodes that hold a replica of the keyspace."),
    ("majority", "Number of replicas that form a majority."),
    ("failures_survived", "Number of replicas that can fail without the keyspace losing its majority."),
    (
        "failures_survived_with_one_slow",
        "Number of replica failures that the keyspace tolerates if one replica is already slow. The \
         remaining replicas must form a majority without the slow replica.",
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
        "Revision of the key's last change, or 0 if the key does not exist. The field is present only with \
         the error code `CONFLICT`.",
    ),
    ("retry_after_ms", "Time to wait before a retry, in milliseconds."),
    ("requested", "The consistency guarantee that the request asked for."),
    ("delivered", "The consistency guarantee that the response provides."),
    (
        "session",
        "Session token, which records which writes the client's session has seen. Send the token in \
        the `Quorate-Session` header of the next request.",
    ),
    ("hlc", "Timestamp from the node's hybrid logical clock."),
    (
        "degraded",
        "If the replica is degraded (serving requests without a majority), this field says since \
        when and why. Otherwise the field is null.",
    ),
    (
        "Receipt.revision",
        "Revision that the response reflects. The field is null if there is no single revision, for example \
         if the response combines several shards or acknowledges a provisional write.",
    ),
    ("staleness_ms", "Upper bound of the data's staleness, in milliseconds; null if it is unknown."),
    (
        "acks",
        "Replica counts for this request. `of` is the total number of replicas. `required` is the \
        number of acknowledgements that the request needed, and `got` is the number that it received. \
        `durable` is the number of replicas that have the write on disk.",
    ),
    ("served_by", "Node that served the request, as opposed to a node that only forwarded it."),
    (
        "attempts",
        "Number of attempts that the cluster made to serve the request; 1 if the first attempt \
        succeeded.",
    ),
    (
        "deduplicated",
        "Whether this is the stored response to an earlier request with the same idempotency key.",
    ),
    (
        "read_lease",
        "The leader's read lease. The field is present only if the lease let the leader serve this strong \
         read without contacting other nodes.",
    ),
    ("hint", "Advice on how to send fewer requests; present only if the client sends redundant requests."),
    (
        "siblings",
        "Number of concurrent values that the key has. The field is present only if the contract \
        has `values = siblings`.",
    ),
    ("Receipt.shards", "Number of shards whose data is combined in the response."),
    // Provisional writes.
    (
        "provisional",
        "Identifies the provisional write. A provisional write is a write that a node accepted without a \
         majority. The leader later reconciles the write with the committed data.",
    ),
    (
        "Group.provisional",
        "State of the replica's provisional writes (writes accepted without a majority). The field also \
         shows whether the replica currently serves requests without a majority.",
    ),
    (
        "Receipt.pending",
        "Number of provisional writes (writes accepted without a majority) that the session has seen, but \
         that this response does not reflect. These writes are missing because this replica does not know \
         their outcome yet.",
    ),
    (
        "difference",
        "The provisional write's entry in the list of differences, if the write is listed. That list \
         contains the provisional writes that met a conflict or were refused.",
    ),
    (
        "current",
        "The key's current revision and value; null if the key does not exist. The field is present \
        only if a request to undo a provisional write's reconciliation failed.",
    ),
    ("amount", "Amount of the reservation that was spent, or that was released back to the counter."),
    ("KeyVersion.revision", "Revision at which the key got this value."),
    // Nodes and groups.
    ("node", "Number of the node."),
    ("nodes", "All members of the cluster."),
    ("members", "All members of the cluster."),
    ("group", "Number of the Raft group."),
    ("keyspace", "Name of the keyspace."),
    ("shard", "Shard of the keyspace."),
    ("role", "The node's Raft role."),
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
    (
        "rebuilding",
        "Whether this replica is due to be rebuilt. A rebuild replaces the replica's state with a snapshot \
         from the leader.",
    ),
    ("Group.replicas", "Replication progress of each replica; empty unless this node is the leader."),
    (
        "verified",
        "Result of verifying the replica's checkpoint on disk. The field is present only if the \
        request has `verify=true`.",
    ),
    ("expected_hash", "Hash that was stored with the checkpoint."),
    ("computed_hash", "Hash of the data that was read."),
    ("matches", "Whether the hashes are equal; null if the checkpoint is empty."),
    ("matched_index", "Highest index up to which the replica's log is known to match the leader's log."),
    ("lag_entries", "Number of log entries by which the replica lags."),
    (
        "lag_ms",
        "Time for which the replica has been waiting for the oldest log entry that it lacks, in \
        milliseconds.",
    ),
    (
        "Replica.state",
        "The leader's mode for this replica: probing for the last matching entry, replicating entries, or \
         sending a snapshot.",
    ),
    ("recent_active", "Whether the replica answered within the last election timeout."),
    (
        "silent_ms",
        "Time since the last message from the node, in milliseconds; null if no message has \
        arrived yet.",
    ),
    (
        "phi",
        "Suspicion level from the phi accrual failure detector. The level rises while no message \
        arrives from the node. A level of 3 means that only one in a thousand gaps between messages is \
        expected to last this long. The field is null until enough messages have arrived.",
    ),
    ("suspected", "Whether the failure detector suspects that the node has failed."),
    (
        "log_sync_us",
        "Typical time that the peer takes to sync its log to disk, in microseconds. The field is null if \
         the peer has recently written too little to measure this time.",
    ),
    (
        "sync_us",
        "Typical time to sync the log to disk, in microseconds. The field is null if the node has \
        recently written too little to measure this time.",
    ),
    (
        "hand_overs",
        "Number of times that this node started a leadership transfer because its log was slow to sync.",
    ),
    (
        "last_hand_over_ms",
        "Time since this node last started a leadership transfer because of a slow log, in milliseconds; \
         null if there was no such transfer.",
    ),
    ("peer", "Address at which other nodes reach this member; null if the address is not known."),
    ("http", "Address of the HTTP API."),
    ("zone", "Zone of the node; null if none is configured."),
    (
        "state",
        "State of the node. An `active` node participates in the cluster. A `waiting` node is new, \
        and waits for the other members. A `refused` node is excluded from the cluster, and the field \
        `reason` says why. A `down` node is not connected.",
    ),
    ("reason", "Reason why the node does not participate in the cluster; null if no reason is known."),
    ("disk", "ID of the node's data directory."),
    ("starts", "Number of times that the node has started on this disk; null if it is unknown."),
    ("release", "Release that the node runs."),
    ("new_disk", "Confirms that the node's empty data directory replaces the lost disk."),
    // The status of a node.
    ("Status.version", "Release that the node runs."),
    ("Status.role", "The node's Raft role in the keyspace named `default`."),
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
        "Number of timestamps that this node ignored because they were too far ahead of its own clock. The \
         count covers timestamps from peers and from clients' session tokens.",
    ),
    ("timing", "Timing settings."),
    ("peers", "The other nodes, as this node's failure detector sees them."),
    (
        "log",
        "Time that this node takes to sync its log to disk. The field also counts the leadership \
        transfers that the node started because of slow syncs.",
    ),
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
        "Seconds until the upgrade is finalized automatically. The field is null if no upgrade is pending, \
         or if automatic finalization is suspended. It is also null while any member reports an older \
         version than this node supports.",
    ),
    (
        "clients",
        "Statistics for each recent client, including counts of its repeated reads and chained \
        reads. A repeated read gets the same result as a recent read of the same key. A chained read \
        fetches a key that the previous response referred to.",
    ),
    ("clients_max", "Maximum number of clients for which the node keeps statistics."),
    (
        "forgotten",
        "Number of clients whose statistics were evicted because the node had reached \
        `clients_max`.",
    ),
    ("before_bytes", "Length of the state file before defragmentation, in bytes."),
    ("after_bytes", "Length of the state file after defragmentation, in bytes."),
    ("acknowledged", "Number of items that were removed from the list."),
    ("records", "Number of restored records."),
    (
        "skipped",
        "Keys that were not restored because their values exceed a limit. Each entry names the key \
        and the limit.",
    ),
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
