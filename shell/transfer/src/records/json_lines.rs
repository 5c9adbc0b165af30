//! Parses the lines that `quorate stream read --json` prints, for `quorate stream put --format json`.

use base64::{Engine, prelude::BASE64_STANDARD};
use quorate::api::strict::{Object, given};
use serde::{Deserialize, de::IgnoredAny};

use super::lines::Line;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct PrintedRecord {
    partition: Option<u32>,
    /// The stream assigns a new offset.
    #[serde(rename = "offset")]
    _offset: Option<IgnoredAny>,
    #[serde(rename = "stream_id")]
    _stream_id: Option<IgnoredAny>,
    timestamp_ms: Option<i64>,
    key: Option<String>,
    key_base64: Option<String>,
    #[serde(default, deserialize_with = "given")]
    value: Option<Option<String>>,
    #[serde(default, deserialize_with = "given")]
    value_base64: Option<Option<String>>,
    #[serde(default)]
    headers: Vec<PrintedHeader>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct PrintedHeader {
    name: Option<String>,
    name_base64: Option<String>,
    value: Option<String>,
    value_base64: Option<String>,
}

/// The record in the line with this number. The error says what is wrong with the line.
pub fn parse(number: u64, text: &[u8]) -> Result<Line, String> {
    let Object(record) =
        serde_json::from_slice::<Object<PrintedRecord>>(text).map_err(|error| error.to_string())?;
    // A forgotten value must not delete its key.
    if record.value.is_none() && record.value_base64.is_none() {
        return Err("it has neither value nor value_base64; null is a tombstone".to_owned());
    }
    let headers = record.headers.into_iter().map(|header| {
        let name = bytes("name", header.name, header.name_base64)?.ok_or("a header has no name")?;
        let name = String::from_utf8(name).map_err(|_| "a header's name is not UTF-8")?;
        Ok((name, bytes("value", header.value, header.value_base64)?))
    });
    Ok(Line {
        number,
        key: bytes("key", record.key, record.key_base64)?,
        value: bytes("value", record.value.flatten(), record.value_base64.flatten())?,
        headers: headers.collect::<Result<_, String>>()?,
        partition: record.partition,
        // A Kafka producer may have sent -1, which means no timestamp.
        timestamp_ms: record.timestamp_ms.and_then(|ms| u64::try_from(ms).ok()),
    })
}

/// The bytes of a field in its two forms. Forms that differ are an error, since one of them was edited.
fn bytes(field: &str, text: Option<String>, base64: Option<String>) -> Result<Option<Vec<u8>>, String> {
    let decoded = base64.map(|base64| BASE64_STANDARD.decode(base64)).transpose();
    let decoded = decoded.map_err(|error| format!("{field}_base64 is not base64: {error}"))?;
    match (text.map(String::into_bytes), decoded) {
        (Some(text), Some(decoded)) if text != decoded => {
            Err(format!("{field} and {field}_base64 differ; remove the field that is out of date"))
        }
        (text, decoded) => Ok(decoded.or(text)),
    }
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, option, prelude::*};
    use serde_json::json;

    use super::*;
    use crate::records::print;

    #[test]
    fn edited_or_incomplete_records_are_refused() {
        let error = |text: &str| parse(1, text.as_bytes()).unwrap_err();
        assert!(error(r#"{"key":"k"}"#).contains("neither value"));
        assert!(error(r#"{"value":"b","value_base64":"YQ=="}"#).contains("differ"));
        assert!(error(r#"{"value":"a","kee":"k"}"#).contains("unknown field"));
        assert!(error(r#"{"value":"a","headers":[{"value":"v"}]}"#).contains("no name"));
        assert_eq!(parse(1, br#"{"value":"a"}"#).unwrap().value, Some(b"a".to_vec()));
    }

    fn field() -> impl Strategy<Value = Option<Vec<u8>>> {
        option::of(prop_oneof![vec(any::<u8>(), 0..6), vec(0..128_u8, 0..6)])
    }

    proptest! {
        #[test]
        fn a_printed_record_is_read_back(
            (key, value, header) in (field(), field(), field()),
            (partition, timestamp_ms) in (any::<u32>(), -1..i64::MAX),
        ) {
            let encoded = |bytes: &Option<Vec<u8>>| bytes.as_ref().map(|bytes| BASE64_STANDARD.encode(bytes));
            let record = serde_json::from_value(json!({
                "partition": partition, "offset": 7, "timestamp_ms": timestamp_ms, "key_base64": encoded(&key),
                "value_base64": encoded(&value), "headers": [{"name_base64": "aA==", "value_base64": encoded(&header)}],
            }));
            let line = parse(1, print::document(&record.unwrap()).to_string().as_bytes()).unwrap();
            prop_assert_eq!((line.key, line.value, line.headers), (key, value, vec![("h".to_owned(), header)]));
            prop_assert_eq!((line.partition, line.timestamp_ms), (Some(partition), u64::try_from(timestamp_ms).ok()));
        }
    }
}
