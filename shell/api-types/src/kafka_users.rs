//! The users of the Kafka API.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Longest password, in characters.
pub const PASSWORD_CHARS_MAX: usize = 1_024;

/// All users of the Kafka API.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct KafkaUsers {
    /// The users, sorted by name.
    pub users: Vec<KafkaUser>,
}

/// A user of the Kafka API.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct KafkaUser {
    /// Name of the user.
    pub name: String,
    /// The SCRAM mechanisms with which the user can authenticate. The user can always authenticate with PLAIN too,
    /// although PLAIN is not listed.
    pub mechanisms: Vec<String>,
}

// Without `Debug`, the password cannot reach a log by accident.
/// A user's new password.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct KafkaPassword {
    /// The password. Only salted hashes are stored.
    #[schemars(length(min = 1, max = PASSWORD_CHARS_MAX))]
    pub password: String,
}

/// Result of adding, changing or removing a user.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct KafkaUserChanged {
    /// Name of the user.
    pub name: String,
    /// Whether the user existed before the request.
    pub existed: bool,
}
