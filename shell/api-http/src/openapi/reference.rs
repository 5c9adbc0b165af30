//! Generates `docs/reference/api.md` from the description with `UPDATE=1`, and checks that the page is up to date.

use std::{collections::BTreeMap, fmt::Write as _, fs};

use serde_json::{Map, Value, json};

use crate::route::parameters::TRACE_PARENT;

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/api.md");

const BEGINNING: &str = "# API reference

This page lists every request of the HTTP API, with its parameters, statuses and bodies.
The page [HTTP API](http-api.md) explains the requests, with examples.

This page is generated from the OpenAPI document that each node serves at `/v1/openapi.json`.
The script `verify/process/api_contract.py` tests the server against that document.

Every request also accepts the header `traceparent`, for [traces](http-api.md#traces).
";

const METHODS: [&str; 7] = ["get", "head", "put", "post", "patch", "delete", "options"];

#[test]
fn the_page_says_what_the_description_says() {
    let page = page(&super::document());
    if std::env::var_os("UPDATE").is_some() {
        fs::write(PAGE, &page).expect("the page can be written");
    }
    let written = fs::read_to_string(PAGE).expect("the page is there");
    assert!(
        written == page,
        "docs/reference/api.md differs from the OpenAPI document; run the test with UPDATE=1 to write the page"
    );
}

fn page(document: &Value) -> String {
    let mut page = BEGINNING.to_owned();
    let mut errors = BTreeMap::new();
    for (path, item) in fields(&document["paths"]) {
        let shared = list(&item["parameters"]);
        for method in METHODS {
            if let Some(operation) = item.get(method) {
                request(&mut page, method, path, operation, shared);
                errors.extend(responses(operation).filter(|(_, response)| is_problem(response)));
            }
        }
    }
    page += "\n# Errors\n\nThe body is a [Problem](#problem).\n\n| status | meaning |\n|---|---|\n";
    for (status, response) in errors {
        let _ = writeln!(page, "| {status} | {} |", text(&response["description"]));
    }
    page += "\n# Bodies\n";
    for (name, schema) in fields(&document["components"]["schemas"]) {
        let _ = write!(page, "\n## {name}\n\n");
        body(&mut page, schema);
    }
    page
}

fn request(page: &mut String, method: &str, path: &str, operation: &Value, shared: &[Value]) {
    let _ = write!(page, "\n## `{} {path}`\n\n{}.\n", method.to_uppercase(), text(&operation["summary"]));
    let parameters = shared.iter().chain(list(&operation["parameters"]));
    let parameters: Vec<&Value> = parameters.filter(|one| one["name"] != TRACE_PARENT.name).collect();
    if !parameters.is_empty() {
        *page += "\n| parameter | in | type | meaning |\n|---|---|---|---|\n";
    }
    for parameter in parameters {
        let (name, place) = (text(&parameter["name"]), text(&parameter["in"]));
        let kind = kind(&parameter["schema"]);
        let _ = writeln!(page, "| `{name}` | {place} | {kind} | {} |", text(&parameter["description"]));
    }
    if let Some(body) = operation.get("requestBody") {
        let sentence = format!("Body: {}. {}", content(body), text(&body["description"]));
        let _ = writeln!(page, "\n{}", sentence.trim_end());
    }
    *page += "\n| status | body | meaning |\n|---|---|---|\n";
    for (status, response) in responses(operation).filter(|(_, response)| !is_problem(response)) {
        let _ = writeln!(page, "| {status} | {} | {} |", content(response), text(&response["description"]));
    }
    let errors = responses(operation).filter(|(_, response)| is_problem(response));
    let errors: Vec<&str> = errors.map(|(status, _)| status.as_str()).collect();
    let _ = writeln!(page, "\n[Errors](#errors): {}.", errors.join(", "));
}

fn responses(operation: &Value) -> impl Iterator<Item = (&String, &Value)> {
    fields(&operation["responses"])
}

/// Whether the response is an error, which has the same meaning for every request.
fn is_problem(response: &Value) -> bool {
    response["content"].get("application/problem+json").is_some()
}

fn body(page: &mut String, schema: &Value) {
    let Some(properties) = schema["properties"].as_object() else {
        let _ = writeln!(page, "{}", kind(schema));
        return;
    };
    *page += "| field | type | meaning |\n|---|---|---|\n";
    let required = list(&schema["required"]);
    for (name, property) in properties {
        let absent = if required.iter().any(|required| required == name) { "" } else { ", optional" };
        let _ =
            writeln!(page, "| `{name}` | {}{absent} | {} |", kind(property), text(&property["description"]));
    }
}

/// Content types of a body.
fn content(of: &Value) -> String {
    let kinds = of["content"].as_object().into_iter().flatten().map(|(kind_of, content)| {
        match kind(&content["schema"]) {
            schema if schema.starts_with('[') => schema,
            _ => format!("`{kind_of}`"),
        }
    });
    kinds.collect::<Vec<_>>().join(" or ")
}

/// Short description of a value's type.
fn kind(schema: &Value) -> String {
    if let Some(reference) = schema["$ref"].as_str() {
        let name = reference.rsplit('/').next().unwrap_or(reference);
        return format!("[{name}](#{})", name.to_lowercase());
    }
    for several in ["oneOf", "anyOf"] {
        if let Some(kinds) = schema[several].as_array() {
            return kinds.iter().map(kind).collect::<Vec<_>>().join(" or ");
        }
    }
    if let Some(words) = schema["enum"].as_array() {
        let shown =
            |word: &Value| if word.is_null() { "null".to_owned() } else { format!("`{}`", text(word)) };
        return words.iter().map(shown).collect::<Vec<_>>().join(", ");
    }
    if let Some(only) = schema.get("const") {
        return format!("`{}`", text(only));
    }
    match &schema["type"] {
        Value::Array(types) if schema["properties"].is_object() && types[..] == ["object", "null"] => {
            kind(&json!({"type": "object", "properties": schema["properties"]})) + " or null"
        }
        Value::Array(types) => types.iter().map(text).collect::<Vec<_>>().join(" or "),
        Value::String(name) if name == "array" => format!("list of {}", kind(&schema["items"])),
        Value::String(name) if name == "object" && schema["properties"].is_object() => {
            let parts = fields(&schema["properties"]).map(|(name, part)| format!("`{name}`: {}", kind(part)));
            format!("object ({})", parts.collect::<Vec<_>>().join("; "))
        }
        Value::String(name) => name.clone() + &bounds(schema),
        _ => "any".to_owned(),
    }
}

fn bounds(schema: &Value) -> String {
    match (&schema["minimum"], &schema["maximum"]) {
        (Value::Number(least), Value::Number(most)) => format!(", {least} to {most}"),
        (Value::Number(least), _) if least.as_u64() != Some(0) => format!(", from {least}"),
        (_, Value::Number(most)) => format!(", up to {most}"),
        _ => String::new(),
    }
}

fn fields(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flat_map(Map::iter)
}

fn list(array: &Value) -> &[Value] {
    array.as_array().map_or(&[], Vec::as_slice)
}

/// Text for the cell of a table.
fn text(value: &Value) -> String {
    let text = value
        .as_str()
        .map_or_else(|| if value.is_null() { String::new() } else { value.to_string() }, str::to_owned);
    text.replace('|', "\\|")
}
