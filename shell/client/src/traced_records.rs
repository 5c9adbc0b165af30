//! The headers `traceparent` and `tracestate` of the records that a call appends or delays, and the parent of
//! the runs that its transaction starts.
//!
//! A repeated request must be equal to the first, although its span differs. An automatic idempotency key therefore
//! ends in these values, and a request under the caller's own key gives its records none.

use serde_json::{Value, json};

use crate::{
    TraceContext,
    api::txn::Txn,
    outgoing::{AUTOMATIC_KEY_PREFIX, Outgoing},
    trace::{HEADER, STATE_HEADER, current_state},
    txn::encoded,
};

/// With this much of a `tracestate`, an automatic key stays within the 255 bytes of an idempotency key.
const STATE_BYTES_MAX: usize = 160;

impl Outgoing {
    /// Gives the headers to each record that has no `traceparent`.
    pub fn trace_records(&mut self) {
        let Some(key) = self.idempotency_key.as_deref().filter(|key| key.starts_with(AUTOMATIC_KEY_PREFIX))
        else {
            return;
        };
        let earlier = key.split_once('.').map(|(_, values)| values.to_owned());
        let is_new = earlier.is_none();
        let current = || self.is_key_automatic.then(current_values).flatten();
        let Some(values) = earlier.or_else(current).filter(|_| appends(&self.path)) else { return };
        let Ok(mut document) = serde_json::from_slice::<Value>(&self.body) else { return };
        if add_headers(&mut document, &values) {
            self.body = document.to_string().into();
            if is_new {
                self.idempotency_key = Some(format!("{key}.{values}"));
            }
        }
    }
}

/// The transaction of a run's step, with the current span. That transaction has no idempotency key.
pub(crate) fn traced(txn: Txn) -> Txn {
    let Some(values) = current_values() else { return txn };
    let mut document = json!(txn);
    if add_headers(&mut document, &values) { serde_json::from_value(document).unwrap_or(txn) } else { txn }
}

/// The current span as `TRACEPARENT`, or as `TRACEPARENT.TRACESTATE` with the leading entries that fit into a key.
fn current_values() -> Option<String> {
    let (parent, mut state) = (TraceContext::of_current_span()?, current_state());
    while state.len() > STATE_BYTES_MAX || !state.bytes().all(|byte| matches!(byte, b' '..=b'~')) {
        state.truncate(state.rfind(',').unwrap_or(0));
    }
    Some(if state.is_empty() { parent.to_string() } else { format!("{parent}.{state}") })
}

fn appends(path: &str) -> bool {
    // The path begins with `/v1/keyspaces/NAME`.
    let rest: Vec<&str> = path.split('/').skip(4).collect();
    matches!(rest[..], ["txn"] | ["streams", _, "records", "batch"] | ["streams", _, "delayed", _])
}

/// Returns whether any record has got the headers, or any run its parent.
fn add_headers(document: &mut Value, values: &str) -> bool {
    let (mut has_added, mut has_runs) = (false, false);
    let mut add = |record: Option<&mut Value>| {
        let Some(record) = record.and_then(Value::as_object_mut) else { return };
        let Some(headers) = record.entry("headers").or_insert(json!([])).as_array_mut() else { return };
        let in_base64 = json!(encoded(HEADER));
        if !headers.iter().any(|header| header["name"] == HEADER || header["name_base64"] == in_base64) {
            let added = [HEADER, STATE_HEADER].into_iter().zip(values.splitn(2, '.'));
            headers.extend(added.map(|(name, value)| json!({"name_base64": encoded(name), "value": value})));
            has_added = true;
        }
    };
    add(document.get_mut("record"));
    for record in list(document, "records") {
        add(Some(record));
    }
    for branch in ["then", "else"] {
        for operation in list(document, branch) {
            add(operation.get_mut("append"));
            add(operation.pointer_mut("/put_delayed/record"));
            if let Some(run) = operation.pointer_mut("/start/run").and_then(Value::as_object_mut) {
                run.entry(HEADER).or_insert(json!(values.split('.').next()));
                has_runs = true;
            }
        }
    }
    has_added || has_runs
}

fn list<'a>(document: &'a mut Value, name: &str) -> &'a mut [Value] {
    document.get_mut(name).and_then(Value::as_array_mut).map(Vec::as_mut_slice).unwrap_or_default()
}
