//! Output of records. No control character of a record reaches a terminal.

use std::io::{self, BufWriter, IsTerminal, Write};

use base64::{Engine, prelude::BASE64_STANDARD};
use cli_support::output::{self, readable};
use quorate::streams::Record;
use serde_json::{Value, json};

/// The format of printed records.
#[derive(Clone, Copy, Debug)]
pub enum Format {
    /// With the ID of the records' stream, if a transaction is to commit them.
    Json(Option<u64>),
    Columns,
    EscapedValues,
    RawValues,
}

impl Format {
    pub fn of(json: bool, only_values: bool) -> Format {
        match (json, only_values) {
            (true, _) => Format::Json(None),
            (false, false) => Format::Columns,
            (false, true) if io::stdout().is_terminal() => Format::EscapedValues,
            (false, true) => Format::RawValues,
        }
    }

    /// The format for records that a transaction commits, which needs the ID of their stream.
    pub fn uncommitted(self, stream_id: Option<u64>) -> Format {
        if let Format::Json(_) = self { Format::Json(stream_id) } else { self }
    }

    /// Writes a line for each record to standard output, and flushes it.
    pub fn print(self, records: &[Record]) -> io::Result<()> {
        let mut out = BufWriter::new(io::stdout().lock());
        for record in records {
            let value = record.value.as_deref();
            match self {
                Format::Json(stream_id) => {
                    let mut line = document(record);
                    stream_id.into_iter().for_each(|id| line["stream_id"] = id.into());
                    write!(out, "{}", output::escaped(&line.to_string()))?;
                }
                Format::Columns => {
                    write!(out, "{}\t{}", record.partition, record.offset)?;
                    for column in [record.key.as_deref().unwrap_or_default()].into_iter().chain(value) {
                        write!(out, "\t{}", readable(column))?;
                    }
                }
                Format::EscapedValues => write!(out, "{}", readable(value.unwrap_or_default()))?,
                Format::RawValues => out.write_all(value.unwrap_or_default())?,
            }
            writeln!(out)?;
        }
        out.flush()
    }
}

/// A record as `--json` prints it.
pub fn document(record: &Record) -> Value {
    let headers = record.headers.iter().map(|header| {
        with_bytes(json!({}), [("name", Some(&*header.name)), ("value", header.value.as_deref())])
    });
    let document = json!({
        "partition": record.partition,
        "offset": record.offset,
        "timestamp_ms": record.timestamp_ms,
        "headers": headers.collect::<Value>(),
    });
    with_bytes(document, [("key", record.key.as_deref()), ("value", record.value.as_deref())])
}

/// Adds each field as text, which is null unless the bytes are UTF-8, and in base64.
fn with_bytes(mut document: Value, fields: [(&str, Option<&[u8]>); 2]) -> Value {
    for (field, bytes) in fields {
        document[field] = bytes.and_then(|bytes| std::str::from_utf8(bytes).ok()).into();
        document[format!("{field}_base64")] = bytes.map(|bytes| BASE64_STANDARD.encode(bytes)).into();
    }
    document
}
