//! OpenAPI description of the parameters that the handlers read.

use serde_json::{Value, json};
use types::{
    ErrorCode,
    contract::{Ack, Copies},
    limits::{RANGE_ITEMS_MAX, SHARDS_MAX},
};

use crate::http::params::{TIMEOUT_MS_DEFAULT, TIMEOUT_MS_MAX};

/// One parameter.
#[derive(Clone, Copy)]
pub(super) struct Parameter {
    pub(super) name: &'static str,
    pub(super) place: &'static str,
    pub(super) description: &'static str,
    pub(super) schema: fn() -> Value,
}

impl Parameter {
    /// The parameter in the document.
    pub(super) fn get(&self) -> Value {
        json!({
            "name": self.name,
            "in": self.place,
            "required": self.place == "path" || self.name == LOST_IDS.name,
            "description": self.description,
            "schema": (self.schema)(),
        })
    }
}

pub(super) const KEYSPACE: Parameter = Parameter {
    name: "keyspace",
    place: "path",
    description: "Name of the keyspace.",
    schema: || json!({"type": "string", "minLength": 1, "example": "default"}),
};

pub(super) const SHARD: Parameter = Parameter {
    name: "shard",
    place: "query",
    description: "Shard of the keyspace; default: 0.",
    schema: || json!({"type": "integer", "minimum": 0, "maximum": SHARDS_MAX - 1}),
};

pub(super) const READ: Parameter = Parameter {
    name: "read",
    place: "query",
    description: "Consistency of the read; default: the contract's `read`.",
    schema: || json!({"type": "string", "pattern": READ_PATTERN, "example": "bounded(5s)"}),
};

pub(super) const READ_OF_CATALOG: Parameter = Parameter {
    description: "With `eventual`, this node responds from its own replica, without contacting a majority.",
    ..READ
};

pub(super) const READY_FOR: Parameter = Parameter {
    name: "keyspace",
    place: "query",
    description: "Check only this keyspace. It counts as ready even while it is degraded (served without a \
        majority).",
    schema: || json!({"type": "string", "example": "default"}),
};

pub(super) const COPIES: Parameter = Parameter {
    name: "copies",
    place: "query",
    description: "In a leaderless keyspace: the number of replicas to read and merge. The default is `one`, \
        or `quorum` with `on_partition = reject`.",
    schema: || json!({"enum": Copies::ALL.iter().map(|copies| copies.name()).collect::<Vec<_>>()}),
};

/// Pattern of a consistency level. A bound is between 1 ms and 1 hour.
const READ_PATTERN: &str = "^(strong|causal|eventual|bounded\\(([1-9][0-9]{0,2}s|[1-9][0-9]{0,5}ms)\\))$";

pub(super) const ACK: Parameter = Parameter {
    name: "ack",
    place: "query",
    description: "The replicas that must have the write before it is acknowledged; default: the contract's \
        `ack`.",
    schema: || json!({"enum": [Ack::Quorum.name(), Ack::All.name()]}),
};

pub(super) const ACK_OF_KEY: Parameter = Parameter {
    schema: || json!({"enum": Ack::ALL.iter().map(|ack| ack.name()).collect::<Vec<_>>()}),
    description: "The replicas that must have the write before it is acknowledged; default: the contract's \
        `ack`. `none` and `leader` cannot be combined with a condition or an idempotency key, and apply to \
        typed values only in leaderless keyspaces.",
    ..ACK
};

pub(super) const CLIENT: Parameter = Parameter {
    name: "Quorate-Client",
    place: "header",
    description: "Name of the client. The node uses the name to schedule clients fairly, and shows it in \
        the list of lost writes.",
    schema: || json!({"type": "string", "pattern": "^[A-Za-z0-9._-]{0,64}$"}),
};

pub(super) const REQUEST_ID: Parameter = Parameter {
    name: "Quorate-Request-Id",
    place: "header",
    description: "An ID that the client chooses. If a failover loses the write, the list of lost writes \
        shows this ID.",
    schema: || json!({"type": "string", "pattern": "^[A-Za-z0-9._-]{0,64}$"}),
};

pub(super) const AFTER: Parameter = Parameter {
    name: "after",
    place: "query",
    description: "To get the next page, send the value of `next` from the previous page.",
    schema: || json!({"type": "string", "pattern": LOST_ID}),
};

pub(super) const LOST_IDS: Parameter = Parameter {
    name: "ids",
    place: "query",
    description: "IDs of the items, separated by commas; 128 at most.",
    schema: || json!({"type": "string", "pattern": LOST_ID}),
};

/// Pattern of a lost write's name.
const LOST_ID: &str = "^(bound-[0-9]{1,9}-[0-9]{1,9}|(write|more)-[0-9]{1,9}-[0-9]{1,9}-[0-9]{1,9})$";

pub(super) const SESSION: Parameter = Parameter {
    name: "Quorate-Session",
    place: "header",
    description: "The value of `Quorate-Session` from the session's last response. It tells the node what \
        the session has seen.",
    schema: || json!({"type": "string", "pattern": SESSION_PATTERN, "example": "64:1045"}),
};

const SESSION_PATTERN: &str = "^([1-9][0-9]{0,9}:[1-9][0-9]{0,9})?(@[1-9][0-9]{0,12}\\.[0-5][0-9]{4})?$";

pub(super) const KEY: Parameter = Parameter {
    name: "key",
    place: "path",
    description: "The key: 1 to 4096 bytes, percent-encoded. `/` need not be encoded.",
    schema: || json!({"type": "string", "minLength": 1, "example": "greeting"}),
};

