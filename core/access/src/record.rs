//! The users, roles and settings of a cluster. They are one value, so that every change is atomic.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::{Grant, Issuer};

/// The role that allows everything. It always exists, and has no entry among the roles unless it has settings.
pub const ROOT: &str = "root";
/// The role that every client has, and the name of clients without a credential.
pub const ANONYMOUS: &str = "anonymous";
/// Beginning of the name of a personal role. The user `ann` always has the role `user:ann`, which ends with the user.
pub const PERSONAL: &str = "user:";
/// The user whom the HTTP API's tokens file logs in.
pub const HTTP_FILE_USER: &str = "http-token";
/// The user whom the Redis API's password file logs in.
pub const REDIS_FILE_USER: &str = "default";

/// The name of a user's personal role.
pub fn personal_role(user: &str) -> String {
    format!("{PERSONAL}{user}")
}

/// A client API.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Api {
    /// The HTTP API, which `quorate mcp` also uses.
    Http,
    /// The etcd API.
    Etcd,
    /// The Redis API.
    Redis,
    /// The Kafka API.
    Kafka,
}

/// The users, roles and settings.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// Whether these users are the only way in. Before, each API also admits clients by its own scheme.
    pub is_enforced: bool,
    /// The last serial number that a user or a credential has got. No number is used twice.
    pub last_serial: u64,
    /// Signs etcd's session tokens, and derives the SCRAM salts of unknown users. No backup has it.
    pub secret: Secret,
    /// Seconds for which a node that is cut off goes on with its copy of this record; `None` for the default.
    pub stale_s: Option<u64>,
    /// The users by name.
    pub users: BTreeMap<String, User>,
    /// The roles by name.
    pub roles: BTreeMap<String, Role>,
    /// What cannot be deleted or emptied.
    pub protected: BTreeSet<Protected>,
    /// The issuers by name. The first format lacks them, and the others have them after the other fields.
    #[serde(skip)]
    pub issuers: BTreeMap<String, Issuer>,
    /// The serial number of each credential that users have created for themselves, with the IDs of the tokens that it
    /// descends from. Only the fourth format has them, after the other fields.
    #[serde(skip)]
    pub origins: BTreeMap<u64, BTreeSet<u64>>,
}

/// Bytes that debug output leaves out.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Secret(pub Vec<u8>);

impl std::fmt::Debug for Secret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Secret")
    }
}

/// A user.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct User {
    /// Distinguishes the user from earlier users of the same name.
    pub serial: u64,
    /// The keyspace whose administrators may change the user. Such a user has rights only in that keyspace.
    pub owner: Option<String>,
    /// Whether the user's credentials are rejected.
    pub is_disabled: bool,
    /// The roles, without `anonymous` and the personal role.
    pub roles: BTreeSet<String>,
    /// The bcrypt hash of the password.
    pub password: Option<Verifier>,
    /// Kafka's SCRAM verifiers, in the encoding of the crate `kafka`.
    pub scram: Option<Verifier>,
    /// The API tokens by ID, which is a serial number.
    pub tokens: BTreeMap<u64, Token>,
    /// Common names of certificates, each with the API whose authority may sign it.
    pub certificates: BTreeSet<(Api, String)>,
    /// Limits on each node.
    pub limits: Limits,
}

impl User {
    /// The roles, with the user's personal role and `anonymous`.
    pub(crate) fn all_roles<'a>(&'a self, personal: &'a str) -> impl Iterator<Item = &'a str> {
        self.roles.iter().map(String::as_str).chain([personal, ANONYMOUS])
    }
}

/// What a password is checked against.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verifier {
    /// Changes with the password, which ends the logins with the earlier password.
    pub serial: u64,
    /// The hash.
    pub hash: Secret,
    /// The only API that accepts an imported password.
    pub only_at: Option<Api>,
}

/// An API token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Token {
    /// SHA-256 of the token's text.
    pub digest: Secret,
    /// What the token is for, in its creator's words.
    pub label: String,
    /// Time of the creation, in milliseconds since 1970.
    pub created_ms: u64,
    /// Time from which the token is rejected.
    pub expires_ms: Option<u64>,
    /// The token has only those of its user's roles that are listed here.
    pub roles: Option<BTreeSet<String>>,
}

/// Limits of one user on each node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Limits {
    /// Requests per second.
    pub requests_per_s: Option<u32>,
    /// Bytes of requests and responses per second.
    pub bytes_per_s: Option<u64>,
    /// Open connections.
    pub connections: Option<u32>,
}

impl Limits {
    /// The higher value of each limit. Like grants, bindings thus only add rights.
    pub(crate) fn wider(self, other: Limits) -> Limits {
        fn higher<T: Ord>(first: Option<T>, second: Option<T>) -> Option<T> {
            Some(first?.max(second?))
        }
        Limits {
            requests_per_s: higher(self.requests_per_s, other.requests_per_s),
            bytes_per_s: higher(self.bytes_per_s, other.bytes_per_s),
            connections: higher(self.connections, other.connections),
        }
    }

    /// Each limit with its name.
    pub(crate) fn named(self) -> [(&'static str, Option<u64>); 3] {
        [
            ("requests_per_s", self.requests_per_s.map(u64::from)),
            ("bytes_per_s", self.bytes_per_s),
            ("connections", self.connections.map(u64::from)),
        ]
    }
}

/// A role.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Role {
    /// The keyspace whose administrators may change the role. Such a role has grants only in that keyspace.
    pub owner: Option<String>,
    /// The grants.
    pub grants: BTreeSet<Grant>,
    /// The data requests of the role's users that the audit log records.
    pub audit: AuditLevel,
}

/// The data requests that the audit log records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum AuditLevel {
    /// Only denied requests.
    #[default]
    Denials,
    /// Also writes.
    Writes,
    /// All requests.
    All,
}

/// A protected keyspace or stream.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Protected {
    /// The keyspace.
    pub keyspace: String,
    /// The stream; `None` for the keyspace with all its streams.
    pub stream: Option<String>,
}
