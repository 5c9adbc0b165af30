//! Users and their credentials.

use std::ops::Not;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Grant, SecretText, Token};
use crate::strict::{given, given_object, given_whole, objects};

/// The users that the caller may see.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Users {
    /// The users, sorted by name.
    pub users: Vec<User>,
}

/// A user, without secrets.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct User {
    /// Name of the user.
    pub name: String,
    /// Keyspace whose administrators may change the user; null if only `root` may.
    pub owner: Option<String>,
    /// Whether the user's credentials are rejected.
    pub disabled: bool,
    /// The user's roles. Every user also has the role `anonymous`, and the personal role `user:NAME`.
    pub roles: Vec<String>,
    /// Whether the user has a password.
    pub password: bool,
    /// The only API that accepts the password, if the password was imported; otherwise null.
    pub password_only_at: Option<String>,
    /// Whether the user can log in with Kafka's SCRAM mechanisms.
    pub scram: bool,
    /// The certificates that log the user in.
    #[serde(deserialize_with = "crate::lenient::objects")]
    pub certificates: Vec<CertificateName>,
    /// The user's tokens.
    pub tokens: Vec<Token>,
    /// The user's limits on each node.
    #[serde(deserialize_with = "crate::lenient::object")]
    pub limits: UserLimits,
}

/// The name of a client certificate at one API.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CertificateName {
    /// The API whose authority signs the certificate.
    pub api: String,
    /// Common name of the certificate.
    pub name: String,
}

/// Limits of one user on each node. An absent field means no limit. In a request, 0 also means no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct UserLimits {
    /// Requests per second.
    #[serde(default, deserialize_with = "given_whole", skip_serializing_if = "Option::is_none")]
    #[schemars(range(max = u32::MAX))]
    pub requests_per_s: Option<u32>,
    /// Bytes of requests and responses per second.
    #[serde(default, deserialize_with = "given_whole", skip_serializing_if = "Option::is_none")]
    #[schemars(range(max = u64::MAX))]
    pub bytes_per_s: Option<u64>,
    /// Open connections.
    #[serde(default, deserialize_with = "given_whole", skip_serializing_if = "Option::is_none")]
    #[schemars(range(max = u32::MAX))]
    pub connections: Option<u32>,
}

/// A user to add.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewUser {
    /// Name of the user.
    pub name: String,
    /// Keyspace whose administrators may change the user. An administrator of exactly one keyspace need not name it.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
    /// The user's roles, which must exist.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub roles: Vec<String>,
    /// The password. Only salted hashes are stored.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub password: Option<SecretText>,
    /// Whether the password also works with Kafka's SCRAM mechanisms, whose hashes are weaker.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub scram: bool,
    /// The certificates that log the user in.
    #[serde(default, deserialize_with = "objects", skip_serializing_if = "Vec::is_empty")]
    pub certificates: Vec<CertificateName>,
    /// The user's limits on each node.
    #[serde(default, deserialize_with = "given_object", skip_serializing_if = "Option::is_none")]
    pub limits: Option<UserLimits>,
}

/// Changes of a user, which are applied together. An absent field changes nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct UserUpdate {
    /// The new password; null removes the password. Both end the logins with the earlier password, also by SCRAM.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[schemars(extend("nullable" = true))]
    pub password: Option<Option<SecretText>>,
    /// Adds Kafka's SCRAM mechanisms, whose hashes are weaker, to the new password. A user who has them keeps them.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub scram: bool,
    /// Roles that the user gets.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub add_roles: Vec<String>,
    /// Roles that the user loses.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub remove_roles: Vec<String>,
    /// Further certificates that log the user in.
    #[serde(default, deserialize_with = "objects", skip_serializing_if = "Vec::is_empty")]
    pub add_certificates: Vec<CertificateName>,
    /// Certificates that no longer log the user in.
    #[serde(default, deserialize_with = "objects", skip_serializing_if = "Vec::is_empty")]
    pub remove_certificates: Vec<CertificateName>,
    /// Whether the user's credentials are rejected.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub disabled: Option<bool>,
    /// The limits that change. The value 0 removes a limit.
    #[serde(default, deserialize_with = "given_object", skip_serializing_if = "Option::is_none")]
    pub limits: Option<UserLimits>,
    /// Keyspace whose administrators may change the user; null if only `root` may.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[schemars(extend("nullable" = true))]
    pub owner: Option<Option<String>>,
}

/// The caller, as the node has identified it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Identity {
    /// Name of the user; null for an anonymous caller.
    pub user: Option<String>,
    /// Whether the caller may do everything.
    pub root: bool,
    /// The user's roles, without `anonymous` and the personal role. A token may have only some of them.
    pub roles: Vec<String>,
    /// The grants of these roles, of the personal role and of `anonymous`.
    pub grants: Vec<Grant>,
    /// Whether the cluster's users are the only way in.
    pub enforced: bool,
    /// Revision of the users, roles and protections at this node; 0 if the cluster has never had any.
    pub revision: u64,
}
