//! OpenAPI description of typed values.

use serde_json::{Value, json};
use types::limits::{LEASE_TTL_MS_MAX, RANGE_ITEMS_MAX};
use values::Kind;
use values::OPERATIONS_MAX;

use super::parameters::{
    ACK_OF_KEY, CLIENT, COPIES, DEADLINE, FENCE, IDEMPOTENCY_KEY, IF_MATCH, IF_NONE_MATCH_CREATE, KEY,
    KEYSPACE, READ, REQUEST_ID, SESSION,
};
use super::provisional::RECONCILE;
use super::responses;
use super::schemas::{boolean, list, nullable, number, object, optional, reference, text};
use super::with;

pub(super) fn path() -> Value {
    let of_part = |name: &str, description: &str, schema: Value| json!({"name": name, "in": "query", "required": false, "description": description, "schema": schema});
    let limit = json!({"type": "integer", "minimum": 1, "maximum": RANGE_ITEMS_MAX});
    json!({
        "parameters": [KEYSPACE.get(), KEY.get()],
        "get": {
            "operationId": "getValue",
            "summary": "Read all or part of a typed value, such as a counter, set or map",
            "parameters": [
                of_part("part", "Part of the value to return; default: `whole`.", json!({"enum": ["whole", "member", "members", "field", "scores", "expiry"]})),
                of_part("member", "With `part=member`: the member to look up.", text()),
                of_part("field", "With `part=field`: the map field to return.", text()),
                of_part("start", "With `part=members`: the member at which the page starts.", text()),
                of_part("limit", "With `part=members` or `part=scores`: the maximum number of items.", limit),
                of_part("min", "With `part=scores`: the lowest score to return.", json!({"type": "number"})),
                of_part("max", "With `part=scores`: the highest score to return.", json!({"type": "number"})),
                of_part("skip", "With `part=scores`: the number of items to skip.", number()),
                of_part("descending", "With `part=scores`: return the highest score first.", boolean()),
                READ.get(), COPIES.get(), SESSION.get(), DEADLINE.get(),
            ],
            "responses": with(
                json!({"200": responses::answer("The requested part.", "ValueAnswer")}),
                &["400", "404", "405", "429", "500", "503", "504"],
            ),
        },
        "post": {
            "operationId": "operateOnValue",
            "summary": "Apply a list of operations to a typed value, such as a counter, set or map. The \
                operations are applied in order and atomically, in a single revision",
            "parameters": [
                ACK_OF_KEY.get(), SESSION.get(), FENCE.get(), IF_MATCH.get(), IF_NONE_MATCH_CREATE.get(), IDEMPOTENCY_KEY.get(),
                CLIENT.get(), REQUEST_ID.get(), RECONCILE.get(), DEADLINE.get(),
            ],
            "requestBody": {
                "required": true,
                "content": {"application/json": {"schema": reference("Operations")}},
            },
            "responses": with(json!({
                "200": responses::answer("The value was changed.", "OperatedAnswer"),
                "201": responses::answer("The value was created.", "OperatedAnswer"),
                "202": responses::answer("The write is not committed yet. For example, the node may have \
                    accepted the write provisionally, without a majority.", "AcceptedAnswer"),
            }), &["400", "404", "405", "408", "409", "412", "413", "422", "429", "500", "503", "504", "507"]),
        },
    })
}

/// The two forms of bytes: text, or base64 in an object.
pub(super) fn bytes() -> Value {
    let pattern = "^([A-Za-z0-9+/]{4})*([A-Za-z0-9+/]{2}==|[A-Za-z0-9+/]{3}=)?$";
    let base64 = json!({"type": "string", "contentEncoding": "base64", "pattern": pattern});
    json!({"oneOf": [text(), object(&[("base64", base64)])]})
}

pub(super) fn operations() -> Value {
    let operations = json!({
        "type": "array", "minItems": 1, "maxItems": OPERATIONS_MAX, "items": reference("Operation"),
    });
    object(&[("operations", operations)])
}

fn nested() -> Vec<(&'static str, Value)> {
    let by = json!({"type": "integer", "format": "int64", "minimum": i64::MIN, "maximum": i64::MAX});
    let members = object(&[("members", list(reference("Bytes")))]);
    vec![
        ("increment", object(&[("by", by)])),
        ("reset", object(&[])),
        ("add", members.clone()),
        ("remove", members),
    ]
}

pub(super) fn one_of(operations: Vec<(&'static str, Value)>) -> Value {
    let all: Vec<Value> = operations.into_iter().map(|(name, schema)| object(&[(name, schema)])).collect();
    json!({"oneOf": all})
}

/// Context that a read of siblings returns, and that a write repeats to replace them. It is empty for a client that
/// has read none.
fn context() -> Value {
    json!({"type": "string", "pattern": "^([1-9][0-9]{0,9}:[1-9][0-9]{0,9})?$", "example": "7:12"})
}

pub(super) fn operation() -> Value {
    let bytes = || reference("Bytes");
    let finite = || json!({"type": "number"});
    let mut operations = nested();
    operations.extend([
        ("set", optional(object(&[("value", bytes())]), &[("context", context())])),
        ("unset", object(&[("context", context())])),
        (
            "expire",
            object(&[("ttl_ms", json!({"type": "integer", "minimum": 1, "maximum": LEASE_TTL_MS_MAX}))]),
        ),
        ("persist", object(&[])),
        ("put", object(&[("field", bytes()), ("value", bytes())])),
        ("remove_field", object(&[("field", bytes())])),
        ("within", object(&[("field", bytes()), ("operation", one_of(nested()))])),
        ("score", object(&[("member", bytes()), ("score", finite())])),
        ("increment_score", object(&[("member", bytes()), ("by", finite())])),
    ]);
    one_of(operations)
}

/// The results of operations.
pub(super) fn answers() -> Value {
    let answer = optional(
        object(&[]),
        &[
            ("existed", boolean()),
            ("value", json!({"type": "integer"})),
            ("added", number()),
            ("removed", number()),
            ("score", json!({"type": "number"})),
            ("siblings", number()),
            ("context", nullable("string")),
        ],
    );
    list(answer)
}

pub(super) fn operated() -> Value {
    object(&[
        ("revision", number()),
        ("create_revision", number()),
        ("version", number()),
        ("answers", answers()),
        ("receipt", reference("Receipt")),
    ])
}

pub(super) fn answer() -> Value {
    let required = object(&[
        ("create_revision", number()),
        ("mod_revision", number()),
        ("version", number()),
        ("receipt", reference("Receipt")),
    ]);
    let kinds: Vec<&str> = Kind::ALL.iter().map(|kind| kind.name()).collect();
    let scored = object(&[("member", reference("Bytes")), ("score", json!({"type": "number"}))]);
    optional(
        required,
        &[
            ("kind", json!({"enum": kinds})),
            ("value", json!({})),
            ("context", text()),
            ("present", boolean()),
            ("score", nullable("number")),
            ("rank", nullable("integer")),
            ("members", list(reference("Bytes"))),
            ("scores", list(scored)),
            ("total", number()),
            ("expires_ms", nullable("integer")),
            ("next", json!({})),
        ],
    )
}
