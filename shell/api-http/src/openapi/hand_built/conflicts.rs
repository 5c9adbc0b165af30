//! OpenAPI description of the list of superseded writes.

use serde_json::{Value, json};

use super::parameters::{CURSOR, DEADLINE, KEYSPACE};
use super::responses::answer;
use super::schemas::{list, nullable, number, object, reference, text};
use super::with;
use crate::conflicts::LATER_WINS;

pub(super) const PATH: &str = "/v1/keyspaces/{keyspace}/conflicts";

pub(super) fn path() -> Value {
    json!({
        "parameters": [KEYSPACE.get()],
        "get": {
            "operationId": "listConflicts",
            "summary": "List the superseded writes of a leaderless keyspace. A write is superseded when a \
                concurrent write has a later timestamp",
            "parameters": [CURSOR.get(), DEADLINE.get()],
            "responses": with(
                json!({"200": answer("A page of the list.", "Conflicts")}),
                &["400", "404", "405", "429", "500", "503", "504"],
            ),
        },
    })
}

pub(super) fn schemas() -> Vec<(&'static str, Value)> {
    let page = object(&[
        ("items", list(reference("Conflict"))),
        ("dropped", number()),
        ("next", nullable("string")),
        ("receipt", reference("Receipt")),
    ]);
    let who = || [("wall_ms", number()), ("node", nullable("integer"))];
    let write = [
        ("key", text()),
        ("key_base64", text()),
        ("part", nullable("string")),
        ("value_base64", text()),
        ("value_bytes", number()),
        ("value_xxh3_128", text()),
        ("rule", json!({"enum": [LATER_WINS]})),
        ("by", object(&who())),
    ];
    vec![("Conflicts", page), ("Conflict", object(&[&write[..], &who()].concat()))]
}
