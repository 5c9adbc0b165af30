//! OpenAPI description of the members and the replacement of a disk.

use serde_json::{Value, json};

use super::{
    responses::answer,
    schemas::{list, nullable, number, object, reference, text},
    with,
};

pub(super) fn paths() -> [(&'static str, Value); 2] {
    let show = json!({"get": {
        "operationId": "listNodes",
        "summary": "List the cluster's members as this node knows them, including each member's disk ID and \
            software release",
        "responses": with(json!({"200": answer("This node's view of the current \
            state.", "Nodes")}), &["405", "429", "503"]),
    }});
    let node = json!({
        "name": "node",
        "in": "path",
        "required": true,
        "description": "Number of the node.",
        "schema": {"type": "integer", "minimum": 0},
    });
    let replace = json!({"post": {
        "operationId": "replaceNode",
        "summary": "Allow a node that lost its disk to rejoin the cluster with an empty disk",
        "parameters": [node],
        "requestBody": {
            "required": true,
            "description": "Confirmation that the node has a new, empty disk.",
            "content": {"application/json": {"schema": reference("Replacement")}},
        },
        "responses": with(
            json!({"200": answer("The node may vote with its new disk.", "Replaced")}),
            &["400", "405", "412", "413", "422", "429", "503"],
        ),
    }});
    [("/v1/nodes", show), ("/v1/nodes/{node}/replace", replace)]
}

pub(super) fn schemas() -> [(&'static str, Value); 4] {
    let node = object(&[
        ("node", number()),
        ("state", json!({"enum": ["active", "waiting", "refused", "down"]})),
        ("reason", nullable("string")),
        ("disk", nullable("string")),
        ("starts", nullable("integer")),
        ("release", nullable("string")),
        ("cluster_version", nullable("integer")),
        ("peer", nullable("string")),
        ("http", nullable("string")),
        ("zone", nullable("string")),
    ]);
    let replacement = json!({
        "type": "object",
        "required": ["new_disk"],
        "properties": {"new_disk": {"const": true}},
        "additionalProperties": false,
    });
    [
        ("Nodes", object(&[("nodes", list(reference("Node")))])),
        ("Node", node),
        ("Replacement", replacement),
        ("Replaced", object(&[("node", number()), ("disk", text())])),
    ]
}
