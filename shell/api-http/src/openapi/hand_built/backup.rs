//! OpenAPI description of backups.

use serde_json::{Value, json};

use super::parameters::{DEADLINE, KEYSPACE, SHARD};
use super::responses::answer;
use super::schemas::{list, number, object, text};
use super::with;

const SECTIONS: &str = "application/octet-stream";

pub(super) fn paths() -> [(&'static str, Value); 2] {
    [("/v1/keyspaces/{keyspace}/backup", backup()), ("/v1/keyspaces/{keyspace}/restore", restore())]
}

fn bytes(description: &str) -> Value {
    json!({
        "description": description,
        "content": {SECTIONS: {"schema": {"type": "string", "format": "binary"}}},
    })
}

fn backup() -> Value {
    json!({
        "parameters": [KEYSPACE.get()],
        "get": {
            "operationId": "backupShard",
            "summary": "Back up one shard at a single revision. The response consists of sections of a \
                backup file. The command `quorate backup` assembles these sections into the file",
            "parameters": [SHARD.get(), DEADLINE.get()],
            "responses": with(
                json!({"200": bytes("The sections of the backup file. Only the first section must arrive by \
                    the request's deadline. If the connection breaks, the backup is incomplete.")}),
                &["400", "404", "405", "429", "500", "503", "504"],
            ),
        },
    })
}

fn restore() -> Value {
    let parameter = |name: &str, required: bool, description: &str, schema: Value| json!({"name": name, "in": "query", "required": required, "description": description, "schema": schema});
    let mut body = bytes("One section, exactly as it is stored in the backup file.");
    body["required"] = true.into();
    json!({
        "parameters": [KEYSPACE.get()],
        "post": {
            "operationId": "restoreSection",
            "summary": "Restore one section of a backup file into an empty keyspace. The command `quorate \
                restore` sends this request for each section of the file",
            "parameters": [
                parameter(
                    "backup", true, "ID of the backup, in hexadecimal.",
                    json!({"type": "string", "pattern": "^([0-9a-f]{2}){1,32}$"}),
                ),
                parameter(
                    "replace", false, "Whether to replace existing users of the etcd API.",
                    json!({"type": "boolean"}),
                ),
                SHARD.get(), DEADLINE.get(),
            ],
            "requestBody": body,
            "responses": with(
                json!({"200": answer("The records were restored.", "SectionRestored")}),
                &["400", "404", "405", "408", "412", "413", "422", "429", "500", "503", "504", "507"],
            ),
        },
    })
}

pub(super) fn schemas() -> [(&'static str, Value); 1] {
    [("SectionRestored", object(&[("records", number()), ("skipped", list(text()))]))]
}
