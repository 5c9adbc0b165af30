//! The API's description, OpenAPI 3.1. It is complete, so that tools can test the server against it.

mod backup;
mod conflicts;
mod kafka_users;
mod leases;
mod meanings;
mod nodes;
mod parameters;
mod provisional;

mod replicas;
mod responses;
mod schemas;
mod streams;
mod together;
mod txn;
mod upgrade;
mod values;
mod watch;

use serde_json::{Value, json};

use parameters::{
    ACK_OF_KEY, CLIENT, COPIES, CURSOR, DEADLINE, END, IDEMPOTENCY_KEY, IF_MATCH, IF_NONE_MATCH_CREATE,
    IF_NONE_MATCH_READ, IF_VERSION, KEY, KEYSPACE, LIMIT,
};
use parameters::{
    FENCE, OF_KEY, PREFIX, READ, REQUEST_ID, SESSION, SHARD, START, TRACE_PARENT, VALUES, VERIFY,
};
use responses::{answer, json_object, problems, text};

use crate::admission::OPEN_PATHS;

/// Adds the paths and schemas that the derived document does not have yet.
pub(super) fn complete(mut derived: Value) -> Value {
    let whole = document();
    for part in ["/paths", "/components/schemas"] {
        let known = derived.pointer_mut(part).and_then(Value::as_object_mut).expect("it is an object");
        for (name, item) in whole.pointer(part).and_then(Value::as_object).into_iter().flatten() {
            known.entry(name).or_insert_with(|| item.clone());
        }
    }
    derived
}

fn document() -> Value {
    let mut document = most();
    for (path, item) in leases::paths()
        .into_iter()
        .chain(upgrade::paths())
        .chain(nodes::paths())
        .chain(kafka_users::paths())
        .chain(backup::paths())
        .chain(provisional::paths())
        .chain(streams::paths())
    {
        document["paths"][path] = item;
    }
    document["paths"][conflicts::PATH] = conflicts::path();
    document["paths"]["/v1/defragment"] = defragment_path();
    document["components"]["schemas"]["Defragmented"] = schemas::defragmented();
    let schemas = leases::schemas().into_iter().chain(conflicts::schemas()).chain(upgrade::schemas());
    let schemas = schemas
        .chain(replicas::schemas())
        .chain(nodes::schemas())
        .chain(kafka_users::schemas())
        .chain(backup::schemas());
    for (name, schema) in
        schemas.chain(together::schemas()).chain(provisional::schemas()).chain(streams::schemas())
    {
        document["components"]["schemas"][name] = schema;
    }
    meanings::describe(&mut document["components"]["schemas"]);
    for item in document["paths"].as_object_mut().into_iter().flat_map(serde_json::Map::values_mut) {
        // Any request can be part of a trace.
        match &mut item["parameters"] {
            Value::Array(parameters) => parameters.push(TRACE_PARENT.get()),
            none => *none = json!([TRACE_PARENT.get()]),
        }
    }
    add_tokens(&mut document);
    document
}

/// Describes the token, which is optional because only a node with `http_tokens_file` requires one.
fn add_tokens(document: &mut Value) {
    document["components"]["securitySchemes"]["token"] = json!({
        "type": "http",
        "scheme": "bearer",
        "description": "A token from the node's `http_tokens_file`. A node without that file requires no token.",
    });
    document["security"] = json!([{"token": []}, {}]);
    for (path, item) in document["paths"].as_object_mut().into_iter().flatten() {
        let fields = item.as_object_mut().into_iter().flat_map(serde_json::Map::values_mut);
        for operation in fields.filter(|field| field.get("responses").is_some()) {
            if OPEN_PATHS.contains(&path.as_str()) {
                operation["security"] = json!([]);
            } else {
                operation["responses"] = with(operation["responses"].take(), &["401"]);
            }
        }
    }
}

