//! Roles, their grants, and the question whether a user may do something.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{
    binary::Text,
    strict::{given, object, objects},
};

/// The `keyspace` of a grant that applies to every keyspace.
pub const EVERY_KEYSPACE: &str = "*";

// Responses parse a grant strictly too, since a grant without one of its fields would seem wider than it is. A new
// restriction therefore needs a new word in `action` or `kind`, and not a field.
/// The permission for an action on a resource. Without `keyspace` and `kind`, the resource is the cluster. With only
/// `keyspace`, it is the whole keyspace. A grant has at most one of `name`, `prefix` and a range.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Grant {
    /// The action. `monitor`, `audit`, `operate` and `backup` apply to the cluster, and `admin` to a whole keyspace.
    pub action: String,
    /// Name of the keyspace, or `*` for every keyspace.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub keyspace: Option<String>,
    /// The kind of names: `keys`, `streams`, `groups` or `transactions` in a keyspace, or Redis' `channels` without a
    /// keyspace. The default is `keys` if the grant has a name, a prefix or a range. Without them, the grant covers
    /// all names of the kind.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub kind: Option<String>,
    /// Exactly this name.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub name: Option<Text>,
    /// All names with this beginning.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub prefix: Option<Text>,
    /// Start of a range of names, inclusive.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub start: Option<Text>,
    /// End of a range of names, exclusive; default: no end.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub end: Option<Text>,
}

/// The roles that the caller may see.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Roles {
    /// The roles, sorted by name.
    pub roles: Vec<Role>,
}

/// A role. The role `root` allows everything without grants, and every client has the role `anonymous`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "AccessRole")]
pub struct Role {
    /// Name of the role.
    pub name: String,
    /// Keyspace whose administrators may change the role; null if only `root` may.
    pub owner: Option<String>,
    /// The role's grants.
    pub grants: Vec<Grant>,
    /// The data requests of the role's users that the audit log records.
    pub audit: String,
    /// The users to whom the role was given.
    pub users: Vec<String>,
}

/// Changes of a role, which are applied together. A grant, an owner or an empty object creates a new role.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RoleUpdate {
    /// Keyspace whose administrators may change a new role. An administrator of exactly one keyspace need not name it.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
    /// Grants to add.
    #[serde(default, deserialize_with = "objects", skip_serializing_if = "Vec::is_empty")]
    pub grant: Vec<Grant>,
    /// Whether `grant` may name a keyspace that does not exist. Such a grant opens the next keyspace of that name.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub before_creation: bool,
    /// Grants to remove. The role must have exactly these grants.
    #[serde(default, deserialize_with = "objects", skip_serializing_if = "Vec::is_empty")]
    pub revoke: Vec<Grant>,
    /// The data requests of the role's users that the audit log records.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub audit: Option<String>,
}

/// The question whether a user has a permission.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct AccessQuestion {
    /// Name of the user, or `anonymous`; default: the caller.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// The action and the resource. The keyspace cannot be `*`.
    #[serde(deserialize_with = "object")]
    pub permission: Grant,
}

/// Whether a user has a permission, and why.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AccessChecked {
    /// Name of the user, or `anonymous`.
    pub user: String,
    /// Whether the user has the permission.
    pub allowed: bool,
    /// The reason, as a sentence.
    pub detail: String,
    /// The command that grants a missing permission; null if the user has the permission.
    pub next_step: Option<String>,
    /// The grants that give the permission. The list is empty for `root`.
    pub because: Vec<GrantReason>,
}

/// A grant, with the role that has it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct GrantReason {
    /// Name of the role.
    pub role: String,
    /// The grant.
    pub grant: Grant,
}
