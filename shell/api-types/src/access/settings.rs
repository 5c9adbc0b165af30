//! The mode of access control, its settings, and protections.

use std::ops::Not;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::strict::whole;

/// The state of access control.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AccessStatus {
    /// Whether the cluster's users are the only way in. Before, each API also admits clients by its own scheme.
    pub enforced: bool,
    /// Time for which a node that is cut off continues with its copy of the users and roles, in seconds.
    pub stale_s: u64,
    /// Number of users that the caller may see.
    pub users: u64,
    /// Number of roles that the caller may see.
    pub roles: u64,
    /// Problems of the setup, such as an API that leaves open what another API protects.
    pub warnings: Vec<String>,
}

/// Settings of access control.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct AccessSettings {
    /// Time for which a node that is cut off continues with its copy of the users and roles, in seconds.
    #[serde(deserialize_with = "whole")]
    pub stale_s: u64,
}

/// A request to make the cluster's users the only way in, permanently.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct EnableAccess {
    /// Whether an etcd or Kafka user is merged with another user of the same name.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub merge: bool,
    /// Whether to continue although recent clients would be locked out.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub reject_unknown: bool,
    /// Whether only to report what would happen.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub dry_run: bool,
}

/// Result of a request to enforce access control.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AccessEnabled {
    /// Whether access control is now enforced. A dry run changes nothing.
    pub enforced: bool,
    /// The users that are taken over from the APIs' own schemes.
    pub imported: Vec<String>,
    /// The clients of the last 24 hours that have no user, and are locked out.
    pub locked_out: Vec<UnknownClient>,
    /// Nodes that have not reported their recent clients.
    pub silent: Vec<u64>,
    /// Nodes that have not confirmed the change.
    pub unconfirmed: Vec<u64>,
}

/// A recent client without a user.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct UnknownClient {
    /// The API that the client used.
    pub api: String,
    /// The client's address.
    pub address: String,
    /// Common name of the client's certificate; null if it had none.
    pub certificate: Option<String>,
    /// Number of the node that served the client.
    pub node: u64,
    /// Time of the client's last login, in milliseconds since 1970.
    pub last_seen_ms: u64,
}

/// The protections that the caller may see.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Protections {
    /// The protections, sorted by keyspace and stream.
    pub protections: Vec<Protection>,
}

/// A keyspace or a stream that cannot be deleted or emptied.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Protection {
    /// Name of the keyspace.
    pub keyspace: String,
    /// Name of the stream; null for the keyspace with all its streams.
    pub stream: Option<String>,
}
