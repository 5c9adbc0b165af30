//! The declaration of a parameter, and the parameters that the routes of several modules share.

use quorate_api::{leases::LeaseId, limits::EXACT_MAX};
use schemars::{JsonSchema, SchemaGenerator};
use serde_json::{Value, json};
use types::{
    contract::{Ack, Copies, Reconcile},
    limits::{RANGE_ITEMS_MAX, SHARDS_MAX},
};

use crate::params::{TIMEOUT_MS_DEFAULT, TIMEOUT_MS_MAX};

/// A parameter of a path, a query or the headers.
#[derive(Clone, Copy)]
pub(crate) struct Parameter {
    pub(crate) name: &'static str,
    /// `path`, `query` or `header`.
    pub(crate) place: &'static str,
    pub(crate) is_required: bool,
    pub(crate) schema: fn() -> Value,
    pub(crate) description: &'static str,
}

impl Parameter {
    /// A part of the path.
    pub(crate) const fn path(
        name: &'static str,
        schema: fn() -> Value,
        description: &'static str,
    ) -> Parameter {
        Parameter { name, place: "path", is_required: true, schema, description }
    }

    /// An optional parameter of the query.
    pub(crate) const fn query(
        name: &'static str,
        schema: fn() -> Value,
        description: &'static str,
    ) -> Parameter {
        Parameter { name, place: "query", is_required: false, schema, description }
    }

    /// An optional header.
    pub(crate) const fn header(
        name: &'static str,
        schema: fn() -> Value,
        description: &'static str,
    ) -> Parameter {
        Parameter { name, place: "header", is_required: false, schema, description }
    }

    /// The same parameter, which requests must have.
    pub(crate) const fn required(self) -> Parameter {
        Parameter { is_required: true, ..self }
    }

    /// The same parameter with another description.
    pub(crate) const fn described(self, description: &'static str) -> Parameter {
        Parameter { description, ..self }
    }
}

/// Schema of any text.
pub(crate) fn text() -> Value {
    json!({"type": "string"})
}

/// Schema of a whole number from 0.
pub(crate) fn number() -> Value {
    json!({"type": "integer", "minimum": 0})
}

/// Schema of a whole number from 1, such as a revision.
pub(crate) fn positive() -> Value {
    json!({"type": "integer", "minimum": 1, "maximum": EXACT_MAX})
}

/// Schema of a boolean that is false by default.
pub(crate) fn flag() -> Value {
    json!({"type": "boolean", "default": false})
}

/// Schema of a lease's ID.
pub(crate) fn lease_id() -> Value {
    LeaseId::json_schema(&mut SchemaGenerator::default()).to_value()
}

/// Schema of one of these words.
pub(crate) fn words<T: Copy>(all: &[T], name: fn(T) -> &'static str) -> Value {
    json!({"enum": all.iter().copied().map(name).collect::<Vec<_>>()})
}

/// Schema of `*`, or of text that matches the pattern as a whole. Generated clients cannot send an `anyOf` as a header.
pub(crate) fn any_or(pattern: &str) -> Value {
    json!({"type": "string", "pattern": format!("^([*]|{pattern})$")})
}

fn short_name() -> Value {
    json!({"type": "string", "pattern": "^[A-Za-z0-9._-]{0,64}$"})
}

/// Pattern of a consistency level. A bound is between 1 ms and 1 hour.
const READ_PATTERN: &str =
    "^(strong|causal|eventual|bounded\\(([1-9][0-9]{0,2}s|[1-9][0-9]{0,5}ms|([1-9]|[1-5][0-9]|60)m|1h)\\))$";
const FENCE_PATTERN: &str = "^[A-Za-z0-9._~/-]{1,100}:([1-9][0-9]{0,17}|etcd-([2-9]|[1-9][0-9]{1,17}))$";
const SESSION_PATTERN: &str = "^([1-9][0-9]{0,9}:[1-9][0-9]{0,9})?(@[1-9][0-9]{0,12}\\.[0-5][0-9]{4})?$";