fn most() -> Value {
    json!({
        "openapi": "3.1.0",
        "info": {
            "title": "Quorate",
            "version": env!("CARGO_PKG_VERSION"),
            "license": {"name": "Apache-2.0", "identifier": "Apache-2.0"},
            "description": "A replicated data store. Every response has a receipt that states its guarantees. Every error \
                says whether the operation was applied, whether a retry is safe, and what to do next.",
        },
        "servers": [{"url": "/"}],
        "paths": {
            "/v1/keyspaces/{keyspace}/keys/{key}": key_path(),
            "/v1/keyspaces/{keyspace}/keys": keys_path(),
            "/v1/keyspaces/{keyspace}/txn": txn::path(),
            "/v1/keyspaces/{keyspace}/watch": watch::path(),
            "/v1/keyspaces/{keyspace}/compact": watch::compact_path(),
            "/v1/keyspaces/{keyspace}/values/{key}": values::path(),
            "/v1/keyspaces/{keyspace}/pipeline": together::pipeline_path(),
            "/v1/batch": together::batch_path(),
            "/v1/keyspaces/{keyspace}/hash": hash_path(),
            "/v1/keyspaces/{keyspace}/rebuild": rebuild_path(),
            "/v1/keyspaces": keyspaces_path(),
            "/v1/keyspaces/{keyspace}": keyspace_path(),
            "/v1/lost-writes": lost_path(),
            "/v1/status": {"get": {
                "operationId": "getStatus",
                "summary": "Show this node's view of itself and the cluster",
                "responses": with(json!({"200": answer("This node's view of the current \
                    state.", "Status")}), &["405", "429", "503"]),
            }},
            "/v1/ledger": {"get": {
                "operationId": "getLedger",
                "summary": "Show this node's ledger, which has request statistics for each client. The \
                    ledger counts the reads that a client could have avoided, such as repeated reads of an \
                    unchanged key. It also counts the requests that the client avoided by using batches and \
                    pipelines",
                "responses": with(json!({"200": answer("Statistics for the most recent \
                    clients.", "Ledger")}), &["405", "503"]),
            }},
            "/v1/openapi.json": {"get": {
                "operationId": "getDescription",
                "summary": "Return this OpenAPI document",
                "responses": with(json!({"200": json_object("The document.")}), &["405"]),
            }},
            "/errors/{code}": {"get": {
                "operationId": "getErrorPage",
                "summary": "Explain an error code, and what to do about it",
                "parameters": [parameters::code()],
                "responses": with(json!({"200": text("The page.", "text/markdown")}), &["404", "405"]),
            }},
            "/healthz": {"get": {
                "operationId": "getHealth",
                "summary": "Check that the process is alive",
                "responses": with(json!({"200": answer("The process is alive.", "Health")}), &["405"]),
            }},
            "/readyz": {"get": {
                "operationId": "getReadiness",
                "summary": "Check that this node can serve every keyspace",
                "parameters": [parameters::READY_FOR.get()],
                "responses": with(json!({
                    "200": answer("The node is ready.", "Readiness"),
                    "503": answer("The node is not ready; the body has the reasons.", "Readiness"),
                }), &["405"]),
            }},
            "/metrics": {"get": {
                "operationId": "getMetrics",
                "summary": "Return metrics for Prometheus",
                "responses": with(json!({
                    "200": text("Metrics in the OpenMetrics text format.", "application/openmetrics-text"),
                }), &["405"]),
            }},
        },
        "components": {"schemas": schemas::all(), "headers": responses::headers()},
    })
}

fn defragment_path() -> Value {
    json!({"post": {
        "operationId": "defragment",
        "summary": "Defragment this node's state file, which stores the keys and values. The file's unused \
            space is returned to the file system",
        "responses": with(
            json!({"200": answer("The state file's length before and after defragmentation.", "Defragmented")}),
            &["405", "429", "503", "504", "507"],
        ),
    }})
}

