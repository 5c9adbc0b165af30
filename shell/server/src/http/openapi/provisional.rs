//! OpenAPI description of provisional writes, differences and reservations.

use std::collections::BTreeSet;

use keyspace::provisional::Verdict;
use serde_json::{Value, json};
use types::contract::Reconcile;

use super::parameters::{
    ACK, CLIENT, DEADLINE, FENCE, IDEMPOTENCY_KEY, KEY, KEYSPACE, Parameter, REQUEST_ID, SESSION,
};
use super::responses::{answer, events, receipt_headers};
use super::schemas::{boolean, list, nullable, number, object, optional, reference, text};
use super::{values, watch, with};
use crate::http::provisional::answer::{OPS, UNDECIDED};

pub(super) const RECONCILE: Parameter = Parameter {
    name: "reconcile",
    place: "query",
    description: "Reconciliation rule for this write if a node accepts it provisionally, without a \
        majority; default: the contract's `reconcile`.",
    schema: || json!({"enum": [Reconcile::Refuse.name(), Reconcile::Hold.name()]}),
};

const ID: Parameter = Parameter {
    name: "id",
    place: "path",
    description: "ID of the provisional write.",
    schema: || json!({"type": "string", "pattern": "^p-[0-9]+-[0-9]+-[0-9A-Fa-f]{12,16}-[0-9]+$", "example": "p-2-0-9f3a2c10b7e4-17"}),
};

const AFTER_ID: Parameter = Parameter {
    name: "after",
    place: "query",
    description: "To get the next page, send the value of `next` from the previous page.",
    ..ID
};

const AFTER: Parameter = Parameter {
    name: "after",
    place: "query",
    description: "A cursor from an earlier response, after which to continue; `0` starts at the beginning.",
    schema: || json!({"type": "string", "pattern": "^(0|d[0-9]+(\\.[0-9]+)*)$"}),
};

const THROUGH: Parameter = Parameter {
    name: "through",
    description: "The value of `through` from a page of differences. Only differences up to this cursor are \
        removed.",
    ..AFTER
};

const LAST_EVENT_ID: Parameter = Parameter {
    name: "Last-Event-ID",
    place: "header",
    description: "ID of the last event received; it overrides `after`.",
    ..AFTER
};

const WAIT: Parameter = Parameter {
    name: "wait",
    place: "query",
    description: "Maximum time to wait while the outcome is `pending` or `unknown`, such as `500ms`; at \
        most `60s`.",
    schema: || json!({"type": "string", "pattern": "^[0-9]+m?s$", "example": "50ms"}),
};

const READ_ERRORS: [&str; 7] = ["400", "404", "405", "429", "500", "503", "504"];

fn success(description: &str, schema: &str) -> Value {
    let mut success = answer(description, schema);
    success["headers"] = receipt_headers();
    success
}

fn read(id: &str, summary: &str, own: &[Parameter], ok: Value) -> Value {
    let parameters: Value = own.iter().chain(&[SESSION, DEADLINE]).map(Parameter::get).collect();
    json!({"operationId": id, "summary": summary, "parameters": parameters, "responses": with(json!({"200": ok}), &READ_ERRORS)})
}

fn write(id: &str, summary: &str, own: &[Parameter], ok: Value) -> Value {
    let mut operation = read(id, summary, &[own, &[ACK, FENCE, IDEMPOTENCY_KEY]].concat(), ok);
    operation["responses"] = with(operation["responses"].take(), &["409", "412", "422", "507"]);
    operation
}

fn with_body(mut operation: Value, schema: &str) -> Value {
    operation["requestBody"] =
        json!({"required": true, "content": {"application/json": {"schema": reference(schema)}}});
    operation["responses"] = with(operation["responses"].take(), &["408", "413"]);
    operation
}

pub(super) fn paths() -> Vec<(&'static str, Value)> {
    [
        write_paths(),
        difference_paths(),
        vec![("/v1/keyspaces/{keyspace}/reservations/{key}", reservations_path())],
    ]
    .concat()
}

