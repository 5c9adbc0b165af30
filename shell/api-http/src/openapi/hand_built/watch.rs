//! OpenAPI description of watches and compaction.

use serde_json::{Value, json};
use types::limits::SHARDS_MAX;

use super::parameters::{
    ACK, DEADLINE, END, FENCE, IDEMPOTENCY_KEY, KEYSPACE, PREFIX, Parameter, SESSION, START,
};
use super::responses;
use super::schemas::{number, object, optional, reference};
use super::with;

pub(super) const REVISION: Parameter = Parameter {
    name: "revision",
    place: "query",
    description: "Read the data as of this revision; default: the newest revision.",
    schema: revision,
};

const KEY: Parameter = Parameter {
    name: "key",
    place: "query",
    description: "Watch only this key. This parameter cannot be combined with `prefix`, `start` or `end`.",
    schema: || json!({"type": "string", "minLength": 1}),
};

const FROM: Parameter = Parameter {
    name: "from_revision",
    place: "query",
    description: "First revision to receive; default: the node's last applied revision plus one.",
    schema: revision,
};

const PREV: Parameter = Parameter {
    name: "prev",
    place: "query",
    description: "Include the key's previous version with each change.",
    schema: || json!({"type": "boolean", "default": false}),
};

const SHARD: Parameter = Parameter {
    name: "shard",
    place: "query",
    description: "Shard to watch. This parameter is required to watch a key range in a keyspace with \
        several shards.",
    schema: || json!({"type": "integer", "minimum": 0, "maximum": SHARDS_MAX - 1}),
};

pub(super) const FOR: Parameter = Parameter {
    name: "for_ms",
    place: "query",
    description: "End the stream after this time, in milliseconds; default: never.",
    schema: revision,
};

const LAST_EVENT_ID: Parameter = Parameter {
    name: "Last-Event-ID",
    place: "header",
    description: "ID of the last event that the client received, which is a revision. The watch continues \
        after that revision, and `from_revision` is ignored.",
    schema: || json!({"type": "string", "pattern": "^[0-9]{1,18}$"}),
};

fn revision() -> Value {
    json!({"type": "integer", "minimum": 1, "maximum": (1_u64 << 53) - 1})
}

pub(super) fn path() -> Value {
    json!({
        "parameters": [KEYSPACE.get()],
        "get": {
            "operationId": "watchKeys",
            "summary": "Stream every change to the selected keys in order, as server-sent events. The ID of \
                each event is a revision",
            "description": "Events: `started`, then `changes` (all changes of one revision) and `progress` (everything up to a \
                revision was sent), `degraded` and `restored` (the node serves without a majority, or no longer does), \
                and at the end `error` with a problem. Comments keep a quiet connection open.",
            "parameters": [
                KEY.get(), PREFIX.get(), START.get(), END.get(), FROM.get(), PREV.get(), SHARD.get(), FOR.get(),
                SESSION.get(), LAST_EVENT_ID.get(),
            ],
            "responses": with(
                json!({"200": responses::events("The stream.")}),
                &["400", "404", "405", "410", "429", "503"],
            ),
        },
    })
}

pub(super) fn compact_path() -> Value {
    json!({
        "parameters": [KEYSPACE.get()],
        "post": {
            "operationId": "compactHistory",
            "summary": "Remove the keyspace's history up to a given revision. Afterwards, the removed \
                revisions cannot be watched or read",
            "parameters": [ACK.get(), SESSION.get(), FENCE.get(), IDEMPOTENCY_KEY.get(), DEADLINE.get()],
            "requestBody": {
                "required": true,
                "content": {"application/json": {"schema": reference("Compaction")}},
            },
            "responses": with(
                json!({"200": responses::answer("The history was compacted, either by this request or by an \
                    earlier request.", "Compacted")}),
                &["400", "404", "405", "408", "412", "413", "422", "429", "500", "503", "504", "507"],
            ),
        },
    })
}

pub(super) fn compaction() -> Value {
    let shard = json!({"type": ["integer", "null"], "minimum": 0, "maximum": SHARDS_MAX - 1});
    optional(object(&[("revision", revision())]), &[("shard", shard)])
}

pub(super) fn compacted() -> Value {
    object(&[("revision", number()), ("oldest_revision", number()), ("receipt", reference("Receipt"))])
}