fn key_path() -> Value {
    let read = ["400", "404", "405", "410", "429", "500", "503", "504"];
    let write = ["400", "404", "405", "412", "422", "429", "500", "503", "504", "507"];
    let get = |id: &str, summary: &str, ok: Value| {
        json!({
            "operationId": id,
            "summary": summary,
            "parameters": [
                READ.get(), COPIES.get(), watch::REVISION.get(), SESSION.get(), IF_NONE_MATCH_READ.get(), DEADLINE.get(),
            ],
            "responses": with(json!({"200": ok, "304": responses::not_modified()}), &read),
        })
    };
    json!({
        "parameters": [KEYSPACE.get(), KEY.get()],
        "get": get("getKey", "Read a key", responses::value()),
        "head": get("headKey", "Read a key's metadata without its value", responses::value_head()),
        "put": {
            "operationId": "putKey",
            "summary": "Write a key",
            "parameters": [
                ACK_OF_KEY.get(), OF_KEY.get(), SESSION.get(), FENCE.get(), IF_MATCH.get(), IF_NONE_MATCH_CREATE.get(), IDEMPOTENCY_KEY.get(),
                CLIENT.get(), REQUEST_ID.get(), provisional::RECONCILE.get(), DEADLINE.get(),
            ],
            "requestBody": {
                "required": false,
                "description": "The value: any bytes, up to 1.5 MiB. Without a body, the value is empty.",
                "content": {"application/octet-stream": {"schema": {"type": "string", "format": "binary"}}},
            },
            "responses": with(json!({
                "200": answer("The key was changed.", "PutAnswer"),
                "201": answer("The key was created.", "PutAnswer"),
                "202": answer("The write was accepted, but is not committed yet. Either `ack` is `none` or \
                    `leader`, or the node accepted the write provisionally, without a \
                    majority.", "AcceptedAnswer"),
            }), &[&write[..], &["408", "413"]].concat()),
        },
        "delete": {
            "operationId": "deleteKey",
            "summary": "Delete a key; deleting a key that does not exist is not an error",
            "parameters": [
                ACK_OF_KEY.get(), SESSION.get(), FENCE.get(), IF_MATCH.get(), IDEMPOTENCY_KEY.get(), CLIENT.get(), REQUEST_ID.get(),
                provisional::RECONCILE.get(), DEADLINE.get(),
            ],
            "responses": with(json!({
                "200": answer("The key does not exist any more.", "DeleteAnswer"),
                "202": answer("The write was accepted, but is not committed yet. Either `ack` is `none` or \
                    `leader`, or the node accepted the write provisionally, without a \
                    majority.", "AcceptedAnswer"),
            }), &write),
        },
    })
}

fn keys_path() -> Value {
    json!({
        "parameters": [KEYSPACE.get()],
        "get": {
            "operationId": "listKeys",
            "summary": "List keys in order, one page at a time. The filters `prefix`, `start` and `end` can \
                be combined",
            "parameters": [
                PREFIX.get(), START.get(), END.get(), LIMIT.get(), CURSOR.get(), VALUES.get(), READ.get(),
                watch::REVISION.get(), SESSION.get(), DEADLINE.get(),
            ],
            "responses": with(
                json!({"200": answer("A page of keys.", "Page")}),
                &["400", "404", "405", "410", "429", "500", "503", "504"],
            ),
        },
    })
}

fn keyspaces_path() -> Value {
    json!({"get": {
        "operationId": "listKeyspaces",
        "summary": "List all keyspaces with their contracts. By default, this read is linearizable",
        "parameters": [parameters::READ_OF_CATALOG.get(), SESSION.get(), DEADLINE.get()],
        "responses": with(
            json!({"200": answer("All keyspaces, sorted by name.", "Keyspaces")}),
            &["400", "405", "429", "500", "503", "504"],
        ),
    }})
}

