//! Responses of endpoints, for tests.

use quorate::wire::{AttemptError, Endpoint};
use serde_json::{Value, json};

use super::{StatusReport, StatusResult};
use crate::{
    args::{DEV_HTTP_PORT, dev_endpoint},
    client::CallError,
};

/// The endpoints of `quorate dev` with this number of nodes.
pub fn endpoints(count: u16) -> Vec<Endpoint> {
    (0..count).map(|node| dev_endpoint(DEV_HTTP_PORT + node)).collect()
}

/// An endpoint that does not respond.
pub fn silent() -> StatusResult {
    Err(CallError::of_read_at(&dev_endpoint(1), AttemptError::TimedOut))
}

/// The status of a healthy node of the first release, with these fields replaced. It knows the address of node 2.
pub fn report(fields: Value) -> StatusResult {
    let timing =
        json!({ "tick_ms": 10, "heartbeat_ticks": 5, "election_ticks": 30, "no_quorum_after_ms": 2_500 });
    let base = json!({
        "node": 0, "pid": 1, "version": "0.1.0", "cluster": "", "uptime_ms": 0, "http": "", "ready": true,
        "healthy": true, "pending_requests": 0, "disk_has_space": true, "hlc": "", "hlc_refused": 0, "timing": timing,
        "members": [{ "node": 2, "http": "127.0.0.1:7402" }], "peers": [], "log": { "hand_overs": 0 },
        "groups": [], "leaderless": [], "paxos": [],
    });
    let json = merged(base, fields);
    Ok(StatusReport { status: serde_json::from_value(json.clone()).expect("a status"), json })
}

/// A Raft group of the keyspace `default`, with these fields replaced.
pub fn group(fields: Value) -> Value {
    let base = json!({
        "group": 1, "keyspace": "default", "shard": 0, "role": "follower", "term": 1, "commit_index": 0,
        "applied_index": 0, "last_index": 0, "first_index": 0, "revision": 0, "state_hash": "", "keys": 0, "bytes": 0,
        "replicas": [],
    });
    merged(base, fields)
}

fn merged(mut base: Value, fields: Value) -> Value {
    base.as_object_mut().expect("an object").extend(fields.as_object().expect("an object").clone());
    base
}
