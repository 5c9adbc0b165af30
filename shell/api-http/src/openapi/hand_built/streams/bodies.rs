//! OpenAPI description of the JSON about streams and consumer groups.

use serde_json::{Value, json};
use stream::limits::{APPEND_RECORDS_MAX, LEASE_MS_MAX, STREAM_PARTITIONS_MAX};

use crate::{
    openapi::hand_built::schemas::{boolean, list, nullable, number, object, optional, reference, text},
    streams::{LEASE_MS_DEFAULT, RECORDS_DEFAULT, RECORDS_MAX, WAIT_MS_MAX},
};

pub(super) const PARTITION_OF_RECORD: &str = "Partition to append the record to. By default, the hash of \
    the record's key selects the partition. A record without a key goes to an arbitrary partition.";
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
        "Delivery guarantee, which determines when a consumer group's offset is committed. With \
         `at_most_once`, the poll itself commits the offset. With `at_least_once`, the consumer commits the \
         offset after it has processed the records. With `exactly_once`, the consumer commits the offset in \
         a transaction.",
    )
}

fn records() -> Field {
    field("records", list(reference("Record")), "The records, in offset order.")
}

fn page_of(name: &'static str, schema: &str) -> Value {
    answer(&[field(name, list(reference(schema)), "The items of the page."), ("next", nullable("string"))])
}

pub(in crate::openapi::hand_built) fn schemas() -> Vec<Field> {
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
                    "Partition that contains the records. The field is set only if all records are in the \
                     same partition.",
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
                "Policies for removing records. `delete` removes records by age or by partition size. \
                 `compact` removes a record when a newer record has the same key. `consumed` removes a \
                 record once every consumer group listed in `groups` has committed it.",
            ),
            field(
                "groups",
                list(text()),
                "The consumer groups that must commit a record before it is removed. This setting applies \
                 if `cleanup` includes `consumed`.",
            ),
            or_null(
                "retention_s",
                number(),
                "Minimum time for which a record is kept, in seconds. This setting applies if `cleanup` \
                 includes `delete`. Null means no time limit.",
            ),
            or_null(
                "retention_bytes",
                number(),
                "Size limit of a partition, in bytes. When a partition exceeds the limit, its oldest \
                 segment files are removed. This setting applies if `cleanup` includes `delete`. Null means \
                 no size limit.",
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
                "Dead-letter stream, to which a record is moved after `attempts_max` delivery attempts; \
                 null if there is no dead-letter stream.",
            ),
            field(
                "tombstone_retention_s",
                number(),
                "Time for which a tombstone is kept after compaction first processes it, in seconds. This \
                 setting applies if `cleanup` includes `compact`.",
            ),
            field(
                "segment_bytes",
                number(),
                "Size at which a partition's current segment file is closed, in bytes.",
            ),
            or_null(
                "segment_s",
                number(),
                "Age at which a partition's current segment file is closed, in seconds. If null, the age is \
                 one eighth of `retention_s` or one day, whichever is shorter.",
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
                "The value as text. A null value makes the record a tombstone. Either `value` or \
                 `value_base64` is required.",
            ),
            ("value_base64", nullable("string")),
            field("headers", list(header), "The record's headers. Header names must be UTF-8."),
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
                    "The record's timestamp, in milliseconds since 1970; -1 if a Kafka producer sent the \
                     record without a timestamp.",
                ),
                ("key_base64", nullable("string")),
                or_null(
                    "value_base64",
                    text(),
                    "The value's bytes, in base64. Null means that the record is a tombstone.",
                ),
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
            "The group's protocol. `native` means that the group uses Quorate's own API. `classic` and \
             `consumer` are Kafka's group protocols.",
        ),
        field("generation", json!({"type": "integer"}), "Generation or epoch of a Kafka group."),
        field("members", number(), "Number of Kafka clients in the group."),
    ];
    let partitions = field(
        "partitions",
        list(reference("GroupProgress")),
        "The group's progress in each partition of the streams that it consumes.",
    );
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
            optional(
                object(&[offsets]),
                &[field(
                    "backwards",
                    boolean(),
                    "Whether the new offsets may be lower than the currently committed offsets.",
                )],
            ),
        ),
    ]
}

fn of_deliveries() -> Vec<Field> {
    let member = field(
        "member",
        name(),
        "Name of the consumer that sends the poll. The name must be unique among the group's running \
         members.",
    );
    let lease = format!(
        "Duration of the consumer's lease on the partition, in milliseconds; default: \
            {LEASE_MS_DEFAULT}. When the lease expires, other members of the group can receive the \
            records."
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
                    "True if the poll returned no records, but stopped before it had examined all \
                     partitions. In that case, poll again.",
                ),
                records(),
                or_null("partition", number(), "Partition of the records; null if there are no records."),
                or_null(
                    "attempt",
                    number(),
                    "Number of this delivery attempt, starting at 1; null if there are no records.",
                ),
                or_null(
                    "token",
                    number(),
                    "Fencing token to send with the commit; null if there are no records.",
                ),
                or_null(
                    "committed",
                    number(),
                    "The group's committed offset before the poll; null if there are no records. A \
                     transaction can use a `committed_offset` condition to check that this offset has not \
                     changed.",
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
                        "Offset of the first unprocessed record. The request commits all records before \
                         this offset. If both `next` and `retry_in_ms` are omitted, the request only renews \
                         the consumer's lease on the partition.",
                    ),
                    or_null(
                        "retry_in_ms",
                        within(0, LEASE_MS_MAX),
                        "Delay before the uncommitted records are delivered again, in milliseconds. Sending \
                         this field also ends the consumer's lease on the partition.",
                    ),
                ],
            ),
        ),
    ]
}

/// The compare of a committed offset, with the field `result` of all compares.
pub(in crate::openapi::hand_built) fn offset_compare(result: Field) -> Value {
    object(&[
        ("committed_offset", object(&[("group", text()), stream(), numbered()])),
        result,
        ("value", number()),
    ])
}

pub(in crate::openapi::hand_built) fn txn_ops() -> [Field; 2] {
    [
        ("append", new_record(&[stream()])),
        ("commit_offset", object(&[("group", text()), stream(), numbered(), ("next", number())])),
    ]
}

pub(in crate::openapi::hand_built) fn txn_responses() -> [Field; 2] {
    [("append", object(&appended())), ("commit_offset", object(&[]))]
}
