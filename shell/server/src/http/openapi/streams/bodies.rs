//! OpenAPI description of the JSON about streams and consumer groups.

use serde_json::{Value, json};
use stream::limits::{APPEND_RECORDS_MAX, LEASE_MS_MAX, STREAM_PARTITIONS_MAX};

use crate::http::{
    openapi::schemas::{boolean, list, nullable, number, object, optional, reference, text},
    streams::{LEASE_MS_DEFAULT, RECORDS_DEFAULT, RECORDS_MAX, WAIT_MS_MAX},
};

pub(super) const PARTITION_OF_RECORD: &str =
    "Partition; default: chosen by the key's hash, or arbitrary if the record has no key.";
pub(super) const DELIVER_AT: &str = "Delay the append until this time, in milliseconds since 1970.";
pub(super) const MAX: &str = "Maximum number of records; a page may have fewer.";
pub(super) const WAIT: &str =
    "Maximum time to wait for a record, in milliseconds. The request's deadline is extended by this time.";

type Field = (&'static str, Value);

pub(super) fn stream_name() -> Value {
    json!({"type": "string", "minLength": 1, "example": "orders"})
}

pub(super) fn name() -> Value {
    json!({"type": "string", "minLength": 1, "example": "billing"})
}

pub(super) fn partition() -> Value {
    within(0, (STREAM_PARTITIONS_MAX - 1).into())
}

pub(super) fn max() -> Value {
    json!({"type": "integer", "minimum": 1, "maximum": RECORDS_MAX, "default": RECORDS_DEFAULT})
}

pub(super) fn wait_ms() -> Value {
    within(0, WAIT_MS_MAX)
}

fn within(least: u64, most: u64) -> Value {
    json!({"type": "integer", "minimum": least, "maximum": most})
}

fn field(name: &'static str, mut schema: Value, meaning: &str) -> Field {
    schema["description"] = json!(meaning);
    (name, schema)
}

/// A field that may be null.
fn or_null(name: &'static str, mut schema: Value, meaning: &str) -> Field {
    schema["type"] = json!([schema["type"], "null"]);
    field(name, schema, meaning)
}

fn answer(fields: &[Field]) -> Value {
    object(&[fields, &[("receipt", reference("Receipt"))]].concat())
}

fn stream() -> Field {
    field("stream", json!({"type": "string", "example": "orders"}), "Name of the stream.")
}

fn numbered() -> Field {
    field("partition", number(), "Number of the partition.")
}

fn start() -> Field {
    field("start", number(), "First offset that can be read.")
}

fn high_watermark() -> Field {
    field("high_watermark", number(), "Offset that the next appended record will get.")
}

fn delivery() -> Field {
    field(
        "delivery",
        json!({"enum": ["at_most_once", "at_least_once", "exactly_once"]}),
        "Delivery guarantee. A group's offset is committed by the poll (`at_most_once`), after processing \
         (`at_least_once`), or in a transaction (`exactly_once`).",
    )
}

fn records() -> Field {
    field("records", list(reference("Record")), "The records, in offset order.")
}

fn page_of(name: &'static str, schema: &str) -> Value {
    answer(&[field(name, list(reference(schema)), "The items of the page."), ("next", nullable("string"))])
}

pub(in crate::http::openapi) fn schemas() -> Vec<Field> {
    [of_streams(), of_records(), of_groups(), of_deliveries()].concat()
}

fn of_streams() -> Vec<Field> {
    let described = [
        field("name", text(), "Name of the stream."),
        field("id", number(), "ID of the stream. It is unique in the keyspace, and never reused."),
        field("version", number(), "Version of the contract."),
        field("contract", reference("StreamContract"), "The contract, with all fields."),
    ];
    let stable = field(
        "stable",
        number(),
        "Last stable offset: the first offset of an open Kafka transaction, or `high_watermark` if no \
         transaction is open.",
    );
    let partitions = field("partitions", list(reference("StreamPartition")), "All partitions.");
    vec![
        ("StreamContract", contract()),
        ("Stream", object(&described)),
        ("Streams", page_of("streams", "Stream")),
        ("StreamChanged", answer(&described)),
        ("StreamShown", answer(&[&described[..], &[partitions]].concat())),
        (
            "StreamPartition",
            object(&[
                numbered(),
                start(),
                stable,
                high_watermark(),
                field("bytes", number(), "Size of the partition's segments, in bytes."),
            ]),
        ),
        ("StreamDone", answer(&[])),
        ("StreamTrim", object(&[numbered(), field("before", number(), "First offset to keep.")])),
        ("StreamTrimmed", answer(&[start()])),
        (
            "StreamPosition",
            object(&[
                field("name", text(), "Name of the stream."),
                or_null(
                    "partition",
                    number(),
                    "Partition of the records; null unless they are all in one partition.",
                ),
                or_null("offset", number(), "Offset of the first record; null if it is unknown."),
                or_null("next", number(), "Offset after the last record; null if it is unknown."),
                or_null("high_watermark", number(), "Offset that the next appended record will get."),
                or_null(
                    "lag_ms",
                    number(),
                    "Age of the first returned record in milliseconds, accurate to ten seconds; null if \
                     it is unknown.",
                ),
            ]),
        ),
    ]
}

fn contract() -> Value {
    optional(
        object(&[]),
        &[
            field(
                "partitions",
                within(1, STREAM_PARTITIONS_MAX.into()),
                "Number of partitions. It can be increased, but not decreased.",
            ),
            field(
                "cleanup",
                list(json!({"enum": ["delete", "compact", "consumed"]})),
                "Policies that remove records: by age or size (`delete`), when a newer record has the same \
                 key (`compact`), or when all `groups` have committed them (`consumed`).",
            ),
            field(
                "groups",
                list(text()),
                "With cleanup `consumed`: the consumer groups that must commit a record before it is \
                 removed.",
            ),
            or_null(
                "retention_s",
                number(),
                "With cleanup `delete`: minimum time for which a record is kept, in seconds. Null means no \
                 time limit.",
            ),
            or_null(
                "retention_bytes",
                number(),
                "With cleanup `delete`: size of a partition beyond which old segments are removed, in \
                 bytes. Null means no size limit.",
            ),
            field(
                "ack",
                json!({"enum": ["quorum", "all", null]}),
                "Replicas that must store a record before it is acknowledged. If null, the keyspace's `ack` \
                 applies.",
            ),
            delivery(),
            field(
                "timestamps",
                json!({"enum": ["producer", "append"]}),
                "Whether readers see the producer's timestamp or the time of the append.",
            ),
            field(
                "batch_bytes_max",
                number(),
                "Maximum size of the records that one request appends to one partition, in bytes.",
            ),
            or_null(
                "attempts_max",
                number(),
                "Number of delivery attempts after which a record moves to the `dead_letter` stream. \
                 Null means no limit.",
            ),
            or_null(
                "dead_letter",
                text(),
                "Stream that receives a record after `attempts_max` delivery attempts; null if there is \
                 none.",
            ),
            field(
                "tombstone_retention_s",
                number(),
                "With cleanup `compact`: time for which a tombstone is kept after its first compaction, in \
                 seconds.",
            ),
            field("segment_bytes", number(), "Size at which a segment is closed, in bytes."),
            or_null(
                "segment_s",
                number(),
                "Age at which a segment is closed, in seconds. Null means an eighth of `retention_s`, but \
                 at most a day.",
            ),
            field(
                "hints",
                json!({"type": "object", "additionalProperties": text()}),
                "Kafka topic settings that are stored, but have no effect.",
            ),
        ],
    )
}

fn new_record(required: &[Field]) -> Value {
    let header = optional(
        object(&[]),
        &["name", "name_base64", "value", "value_base64"].map(|name| (name, nullable("string"))),
    );
    let mut record = optional(
        object(required),
        &[
            or_null("key", text(), "The key as text."),
            ("key_base64", nullable("string")),
            or_null(
                "value",
                text(),
                "The value as text; null is a tombstone. Either `value` or `value_base64` is required.",
            ),
            ("value_base64", nullable("string")),
            field("headers", list(header), "Headers, each with a name in UTF-8."),
            or_null("partition", number(), PARTITION_OF_RECORD),
            or_null(
                "timestamp_ms",
                number(),
                "The record's timestamp, in milliseconds since 1970; default: the time of the append.",
            ),
            or_null("deliver_at_ms", number(), DELIVER_AT),
        ],
    );
    record["allOf"] = json!([{"anyOf": [{"required": ["value"]}, {"required": ["value_base64"]}]}]);
    record
}

fn appended() -> [Field; 2] {
    [
        numbered(),
        or_null("offset", number(), "Offset of the record; null if `deliver_at_ms` delays the append."),
    ]
}

fn of_records() -> Vec<Field> {
    let new = json!({"type": "array", "minItems": 1, "maxItems": APPEND_RECORDS_MAX, "items": reference("NewRecord")});
    let header = object(&[("name_base64", text()), ("value_base64", nullable("string"))]);
    vec![
        ("NewRecord", new_record(&[])),
        ("NewRecords", object(&[field("records", new, "The records, in order.")])),
        ("RecordAppended", answer(&appended())),
        (
            "RecordsAppended",
            answer(&[field("records", list(object(&appended())), "The position of each record.")]),
        ),
        (
            "Record",
            object(&[
                numbered(),
                field("offset", number(), "Position in the partition."),
                field(
                    "timestamp_ms",
                    json!({"type": "integer"}),
                    "The record's timestamp, in milliseconds since 1970; -1 if a Kafka producer set none.",
                ),
                ("key_base64", nullable("string")),
                or_null("value_base64", text(), "The value's bytes, in base64; null is a tombstone."),
                field("headers", list(header), "Headers, in order."),
            ]),
        ),
        (
            "RecordPage",
            answer(&[
                records(),
                field(
                    "stream_id",
                    number(),
                    "ID of the stream; it changes if the stream is deleted and recreated.",
                ),
                field("next", number(), "Offset to send as `from` to get the next page."),
                high_watermark(),
            ]),
        ),
    ]
}

fn of_groups() -> Vec<Field> {
    let described = [
        field("name", text(), "Name of the group."),
        field(
            "kind",
            json!({"enum": ["native", "classic", "consumer"]}),
            "`native` for a group that uses Quorate's own API; otherwise the Kafka group protocol that its \
             members use.",
        ),
        field("generation", json!({"type": "integer"}), "Generation or epoch of a Kafka group."),
        field("members", number(), "Number of Kafka clients in the group."),
    ];
    let partitions =
        field("partitions", list(reference("GroupProgress")), "All partitions of the group's streams.");
    let offsets =
        field("offsets", list(object(&[stream(), numbered(), ("next", number())])), "The new offsets.");
    vec![
        ("ConsumerGroup", object(&described)),
        ("ConsumerGroups", page_of("groups", "ConsumerGroup")),
        ("ConsumerGroupShown", answer(&[&described[..], &[partitions]].concat())),
        (
            "GroupProgress",
            object(&[
                stream(),
                numbered(),
                or_null(
                    "committed",
                    number(),
                    "Offset of the next record to process; null before the first commit.",
                ),
                start(),
                high_watermark(),
                field("lag", number(), "Number of offsets that the group has not committed yet."),
                field(
                    "lag_ms",
                    number(),
                    "Age of the group's oldest uncommitted record in milliseconds, accurate to ten seconds.",
                ),
                or_null(
                    "owner",
                    text(),
                    "The member that holds the lease on the partition; null if there is none.",
                ),
                field("attempts", number(), "Number of times that the next record has been delivered."),
                or_null(
                    "committed_at_ms",
                    number(),
                    "Time of the last commit, in milliseconds since 1970; null before the first commit.",
                ),
            ]),
        ),
        (
            "GroupReset",
            optional(object(&[offsets]), &[field("backwards", boolean(), "Whether offsets may decrease.")]),
        ),
    ]
}

fn of_deliveries() -> Vec<Field> {
    let member = field(
        "member",
        name(),
        "Name of the polling consumer. It must be unique among the group's running members.",
    );
    let lease = format!(
        "Duration of the partition's lease, in milliseconds; default: {LEASE_MS_DEFAULT}. When the \
         lease expires, other members can receive the records."
    );
    vec![
        (
            "GroupPoll",
            optional(
                object(&[member, stream()]),
                &[
                    or_null("max", max(), MAX),
                    or_null("wait_ms", wait_ms(), WAIT),
                    or_null("lease_ms", within(1, LEASE_MS_MAX), &lease),
                ],
            ),
        ),
        (
            "GroupPolled",
            answer(&[
                stream(),
                delivery(),
                field(
                    "more",
                    boolean(),
                    "Whether a poll without records stopped before it had examined all partitions. Poll again then.",
                ),
                records(),
                or_null("partition", number(), "Partition of the records; null if there are no records."),
                or_null(
                    "attempt",
                    number(),
                    "Number of this delivery attempt, from 1; null if there are no records.",
                ),
                or_null(
                    "token",
                    number(),
                    "Fencing token to send with the commit; null if there are no records.",
                ),
                or_null(
                    "committed",
                    number(),
                    "The group's committed offset before the poll, for use in a transaction's \
                     `committed_offset` compare; null if there are no records.",
                ),
                or_null(
                    "next",
                    number(),
                    "Offset to commit once all records are processed; null if there are no records.",
                ),
            ]),
        ),
        (
            "GroupCommit",
            optional(
                object(&[
                    stream(),
                    numbered(),
                    field("token", number(), "The fencing token from the poll's response."),
                ]),
                &[
                    or_null(
                        "next",
                        number(),
                        "Offset of the first unprocessed record; the records before it are committed. \
                         Without `next` and `retry_in_ms`, the request only renews the lease.",
                    ),
                    or_null(
                        "retry_in_ms",
                        within(0, LEASE_MS_MAX),
                        "End the lease, and redeliver the uncommitted records after this time, in \
                         milliseconds.",
                    ),
                ],
            ),
        ),
    ]
}

/// The compare of a committed offset, with the field `result` of all compares.
pub(in crate::http::openapi) fn offset_compare(result: Field) -> Value {
    object(&[
        ("committed_offset", object(&[("group", text()), stream(), numbered()])),
        result,
        ("value", number()),
    ])
}

pub(in crate::http::openapi) fn txn_ops() -> [Field; 2] {
    [
        ("append", new_record(&[stream()])),
        ("commit_offset", object(&[("group", text()), stream(), numbered(), ("next", number())])),
    ]
}

pub(in crate::http::openapi) fn txn_responses() -> [Field; 2] {
    [("append", object(&appended())), ("commit_offset", object(&[]))]
}
