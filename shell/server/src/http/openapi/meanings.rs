//! Descriptions of the fields of named schemas. They are in one place because many bodies share fields.

use serde_json::{Value, json};

/// Descriptions by `field`, or by `Schema.field` if a field has another meaning in that schema.
const MEANINGS: &[(&str, &str)] = &[
    // Keys and values.
    ("key", "The key, percent-encoded."),
    ("key_base64", "The key's bytes."),
    ("value", "The value."),
    ("value_base64", "The value's bytes."),
    ("value_bytes", "Length of the value."),
    ("revision", "Revision of the change."),
    ("create_revision", "Revision at which the key was created."),
    ("mod_revision", "Revision of the key's last change."),
    ("version", "Number of the key's changes since it was created."),
    ("existed", "Whether the key existed before."),
    ("receipt", "What the response guarantees."),
    ("Receipt.stream", "Position of appended, read or polled records; only in the body of a response."),
    ("items", "The items of the page."),
    ("next", "Where the next page starts, or null."),
    ("AcceptedAnswer.revision", "Null: the write is not committed yet."),
    ("Compaction.revision", "Last revision to remove."),
    ("Compaction.shard", "Shard of the keyspace; default: 0."),
    ("oldest_revision", "Oldest revision that can be watched."),
    ("Conflict.value_base64", "The first 1,024 bytes of the value."),
    ("value_xxh3_128", "XXH3 hash of the whole value."),
    ("part", "The field or member, or null."),
    ("rule", "Why the other write is read."),
    ("by", "Time and node of the winning write."),
    ("wall_ms", "Time of the write, in milliseconds since 1970."),
    ("Conflict.node", "Node that accepted the write; null if it is not known."),
    ("dropped", "Number of earlier writes for which the list has no space."),
    // Transactions and typed values.
    ("compares", "Conditions that select the branch."),
    ("then", "Operations if all compares hold."),
    ("else", "Operations otherwise."),
    ("succeeded", "Whether all compares held."),
    ("responses", "A response to each operation of the selected branch."),
    ("operations", "Operations, in their order."),
    ("OperatedAnswer.answers", "A response to each operation."),
    ("kind", "Type of the value."),
    ("ValueAnswer.value", "The whole value, or the requested field."),
    ("context", "Identifies the siblings that were read, for the write that replaces them."),
    ("present", "Whether the member exists."),
    ("score", "The member's score."),
    ("rank", "The member's rank; 0 is the lowest score."),
    ("ValueAnswer.members", "The members of the page."),
    ("scores", "The members of the page with their scores."),
    ("total", "Number of members, or of scores within the bounds."),
    ("expires_ms", "When the key is deleted, in milliseconds since 1970, or null."),
    // Batches and pipelines.
    ("requests", "The requests."),
    ("BatchAnswer.answers", "A response to each request."),
    ("calls_saved", "Number of requests that this one saved."),
    ("BatchPart.status", "HTTP status."),
    ("headers", "HTTP headers."),
    ("json", "The body, if it is JSON."),
    ("text", "The body, if it is text."),
    ("base64", "The body, if it is neither."),
    ("get", "The keys to read first."),
    ("follow", "The steps after that."),
    ("steps", "The keys that each step read."),
    ("PipelineAnswer.next", "The document that continues the pipeline, or null."),
    // Leases, locks, elections.
    ("id", "ID of the lease."),
    ("ttl_ms", "Time to live."),
    ("remaining_ms", "Time that the lease has left."),
    ("Lease.keys", "Keys that are bound to the lease."),
    ("LeaseRevoked.keys", "Number of deleted keys."),
    ("beside", "A key in whose shard the lease is created."),
    ("leases", "The leases of the page."),
    ("lease", "ID of the lease."),
    ("LockAcquire.ttl_ms", "Grant a new lease with this time to live."),
    ("keep_place", "Keep the place in the queue if the deadline passes."),
    ("name", "Name of the lock or election."),
    ("holder", "The holder or leader, or null."),
    ("waiters", "Number of waiting clients."),
    ("token", "Fencing token."),
    ("fence", "Value for the header `Quorate-Fence`."),
    ("released", "Whether the lease held the lock, or waited for it."),
    // Keyspaces and contracts.
    ("keyspaces", "All keyspaces."),
    ("Keyspace.name", "Name of the keyspace."),
    ("Keyspace.version", "Version of the contract."),
    ("contract", "The contract."),
    ("changes", "Changed fields, as `field: before -> now`."),
    ("created", "Whether the keyspace was created by this request."),
    ("explanation", "What the contract means when something fails."),
    ("replication", "How changes are ordered."),
    ("on_partition", "Which sides of a partition serve requests."),
    ("replicas", "Number of nodes that hold the keyspace."),
    ("ack", "When a write is acknowledged."),
    ("read", "Consistency of reads."),
    ("lease_reads", "Whether a leader with a lease answers strong reads alone."),
    ("values", "Type of the values."),
    ("shards", "Number of shards."),
    ("quota_bytes", "Maximum size of all keys and values, or null."),
    ("requests_per_s", "Requests per second that each node accepts, or null."),
    ("idempotency_ttl_s", "Time for which idempotency keys are remembered."),
    ("history_ttl_s", "Time for which the history is kept."),
    ("degrade_after_ms", "Time without a majority until the keyspace degrades."),
    ("reconcile", "What happens to provisional writes."),
    ("at_least", "Minimum of the counters, or null."),
    ("majority", "Number of replicas that form a majority."),
    ("failures_survived", "Number of replicas that may fail."),
    ("failures_survived_with_one_slow", "Number of replicas that may fail while another replica is slow."),
    ("one_failure", "What happens when one node fails."),
    ("two_failures", "What happens when two nodes fail."),
    ("partition", "What happens during a partition."),
    ("slow_node", "What happens when a node is slow."),
    ("notes", "Further facts."),
    // Problems and receipts.
    ("type", "Path of the error code's page."),
    ("title", "The error code in words."),
    ("Problem.status", "HTTP status."),
    ("detail", "What failed."),
    ("code", "Error code."),
    ("applied", "Whether the operation was applied."),
    ("retry_safe", "Whether the same request can be repeated without harm."),
    ("next_step", "What to do next."),
    ("current_revision", "The key's revision."),
    ("retry_after_ms", "Time to wait before a retry."),
    ("requested", "The requested guarantee."),
    ("delivered", "The delivered guarantee."),
    ("session", "What the session has seen."),
    ("hlc", "Time by the node's hybrid logical clock."),
    ("degraded", "Set while the replica serves without a majority."),
    ("Receipt.revision", "Revision that the response reflects."),
    ("staleness_ms", "Upper bound of the data's age; null if unknown."),
    ("acks", "Replica counts: required, acknowledged, total, and with the write on disk."),
    ("served_by", "Node that decided the response."),
    ("attempts", "Number of attempts inside the cluster."),
    ("deduplicated", "Whether this is the stored response to an earlier request."),
    ("read_lease", "The lease by which the leader answered alone."),
    ("hint", "How the client could send fewer requests."),
    ("siblings", "Number of concurrent values."),
    ("Receipt.shards", "Number of shards that the response combines."),
    // Provisional writes.
    ("provisional", "Set if the write is provisional."),
    ("Group.provisional", "Degradation and provisional writes."),
    ("Receipt.pending", "Provisional writes of the session that have no outcome yet."),
    ("difference", "The write's entry in the list of differences."),
    ("current", "After a failed undo: the key's current version, or null."),
    ("amount", "Amount that left the reservation."),
    // Nodes and groups.
    ("node", "Number of the node."),
    ("nodes", "All members."),
    ("members", "All members."),
    ("group", "Number of the Raft group."),
    ("keyspace", "Name of the keyspace."),
    ("shard", "Shard of the keyspace."),
    ("role", "Role of the node."),
    ("term", "Raft term."),
    ("leader", "The leader that this node knows, or null."),
    ("commit_index", "Highest index known to be committed."),
    ("applied_index", "Highest index applied by this node."),
    ("last_index", "Last index in this node's log."),
    ("first_index", "First index that this node has in memory."),
    ("Group.revision", "The keyspace's revision on this node."),
    ("Hash.revision", "The keyspace's revision on this node."),
    ("state_hash", "Hash of the whole state."),
    ("Group.keys", "Number of live keys."),
    ("bytes", "Bytes of live keys and values."),
    ("compared", "Last comparison of the replicas' states, or null."),
    ("differs_at_index", "Index at which this replica was found to differ from the majority, or null."),
    ("rebuilding", "Whether a snapshot is going to replace this replica."),
    ("Group.replicas", "Progress of each replica; only on the leader."),
    ("verified", "Result of `verify=true`."),
    ("expected_hash", "Hash that was stored with the checkpoint."),
    ("computed_hash", "Hash of the data that was read."),
    ("matches", "Whether the hashes are equal; null if the checkpoint is empty."),
    ("matched_index", "Highest index up to which the replica's log is known to match."),
    ("lag_entries", "Entries that the replica lacks."),
    ("lag_ms", "Time for which the replica has lacked its oldest missing entry."),
    ("Replica.state", "How the leader sends entries to the replica."),
    ("recent_active", "Whether the replica answered within the last election timeout."),
    ("silent_ms", "Time since the last message from the node; null if there was none."),
    ("phi", "How unusual this silence is; 3 means one silence in a thousand."),
    ("suspected", "Whether the node seems to have failed."),
    ("log_sync_us", "Typical time of a log sync on the node."),
    ("sync_us", "Typical time of a log sync."),
    ("hand_overs", "Leaderships that this node began to transfer because its log is slow."),
    ("last_hand_over_ms", "Time since the last such leadership transfer, or null."),
    ("peer", "Address for other nodes."),
    ("http", "Address of the HTTP API."),
    ("zone", "Zone of the node."),
    ("state", "State of the node."),
    ("reason", "Why the node is refused, or null."),
    ("disk", "ID of the node's data directory."),
    ("starts", "Number of starts on this disk."),
    ("release", "Release that the node runs."),
    ("new_disk", "The node continues on an empty disk."),
    // The status of a node.
    ("Status.version", "Release that the node runs."),
    ("pid", "Process ID."),
    ("cluster", "ID of the cluster."),
    ("uptime_ms", "Time since the start."),
    ("ready", "Whether the node serves every keyspace."),
    ("healthy", "Whether the node is ready, and has disk space for puts."),
    ("pending_requests", "Number of waiting client requests."),
    ("disk_has_space", "Whether disk space permits puts."),
    ("Status.disk", "Disk space."),
    ("reasons", "Why the node is not ready."),
    ("warnings", "Problems that an operator should know of."),
    ("hlc_refused", "Timestamps that were ignored because they were too far ahead."),
    ("timing", "Timing settings."),
    ("peers", "This node's failure-detector view of the other nodes."),
    ("log", "Speed of this node's log."),
    ("groups", "Groups with a leader."),
    ("leaderless", "Replicas of leaderless keyspaces."),
    ("paxos", "Replicas of Paxos keyspaces."),
    ("alive", "Always true."),
    // Upgrades, the ledger, disk space, lost writes, backups.
    ("cluster_version", "The cluster's version."),
    ("newest_version", "Newest cluster version that this node supports."),
    ("MemberRelease.newest_version", "Newest cluster version that the member supports."),
    ("held", "Whether automatic finalization is suspended."),
    ("finalizes_in_s", "Time until the upgrade finalizes automatically, or null."),
    ("clients", "Clients with their reads."),
    ("clients_max", "Number of clients that the ledger can hold."),
    ("forgotten", "Number of clients that were removed from the ledger."),
    ("before_bytes", "Length of the file before."),
    ("after_bytes", "Length of the file after."),
    ("acknowledged", "Number of removed items."),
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
