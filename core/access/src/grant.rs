//! Grants: an action on a resource. Grants only add up, so their order never matters.
//!
//! A grant can precede its keyspace. The keyspace's deletion removes it.

use serde::{Deserialize, Serialize};
use types::{Problem, SYSTEM_KEYSPACE, contract::check_name};

use crate::{invalid, words::words};

/// What a grant allows. Records store the position, so a new action comes last.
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
    /// Seeing a stream, a group or a transactional ID, with its offsets.
    Describe,
    /// Creating a stream.
    Create,
    /// Deleting or trimming a stream, or deleting a group or its offsets.
    Delete,
    /// Adding partitions to a stream.
    Alter,
    /// Reading a stream's settings.
    DescribeConfigs,
    /// Changing a stream's settings.
    AlterConfigs,
    /// Every action on a stream, a group or a transactional ID.
    All,
}

words!(Action, "an action", 15, {
    Read = "read",
    Write = "write",
    Manage = "manage",
    Admin = "admin",
    Monitor = "monitor",
    Audit = "audit",
    Operate = "operate",
    Backup = "backup",
    Describe = "describe",
    Create = "create",
    Delete = "delete",
    Alter = "alter",
    DescribeConfigs = "describe-configs",
    AlterConfigs = "alter-configs",
    All = "all",
});

impl Action {
    /// Whether a grant of this action on names of a kind also allows the other action on them.
    pub fn includes(self, other: Action, kind: Kind) -> bool {
        use Action::*;
        let is_implied = match (self, other) {
            (Write, Describe) => kind != Kind::Groups,
            (All, _)
            | (Manage, Create | Delete | Alter | AlterConfigs)
            | (Read | Manage | Delete | Alter, Describe)
            | (Read | Write | Manage | AlterConfigs, DescribeConfigs) => true,
            _ => self == other,
        };
        is_implied && kind.has(self) && kind.has(other)
    }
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

impl Kind {
    /// Whether grants on names of this kind can have the action.
    pub fn has(self, action: Action) -> bool {
        use Action::*;
        match action {
            Read | Write => true,
            Describe | All => self != Kind::Keys,
            Manage | Delete => matches!(self, Kind::Streams | Kind::Groups),
            Create | Alter | DescribeConfigs | AlterConfigs => self == Kind::Streams,
            Admin | Monitor | Audit | Operate | Backup => false,
        }
    }
}

impl Grant {
    /// Checks that the action applies to the resource, and that the resource is valid. The keyspace need not exist.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT`, with the rule.
    pub fn check(&self) -> Result<(), Problem> {
        let Grant { action, resource } = self;
        let applies = match resource {
            Resource::Cluster => {
                matches!(action, Action::Monitor | Action::Audit | Action::Operate | Action::Backup)
            }
            Resource::Channels(_) => matches!(action, Action::Read | Action::Write),
            Resource::Keyspace(_) => {
                matches!(action, Action::Read | Action::Write | Action::Manage | Action::Admin)
            }
            Resource::Named { kind, .. } => kind.has(*action),
        };
        if !applies {
            let place = match action {
                Action::Read | Action::Write => "a keyspace, on names in a keyspace, or on channels",
                Action::Manage => "a keyspace, or on its streams or groups",
                Action::Describe | Action::All => "streams, groups or transactions",
                Action::Delete => "streams or groups",
                Action::Create | Action::Alter | Action::DescribeConfigs | Action::AlterConfigs => "streams",
                Action::Admin => "a whole keyspace",
                Action::Monitor | Action::Audit | Action::Operate | Action::Backup => {
                    "the cluster, without a keyspace"
                }
            };
            return Err(invalid(
                format!("{action} does not apply to {resource}"),
                format!("grant it on {place}"),
            ));
        }
        if self.keyspace() == Some(SYSTEM_KEYSPACE) {
            let message = format!("no grant can name the keyspace {SYSTEM_KEYSPACE}");
            return Err(invalid(message, "grant audit, which allows reading the audit log"));
        }
        self.keyspace().map_or(Ok(()), check_name)?;
        match resource {
            Resource::Named { kind: Kind::Keys, names: Names::Range { start, end: Some(end) }, .. }
                if end <= start =>
            {
                Err(invalid(format!("the range of {resource} is empty"), "choose an end after the start"))
            }
            Resource::Named { kind: Kind::Keys, .. } => Ok(()),
            Resource::Named { names: Names::Range { .. }, .. } | Resource::Channels(Names::Range { .. }) => {
                Err(invalid("only grants on keys can have a range", "use a name or a prefix"))
            }
            _ => Ok(()),
        }
    }

    /// The one keyspace to which the grant is confined.
    pub fn keyspace(&self) -> Option<&str> {
        match &self.resource {
            Resource::Keyspace(keyspace) | Resource::Named { keyspace, .. } => keyspace.as_deref(),
            Resource::Cluster | Resource::Channels(_) => None,
        }
    }
}
