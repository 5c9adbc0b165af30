//! The users and roles of one etcd API.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    error::{
        INVALID_AUTH_MANAGEMENT, PERMISSION_NOT_GRANTED, ROLE_ALREADY_EXIST, ROLE_EMPTY, ROLE_NOT_FOUND,
        ROLE_NOT_GRANTED, ROOT_ROLE_NOT_EXIST, ROOT_USER_NOT_EXIST, Refused, USER_ALREADY_EXIST, USER_EMPTY,
        USER_NOT_FOUND,
    },
    keys::TO_THE_LAST,
    pb::authpb::Permission,
};

/// Name of the superuser, and of the role that permits everything. The user needs that role.
pub const ROOT: &str = "root";

/// A user.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct User {
    /// The hash of the password; `None` if the user authenticates with a certificate only.
    pub password: Option<Vec<u8>>,
    /// The user's roles.
    pub roles: BTreeSet<String>,
    /// Revision of the user's creation or last change of password. Older tokens are invalid.
    pub since: u64,
}

/// All users and roles. A rejected change has no effect; an effective change makes a new revision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Store {
    pub(super) enabled: bool,
    pub(super) revision: u64,
    pub(super) secret: Vec<u8>,
    pub(super) users: BTreeMap<String, User>,
    pub(super) roles: BTreeMap<String, Vec<Permission>>,
}

impl Default for Store {
    /// The initial state. etcd counts revisions from 1.
    fn default() -> Store {
        Store {
            enabled: false,
            revision: 1,
            secret: Vec::new(),
            users: BTreeMap::new(),
            roles: BTreeMap::new(),
        }
    }
}

impl Store {
    /// Whether permissions are checked.
    pub fn is_enabled(&self) -> bool {
        self.enabled
    }

    /// The revision: the number of changes plus one.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// The secret for signing tokens. It changes each time checks are switched on.
    pub fn secret(&self) -> &[u8] {
        &self.secret
    }

    /// The same users and roles with another secret for signing tokens. There is no secret while checks are off.
    #[must_use]
    pub fn with_secret(self, secret: Vec<u8>) -> Store {
        Store { secret: if self.enabled { secret } else { Vec::new() }, ..self }
    }

    /// The user with this name.
    pub fn user(&self, name: &str) -> Option<&User> {
        self.users.get(name)
    }

    /// The names of all users, in order.
    pub fn users(&self) -> Vec<String> {
        self.users.keys().cloned().collect()
    }

    /// The names of all roles, in order.
    pub fn roles(&self) -> Vec<String> {
        self.roles.keys().cloned().collect()
    }

    /// The permissions of a role. Root's role shows none although it permits everything, as in etcd 3.5.
    ///
    /// # Errors
    /// If the role does not exist.
    pub fn role(&self, name: &str) -> Result<Vec<Permission>, Refused> {
        self.roles.get(name).cloned().ok_or(ROLE_NOT_FOUND)
    }

    /// Switches checks on. This secret signs tokens from now on.
    ///
    /// # Errors
    /// If there is no user root with the role root.
    pub fn enable(&mut self, secret: Vec<u8>) -> Result<(), Refused> {
        if self.enabled {
            return Ok(());
        }
        let root = self.users.get(ROOT).ok_or(ROOT_USER_NOT_EXIST)?;
        if !root.roles.contains(ROOT) {
            return Err(ROOT_ROLE_NOT_EXIST);
        }
        self.enabled = true;
        self.secret = secret;
        Ok(())
    }

    /// Switches checks off, which invalidates all tokens.
    pub fn disable(&mut self) {
        if self.enabled {
            self.enabled = false;
            self.secret.clear();
            self.revision += 1;
        }
    }

    /// Adds a user.
    ///
    /// # Errors
    /// If the name is empty or exists.
    pub fn add_user(&mut self, name: &str, password: Option<Vec<u8>>) -> Result<(), Refused> {
        if name.is_empty() {
            return Err(USER_EMPTY);
        }
        if self.users.contains_key(name) {
            return Err(USER_ALREADY_EXIST);
        }
        self.revision += 1;
        let user = User { password, roles: BTreeSet::new(), since: self.revision };
        self.users.insert(name.to_owned(), user);
        Ok(())
    }

