//! OpenAPI description of leases, locks and elections.

use serde_json::{Value, json};
use types::{
    lease::LEASE_ID_MAX,
    limits::{LEASE_TTL_MS_MAX, LEASE_TTL_MS_MIN, LOCK_QUEUE_COUNT_MAX, RANGE_ITEMS_MAX},
};

use super::parameters::{
    ACK, DEADLINE, FENCE, IDEMPOTENCY_KEY, KEYSPACE, Parameter, READ, SESSION, SHARD, lease_schema,
};
use super::responses;
use super::schemas::{boolean, list, number, object, optional, reference, text};
use super::with;

const LEASE: Parameter = Parameter {
    name: "lease",
    place: "path",
    description: "ID of the lease, in hexadecimal.",
    schema: lease_schema,
};

const OF_LEASE: Parameter = Parameter {
    name: "lease",
    place: "query",
    description: "ID of the lease that the client uses to hold the lock or to wait for the lock.",
    schema: lease_schema,
};

const TOKEN: Parameter = Parameter {
    name: "token",
    place: "query",
    description: "The client's fencing token, as the lock's holder or as a waiter. The request is applied \
        only if the token matches.",
    schema: some_number,
};

const AFTER: Parameter = Parameter {
    name: "after",
    place: "query",
    description: "To get the next page, send the value of `next` from the previous page.",
    schema: lease_schema,
};

const MOST: Parameter = Parameter {
    name: "limit",
    place: "query",
    description: "Maximum number of leases.",
    schema: || json!({"type": "integer", "minimum": 1, "maximum": RANGE_ITEMS_MAX, "default": RANGE_ITEMS_MAX}),
};

const NAME: Parameter = Parameter {
    name: "name",
    place: "path",
    description: "Name of the lock or election: 1 to 1024 bytes, percent-encoded. A `/` does not need to be \
        encoded. In a keyspace with several shards, the name must contain a hash tag in braces, such as \
        `{order-17}` in `{order-17}/lock`. The tag selects the shard.",
    schema: || json!({"type": "string", "minLength": 1, "example": "job"}),
};

const KNOWN_TOKEN: Parameter = Parameter {
    name: "known_token",
    place: "query",
    description: "Fencing token of the last leader that the client saw, or 0 if the client saw no leader. \
        Send this parameter together with `known_mod_revision`. The request then waits until the leader or \
        the leader's value changes.",
    schema: some_number,
};

const KNOWN_REVISION: Parameter = Parameter {
    name: "known_mod_revision",
    place: "query",
    description: "The `mod_revision` of the last leader that the client saw, or 0 if the client saw no \
        leader. Send this parameter together with `known_token`.",
    schema: some_number,
};

fn some_number() -> Value {
    json!({"type": "integer", "minimum": 0, "maximum": i64::MAX})
}

fn body(schema: &str) -> Value {
    json!({"required": true, "content": {"application/json": {"schema": reference(schema)}}})
}

const READ_PROBLEMS: [&str; 7] = ["400", "404", "405", "429", "500", "503", "504"];
const WRITE_PROBLEMS: [&str; 10] = ["400", "404", "405", "412", "422", "429", "500", "503", "504", "507"];

