//! OpenAPI description of the JSON about streams and consumer groups.

use serde_json::{Value, json};
use stream::limits::{APPEND_RECORDS_MAX, LEASE_MS_MAX, STREAM_PARTITIONS_MAX};

use crate::http::{
    openapi::schemas::{boolean, list, nullable, number, object, optional, reference, text},
    streams::{LEASE_MS_DEFAULT, RECORDS_DEFAULT, RECORDS_MAX, WAIT_MS_MAX},
};

pub(super) const PARTITION_OF_RECORD: &str =
    "Partition; default: chosen by the key's hash, or arbitrary if the record has no key.";
pub(super) const DELIVER_AT: &str =
    "Time before which the record is not appended, in milliseconds since 1970.";
pub(super) const MAX: &str = "Maximum number of records; a page may have fewer.";
pub(super) const WAIT: &str = "Longest wait for a record, in milliseconds. It is added to the deadline.";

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
    field("high_watermark", number(), "Offset of the next append.")
}

fn delivery() -> Field {
    field(
        "delivery",
        json!({"enum": ["at_most_once", "at_least_once", "exactly_once"]}),
        "When a group's offset is committed.",
    )
}

fn records() -> Field {
    field("records", list(reference("Record")), "The records, by offset.")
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
        field("id", number(), "A number that no other stream of the keyspace ever has."),
        field("version", number(), "Version of the contract."),
        field("contract", reference("StreamContract"), "The contract, with all fields."),
    ];
    let stable = field(
        "stable",
        number(),
        "End of the committed records: the first offset of an open Kafka transaction, if any.",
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
                field("bytes", number(), "Size of the segments."),
            ]),
        ),
        ("StreamDone", answer(&[])),
        ("StreamTrim", object(&[numbered(), field("before", number(), "First offset to keep.")])),
        ("StreamTrimmed", answer(&[start()])),
        (
            "StreamPosition",
            object(&[
                field("name", text(), "Name of the stream."),
                or_null("partition", number(), "The partition, if there is exactly one."),
                or_null("offset", number(), "Offset of the first record."),
                or_null("next", number(), "Offset after the records."),
                or_null("high_watermark", number(), "Offset of the next append."),
                or_null("lag_ms", number(), "Age of the first returned record, to within ten seconds."),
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
                "Number of partitions; it only grows.",
            ),
            field(
                "cleanup",
                list(json!({"enum": ["delete", "compact", "consumed"]})),
                "Reasons for removing records.",
            ),
            field("groups", list(text()), "With `consumed`: the groups that must have committed a record."),
            or_null(
                "retention_s",
                number(),
                "With `delete`: minimum time for which a record is kept; null: no limit.",
            ),
            or_null(
                "retention_bytes",
                number(),
                "With `delete`: size of a partition beyond which old segments are removed.",
            ),
            field(
                "ack",
                json!({"enum": ["quorum", "all", null]}),
                "Replicas that must store a record before it is acknowledged; null: the keyspace's `ack`.",
            ),
            delivery(),
            field(
                "timestamps",
                json!({"enum": ["producer", "append"]}),
                "The clock whose timestamps readers see.",
            ),
            field(
                "batch_bytes_max",
                number(),
                "Largest batch: the records of one request for one partition.",
            ),
            or_null("attempts_max", number(), "Deliveries after which a record moves to `dead_letter`."),
            or_null("dead_letter", text(), "Stream for records that have used up their attempts."),
            field(
                "tombstone_retention_s",
                number(),
                "With `compact`: time for which a tombstone stays after its first compaction.",
            ),
            field("segment_bytes", number(), "Size at which a segment is closed."),
            or_null(
                "segment_s",
                number(),
                "Age at which a segment is closed; null: an eighth of `retention_s`, at most a day.",
            ),
            field(
                "hints",
                json!({"type": "object", "additionalProperties": text()}),
                "Kafka's topic settings that have no effect.",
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
                "The value as text; null is a tombstone. It or `value_base64` is required.",
            ),
            ("value_base64", nullable("string")),
            field("headers", list(header), "Headers, each with a name in UTF-8."),
            or_null("partition", number(), PARTITION_OF_RECORD),
            or_null("timestamp_ms", number(), "Milliseconds since 1970; default: the time of the append."),
            or_null("deliver_at_ms", number(), DELIVER_AT),
        ],
    );
    record["allOf"] = json!([{"anyOf": [{"required": ["value"]}, {"required": ["value_base64"]}]}]);
    record
}

fn appended() -> [Field; 2] {
    [numbered(), or_null("offset", number(), "Offset of the record; null if it is delayed.")]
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
                    "Milliseconds since 1970; -1 if a Kafka producer set none.",
                ),
                ("key_base64", nullable("string")),
                or_null("value_base64", text(), "The value's bytes; null is a tombstone."),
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
                field("next", number(), "`from` of the next page."),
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
            "`native`, or the protocol of its Kafka members.",
        ),
        field("generation", json!({"type": "integer"}), "Generation or epoch of a Kafka group."),
        field("members", number(), "Number of Kafka members."),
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
                field("lag", number(), "Offsets that the group has yet to commit."),
                field(
                    "lag_ms",
                    number(),
                    "Age of the oldest record that the group has not committed, to within ten seconds.",
                ),
                or_null("owner", text(), "The member whose poll has leased the partition."),
                field("attempts", number(), "Deliveries of the next record so far."),
                or_null("committed_at_ms", number(), "Time of the last commit, in milliseconds since 1970."),
            ]),
        ),
        (
            "GroupReset",
            optional(object(&[offsets]), &[field("backwards", boolean(), "Whether offsets may decrease.")]),
        ),
    ]
}

fn of_deliveries() -> Vec<Field> {
    let member = field("member", name(), "A name that no other running member of the group has.");
    let lease = format!("Time after which other members can get the records; default: {LEASE_MS_DEFAULT}.");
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
                records(),
                or_null("partition", number(), "Partition of the records; null without records."),
                or_null("attempt", number(), "Delivery attempt, from 1."),
                or_null("token", number(), "Fencing token for the commit."),
                or_null(
                    "committed",
                    number(),
                    "Committed offset before the poll, for a transaction's compare.",
                ),
                or_null("next", number(), "Offset to commit after the last record."),
            ]),
        ),
        (
            "GroupCommit",
            optional(
                object(&[stream(), numbered(), field("token", number(), "The poll's token.")]),
                &[
                    or_null("next", number(), "Offset of the first record that is not processed."),
                    or_null(
                        "retry_in_ms",
                        within(0, LEASE_MS_MAX),
                        "End the lease, and deliver the other records again after this time.",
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
