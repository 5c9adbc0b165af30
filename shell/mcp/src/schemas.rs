//! Schemas in the part of JSON Schema that agents' hosts have in common: each argument has one type, or alternatives
//! with one type each. The tools still accept null for an optional argument.

use serde_json::{Map, Value};

/// Removes the type `null`, and Rust's formats of integers.
pub fn simplify(schema: &mut Map<String, Value>) {
    schema.retain(|keyword, value| keyword != "format" && !value.is_null());
    if let Some(first) = schema.get("type").and_then(|types| types.get(0)).cloned() {
        schema["type"] = first;
    }
    for (keyword, value) in schema {
        let parts = match (keyword.as_str(), value) {
            ("properties", Value::Object(properties)) => properties.values_mut().collect(),
            ("items", items) => vec![items],
            ("anyOf", Value::Array(alternatives)) => {
                alternatives.retain(|alternative| alternative["type"] != "null");
                alternatives.iter_mut().collect()
            }
            _ => Vec::new(),
        };
        parts.into_iter().filter_map(Value::as_object_mut).for_each(simplify);
    }
}
