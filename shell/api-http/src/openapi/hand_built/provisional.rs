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
use crate::provisional::answer::{OPS, UNDECIDED};

pub(super) const RECONCILE: Parameter = Parameter {
    name: "reconcile",
    place: "query",
    description: "Applies only if a node accepts this write provisionally, without a majority. If another \
        writer has changed the key by the time of reconciliation, `refuse` refuses the write, and `hold` \
        keeps the write until a client decides. By default, the contract's `reconcile` setting applies.",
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
    description: "Continue after this cursor, which comes from an earlier response. Send `0` to start at \
        the beginning.",
    schema: || json!({"type": "string", "pattern": "^(0|d[0-9]+(\\.[0-9]+)*)$"}),
};

const THROUGH: Parameter = Parameter {
    name: "through",
    description: "Remove only the differences up to this cursor. Copy the cursor from the `through` field \
        of a response that lists differences.",
    ..AFTER
};

const LAST_EVENT_ID: Parameter = Parameter {
    name: "Last-Event-ID",
    place: "header",
    description: "ID of the last event that the client received. This header overrides `after`.",
    ..AFTER
};

const WAIT: Parameter = Parameter {
    name: "wait",
    place: "query",
    description: "Maximum time to wait, such as `500ms`. The request waits only while the outcome is \
        `pending` or `unknown`. The limit is `60s`.",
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
        "List this node's pending provisional writes. A provisional write is a write that a node accepted \
         without a majority. The write is pending until the node learns its outcome",
        &[AFTER_ID],
        success("A page of the list.", "PendingWrites"),
    );
    let show = read(
        "getOutcome",
        "Show what this node knows about the outcome of a provisional write (a write that a node accepted \
         without a majority)",
        &[WAIT],
        success("The write's state.", "OutcomeShown"),
    );
    let decide = write(
        "decideHeldWrite",
        "Apply or refuse a held write: a provisional write that waits for a client's decision because of a \
         conflict. If the write already has a final outcome, the request changes nothing",
        &[],
        success("The write's final outcome.", "OutcomeDecided"),
    );
    let watch = read(
        "watchOutcomes",
        "Stream the outcomes of provisional writes (writes that a node accepted without a majority) as \
         server-sent events. By default, only new outcomes are sent",
        &[AFTER, watch::FOR, LAST_EVENT_ID],
        events("A stream of events with the types `started`, `outcome`, `degraded`, `restored` and `error`."),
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
        "List the keyspace's differences. During a network partition, a node can accept provisional writes \
         without a majority, and the leader reconciles these writes later. A difference is a provisional \
         write that the leader refused, held for a client's decision, merged, or applied over another \
         writer's value",
        &[AFTER],
        success("A page of the list.", "Differences"),
    );
    let removed = || success("The number of removed differences.", "Acknowledged");
    let all = write(
        "acknowledgeDifferences",
        "Clear the list of differences (provisional writes that met a conflict or were refused). Writes \
         that still wait for a client's decision stay in the list",
        &[THROUGH],
        removed(),
    );
    let one = write(
        "acknowledgeDifference",
        "Remove one entry from the list of differences (provisional writes that met a conflict or were \
         refused)",
        &[],
        removed(),
    );
    let mut undo = write(
        "undoDifference",
        "Reverse the leader's decision about a provisional write (a write that a node accepted without a \
         majority). The write must be in the list of differences. If the write took effect, the request \
         restores the previous value. If the write was refused, the request applies the write. The request \
         fails if the key has changed since the leader's decision",
        &[],
        success(
            "The reconciliation was undone, and the write was removed from the list of differences.",
            "Undone",
        ),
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
        "List a counter's reservations. A reservation is a part of the counter's value that is set aside \
         for one node. That node can spend the reserved amount without a majority",
        &[],
        success("The reservations.", "Reservations"),
    );
    let mut change = write(
        "changeReservation",
        "Change this node's reservation: a part of a counter's value that the node can spend without a \
         majority. The request reserves an amount, spends part of the reserved amount, or releases the \
         unspent amount back to the counter",
        &[CLIENT, REQUEST_ID],
        success("The amount is reserved.", "Reserved"),
    );
    change["responses"]["202"] = success(
        "The amount was spent or released, and this change is stored on this node's disk. The change is \
         final: it cannot be refused later.",
        "Drawn",
    );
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
    field(
        "absent",
        nodes,
        "Nodes that are unreachable. These nodes may store provisional writes that this node has not \
         received.",
    )
}

