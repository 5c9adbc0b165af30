//! Grants: an action on a resource. Grants only add up, so their order never matters.

use serde::{Deserialize, Serialize};

/// What a grant allows. No action includes another, except for `admin`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Action {
    /// Reading and watching data, or subscribing to channels.
    Read,
    /// Changing data, or publishing to channels.
    Write,
    /// Creating, altering, trimming and deleting streams or groups, and resetting offsets.
    Manage,
    /// Everything within a keyspace, including its contract and its own users.
    Admin,
    /// Reading the cluster's status and metrics.
    Monitor,
    /// Reading the audit log.
    Audit,
    /// Changing nodes and versions, maintenance, and creating, limiting and deleting keyspaces.
    Operate,
    /// Taking a complete backup.
    Backup,
}

/// A kind of named things in a keyspace.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Kind {
    /// Keys, with their typed values, locks, elections and history.
    Keys,
    /// Streams.
    Streams,
    /// Consumer groups.
    Groups,
    /// The IDs of transactional producers.
    Transactions,
}

/// A set of names, as the grant's author wrote it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Names {
    /// One name.
    Exact(Vec<u8>),
    /// All names with this beginning. The empty prefix is all names.
    Prefix(Vec<u8>),
    /// The names in byte order from `start` on.
    Range {
        /// The first name.
        start: Vec<u8>,
        /// The first name that is not included; `None` for no end.
        end: Option<Vec<u8>>,
    },
}

/// What a grant applies to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Resource {
    /// The cluster, for `monitor`, `audit`, `operate` and `backup`.
    Cluster,
    /// Redis' channels, for `read` and `write`.
    Channels(Names),
    /// A whole keyspace, or every keyspace for `None`. With `read`, `write` and `manage`, it means all names of every
    /// kind that has the action.
    Keyspace(Option<String>),
    /// Some names in a keyspace.
    Named {
        /// The keyspace; `None` for every keyspace.
        keyspace: Option<String>,
        /// What is named.
        kind: Kind,
        /// The names.
        names: Names,
    },
}

/// The permission for an action on a resource.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Grant {
    /// The action.
    pub action: Action,
    /// The resource.
    pub resource: Resource,
}