fn write_problems(more: &[&'static str]) -> Vec<&'static str> {
    [&WRITE_PROBLEMS, more].concat()
}

/// All paths, with their methods.
pub(super) fn paths() -> [(&'static str, Value); 5] {
    [
        ("/v1/keyspaces/{keyspace}/leases", leases()),
        ("/v1/keyspaces/{keyspace}/leases/{lease}", lease()),
        ("/v1/keyspaces/{keyspace}/leases/{lease}/keepalive", keep_alive()),
        ("/v1/keyspaces/{keyspace}/locks/{name}", lock()),
        ("/v1/keyspaces/{keyspace}/elections/{name}", election()),
    ]
}

fn leases() -> Value {
    json!({
        "parameters": [KEYSPACE.get()],
        "get": {
            "operationId": "listLeases",
            "summary": "List the leases of a shard, sorted by ID",
            "parameters": [SHARD.get(), AFTER.get(), MOST.get(), READ.get(), SESSION.get(), DEADLINE.get()],
            "responses": with(json!({"200": responses::answer("A page of leases.", "Leases")}), &READ_PROBLEMS),
        },
        "post": {
            "operationId": "grantLease",
            "summary": "Grant a lease. When the lease ends, the keys that are bound to it are deleted",
            "parameters": [ACK.get(), SESSION.get(), FENCE.get(), IDEMPOTENCY_KEY.get(), DEADLINE.get()],
            "requestBody": body("LeaseGrant"),
            "responses": with(
                json!({"201": responses::answer("The lease was granted. The client should measure the \
                    lease's time to live from the moment when it sent the request.", "LeaseGranted")}),
                &write_problems(&["408", "409", "413"]),
            ),
        },
    })
}

fn lease() -> Value {
    json!({
        "parameters": [KEYSPACE.get(), LEASE.get()],
        "get": {
            "operationId": "getLease",
            "summary": "Show a lease, its remaining time and its keys",
            "parameters": [SESSION.get(), DEADLINE.get()],
            "responses": with(json!({"200": responses::answer("The lease.", "Lease")}), &READ_PROBLEMS),
        },
        "delete": {
            "operationId": "revokeLease",
            "summary": "Revoke a lease, and delete all its keys atomically, in a single revision",
            "parameters": [ACK.get(), SESSION.get(), FENCE.get(), IDEMPOTENCY_KEY.get(), DEADLINE.get()],
            "responses": with(json!({"200": responses::answer("The lease was revoked.", "LeaseRevoked")}), &WRITE_PROBLEMS),
        },
    })
}

fn keep_alive() -> Value {
    json!({
        "parameters": [KEYSPACE.get(), LEASE.get()],
        "post": {
            "operationId": "keepLeaseAlive",
            "summary": "Renew a lease for its full time to live. The renewal is not written to the Raft log",
            "parameters": [SESSION.get(), DEADLINE.get()],
            "responses": with(
                json!({"200": responses::answer("The lease stays valid for at least `remaining_ms`, \
                    measured from the moment when the client sent the request.", "LeaseKept")}),
                &READ_PROBLEMS,
            ),
        },
    })
}

fn release(id: &str, summary: &str) -> Value {
    let required = |parameter: &Parameter| {
        let mut parameter = parameter.get();
        parameter["required"] = json!(true);
        parameter
    };
    json!({
        "operationId": id,
        "summary": summary,
        "parameters": [
            required(&OF_LEASE), TOKEN.get(), ACK.get(), SESSION.get(), FENCE.get(), IDEMPOTENCY_KEY.get(),
            DEADLINE.get(),
        ],
        "responses": with(
            json!({"200": responses::answer("The client with this lease is no longer the lock's holder, and \
                is no longer in the queue.", "LockReleased")}),
            &WRITE_PROBLEMS,
        ),
    })
}

fn acquire(id: &str, summary: &str) -> Value {
    json!({
        "operationId": id,
        "summary": summary,
        "parameters": [ACK.get(), SESSION.get(), FENCE.get(), DEADLINE.get()],
        "requestBody": body("LockAcquire"),
        "responses": with(
            json!({"200": responses::answer("The client holds the lock, or leads the election.", "LockHeld")}),
            &write_problems(&["408", "409", "413"]),
        ),
    })
}

fn lock() -> Value {
    json!({
        "parameters": [KEYSPACE.get(), NAME.get()],
        "post": acquire("acquireLock", "Acquire a lock: wait in a queue until the lock is granted, or until the deadline"),
        "get": {
            "operationId": "getLock",
            "summary": "Show a lock's holder and the number of waiting clients",
            "parameters": [READ.get(), SESSION.get(), DEADLINE.get()],
            "responses": with(json!({"200": responses::answer("The lock.", "Lock")}), &READ_PROBLEMS),
        },
        "delete": release("releaseLock", "Release a lock, or leave its queue"),
    })
}

fn election() -> Value {
    json!({
        "parameters": [KEYSPACE.get(), NAME.get()],
        "post": acquire("campaign", "Become a candidate in the election. The request waits in a queue until \
            this candidate becomes the leader, or until the deadline passes"),
        "put": {
            "operationId": "proclaim",
            "summary": "Set the value that a candidate publishes in the election. The candidate can be the \
                leader, or can still be waiting in the queue",
            "parameters": [ACK.get(), SESSION.get(), FENCE.get(), IDEMPOTENCY_KEY.get(), DEADLINE.get()],
            "requestBody": body("Proclaim"),
            "responses": with(
                json!({"200": responses::answer("The value is set.", "Proclaimed")}),
                &write_problems(&["408", "413"]),
            ),
        },
        "get": {
            "operationId": "observeElection",
            "summary": "Show the election's leader, or wait until the leader or the leader's value changes",
            "parameters": [KNOWN_TOKEN.get(), KNOWN_REVISION.get(), READ.get(), SESSION.get(), DEADLINE.get()],
            "responses": with(
                json!({"200": responses::answer("The leader.", "Lock")}),
                &[&READ_PROBLEMS[..], &["422"]].concat(),
            ),
        },
        "delete": release("resign", "Resign as the election's leader, or leave the queue of candidates"),
    })
}

fn value_fields() -> [(&'static str, Value); 2] {
    let base64 = json!({"type": "string", "contentEncoding": "base64", "pattern": "^([A-Za-z0-9+/]{4})*$"});
    [("value", text()), ("value_base64", base64)]
}

/// The schema with exactly one of the two forms of a value.
fn one_value(mut schema: Value) -> Value {
    schema["not"] = json!({"required": ["value", "value_base64"]});
    schema
}

fn ttl() -> Value {
    json!({"type": "integer", "minimum": LEASE_TTL_MS_MIN, "maximum": LEASE_TTL_MS_MAX, "example": 10_000})
}

/// All named schemas.
pub(super) fn schemas() -> Vec<(&'static str, Value)> {
    let receipt = || ("receipt", reference("Receipt"));
    let mut chosen = lease_schema();
    chosen["maxLength"] = json!(LEASE_ID_MAX.ilog2() / 4 + 1);
    let fields = [("lease", lease_schema()), ("ttl_ms", ttl()), ("keep_place", boolean())];
    let acquire = [&fields[..], &value_fields()[..]].concat();
    let mut acquire = one_value(optional(object(&[]), &acquire));
    acquire["oneOf"] = json!([{"required": ["lease"]}, {"required": ["ttl_ms"]}]);
    let holder = object(&[
        ("lease", lease_schema()),
        ("token", number()),
        ("mod_revision", number()),
        ("value_base64", text()),
    ]);
    let waiters = json!({"type": "integer", "minimum": 0, "maximum": LOCK_QUEUE_COUNT_MAX});
    let key = object(&[("key", text()), ("key_base64", text())]);
    let granted = [("id", lease_schema()), ("ttl_ms", number())];
    let kept = [&granted[..], &[("remaining_ms", number())]].concat();
    let listed = object(&[&granted[..], &[("keys", number())]].concat());
    let next = json!({"anyOf": [lease_schema(), {"type": "null"}]});
    vec![
        ("LeaseGrant", optional(object(&[("ttl_ms", ttl())]), &[("id", chosen), ("beside", text())])),
        ("LeaseGranted", object(&[&granted[..], &[receipt()]].concat())),
        ("LeaseKept", object(&[&kept[..], &[receipt()]].concat())),
        ("Lease", object(&[&kept[..], &[("keys", list(key)), receipt()]].concat())),
        ("Leases", object(&[("leases", list(listed)), ("next", next), receipt()])),
        ("LeaseRevoked", object(&[("id", lease_schema()), ("keys", number()), receipt()])),
        ("LockAcquire", acquire),
        (
            "LockHeld",
            object(&[
                ("name", text()),
                ("lease", lease_schema()),
                ("token", number()),
                ("fence", text()),
                receipt(),
            ]),
        ),
        (
            "Lock",
            object(&[
                ("name", text()),
                ("holder", json!({"anyOf": [holder, {"type": "null"}]})),
                ("waiters", waiters),
                receipt(),
            ]),
        ),
        ("LockReleased", object(&[("name", text()), ("released", boolean()), receipt()])),
        (
            "Proclaim",
            one_value(optional(
                object(&[("lease", lease_schema()), ("token", some_number())]),
                &value_fields(),
            )),
        ),
        (
            "Proclaimed",
            object(&[("name", text()), ("token", number()), ("mod_revision", number()), receipt()]),
        ),
    ]
}