fn keyspace_path() -> Value {
    json!({
        "parameters": [KEYSPACE.get()],
        "get": {
            "operationId": "getKeyspace",
            "summary": "Show a keyspace's contract, and explain how the keyspace behaves under failures",
            "parameters": [parameters::READ_OF_CATALOG.get(), SESSION.get(), DEADLINE.get()],
            "responses": with(
                json!({"200": answer("The keyspace.", "KeyspaceShown")}),
                &["400", "404", "405", "429", "500", "503", "504"],
            ),
        },
        "put": {
            "operationId": "createKeyspace",
            "summary": "Create a keyspace, unless it already exists with the same contract. With the header \
                `If-Match`, the request instead replaces the contract of an existing keyspace",
            "parameters": [IF_VERSION.get(), DEADLINE.get()],
            "requestBody": {
                "required": false,
                "description": "The contract. Omitted fields get their default values. If the request has \
                    no body, all fields get their default values.",
                "content": {"application/json": {"schema": {"$ref": "#/components/schemas/Contract"}}},
            },
            "responses": with(json!({
                "200": answer("The keyspace existed already, and has this contract.", "KeyspaceCreated"),
                "201": answer("The keyspace was created, and can be used on this node.", "KeyspaceCreated"),
            }), &["400", "404", "405", "408", "409", "412", "413", "422", "429", "500", "503", "504", "507"]),
        },
        "patch": {
            "operationId": "alterKeyspace",
            "summary": "Change fields of a keyspace's contract while the keyspace is in use",
            "parameters": [IF_VERSION.get(), DEADLINE.get()],
            "requestBody": {
                "required": true,
                "description": "The fields to change; null unsets a field.",
                "content": {"application/json": {"schema": {"$ref": "#/components/schemas/Contract"}}},
            },
            "responses": with(json!({
                "200": answer("The contract was changed, and the new contract is in effect on this \
                    node.", "KeyspaceAltered"),
            }), &["400", "404", "405", "408", "409", "412", "413", "422", "429", "500", "503", "504", "507"]),
        },
        "delete": {
            "operationId": "deleteKeyspace",
            "summary": "Delete a keyspace with all its data",
            "parameters": [IF_VERSION.get(), DEADLINE.get()],
            "responses": with(json!({
                "200": answer("The keyspace was deleted. The body describes the keyspace as it was before \
                    the deletion.", "KeyspaceDeleted"),
            }), &["400", "404", "405", "409", "412", "422", "429", "500", "503", "504", "507"]),
        },
    })
}

fn lost_path() -> Value {
    json!({
        "get": {
            "operationId": "listLostWrites",
            "summary": "List lost writes: writes that were acknowledged before being committed, and then \
                lost in a failover",
            "parameters": [parameters::AFTER.get(), DEADLINE.get()],
            "responses": with(
                json!({"200": answer("A page of the list.", "LostWrites")}),
                &["400", "405", "422", "429", "500", "503", "504"],
            ),
        },
        "delete": {
            "operationId": "acknowledgeLostWrites",
            "summary": "Remove items from the list of lost writes",
            "parameters": [parameters::LOST_IDS.get(), DEADLINE.get()],
            "responses": with(
                json!({"200": answer("The items were removed.", "LostAcknowledged")}),
                &["400", "405", "422", "429", "500", "503", "504", "507"],
            ),
        },
    })
}

fn hash_path() -> Value {
    json!({
        "parameters": [KEYSPACE.get()],
        "get": {
            "operationId": "getHash",
            "summary": "Return a hash of the data in this node's replica. Replicas that have applied the log \
                up to the same index have the same hash",
            "parameters": [VERIFY.get(), SHARD.get()],
            "responses": with(
                json!({"200": answer("The hash.", "Hash")}),
                &["400", "404", "405", "429", "500", "503"],
            ),
        },
    })
}

fn rebuild_path() -> Value {
    json!({
        "parameters": [KEYSPACE.get()],
        "post": {
            "operationId": "rebuildReplica",
            "summary": "Rebuild this node's replica from a snapshot that the leader sends",
            "responses": with(
                json!({"202": answer("The rebuild has started. `GET /v1/status` shows when the rebuild is \
                    done.", "Rebuilding")}),
                &["400", "404", "405", "422", "429", "500", "503"],
            ),
        },
    })
}

/// Adds errors by status.
fn with(mut responses: Value, statuses: &[&str]) -> Value {
    let all = responses.as_object_mut().expect("responses are an object");
    all.extend(problems(statuses));
    responses
}