pub(super) const IF_MATCH: Parameter = Parameter {
    name: "If-Match",
    place: "header",
    description: "Write only if the key exists (`*`), or is at this revision (`\"7\"`). This header cannot \
        be combined with `If-None-Match`.",
    schema: || any_or(json!({"type": "string", "pattern": "^\"[1-9][0-9]{0,17}\"$"})),
};

pub(super) const IF_VERSION: Parameter = Parameter {
    name: "If-Match",
    place: "header",
    description: "Apply the request only if the keyspace exists (`*`), or its contract has this version \
        (`\"2\"`).",
    schema: || any_or(json!({"type": "string", "pattern": "^\"[1-9][0-9]{0,17}\"$"})),
};

pub(super) const IF_NONE_MATCH_CREATE: Parameter = Parameter {
    name: "If-None-Match",
    place: "header",
    description: "Write only if the key does not exist. This header cannot be combined with `If-Match`.",
    schema: || json!({"type": "string", "enum": ["*"]}),
};

pub(super) const IF_NONE_MATCH_READ: Parameter = Parameter {
    name: "If-None-Match",
    place: "header",
    description: "Return 304 if the key is at one of these revisions, or, with `*`, if it exists.",
    schema: || {
        let tag = "(W/)?\"[1-9][0-9]{0,17}\"";
        any_or(json!({"type": "string", "pattern": format!("^{tag}(, *{tag})*$")}))
    },
};

pub(super) const IDEMPOTENCY_KEY: Parameter = Parameter {
    name: "Idempotency-Key",
    place: "header",
    description: "The request is applied at most once, however often it is sent with this key, so use a new \
        key for each new request. The key is 1 to 255 bytes of printable ASCII in quotes, or a word without \
        quotes.",
    schema: || json!({"type": "string", "pattern": r#"^("([ !#-\[\]-~]|\\["\\]){1,255}"|[A-Za-z0-9._~+/=:-]{1,255})$"#}),
};

pub(super) const FENCE: Parameter = Parameter {
    name: "Quorate-Fence",
    place: "header",
    description: "The value of `fence` from the response that granted a lock. The write is applied only \
        while the lock is still held with that fencing token.",
    schema: || {
        let pattern = "^([A-Za-z0-9._~/-]{1,100}:[1-9][0-9]{0,17})$";
        json!({"anyOf": [{"type": "string", "pattern": pattern}, {"enum": ["job:17"]}]})
    },
};

pub(super) const OF_KEY: Parameter = Parameter {
    name: "lease",
    place: "query",
    description: "Lease to bind the key to; default: none.",
    schema: lease_schema,
};

/// Id of a lease.
pub(super) fn lease_schema() -> Value {
    json!({"type": "string", "pattern": "^([1-9a-f][0-9a-f]{0,14}|[1-7][0-9a-f]{15})$", "example": "4000000000000123"})
}

pub(super) const DEADLINE: Parameter = Parameter {
    name: "Quorate-Timeout-Ms",
    place: "header",
    description: "Time to wait for the response, in milliseconds.",
    schema: || json!({"type": "integer", "minimum": 1, "maximum": TIMEOUT_MS_MAX, "default": TIMEOUT_MS_DEFAULT}),
};

pub(super) const TRACE_PARENT: Parameter = Parameter {
    name: "traceparent",
    place: "header",
    description: "W3C trace context: the node's log lines for this request have the trace ID, and the response header \
        `traceresponse` names the node's span. Malformed values are ignored.",
    schema: || json!({"type": "string", "example": "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01"}),
};

pub(super) const PREFIX: Parameter = Parameter {
    name: "prefix",
    place: "query",
    description: "Only keys that begin with these bytes.",
    schema: text,
};

pub(super) const START: Parameter = Parameter {
    name: "start",
    place: "query",
    description: "Start of the key range, inclusive.",
    schema: text,
};

pub(super) const END: Parameter = Parameter {
    name: "end",
    place: "query",
    description: "End of the key range, exclusive. An empty value means no upper bound.",
    schema: text,
};

pub(super) const LIMIT: Parameter = Parameter {
    name: "limit",
    place: "query",
    description: "Maximum number of items; a page may have fewer.",
    schema: || json!({"type": "integer", "minimum": 1, "maximum": RANGE_ITEMS_MAX, "default": RANGE_ITEMS_MAX}),
};

pub(super) const CURSOR: Parameter = Parameter {
    name: "cursor",
    place: "query",
    description: "To get the next page, send the value of `next` from the previous page. Keep the other \
        parameters unchanged.",
    schema: || json!({"type": "string", "pattern": "^([0-9a-f]{2})+$"}),
};

pub(super) const VALUES: Parameter = Parameter {
    name: "values",
    place: "query",
    description: "Include the values.",
    schema: || json!({"type": "boolean", "default": false}),
};

pub(super) const VERIFY: Parameter = Parameter {
    name: "verify",
    place: "query",
    description: "Write a new checkpoint, then read it back and verify it. This is slow for large \
        keyspaces.",
    schema: || json!({"type": "boolean", "default": false}),
};

/// Name of an error code.
pub(super) fn code() -> Value {
    json!({
        "name": "code",
        "in": "path",
        "required": true,
        "description": "Error code.",
        "schema": {"enum": ErrorCode::ALL.iter().map(|code| code.name()).collect::<Vec<_>>()},
    })
}

/// `*`, or a value that matches the schema.
fn any_or(schema: Value) -> Value {
    json!({"anyOf": [{"enum": ["*"]}, schema]})
}

fn text() -> Value {
    json!({"type": "string"})
}
