//! OpenAPI description of the parameters that the handlers read.

use serde_json::{Value, json};
use types::{
    ErrorCode,
    contract::{Ack, Copies},
    limits::{RANGE_ITEMS_MAX, SHARDS_MAX},
};

use crate::params::{TIMEOUT_MS_DEFAULT, TIMEOUT_MS_MAX};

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
    description: "Consistency level of the read. By default, the contract's `read` setting applies.",
    schema: || json!({"type": "string", "pattern": READ_PATTERN, "example": "bounded(5s)"}),
};

pub(super) const READ_OF_CATALOG: Parameter = Parameter {
    description: "With `eventual`, this node responds from its own replica, without contacting a majority.",
    ..READ
};

pub(super) const READY_FOR: Parameter = Parameter {
    name: "keyspace",
    place: "query",
    description: "Check only this keyspace. A degraded keyspace, which the node serves without reaching a \
        majority, counts as ready.",
    schema: || json!({"type": "string", "example": "default"}),
};

pub(super) const COPIES: Parameter = Parameter {
    name: "copies",
    place: "query",
    description: "Number of replicas whose copies are read and merged, in a leaderless keyspace. The \
        default is `quorum` if the contract has `on_partition = reject`, and `one` otherwise.",
    schema: || json!({"enum": Copies::ALL.iter().map(|copies| copies.name()).collect::<Vec<_>>()}),
};

/// Pattern of a consistency level. A bound is between 1 ms and 1 hour.
const READ_PATTERN: &str = "^(strong|causal|eventual|bounded\\(([1-9][0-9]{0,2}s|[1-9][0-9]{0,5}ms)\\))$";

pub(super) const ACK: Parameter = Parameter {
    name: "ack",
    place: "query",
    description: "Selects which replicas must have the write before it is acknowledged. By default, the \
        contract's `ack` setting applies.",
    schema: || json!({"enum": [Ack::Quorum.name(), Ack::All.name()]}),
};

pub(super) const ACK_OF_KEY: Parameter = Parameter {
    schema: || json!({"enum": Ack::ALL.iter().map(|ack| ack.name()).collect::<Vec<_>>()}),
    description: "Selects which replicas must have the write before it is acknowledged. By default, the \
        contract's `ack` setting applies. The levels `none` and `leader` cannot be combined with a \
        condition or an idempotency key. Operations on typed values, such as counters and sets, support \
        these two levels only in leaderless keyspaces.",
    ..ACK
};

pub(super) const CLIENT: Parameter = Parameter {
    name: "Quorate-Client",
    place: "header",
    description: "Name of the client. The node uses the name to schedule requests fairly among clients. If \
        a failover loses one of the client's writes, the list of lost writes shows this name.",
    schema: || json!({"type": "string", "pattern": "^[A-Za-z0-9._-]{0,64}$"}),
};

pub(super) const REQUEST_ID: Parameter = Parameter {
    name: "Quorate-Request-Id",
    place: "header",
    description: "A request ID that the client chooses. If the write is acknowledged but then lost in a \
        failover, the list of lost writes shows this ID.",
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
    description: "Session token, which tells the node which writes the client's session has already seen. \
        Copy the token from the `Quorate-Session` header of the session's last response.",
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
    description: "With `*`, the write is applied only if the key exists. With a revision such as `\"7\"`, \
        the write is applied only if the key is at that revision. This header cannot be combined with \
        `If-None-Match`.",
    schema: || any_or(json!({"type": "string", "pattern": "^\"[1-9][0-9]{0,17}\"$"})),
};

pub(super) const IF_VERSION: Parameter = Parameter {
    name: "If-Match",
    place: "header",
    description: "With `*`, the request is applied only if the keyspace exists. With a version such as \
        `\"2\"`, the request is applied only if the keyspace's contract has that version.",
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
    description: "With a list of revisions, the response is 304 if the key's current revision is in the \
        list. With `*`, the response is 304 if the key exists.",
    schema: || {
        let tag = "(W/)?\"[1-9][0-9]{0,17}\"";
        any_or(json!({"type": "string", "pattern": format!("^{tag}(, *{tag})*$")}))
    },
};

pub(super) const IDEMPOTENCY_KEY: Parameter = Parameter {
    name: "Idempotency-Key",
    place: "header",
    description: "Makes retries safe: the request is applied at most once, even if it is sent repeatedly \
        with the same idempotency key. Use a new idempotency key for each new request. An idempotency key \
        is a quoted string of 1 to 255 printable ASCII characters. The quotes are optional if the string \
        contains only letters, digits and the characters `-._~+/=:`.",
    schema: || json!({"type": "string", "pattern": r#"^("([ !#-\[\]-~]|\\["\\]){1,255}"|[A-Za-z0-9._~+/=:-]{1,255})$"#}),
};

pub(super) const FENCE: Parameter = Parameter {
    name: "Quorate-Fence",
    place: "header",
    description: "Fencing token that makes the write conditional on a lock. Copy the token from the `fence` \
        field of the response that granted the lock. The write is applied only if the lock is still held \
        with that token.",
    schema: || {
        let pattern = "^([A-Za-z0-9._~/-]{1,100}:[1-9][0-9]{0,17})$";
        json!({"anyOf": [{"type": "string", "pattern": pattern}, {"enum": ["job:17"]}]})
    },
};

pub(super) const OF_KEY: Parameter = Parameter {
    name: "lease",
    place: "query",
    description: "ID of a lease to bind the key to. By default, the key has no lease.",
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
    description: "Include only keys that begin with these bytes.",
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
    description: "Write the replica's state to disk as a new checkpoint, then read the checkpoint back and \
        verify it. Verification is slow for large keyspaces.",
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
