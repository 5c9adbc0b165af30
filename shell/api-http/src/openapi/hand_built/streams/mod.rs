//! OpenAPI description of the requests about streams and consumer groups.

mod bodies;

use serde_json::{Value, json};

pub(super) use bodies::{offset_compare, schemas, txn_ops, txn_responses};

use super::parameters::{
    ACK, DEADLINE, FENCE, IDEMPOTENCY_KEY, IF_VERSION, KEYSPACE, Parameter, READ, SESSION,
};
use super::schemas::{number, reference, text};
use super::{responses, watch, with};

const fn query(name: &'static str, schema: fn() -> Value, description: &'static str) -> Parameter {
    Parameter { name, place: "query", description, schema }
}

const STREAM: Parameter =
    Parameter { place: "path", ..query("stream", bodies::stream_name, "Name of the stream.") };
const GROUP: Parameter =
    Parameter { place: "path", ..query("group", bodies::name, "Name of the group, percent-encoded.") };
const AFTER: Parameter =
    query("after", text, "To get the next page, send the value of `next` from the previous page.");
const IF_MATCH: Parameter = Parameter {
    description: "Apply the request only if the stream's contract has this version (`\"2\"`).",
    ..IF_VERSION
};

const OF_APPEND: [Parameter; 3] = [
    query("partition", bodies::partition, bodies::PARTITION_OF_RECORD),
    query("deliver_at_ms", number, bodies::DELIVER_AT),
    Parameter {
        name: "Quorate-Record-Key",
        place: "header",
        description: "The record's key, percent-encoded; default: none.",
        schema: text,
    },
];

const OF_READ: [Parameter; 6] = [
    query("partition", bodies::partition, "Partition to read; default: 0."),
    query(
        "from",
        || json!({"type": "string", "pattern": "^(earliest|latest|(time:)?[0-9]+)$"}),
        "Position at which to start reading: an offset, `earliest` (the default), `latest`, or `time:MS`. \
         With `time:MS`, the read starts at the first record whose timestamp is at least `MS`.",
    ),
    query("max", bodies::max, bodies::MAX),
    query("wait_ms", bodies::wait_ms, bodies::WAIT),
    Parameter {
        description: "End the stream of server-sent events after this time, in milliseconds; default: \
            never.",
        ..watch::FOR
    },
    Parameter {
        name: "Last-Event-ID",
        place: "header",
        description: "ID of the last event that the client received, which is a record's offset. The read \
            continues after that offset, and `from` is ignored.",
        schema: || json!({"type": "string", "pattern": "^(-1|[0-9]+)$"}),
    },
];

