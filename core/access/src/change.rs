//! Changes of the record. [`Record::apply`](crate::Record::apply) has the rules on who may make them.

use std::collections::BTreeSet;

use crate::{Api, AuditLevel, Binding, Grant, IssuerSettings, Limits, Protected, Secret, Token};

/// A change of the record. Passwords and tokens arrive hashed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Adds a user without roles and credentials. It fails if the name exists.
    AddUser {
        /// The name.
        user: String,
        /// The owning keyspace. An administrator of exactly one keyspace need not name it.
        owner: Option<String>,
    },
    /// Changes a user.
    EditUser {
        /// The name.
        user: String,
        /// The change.
        edit: UserEdit,
    },
    /// Removes a user with the user's credentials and personal role.
    RemoveUser(String),
    /// Adds a role without grants, unless it exists.
    AddRole {
        /// The name.
        role: String,
        /// The owning keyspace, as for a user.
        owner: Option<String>,
    },
    /// Adds a grant to a role, and creates the role if it is new.
    Grant {
        /// The role.
        role: String,
        /// The grant.
        grant: Grant,
    },
    /// Removes exactly this grant from a role.
    Revoke {
        /// The role.
        role: String,
        /// The grant.
        grant: Grant,
    },
    /// Sets which requests of a role's users are audited.
    Audit {
        /// The role.
        role: String,
        /// The requests.
        level: AuditLevel,
    },
    /// Removes a role, also from its users and tokens, and its bindings.
    RemoveRole(String),
    /// Protects a keyspace or a stream.
    Protect(Protected),
    /// Lifts a protection.
    Unprotect(Protected),
    /// Removes the grants on a deleted keyspace, and the users and roles that it owns.
    EndKeyspace(String),
    /// Sets `stale_s`.
    StaleAfter(u64),
    /// Adds an issuer, or replaces its settings.
    SetIssuer {
        /// The name.
        issuer: String,
        /// The settings.
        settings: IssuerSettings,
        /// Whether the issuer may exist. It keeps its URL and its bindings.
        may_replace: bool,
    },
    /// Replaces the public keys of an issuer.
    IssuerKeys {
        /// The name.
        issuer: String,
        /// The keys.
        keys: BTreeSet<String>,
    },
    /// Removes an issuer with its bindings.
    RemoveIssuer(String),
    /// Adds a binding. Absent limits are those of the keyspace's administrator.
    Bind {
        /// The issuer.
        issuer: String,
        /// The binding.
        binding: Binding,
    },
    /// Removes the binding with the same role and claims.
    Unbind {
        /// The issuer.
        issuer: String,
        /// The binding.
        binding: Binding,
    },
}

/// A change of one user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum UserEdit {
    /// Sets or removes the bcrypt hash. SCRAM verifiers of the earlier password are removed.
    Password(Option<Secret>),
    /// Sets or removes the SCRAM verifiers.
    Scram(Option<Secret>),
    /// Adds a token. Its ID is the record's `last_serial` afterwards.
    AddToken(Token),
    /// Removes the token with this ID.
    RemoveToken(u64),
    /// Replaces the names of certificates.
    Certificates(BTreeSet<(Api, String)>),
    /// Gives the user a role.
    AddRole(String),
    /// Takes a role from the user.
    RemoveRole(String),
    /// Disables the user, or enables the user again.
    Disabled(bool),
    /// Replaces the limits.
    Limits(Limits),
    /// Sets or removes the owning keyspace.
    Owner(Option<String>),
}