pub(crate) const KEYSPACE: Parameter = Parameter::path(
    "keyspace",
    || json!({"type": "string", "minLength": 1, "example": "default"}),
    "Name of the keyspace.",
);

pub(crate) const KEY: Parameter = Parameter::path(
    "key",
    || json!({"type": "string", "minLength": 1, "example": "greeting"}),
    "The key: 1 to 4096 bytes, percent-encoded. `/` need not be encoded.",
);

pub(crate) const SHARD: Parameter = Parameter::query(
    "shard",
    || json!({"type": "integer", "minimum": 0, "maximum": SHARDS_MAX - 1}),
    "Shard of the keyspace; default: 0.",
);

pub(crate) const READ: Parameter = Parameter::query(
    "read",
    || json!({"type": "string", "pattern": READ_PATTERN, "example": "bounded(5s)"}),
    "Consistency level of the read. By default, the contract's `read` setting applies.",
);

pub(crate) const COPIES: Parameter = Parameter::query(
    "copies",
    || words(Copies::ALL, Copies::name),
    "Number of replicas whose copies are read and merged, in a leaderless keyspace. The default is `quorum` if the \
     contract has `on_partition = reject`, and `one` otherwise.",
);

pub(crate) const REVISION: Parameter = Parameter::query(
    "revision",
    positive,
    "Read the data as of this revision; default: the newest revision.",
);

pub(crate) const ACK: Parameter = Parameter::query(
    "ack",
    || words(&[Ack::Quorum, Ack::All], Ack::name),
    "Selects which replicas must have the write before it is acknowledged. By default, the contract's `ack` setting \
     applies.",
);

pub(crate) const ACK_OF_KEY: Parameter = Parameter::query(
    "ack",
    || words(Ack::ALL, Ack::name),
    "Selects which replicas must have the write before it is acknowledged. By default, the contract's `ack` setting \
     applies. The levels `none` and `leader` cannot be combined with a condition or an idempotency key. Operations on \
     typed values, such as counters and sets, support these two levels only in leaderless keyspaces.",
);

pub(crate) const RECONCILE: Parameter = Parameter::query(
    "reconcile",
    || words(&[Reconcile::Refuse, Reconcile::Hold], Reconcile::name),
    "Applies only if a node accepts this write provisionally, without a majority. If another writer has changed the \
     key by the time of reconciliation, `refuse` refuses the write, and `hold` keeps the write until a client \
     decides. By default, the contract's `reconcile` setting applies.",
);

pub(crate) const PREFIX: Parameter =
    Parameter::query("prefix", text, "Include only keys that begin with these bytes.");

pub(crate) const START: Parameter = Parameter::query("start", text, "Start of the key range, inclusive.");

pub(crate) const END: Parameter =
    Parameter::query("end", text, "End of the key range, exclusive. An empty value means no upper bound.");

pub(crate) const LIMIT: Parameter = Parameter::query(
    "limit",
    || json!({"type": "integer", "minimum": 1, "maximum": RANGE_ITEMS_MAX, "default": RANGE_ITEMS_MAX}),
    "Maximum number of items; a page may have fewer.",
);

/// A limit without a default.
pub(crate) const OPTIONAL_LIMIT: Parameter =
    Parameter { schema: || json!({"type": "integer", "minimum": 1, "maximum": RANGE_ITEMS_MAX}), ..LIMIT };

pub(crate) const CURSOR: Parameter = Parameter::query(
    "cursor",
    || json!({"type": "string", "pattern": "^([0-9a-f]{2})+$"}),
    "To get the next page, send the value of `next` from the previous page. Keep the other parameters unchanged.",
);

pub(crate) const AFTER: Parameter =
    Parameter::query("after", text, "To get the next page, send the value of `next` from the previous page.");

pub(crate) const FOR_MS: Parameter = Parameter::query(
    "for_ms",
    || json!({"type": "integer", "minimum": 1, "maximum": u64::MAX}),
    "End the stream after this time, in milliseconds; default: never. A longer time than a year counts as a year.",
);