pub(super) fn paths() -> Vec<(&'static str, Value)> {
    let (of_stream, of_group) = ([KEYSPACE.get(), STREAM.get()], [KEYSPACE.get(), GROUP.get()]);
    let done = |description| answer(description, "StreamDone");

    let streams = read(
        "listStreams",
        "List streams with their contracts",
        &[AFTER],
        answer("A page of the list, sorted by name.", "Streams"),
    );
    let summary = "Show a stream's contract, and the offsets and size of each partition";
    let show = read("getStream", summary, &[], answer("The stream.", "StreamShown"));
    let summary = "Create a stream, unless it already exists with the same contract";
    let existed = answer("The stream existed already.", "StreamChanged");
    let mut create = taking("StreamContract", write("createStream", summary, &[], existed));
    create["requestBody"]["required"] = json!(false);
    create["responses"]["201"] = answer("The stream was created.", "StreamChanged");
    let altered = answer("The stream has this contract.", "StreamChanged");
    let alter = taking(
        "StreamContract",
        write("alterStream", "Change fields of a stream's contract", &[IF_MATCH], altered),
    );
    let summary = "Delete a stream with its records and committed offsets";
    let delete = write("deleteStream", summary, &[IF_MATCH], done("The stream was deleted."));
    let trimmed = answer("The records are removed.", "StreamTrimmed");
    let trim =
        taking("StreamTrim", write("trimStream", "Remove the oldest records of a partition", &[], trimmed));

    let mut page = answer(
        "A page of records. With `Accept: text/event-stream`, the response is a `started` event followed by \
         a `record` event for each record.",
        "RecordPage",
    );
    page["content"]["text/event-stream"] = json!({"schema": {}});
    let mut records = read("readRecords", "Read committed records of a partition", &OF_READ, page);
    records["responses"] = with(records["responses"].take(), &["410"]);
    let mut append = write(
        "appendRecord",
        "Append one record",
        &OF_APPEND,
        answer("The record is committed.", "RecordAppended"),
    );
    append["requestBody"] = json!({
        "required": false,
        "description": "The record's value, which can be any bytes. The stream's `batch_bytes_max` setting \
            limits the size.",
        "content": {"application/octet-stream": {"schema": {"type": "string", "format": "binary"}}},
    });
    let appended = answer("All records are committed.", "RecordsAppended");
    let batch =
        taking("NewRecords", write("appendRecords", "Append several records atomically", &[], appended));

    let groups = read(
        "listGroups",
        "List consumer groups",
        &[AFTER],
        answer("A page of the list, sorted by name.", "ConsumerGroups"),
    );
    let summary = "Show a consumer group's committed offsets and lag";
    let group = read("getGroup", summary, &[], answer("The group.", "ConsumerGroupShown"));
    let forget = write(
        "deleteGroup",
        "Delete a consumer group and its committed offsets",
        &[],
        done("The group was deleted."),
    );
    let summary = "Set a consumer group's committed offsets. The request also ends the leases that the \
        group's consumers hold on the affected partitions";
    let reset = taking("GroupReset", write("setOffsets", summary, &[], done("All offsets are set.")));
    let polled =
        answer("Records of one partition; the list is empty if no records were available.", "GroupPolled");
    let mut poll = taking(
        "GroupPoll",
        write(
            "pollGroup",
            "Get the next records of one partition. The consumer also gets a lease on that partition",
            &[],
            polled,
        ),
    );
    poll["parameters"] = json!([ACK.get(), SESSION.get(), DEADLINE.get()]);
    let summary = "Mark the records that a poll returned as processed by committing the group's offset, or \
        release these records for redelivery. The request can also renew the consumer's lease on the \
        partition";
    let commit = taking("GroupCommit", write("commitGroup", summary, &[], done("The request was applied.")));
    vec![
        ("/v1/keyspaces/{keyspace}/streams", json!({"parameters": [KEYSPACE.get()], "get": streams})),
        (
            "/v1/keyspaces/{keyspace}/streams/{stream}",
            json!({"parameters": of_stream, "get": show, "put": create, "patch": alter, "delete": delete}),
        ),
        ("/v1/keyspaces/{keyspace}/streams/{stream}/trim", json!({"parameters": of_stream, "post": trim})),
        (
            "/v1/keyspaces/{keyspace}/streams/{stream}/records",
            json!({"parameters": of_stream, "get": records, "post": append}),
        ),
        (
            "/v1/keyspaces/{keyspace}/streams/{stream}/records/batch",
            json!({"parameters": of_stream, "post": batch}),
        ),
        ("/v1/keyspaces/{keyspace}/groups", json!({"parameters": [KEYSPACE.get()], "get": groups})),
        (
            "/v1/keyspaces/{keyspace}/groups/{group}",
            json!({"parameters": of_group, "get": group, "delete": forget}),
        ),
        ("/v1/keyspaces/{keyspace}/groups/{group}/offsets", json!({"parameters": of_group, "put": reset})),
        ("/v1/keyspaces/{keyspace}/groups/{group}/poll", json!({"parameters": of_group, "post": poll})),
        ("/v1/keyspaces/{keyspace}/groups/{group}/commit", json!({"parameters": of_group, "post": commit})),
    ]
}

fn read(id: &str, summary: &str, own: &[Parameter], ok: Value) -> Value {
    operation(id, summary, &[own, &[READ]].concat(), json!({"200": ok}))
}

fn write(id: &str, summary: &str, own: &[Parameter], ok: Value) -> Value {
    let responses = with(json!({"200": ok}), &["408", "409", "410", "412", "413", "422", "507"]);
    operation(id, summary, &[own, &[ACK, FENCE, IDEMPOTENCY_KEY]].concat(), responses)
}

fn operation(id: &str, summary: &str, parameters: &[Parameter], responses: Value) -> Value {
    let parameters: Value = parameters.iter().chain(&[SESSION, DEADLINE]).map(Parameter::get).collect();
    let responses = with(responses, &["400", "404", "405", "429", "500", "503", "504"]);
    json!({"operationId": id, "summary": summary, "parameters": parameters, "responses": responses})
}

fn taking(schema: &str, mut operation: Value) -> Value {
    operation["requestBody"] =
        json!({"required": true, "content": {"application/json": {"schema": reference(schema)}}});
    operation
}

fn answer(description: &str, schema: &str) -> Value {
    let mut answer = responses::answer(description, schema);
    answer["headers"] = responses::receipt_headers();
    answer
}