    /// Removes a user.
    ///
    /// # Errors
    /// If the user does not exist, or is root while checks are on.
    pub fn delete_user(&mut self, name: &str) -> Result<(), Refused> {
        if self.enabled && name == ROOT {
            return Err(INVALID_AUTH_MANAGEMENT);
        }
        self.users.remove(name).ok_or(USER_NOT_FOUND)?;
        self.revision += 1;
        Ok(())
    }

    /// Changes a user's password, unless the user authenticates with a certificate only.
    ///
    /// # Errors
    /// If the user does not exist.
    pub fn change_password(&mut self, name: &str, password: Vec<u8>) -> Result<(), Refused> {
        let revision = self.revision + 1;
        let user = self.users.get_mut(name).ok_or(USER_NOT_FOUND)?;
        if let Some(before) = &mut user.password {
            *before = password;
        }
        user.since = revision;
        self.revision = revision;
        Ok(())
    }

    /// Grants a role to a user. The role root need not exist.
    ///
    /// # Errors
    /// If the user or the role does not exist.
    pub fn grant_role(&mut self, name: &str, role: &str) -> Result<(), Refused> {
        let user = self.users.get_mut(name).ok_or(USER_NOT_FOUND)?;
        if role != ROOT && !self.roles.contains_key(role) {
            return Err(ROLE_NOT_FOUND);
        }
        if user.roles.insert(role.to_owned()) {
            self.revision += 1;
        }
        Ok(())
    }

    /// Revokes a role from a user.
    ///
    /// # Errors
    /// If the user does not have it, or if both are root while checks are on.
    pub fn revoke_role(&mut self, name: &str, role: &str) -> Result<(), Refused> {
        if self.enabled && name == ROOT && role == ROOT {
            return Err(INVALID_AUTH_MANAGEMENT);
        }
        let user = self.users.get_mut(name).ok_or(USER_NOT_FOUND)?;
        if !user.roles.remove(role) {
            return Err(ROLE_NOT_GRANTED);
        }
        self.revision += 1;
        Ok(())
    }

    /// Adds a role without permissions.
    ///
    /// # Errors
    /// If the name is empty or exists.
    pub fn add_role(&mut self, name: &str) -> Result<(), Refused> {
        if name.is_empty() {
            return Err(ROLE_EMPTY);
        }
        if self.roles.contains_key(name) {
            return Err(ROLE_ALREADY_EXIST);
        }
        self.roles.insert(name.to_owned(), Vec::new());
        self.revision += 1;
        Ok(())
    }

    /// Removes a role, also from its users.
    ///
    /// # Errors
    /// If the role does not exist, or is root while checks are on.
    pub fn delete_role(&mut self, name: &str) -> Result<(), Refused> {
        if self.enabled && name == ROOT {
            return Err(INVALID_AUTH_MANAGEMENT);
        }
        self.roles.remove(name).ok_or(ROLE_NOT_FOUND)?;
        for user in self.users.values_mut() {
            user.roles.remove(name);
        }
        self.revision += 1;
        Ok(())
    }

    /// Adds a permission to a role. It replaces the role's permission for exactly the same range.
    ///
    /// # Errors
    /// If the role does not exist, or the range has no key.
    pub fn grant_permission(&mut self, name: &str, permission: Permission) -> Result<(), Refused> {
        let Permission { key, range_end, .. } = &permission;
        if key.is_empty() || !(range_end.is_empty() || key < range_end || range_end == TO_THE_LAST) {
            return Err(INVALID_AUTH_MANAGEMENT);
        }
        let role = self.roles.get_mut(name).ok_or(ROLE_NOT_FOUND)?;
        match role.iter_mut().find(|before| is_same_range(before, &permission)) {
            Some(before) => before.perm_type = permission.perm_type,
            None => {
                role.push(permission);
                role.sort_by(|a, b| a.key.cmp(&b.key));
            }
        }
        self.revision += 1;
        Ok(())
    }

    /// Removes a role's permission for exactly this range.
    ///
    /// # Errors
    /// If the role does not exist, or has no such permission.
    pub fn revoke_permission(&mut self, name: &str, permission: &Permission) -> Result<(), Refused> {
        let role = self.roles.get_mut(name).ok_or(ROLE_NOT_FOUND)?;
        let before = role.len();
        role.retain(|granted| !is_same_range(granted, permission));
        if role.len() == before {
            return Err(PERMISSION_NOT_GRANTED);
        }
        self.revision += 1;
        Ok(())
    }
}

fn is_same_range(one: &Permission, other: &Permission) -> bool {
    (&one.key, &one.range_end) == (&other.key, &other.range_end)
}