fn pending() -> (&'static str, Value) {
    field("pending", number(), "Number of provisional writes on this node that have no outcome yet.")
}

fn held() -> (&'static str, Value) {
    field(
        "held",
        number(),
        "Number of provisional writes that are waiting for a client to apply or refuse them.",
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
            "Reason why the write was refused; null if the outcome is not `refused`.",
        ),
        field(
            "revision",
            nullable("integer"),
            "Revision at which the write took effect. The field is null unless the outcome is `applied`, \
             `merged` or `repeated`.",
        ),
        ("shard", number()),
        field(
            "number",
            nullable("integer"),
            "Sequence number of this outcome among the shard's outcomes, starting at 1. The field is null \
             if the outcome is `pending`, `unknown` or `expired`.",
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
                "Whether the key existed, if the node accepted a delete provisionally (without a majority). \
                 The result reflects only the data on this node's side of the network partition.",
            ),
            field(
                "answers",
                values::answers(),
                "Results of the operations, if the node accepted them provisionally (without a majority). \
                 The results reflect only the data on this node's side of the network partition.",
            ),
        ],
    );
    let write = object(&[
        id(),
        field("key", reference("Bytes"), "The key."),
        field("op", json!({"enum": OPS}), "Kind of the write."),
        field("node", number(), "Node that accepted the write."),
        field("time_ms", number(), "Time of the write, in milliseconds since 1970."),
        field(
            "client",
            text(),
            "The request's `Quorate-Client` header; empty if the request had no such header.",
        ),
        field(
            "request_id",
            text(),
            "The request's `Quorate-Request-Id` header; empty if the request had no such header.",
        ),
        field(
            "base_revision",
            number(),
            "Revision of the key's last committed change, as known to the node when it accepted the write; \
             0 if the key did not exist.",
        ),
    ]);
    let content =
        [("value", reference("Bytes")), ("operations", list(reference("Operation"))), ("amount", number())];
    let decision = field(
        "decision",
        json!({"enum": ["apply", "refuse"]}),
        "`apply` applies the held write on top of the key's current value. `refuse` refuses the held write.",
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
            "Cursor that marks the end of this page. To remove only the differences that you have listed so \
             far, send this cursor as the `through` parameter of a `DELETE` request.",
        ),
        field(
            "total",
            number(),
            "Total number of differences, including the writes that are waiting for a client's decision.",
        ),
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
            "The key's state at the moment when the leader reconciled the provisional write; null if the \
             key did not exist.",
        ),
    ]);
    let version = object(&[
        ("revision", number()),
        ("value_bytes", number()),
        field(
            "value",
            json!({}),
            "The value, either as bytes or as a typed value such as a counter or set. The field is null if \
             compaction has removed the value from the history.",
        ),
    ]);
    let key = field(
        "key",
        or_null("Bytes"),
        "The key that the undo changed. The field is null if the request was a retry of an earlier request \
         with the same idempotency key.",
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
            "The amount reserved for each node. If a node has spent part of its amount, that part is \
             subtracted only once the spending is committed.",
        ),
        available("available"),
        receipt(),
    ]);
    let reserved = object(&[
        ("node", number()),
        field(
            "remaining",
            number(),
            "The amount reserved for the node. If the node has spent part of this amount, that part is \
             subtracted only once the spending is committed.",
        ),
        ("revision", number()),
        receipt(),
    ]);
    let drawn = object(&[
        ("provisional", reference("Provisional")),
        field(
            "reserved",
            json!({"const": true}),
            "Always true. The amount was reserved in advance, so the write cannot be refused later.",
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
        field(
            "since_ms",
            number(),
            "Time at which the replica began to serve requests without a majority, in milliseconds since \
             1970.",
        ),
        field("reason", text(), "Reason why the replica is degraded."),
    ]);
    let status = object(&[
        ("degraded", or_null("Degraded")),
        pending(),
        field("pending_bytes", number(), "Size of the pending writes, in bytes."),
        field(
            "stalled_ms",
            number(),
            "Time for which the reconciliation of provisional writes has been stalled, in milliseconds. \
             Reconciliation is stalled if writes are pending and a leader is known, but no write gets \
             reconciled.",
        ),
        held(),
        field(
            "differences",
            number(),
            "Number of differences: provisional writes that met a conflict or were refused. The count \
             includes writes that are waiting for a client's decision.",
        ),
        field(
            "decisions",
            number(),
            "Sequence number of the shard's latest outcome. An outcome records the decision about one \
             provisional write.",
        ),
    ]);
    vec![("Degraded", degraded), ("ProvisionalStatus", status)]
}
