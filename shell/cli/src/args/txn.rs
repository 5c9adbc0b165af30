//! Flags of `txn` and `pipeline`: commands that send a JSON document.

use std::path::PathBuf;

use clap::Args;

use super::{Connection, ReadOptions, WriteOptions, idempotency_key};

/// `quorate txn`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "\
Examples:
  quorate txn transfer.json
  echo '{\"then\": [{\"put\": {\"key\": \"a\", \"value\": \"1\"}},
                  {\"put\": {\"key\": \"b\", \"value\": \"1\"}}]}' | quorate txn -

The document has three optional lists: `compares`; `then`, applied if all compares hold; and `else`, \
applied otherwise. `succeeded` in the output states which list was applied; the exit code is 0 in both \
cases. A transaction of unknown outcome is retried only with an idempotency key. \
docs/reference/http-api.md describes the document and the output.

The target `value` compares bytes, so 9 is greater than 100. Guard an amount with the target `number`:
  {\"compares\": [{\"key\": \"ann\", \"target\": \"number\", \"result\": \"greater\", \"value\": 29}],
   \"then\": [{\"increment\": {\"key\": \"ann\", \"by\": -30}}]}

This document processes record 17 of a stream exactly once. A second run finds the offset moved:
  {\"compares\": [{\"committed_offset\": {\"group\": \"billing\", \"stream\": \"orders\", \"partition\": 0},
                 \"result\": \"equal\", \"value\": 17}],
   \"then\": [{\"increment\": {\"key\": \"due/ann\", \"by\": 30}},
            {\"append\": {\"stream\": \"invoices\", \"key\": \"ann\", \"value\": \"30\"}},
            {\"commit_offset\": {\"group\": \"billing\", \"stream\": \"orders\", \"partition\": 0,
                               \"next\": 18, \"stream_id\": 3}}]}
`quorate stream read orders --group billing --no-commit --json` prints the stream_id with each record.

The operation `ack` finishes a shared group's job with the writes, which therefore take effect once. \
The transaction fails with FENCED if the job is finished, or the token is not its newest:
  {\"then\": [{\"increment\": {\"key\": \"sent\", \"by\": 1}},
            {\"ack\": {\"group\": \"senders\", \"stream\": \"emails\", \"partition\": 0,
                     \"offset\": 18, \"token\": 43}}]}

`put_delayed`, `move_delayed` and `cancel_delayed` change a delayed record with the writes, and \
`put_schedule` and `delete_schedule` a schedule. Each result has `found`, and a missing record or \
schedule does not fail the transaction:
  {\"then\": [{\"put\": {\"key\": \"order/17\", \"value\": \"paid\"}},
            {\"cancel_delayed\": {\"stream\": \"emails\", \"id\": \"remind/17\"}}]}

`start` starts a run of a durable function with the writes. Its input is a string with JSON text:
  {\"then\": [{\"start\": {\"function\": \"order\", \"run\": {\"id\": \"17\", \"input\": \"[1, 2]\"}}}]}")]
pub struct Txn {
    /// The JSON document; `-` reads it from standard input
    pub file: PathBuf,
    /// Apply the transaction at most once, however often it is sent with this key. A transaction of unknown outcome
    /// is then retried. Use a new key for every transaction; printable ASCII, up to 255 bytes
    #[arg(long, value_name = "KEY", value_parser = idempotency_key)]
    pub idempotency_key: Option<String>,
    /// Options of the write.
    #[command(flatten)]
    pub writing: WriteOptions,
    /// Also print the receipt
    #[arg(long, default_value_if("phases", "true", "true"))]
    pub receipt: bool,
    /// Like --receipt, with the microseconds that the request spent in each phase
    #[arg(long)]
    pub phases: bool,
    /// Connection to the cluster.
    #[command(flatten)]
    pub connection: Connection,
}

/// `quorate pipeline`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "\
Examples:
  echo '{\"get\": [\"feed/ann\"], \"follow\": [{\"pointer\": \"/posts/*\", \"prefix\": \"post/\"}]}' |
    quorate pipeline -
  quorate pipeline list.json --json | jq -r '.steps[][].key'

The document names the first keys, and where their values name the next keys; docs/reference/http-api.md describes \
it. The command prints one line for each key, and an empty line between steps. It sends further requests if the \
result does not fit into one response.")]
pub struct Pipeline {
    /// The JSON document; `-` reads it from standard input
    pub file: PathBuf,
    /// Options of the reads.
    #[command(flatten)]
    pub reading: ReadOptions,
    /// Connection to the cluster.
    #[command(flatten)]
    pub connection: Connection,
}