pub(crate) const CLIENT: Parameter = Parameter::header(
    "Quorate-Client",
    short_name,
    "Name of the client. The node uses the name to schedule requests fairly among clients. If a failover loses one of \
     the client's writes, the list of lost writes shows this name.",
);

pub(crate) const REQUEST_ID: Parameter = Parameter::header(
    "Quorate-Request-Id",
    short_name,
    "A request ID that the client chooses. If the write is acknowledged but then lost in a failover, the list of lost \
     writes shows this ID.",
);

pub(crate) const SESSION: Parameter = Parameter::header(
    "Quorate-Session",
    || json!({"type": "string", "pattern": SESSION_PATTERN, "example": "64:1045"}),
    "Session token, which tells the node which writes the client's session has already seen. Copy the token from the \
     `Quorate-Session` header of the session's last response. The manual's page on the HTTP API has shorter forms \
     for long tokens, which generated clients cannot use.",
);

pub(crate) const IF_MATCH: Parameter = Parameter::header(
    "If-Match",
    || any_or("\"[1-9][0-9]{0,17}\""),
    "With `*`, the write is applied only if the key exists. With a revision such as `\"7\"`, the write is applied \
     only if the key is at that revision. This header cannot be combined with `If-None-Match`.",
);

pub(crate) const IF_NONE_MATCH: Parameter = Parameter::header(
    "If-None-Match",
    || json!({"type": "string", "enum": ["*"]}),
    "Write only if the key does not exist. This header cannot be combined with `If-Match`.",
);

pub(crate) const IDEMPOTENCY_KEY: Parameter = Parameter::header(
    "Idempotency-Key",
    || json!({"type": "string", "pattern": r#"^("([ !#-\[\]-~]|\\["\\]){1,255}"|[A-Za-z0-9._~+/=:-]{1,255})$"#}),
    "Makes retries safe: the request is applied at most once, even if it is sent repeatedly with the same idempotency \
     key. Use a new idempotency key for each new request. An idempotency key is a quoted string of 1 to 255 printable \
     ASCII characters. The quotes are optional if the string contains only letters, digits and the characters \
     `-._~+/=:`.",
);

pub(crate) const FENCE: Parameter = Parameter::header(
    "Quorate-Fence",
    || json!({"type": "string", "pattern": FENCE_PATTERN, "example": "job:17"}),
    "Fencing token that makes the write conditional on a lock. Copy the token from the `fence` field of the response \
     that granted the lock. The write is applied only if the lock is still held with that token. A holder \
     through the etcd API sends `NAME:etcd-TOKEN`, with the creation revision that this API shows for its key.",
);

pub(crate) const DEADLINE: Parameter = Parameter::header(
    "Quorate-Timeout-Ms",
    || json!({"type": "integer", "minimum": 1, "maximum": TIMEOUT_MS_MAX, "default": TIMEOUT_MS_DEFAULT}),
    "Time to wait for the response, in milliseconds.",
);

/// Every route has this parameter without declaring it.
pub(crate) const TRACE_PARENT: Parameter = Parameter::header(
    "traceparent",
    || json!({"type": "string", "example": "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01"}),
    "W3C trace context: the node's log lines for this request have the trace ID, and the response header \
     `traceresponse` names the node's span. Malformed values are ignored.",
);

/// Every route with a session has this parameter without declaring it.
pub(crate) const PHASES: Parameter = Parameter::header(
    "Quorate-Phases",
    || json!({"type": "string", "example": "true"}),
    "With `true`, the receipt states the time in each phase of the request. Other values are ignored.",
);

/// The parameters of most reads in a keyspace.
pub(crate) const OF_READ: &[Parameter] = &[READ, SESSION, DEADLINE];
/// The parameters of most writes in a keyspace.
pub(crate) const OF_WRITE: &[Parameter] = &[ACK, SESSION, FENCE, IDEMPOTENCY_KEY, DEADLINE];