fn write_paths() -> Vec<(&'static str, Value)> {
    let list = read(
        "listProvisionalWrites",
        "List this node's pending provisional writes: writes accepted without a majority that have no \
         outcome yet",
        &[AFTER_ID],
        success("A page of the list.", "PendingWrites"),
    );
    let show = read(
        "getOutcome",
        "Show the outcome of a provisional write, as this node knows it",
        &[WAIT],
        success("The write's state.", "OutcomeShown"),
    );
    let decide = write(
        "decideHeldWrite",
        "Apply or refuse a provisional write that is held for a decision; a write with a final outcome \
         stays unchanged",
        &[],
        success("The write's final outcome.", "OutcomeDecided"),
    );
    let watch = read(
        "watchOutcomes",
        "Stream the outcomes of provisional writes as server-sent events; by default, only new outcomes are \
         sent",
        &[AFTER, watch::FOR, LAST_EVENT_ID],
        events("The events `started`, `outcome`, `degraded`, `restored` and `error`."),
    );
    let of_write = [KEYSPACE.get(), ID.get()];
    vec![
        ("/v1/keyspaces/{keyspace}/provisional", json!({"parameters": [KEYSPACE.get()], "get": list})),
        ("/v1/keyspaces/{keyspace}/provisional/{id}", json!({"parameters": of_write, "get": show})),
        (
            "/v1/keyspaces/{keyspace}/provisional/{id}/decision",
            json!({"parameters": of_write, "post": with_body(decide, "Decision")}),
        ),
        ("/v1/keyspaces/{keyspace}/outcomes", json!({"parameters": [KEYSPACE.get()], "get": watch})),
    ]
}

fn difference_paths() -> Vec<(&'static str, Value)> {
    let list = read(
        "listDifferences",
        "List the differences: provisional writes that were refused, held for a decision, merged or applied \
         over another value",
        &[AFTER],
        success("A page of the list.", "Differences"),
    );
    let removed = || success("The number of removed differences.", "Acknowledged");
    let all = write(
        "acknowledgeDifferences",
        "Remove all differences from the list, except writes that are held for a decision",
        &[THROUGH],
        removed(),
    );
    let one = write("acknowledgeDifference", "Remove one difference from the list", &[], removed());
    let mut undo = write(
        "undoDifference",
        "Undo a difference: restore the replaced value or apply the refused write, unless the key has \
         changed since reconciliation",
        &[],
        success("The difference was reversed, and removed from the list.", "Undone"),
    );
    undo["responses"] = with(undo["responses"].take(), &["410"]);
    let of_write = [KEYSPACE.get(), ID.get()];
    vec![
        (
            "/v1/keyspaces/{keyspace}/differences",
            json!({"parameters": [KEYSPACE.get()], "get": list, "delete": all}),
        ),
        ("/v1/keyspaces/{keyspace}/differences/{id}", json!({"parameters": of_write, "delete": one})),
        ("/v1/keyspaces/{keyspace}/differences/{id}/undo", json!({"parameters": of_write, "post": undo})),
    ]
}

fn reservations_path() -> Value {
    let show = read(
        "getReservations",
        "List a counter's reservations: the amounts that nodes have set aside to spend without a majority",
        &[],
        success("The reservations.", "Reservations"),
    );
    let mut change = write(
        "changeReservation",
        "Reserve part of a counter's value for this node, spend from the reservation, or release what \
         remains of it",
        &[CLIENT, REQUEST_ID],
        success("The amount is reserved.", "Reserved"),
    );
    change["responses"]["202"] =
        success("The spend or release is final, and is stored on this node's disk.", "Drawn");
    json!({"parameters": [KEYSPACE.get(), KEY.get()], "get": show, "post": with_body(change, "ReservationChange")})
}

/// The named schema, or null.
pub(super) fn or_null(schema: &str) -> Value {
    json!({"oneOf": [reference(schema), {"type": "null"}]})
}

