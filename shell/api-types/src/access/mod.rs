//! Users, roles, tokens, protections and the audit log. Types with a secret leave it out of their debug output.

mod audit;
mod issuers;
mod roles;
mod settings;
mod tokens;
mod users;

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use audit::{AuditPage, AuditRecord};
pub use issuers::{
    BindingsUpdate, FailedCheck, Issuer, Issuers, LoginIssuer, LoginIssuers, NewIssuer, RoleBinding,
    TokenChecked, TokenClaim,
};
pub use roles::{AccessChecked, AccessQuestion, EVERY_KEYSPACE, Grant, GrantReason, Role, RoleUpdate, Roles};
pub use settings::{
    AccessEnabled, AccessSettings, AccessStatus, EnableAccess, Protection, Protections, UnknownClient,
};
pub use tokens::{NewToken, Token, TokenCreated, Tokens};
pub use users::{CertificateName, Identity, NewUser, User, UserLimits, UserUpdate, Users};

/// Result of a change of users, roles, tokens, protections or settings.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AccessChanged {
    /// Revision of the users and roles after the change.
    pub revision: u64,
    /// Nodes that have not confirmed a change which takes rights away. They reject writes and strong reads until they
    /// have the change, but may serve weaker requests under the earlier rights for up to `stale_s`.
    pub unconfirmed: Vec<u64>,
}

/// A password, or the text of a token.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(transparent)]
#[schemars(inline)]
pub struct SecretText(pub String);

impl fmt::Debug for SecretText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SecretText")
    }
}
