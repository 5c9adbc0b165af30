//! OpenAPI description of the responses.

use serde_json::{Map, Value, json};

/// JSON response with a named schema.
pub(super) fn answer(description: &str, schema: &str) -> Value {
    let mut answer = json!({
        "description": description,
        "content": {"application/json": {"schema": {"$ref": format!("#/components/schemas/{schema}")}}},
    });
    let with_receipt =
        ["PutAnswer", "DeleteAnswer", "AcceptedAnswer", "Page", "TxnAnswer", "Compacted", "Conflicts"];
    let named = ["Keyspace", "Lost", "Lease", "Lock", "Proclaimed", "OperatedAnswer", "ValueAnswer"];
    if with_receipt.contains(&schema) || named.iter().any(|name| schema.starts_with(name)) {
        answer["headers"] = receipt_headers();
    }
    answer
}

/// Response with plain text of the given content type.
pub(super) fn text(description: &str, kind: &str) -> Value {
    json!({"description": description, "content": {kind: {"schema": {"type": "string"}}}})
}

/// Response with any JSON object.
pub(super) fn json_object(description: &str) -> Value {
    json!({"description": description, "content": {"application/json": {"schema": {"type": "object"}}}})
}

/// Response with a key's value.
pub(super) fn value() -> Value {
    json!({
        "description": "The value.",
        "headers": key_headers(),
        "content": {"application/octet-stream": {"schema": {"type": "string", "format": "binary"}}},
    })
}

/// Response about a key, without its value.
pub(super) fn value_head() -> Value {
    json!({"description": "The key exists.", "headers": key_headers()})
}

/// Response with a stream of server-sent events.
pub(super) fn events(description: &str) -> Value {
    json!({
        "description": description,
        "headers": {
            "Quorate-Receipt": {
                "description": "The receipt of the first event; absent if that event comes later than the response's head.",
                "required": false,
                "schema": {"type": "string"},
            },
        },
        "content": {"text/event-stream": {"schema": {}}},
    })
}

/// Response to a client that already has the current version.
pub(super) fn not_modified() -> Value {
    json!({"description": "The key has not changed: its revision matches the `If-None-Match` \
        header.", "headers": key_headers()})
}

/// Errors by status.
pub(super) fn problems(statuses: &[&str]) -> Map<String, Value> {
    statuses.iter().map(|status| ((*status).to_owned(), problem(status))).collect()
}

fn problem(status: &str) -> Value {
    let (codes, description) = match status {
        "400" => ("INVALID_ARGUMENT, UNSUPPORTED_VERSION", "The request is invalid, or exceeds a limit."),
        "401" => (
            "UNAUTHENTICATED",
            "The node requires the header `Authorization: Bearer TOKEN`, and the token is missing or unknown. \
             Nothing was applied.",
        ),
        "404" => (
            "KEY_NOT_FOUND, KEYSPACE_NOT_FOUND, LEASE_NOT_FOUND, STREAM_NOT_FOUND, GROUP_NOT_FOUND, INVALID_ARGUMENT",
            "The requested key, keyspace, lease, stream, consumer group, entry in the list of differences, \
             or URL path does not exist.",
        ),
        "405" => (
            "INVALID_ARGUMENT",
            "The path does not support this method. The `Allow` header lists the supported methods.",
        ),
        "408" => ("DEADLINE_EXCEEDED", "The body did not arrive by the deadline. Nothing was applied."),
        "409" => (
            "CONFLICT, UNSUPPORTED_VERSION",
            "The request conflicts with the current state, and nothing was applied. There are several \
             possible causes. The keyspace or stream already exists with a different contract. A consumer \
             group is in use, or has already committed a later offset. The lease ID is in use. Another \
             client made a concurrent change. A counter or a reservation is too small for the requested \
             amount. A provisional write still waits for reconciliation or for a client's decision. A \
             member runs a release that does not support the cluster version.",
        ),
        "410" => (
            "COMPACTED",
            "The requested revision has been compacted, or the requested offset is lower than the \
             partition's first remaining offset.",
        ),
        "412" => (
            "CONFLICT, FENCED",
            "The request's condition, such as `If-Match`, does not hold, or the fencing token is stale. \
             Nothing was applied.",
        ),
        "413" => ("INVALID_ARGUMENT", "The body is too large. Nothing was applied."),
        "422" => (
            "IDEMPOTENCY_KEY_REUSED, INVALID_ARGUMENT",
            "Either the idempotency key was already used for a different request, or the contract was \
             rejected. A contract is rejected if it is inconsistent, if this release does not support it, \
             or if it changes an immutable field. Nothing was applied.",
        ),
        "429" => ("OVERLOADED", "The node or the keyspace has reached a limit. Nothing was applied."),
        "500" => ("CORRUPT", "Data on this node's disk failed its checksum."),
        "503" => (
            "NO_QUORUM, NOT_LEADER, TOO_STALE, UNAVAILABLE",
            "The node cannot serve the request now. The field `applied` says whether the request was \
             applied.",
        ),
        "504" => (
            "DEADLINE_EXCEEDED",
            "The deadline passed. The field `applied` says whether the request was applied.",
        ),
        "507" => (
            "NO_SPACE, QUOTA_EXCEEDED",
            "The disk is too full, or the keyspace has reached its quota. Nothing was applied.",
        ),
        other => panic!("no problem has status {other}"),
    };
    let mut headers = json!({"Quorate-Error": header("Error")});
    match status {
        "405" => headers["Allow"] = header("Allow"),
        "429" | "503" => {
            headers["Retry-After"] = header("RetryAfter");
            headers["Quorate-Retry-After-Ms"] = header("RetryAfterMs");
        }
        _ => {}
    }
    json!({
        "description": format!("{description} Codes: {codes}."),
        "headers": headers,
        "content": {"application/problem+json": {"schema": {"$ref": "#/components/schemas/Problem"}}},
    })
}

fn header(name: &str) -> Value {
    json!({"$ref": format!("#/components/headers/{name}")})
}

pub(super) fn receipt_headers() -> Value {
    json!({
        "Quorate-Receipt": header("Receipt"),
        "Quorate-Revision": header("ReadRevision"),
        "Quorate-Session": header("Session"),
    })
}

fn key_headers() -> Value {
    let mut headers = receipt_headers();
    headers["ETag"] = header("EntityTag");
    for name in ["Quorate-Create-Revision", "Quorate-Mod-Revision", "Quorate-Version"] {
        headers[name] = header("Revision");
    }
    headers
}

/// Headers of responses.
pub(super) fn headers() -> Value {
    let number = json!({"type": "integer", "minimum": 0});
    let text = json!({"type": "string"});
    json!({
        "Receipt": {"description": "The response's receipt, as JSON.", "required": true, "schema": text},
        "ReadRevision": {"description": "Revision that the response reflects, if there is one.", "required": false, "schema": number},
        "Revision": {"description": "The key's creation revision, modification revision or version, as the \
            header's name says.", "required": true, "schema": number},
        "Session": {"description": "Session token, which records what the session has seen. Send it with the next request.", "required": true, "schema": text},
        "EntityTag": {"description": "Modification revision of the key, in quotes, if it has one.", "required": false, "schema": text},
        "Error": {"description": "Error code.", "required": true, "schema": text},
        "Allow": {"description": "Methods that the path supports.", "required": true, "schema": text},
        "RetryAfter": {"description": "Seconds to wait before a retry.", "required": true, "schema": number},
        "RetryAfterMs": {"description": "Milliseconds to wait before a retry.", "required": true, "schema": number},
    })
}
