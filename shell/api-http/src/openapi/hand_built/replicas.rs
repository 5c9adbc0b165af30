//! OpenAPI description of replicas.

use serde_json::{Value, json};

use super::schemas::{boolean, hash, list, nullable, number, object, text};

/// Schemas of bodies about replicas only.
pub(super) fn schemas() -> [(&'static str, Value); 1] {
    [("Rebuilding", object(&[("node", number()), ("keyspace", text())]))]
}

/// The last comparison of a group's replicas.
pub(super) fn compared() -> Value {
    let compared = object(&[
        ("index", number()),
        ("age_ms", number()),
        ("nodes", list(number())),
        ("differing", list(number())),
        ("majority", boolean()),
    ]);
    json!({"anyOf": [compared, {"type": "null"}]})
}

/// Replica of a leaderless keyspace.
pub(super) fn leaderless() -> Value {
    let peer = object(&[
        ("node", number()),
        ("silent_ms", nullable("integer")),
        ("lacks_changes", number()),
        ("ahead_changes", number()),
    ]);
    object(&[
        ("group", number()),
        ("keyspace", text()),
        ("shard", number()),
        ("state_hash", hash()),
        ("keys", number()),
        ("siblings", number()),
        ("bytes", number()),
        ("changes", number()),
        ("seen", json!({"type": "object", "additionalProperties": number()})),
        ("behind_changes", number()),
        ("converging_ms", nullable("integer")),
        ("converged_in_ms", nullable("integer")),
        ("peers", list(peer)),
    ])
}

/// Replica of a Paxos keyspace.
pub(super) fn paxos() -> Value {
    object(&[
        ("group", number()),
        ("keyspace", text()),
        ("shard", number()),
        ("state_hash", hash()),
        ("keys", number()),
        ("bytes", number()),
        ("last_index", number()),
        ("majority", boolean()),
    ])
}
