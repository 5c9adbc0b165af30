//! OpenAPI description of the Kafka API's users.

use kafka::sasl::USER_BYTES_MAX;
use serde_json::{Value, json};

use super::{
    responses::answer,
    schemas::{boolean, list, object, reference, text},
    with,
};
use crate::kafka_users::PASSWORD_CHARS_MAX;

pub(super) fn paths() -> [(&'static str, Value); 2] {
    let all = json!({"get": {
        "operationId": "listKafkaUsers",
        "summary": "List the users of the Kafka API",
        "responses": with(json!({"200": answer("All users.", "KafkaUsers")}), &["405", "429", "503", "504"]),
    }});
    let user = json!({
        "name": "user",
        "in": "path",
        "required": true,
        "description": format!("Name of the user: at most {USER_BYTES_MAX} bytes, without control characters."),
        "schema": {"type": "string", "minLength": 1},
    });
    let responses = with(
        json!({"200": answer("The change was made, and applies to new connections.", "KafkaUserChanged")}),
        &["400", "404", "405", "412", "413", "422", "429", "503", "504", "507"],
    );
    let one = json!({
        "put": {
            "operationId": "putKafkaUser",
            "summary": "Add a user of the Kafka API, or replace the user's password",
            "parameters": [user],
            "requestBody": {
                "required": true,
                "description": "The password.",
                "content": {"application/json": {"schema": reference("KafkaPassword")}},
            },
            "responses": responses,
        },
        "delete": {
            "operationId": "deleteKafkaUser",
            "summary": "Remove a user of the Kafka API",
            "parameters": [user],
            "responses": responses,
        },
    });
    [("/v1/kafka/users", all), ("/v1/kafka/users/{user}", one)]
}

pub(super) fn schemas() -> [(&'static str, Value); 4] {
    let field = |name, mut schema: Value, meaning: &str| {
        schema["description"] = meaning.into();
        (name, schema)
    };
    let name = field("name", text(), "Name of the user.");
    let mechanisms = field(
        "mechanisms",
        list(text()),
        "The SCRAM mechanisms with which the user can authenticate. The user can always authenticate with \
         PLAIN too, although PLAIN is not listed.",
    );
    let existed = field("existed", boolean(), "Whether the user existed before the request.");
    let password = json!({"type": "string", "minLength": 1, "maxLength": PASSWORD_CHARS_MAX});
    let mut password = object(&[field("password", password, "The password. Only salted hashes are stored.")]);
    password["additionalProperties"] = false.into();
    [
        ("KafkaUsers", object(&[field("users", list(reference("KafkaUser")), "The users, sorted by name.")])),
        ("KafkaUser", object(&[name.clone(), mechanisms])),
        ("KafkaUserChanged", object(&[name, existed])),
        ("KafkaPassword", password),
    ]
}
