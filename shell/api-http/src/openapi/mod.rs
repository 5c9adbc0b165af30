//! The API's description, OpenAPI 3.1, derived from the routes and the types of their bodies. It is complete, so that
//! tools can test the server against it.

mod responses;
mod schemas;

use axum::Router;
use serde_json::{Value, json};

use crate::{
    login::OPEN_PATHS,
    route::{
        Parameter, RequestBody, Route,
        parameters::{PHASES, SESSION, TRACE_PARENT},
    },
};
use schemas::Schemas;

/// The whole document.
pub(crate) fn document() -> Value {
    let (mut paths, mut schemas) = (json!({}), Schemas::new());
    for route in crate::routes(Router::new()) {
        let item = &mut paths[route.path.replace("{*", "{")];
        // Any request can be part of a trace.
        let shared =
            route.parameters.iter().filter(|parameter| parameter.place == "path").chain([&TRACE_PARENT]);
        item["parameters"] = shared.map(parameter).collect();
        item[route.method.as_str().to_lowercase()] = operation(&route, &mut schemas);
    }
    json!({
        "openapi": "3.1.0",
        "info": {
            "title": "Quorate",
            "version": env!("CARGO_PKG_VERSION"),
            "license": {"name": "Apache-2.0", "identifier": "Apache-2.0"},
            "description": "A replicated data store. Every response has a receipt that states its guarantees. Every \
                error says whether the operation was applied, whether a retry is safe, and what to do next.",
        },
        "servers": [{"url": "/"}],
        // Both are optional, because a certificate may identify the user, and anonymous clients may have permissions.
        "security": [{"token": []}, {"password": []}, {}],
        "paths": paths,
        "components": {
            "schemas": schemas.into_components(),
            "headers": responses::headers(),
            "securitySchemes": {
                "token": {
                    "type": "http",
                    "scheme": "bearer",
                    "description": "A user's API token, an issuer's token, or a token from the node's `http_tokens_file`.",
                },
                "password": {
                    "type": "http",
                    "scheme": "basic",
                    "description": "A user's name, with the user's password or API token.",
                },
            },
        },
    })
}

fn operation(route: &Route, schemas: &mut Schemas) -> Value {
    let mut operation = json!({"operationId": route.operation_id, "summary": route.summary});
    if let Some(description) = route.description {
        operation["description"] = description.into();
    }
    let phases = route.parameters.iter().any(|own| own.name == SESSION.name).then_some(&PHASES);
    let own: Vec<Value> =
        route.parameters.iter().filter(|own| own.place != "path").chain(phases).map(parameter).collect();
    if !own.is_empty() {
        operation["parameters"] = own.into();
    }
    if let Some(body) = &route.body {
        operation["requestBody"] = request_body(body, schemas);
    }
    let is_open = OPEN_PATHS.contains(&route.path);
    if is_open {
        operation["security"] = json!([]);
    }
    for status in route.errors.iter().copied().chain([401, 403].into_iter().filter(|_| !is_open)) {
        operation["responses"][status.to_string()] = responses::problem(status, schemas);
    }
    for (status, content) in &route.responses {
        operation["responses"][status.to_string()] = responses::response(content, schemas);
    }
    operation
}

fn parameter(parameter: &Parameter) -> Value {
    json!({
        "name": parameter.name,
        "in": parameter.place,
        "required": parameter.is_required,
        "description": parameter.description,
        "schema": (parameter.schema)(),
    })
}

