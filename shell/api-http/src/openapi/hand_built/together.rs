//! OpenAPI description of batches, pipelines and the ledger of calls.

use serde_json::{Value, json};

use super::parameters::{CLIENT, COPIES, DEADLINE, KEYSPACE, READ, SESSION};
use super::responses;
use super::schemas::{list, number, object, optional, reference, text};
use super::with;
use quorate_api::{
    batch::REQUESTS_MAX,
    pipeline::{DEPTH_MAX, KEYS_MAX},
};

pub(super) fn batch_path() -> Value {
    json!({"post": {
        "operationId": "sendBatch",
        "summary": "Send many independent requests in one HTTP request; they run concurrently",
        "parameters": [SESSION.get(), CLIENT.get(), DEADLINE.get()],
        "requestBody": body("Batch"),
        "responses": with(
            json!({"200": responses::answer("A response to each request, in the order of the requests.", "BatchAnswer")}),
            &["400", "405", "408", "413", "429"],
        ),
    }})
}

pub(super) fn pipeline_path() -> Value {
    json!({
        "parameters": [KEYSPACE.get()],
        "post": {
            "operationId": "runPipeline",
            "summary": "Read a chain of keys in one round trip. The node reads the given keys, finds the \
                names of further keys in their values, and then reads those keys too",
            "parameters": [READ.get(), COPIES.get(), SESSION.get(), DEADLINE.get()],
            "requestBody": body("Pipeline"),
            "responses": with(
                json!({"200": responses::answer("The keys that each step read.", "PipelineAnswer")}),
                &["400", "404", "405", "408", "413", "429", "500", "503", "504"],
            ),
        },
    })
}

fn body(schema: &str) -> Value {
    json!({"required": true, "content": {"application/json": {"schema": reference(schema)}}})
}

pub(super) fn schemas() -> [(&'static str, Value); 7] {
    [
        ("Batch", batch()),
        ("BatchAnswer", object(&[("answers", list(reference("BatchPart"))), ("calls_saved", number())])),
        ("BatchPart", answer()),
        ("Pipeline", pipeline()),
        (
            "PipelineAnswer",
            object(&[
                ("steps", list(list(reference("PipelineRead")))),
                ("calls_saved", number()),
                ("next", json!({"anyOf": [reference("Pipeline"), {"type": "null"}]})),
            ]),
        ),
        ("PipelineRead", read()),
        ("Ledger", ledger()),
    ]
}

fn batch() -> Value {
    let one = object(&[
        ("method", json!({"enum": ["GET", "HEAD", "PUT", "POST", "PATCH", "DELETE"]})),
        ("path", json!({"type": "string", "example": "/v1/keyspaces/default/keys/greeting"})),
    ]);
    let headers = json!({"type": "object", "additionalProperties": {"type": "string"}});
    let mut one =
        optional(one, &[("headers", headers), ("json", json!({})), ("text", text()), ("base64", text())]);
    one["description"] = json!("A request. A body is in `json`, `text` or `base64`.");
    object(&[("requests", json!({"type": "array", "minItems": 1, "maxItems": REQUESTS_MAX, "items": one}))])
}

fn answer() -> Value {
    let headers = json!({"type": "object", "additionalProperties": {"type": "string"}});
    let required = object(&[("status", number()), ("headers", headers)]);
    let body = [("json", json!({})), ("text", text()), ("base64", text())];
    let mut answer = optional(required, &[&[("receipt", reference("Receipt"))][..], &body].concat());
    answer["description"] =
        json!("A response. Its body is in `json`, `text` or `base64`, without the receipt.");
    answer
}

fn pipeline() -> Value {
    let times = json!({"type": "integer", "minimum": 1, "maximum": DEPTH_MAX, "default": 1});
    let follow = optional(
        object(&[]),
        &[
            ("pointer", json!({"type": "string", "pattern": "^(/.*)?$", "example": "/next"})),
            ("prefix", text()),
            ("suffix", text()),
            ("times", times),
        ],
    );
    let keys = json!({"type": "array", "minItems": 1, "maxItems": KEYS_MAX, "items": reference("Bytes")});
    let mut pipeline = optional(object(&[("get", keys)]), &[("follow", list(follow))]);
    pipeline["description"] = json!(
        "`pointer` is a path into a JSON value (RFC 6901; `*` matches every element or field). Without it, the value itself \
         is the name. A step is repeated `times`. If a repetition names no new key, the pipeline ends."
    );
    pipeline
}

fn read() -> Value {
    let required = object(&[
        ("key", text()),
        ("key_base64", text()),
        ("create_revision", number()),
        ("mod_revision", number()),
        ("version", number()),
        ("value_bytes", number()),
        ("receipt", reference("Receipt")),
    ]);
    optional(required, &[("value_base64", text())])
}

fn ledger() -> Value {
    let repeated = object(&[("read", text()), ("times", number()), ("in_ms", number())]);
    let client = object(&[
        ("client", text()),
        ("reads", number()),
        ("repeated_reads", number()),
        ("chained_reads", number()),
        ("chain_longest", number()),
        ("calls_saved", number()),
        ("most_repeated", list(repeated)),
    ]);
    object(&[
        ("node", number()),
        ("clients", list(client)),
        ("clients_max", number()),
        ("forgotten", number()),
    ])
}