/// A field whose meaning differs from that of other fields with its name.
fn field(name: &'static str, mut schema: Value, meaning: &str) -> (&'static str, Value) {
    schema["description"] = meaning.into();
    (name, schema)
}

fn receipt() -> (&'static str, Value) {
    ("receipt", reference("Receipt"))
}

fn id() -> (&'static str, Value) {
    field("id", text(), ID.description)
}

fn absent() -> (&'static str, Value) {
    let nodes = list(object(&[("node", number()), ("since_ms", nullable("integer"))]));
    field("absent", nodes, "Unreachable nodes, which may hold provisional writes.")
}

fn pending() -> (&'static str, Value) {
    field("pending", number(), "Number of provisional writes on this node that have no outcome yet.")
}

fn held() -> (&'static str, Value) {
    field(
        "held",
        number(),
        "Number of provisional writes that are held until a client applies or refuses them.",
    )
}

/// An object with the fields of an outcome, and further ones.
fn outcome(more: &[(&'static str, Value)]) -> Value {
    let outcomes: BTreeSet<_> = Verdict::ALL.into_iter().map(Verdict::name).chain(UNDECIDED).collect();
    let reason = |verdict| if let Verdict::Refused(reason) = verdict { Some(reason.name()) } else { None };
    let reasons: Vec<_> = Verdict::ALL.into_iter().filter_map(reason).collect();
    let fields = [
        id(),
        field("outcome", json!({"enum": outcomes}), "The write's outcome."),
        field(
            "reason",
            json!({"oneOf": [{"enum": reasons}, {"type": "null"}]}),
            "Reason why the write was refused; null for any other outcome.",
        ),
        field(
            "revision",
            nullable("integer"),
            "Revision at which the write took effect; null unless the outcome is `applied`, `merged` or \
             `repeated`.",
        ),
        ("shard", number()),
        field(
            "number",
            nullable("integer"),
            "Sequence number of this outcome in its shard, from 1; null if the outcome is `pending`, \
             `unknown` or `expired`.",
        ),
    ];
    object(&[&fields[..], more].concat())
}

pub(super) fn schemas() -> Vec<(&'static str, Value)> {
    [write_schemas(), difference_schemas(), reservation_schemas(), status_schemas()].concat()
}

fn write_schemas() -> Vec<(&'static str, Value)> {
    let accepted = optional(
        object(&[("revision", json!({"type": "null"})), receipt()]),
        &[
            ("provisional", reference("Provisional")),
            field(
                "existed",
                boolean(),
                "For a provisional delete: whether the key existed on this node's side of the network \
                 partition.",
            ),
            field(
                "answers",
                values::answers(),
                "For provisional operations: their results on this node's side of the network partition.",
            ),
        ],
    );
    let write = object(&[
        id(),
        field("key", reference("Bytes"), "The key."),
        field("op", json!({"enum": OPS}), "Kind of the write."),
        field("node", number(), "Node that accepted the write."),
        field("time_ms", number(), "Time of the write, in milliseconds since 1970."),
        field("client", text(), "The request's `Quorate-Client` header; empty if it had none."),
        field("request_id", text(), "The request's `Quorate-Request-Id` header; empty if it had none."),
        field(
            "base_revision",
            number(),
            "The key's committed revision on the node that accepted the write; 0 if the key had none.",
        ),
    ]);
    let content =
        [("value", reference("Bytes")), ("operations", list(reference("Operation"))), ("amount", number())];
    let decision = field(
        "decision",
        json!({"enum": ["apply", "refuse"]}),
        "Whether to apply the held write over the key's current value, or to refuse the write.",
    );
    vec![
        ("AcceptedAnswer", accepted),
        (
            "Provisional",
            object(&[id(), field("disks", list(number()), "Nodes that have the write on disk.")]),
        ),
        ("ProvisionalWrite", optional(write, &content)),
        (
            "PendingWrites",
            object(&[
                field("pending", list(reference("ProvisionalWrite")), "The writes of the page."),
                ("next", nullable("string")),
                receipt(),
            ]),
        ),
        ("OutcomeShown", outcome(&[("difference", or_null("Difference")), absent(), receipt()])),
        ("OutcomeDecided", outcome(&[receipt()])),
        ("Decision", object(&[decision])),
    ]
}

fn difference_schemas() -> Vec<(&'static str, Value)> {
    let page = object(&[
        field("differences", list(reference("Difference")), "The differences of the page."),
        ("next", nullable("string")),
        field(
            "through",
            text(),
            "Cursor at the end of this page. Send it as `through` in a `DELETE` to remove only the \
             differences listed so far.",
        ),
        field("total", number(), "Number of all differences, held writes included."),
        held(),
        pending(),
        absent(),
        receipt(),
    ]);
    let difference = outcome(&[
        field("write", reference("ProvisionalWrite"), "The provisional write."),
        field(
            "found",
            or_null("KeyVersion"),
            "The key's state at the time of reconciliation; null if it did not exist.",
        ),
    ]);
    let version = object(&[
        ("revision", number()),
        ("value_bytes", number()),
        field(
            "value",
            json!({}),
            "The value, as bytes or as a typed value; null if it has been compacted from the history.",
        ),
    ]);
    let key = field(
        "key",
        or_null("Bytes"),
        "The key; null if the request was a retry with the same idempotency key.",
    );
    vec![
        ("Differences", page),
        ("Difference", difference),
        ("KeyVersion", version),
        ("Undone", object(&[key, ("revision", number()), receipt()])),
        ("Acknowledged", object(&[("acknowledged", number()), receipt()])),
    ]
}

fn reservation_schemas() -> Vec<(&'static str, Value)> {
    let amount = || json!({"type": "integer", "minimum": 1, "maximum": i64::MAX});
    let actions = vec![("reserve", amount()), ("spend", amount()), ("release", json!({"const": true}))];
    let parts = list(object(&[("node", number()), ("remaining", number())]));
    let available = |name| field(name, number(), "Amount that this node can still spend.");
    let all = object(&[
        field(
            "reservations",
            parts,
            "The amount reserved for each node. Spends that are not committed yet are not subtracted.",
        ),
        available("available"),
        receipt(),
    ]);
    let reserved = object(&[
        ("node", number()),
        field(
            "remaining",
            number(),
            "The amount reserved for the node. Spends that are not committed yet are not subtracted.",
        ),
        ("revision", number()),
        receipt(),
    ]);
    let drawn = object(&[
        ("provisional", reference("Provisional")),
        field(
            "reserved",
            json!({"const": true}),
            "Always true: a reservation covers the write, so the write is final.",
        ),
        field("revision", json!({"type": "null"}), "Always null, because the write is not committed yet."),
        ("amount", number()),
        available("remaining"),
        receipt(),
    ]);
    vec![
        ("ReservationChange", values::one_of(actions)),
        ("Reservations", all),
        ("Reserved", reserved),
        ("Drawn", drawn),
    ]
}

fn status_schemas() -> Vec<(&'static str, Value)> {
    let degraded = object(&[
        field("since_ms", number(), "Start of the degradation, in milliseconds since 1970."),
        field("reason", text(), "Reason why the replica is degraded."),
    ]);
    let status = object(&[
        ("degraded", or_null("Degraded")),
        pending(),
        field("pending_bytes", number(), "Size of the pending writes, in bytes."),
        field(
            "stalled_ms",
            number(),
            "Time for which reconciliation has made no progress although writes were pending and a leader \
             was known, in milliseconds.",
        ),
        held(),
        field(
            "differences",
            number(),
            "Number of entries in the list of differences, including held writes.",
        ),
        field("decisions", number(), "Sequence number of the shard's latest outcome of a provisional write."),
    ]);
    vec![("Degraded", degraded), ("ProvisionalStatus", status)]
}