fn request_body(RequestBody { content, is_required }: &RequestBody, schemas: &mut Schemas) -> Value {
    let mut body = json!({"required": is_required});
    if !content.description.is_empty() {
        body["description"] = content.description.into();
    }
    for (media_type, schema) in &content.media {
        body["content"][media_type]["schema"] = schemas.of_request(*schema);
    }
    body
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    const RELEASED_NAMES: &str = include_str!("../../testdata/released_names.txt");

    fn references(value: &Value, found: &mut Vec<String>) {
        match value {
            Value::Object(fields) => {
                found.extend(fields.get("$ref").and_then(Value::as_str).map(str::to_owned));
                fields.values().for_each(|value| references(value, found));
            }
            Value::Array(items) => items.iter().for_each(|value| references(value, found)),
            _ => {}
        }
    }

    #[test]
    fn every_reference_leads_somewhere() {
        let document = document();
        let mut found = Vec::new();
        references(&document, &mut found);
        assert!(found.len() > 20);
        for reference in found {
            let pointer = reference.strip_prefix('#').expect("references stay in the document");
            assert!(document.pointer(pointer).is_some(), "{reference}");
        }
    }

    #[test]
    fn every_released_name_still_exists() {
        let (document, routes) = (document(), crate::routes(Router::new()));
        let operations: BTreeSet<&str> = routes.into_iter().map(|route| route.operation_id).collect();
        let mut releases = BTreeSet::new();
        for line in RELEASED_NAMES.lines().skip(1) {
            let words: Vec<&str> = line.split(' ').collect();
            let [release, kind, names @ ..] = &words[..] else { panic!("{line}") };
            releases.insert(*release);
            for name in names {
                let exists = match *kind {
                    "operations" => operations.contains(name),
                    _ => document["components"][kind][name].is_object(),
                };
                assert!(exists, "release {release} has {name} among its {kind}");
            }
        }
        for release in types::versions::RELEASES {
            assert!(releases.contains(release.name), "add {} to testdata/released_names.txt", release.name);
        }
    }

    #[test]
    fn the_health_checks_need_no_token() {
        let document = document();
        assert_eq!(document["components"]["securitySchemes"]["token"]["scheme"], "bearer");
        assert_eq!(document["security"][0], json!({"token": []}));
        for (path, is_open) in
            [("/healthz", true), ("/readyz", true), ("/servez", true), ("/v1/status", false)]
        {
            let get = &document["paths"][path]["get"];
            assert_eq!(get["security"] == json!([]), is_open, "{path}");
            assert_eq!(get["responses"].get("401").is_none(), is_open, "{path}");
        }
    }

    #[test]
    fn routes_have_ids_of_their_own_and_declare_the_parameters_of_their_paths() {
        let mut ids = BTreeSet::new();
        for route in crate::routes(Router::new()) {
            let id = route.operation_id;
            assert!(ids.insert(id), "{id}");
            assert!(!route.responses.is_empty(), "{id}");
            let in_path = route.path.split('/').filter_map(|part| part.strip_prefix('{')?.strip_suffix('}'));
            let declared = route.parameters.iter().filter(|parameter| parameter.place == "path");
            assert!(
                in_path.map(|name| name.trim_start_matches('*')).eq(declared.map(|one| one.name)),
                "{id}"
            );
        }
    }

    #[test]
    fn every_operation_says_how_it_fails() {
        let document = document();
        for (path, item) in document["paths"].as_object().unwrap() {
            for (method, operation) in
                item.as_object().unwrap().iter().filter(|(name, _)| *name != "parameters")
            {
                assert!(operation["responses"].get("405").is_some(), "{path} {method}");
            }
        }
    }

    #[test]
    fn every_body_has_a_name_of_its_own_and_describes_its_fields() {
        let document = document();
        for (name, schema) in document["components"]["schemas"].as_object().unwrap() {
            // schemars numbers the second type with a name.
            assert!(
                !name.ends_with(|letter: char| letter.is_ascii_digit()),
                "two types are named like {name}"
            );
            // Released configurations of the Go generator rename only the released names.
            let constructor = format!("New{name}");
            assert!(
                document["components"]["schemas"][&constructor].is_null()
                    || RELEASED_NAMES.split_whitespace().any(|released| released == constructor),
                "in a generated Go client, {constructor} is the constructor of {name}"
            );
            for (field, property) in schema["properties"].as_object().into_iter().flatten() {
                assert!(property["description"].is_string(), "{name}.{field} has no doc comment");
            }
        }
    }
}
