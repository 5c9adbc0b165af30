//! etcd's users and roles as a part of the cluster's record: the users and roles that one keyspace owns.
//!
//! etcd's role `root` is the role [`admin_role`], never the cluster's `root`. etcd lets users have `root` whether or
//! not a role of that name was added, so an added role `root` is a separate [stored role](stored_role) without users.
//! Authentication counts as disabled while `anonymous` may read and write all keys.

use std::collections::{BTreeMap, BTreeSet};

use access::{
    ANONYMOUS, Action, Api, Change, Grant, Kind, Names, PERSONAL, Record, Resource, Role, Secret, UserEdit,
    Verifier,
};

use super::{ROOT, Store, User};
use crate::{
    keys::TO_THE_LAST,
    pb::authpb::{Permission, permission::Type},
};

/// Beginning of the names of [`admin_role`].
const ADMIN: &str = "admin:";
/// Beginning of the stored names of etcd's roles whose own names have a meaning in the record.
const ESCAPED: &str = "etcd:";
/// The smallest key. etcd has no empty key.
const FIRST_KEY: &[u8] = &[0];

/// Name of the role with `admin` on a keyspace, which etcd's clients know as `root`.
pub fn admin_role(keyspace: &str) -> String {
    format!("{ADMIN}{keyspace}")
}

/// The name in the record of a role that etcd's clients have added.
pub fn stored_role(name: &str, keyspace: &str) -> String {
    let is_reserved = [ROOT, ANONYMOUS].contains(&name)
        || [PERSONAL, ADMIN, ESCAPED].iter().any(|prefix| name.starts_with(prefix));
    if is_reserved { format!("{ESCAPED}{keyspace}:{name}") } else { name.to_owned() }
}

/// The inverse of [`stored_role`]; `None` for a role that etcd's clients cannot name.
fn shown_role<'a>(stored: &'a str, keyspace: &str) -> Option<&'a str> {
    let name = stored.strip_prefix(&format!("{ESCAPED}{keyspace}:")).unwrap_or(stored);
    (stored_role(name, keyspace) == stored).then_some(name)
}

/// The role that a user has in the record for a role of etcd.
fn held_role(name: &str, keyspace: &str) -> String {
    if name == ROOT { admin_role(keyspace) } else { stored_role(name, keyspace) }
}

impl Store {
    /// The users and roles as a record. A user's serial and the serial of the password are the user's
    /// [`since`](User::since). The record has no secret, and does not say whether checks are on.
    pub fn to_record(&self, keyspace: &str) -> Record {
        let owner = || Some(keyspace.to_owned());
        let role = |grants| Role { owner: owner(), grants, ..Role::default() };
        let mut record = Record { last_serial: self.revision, ..Record::default() };
        for (name, permissions) in &self.roles {
            record.roles.insert(stored_role(name, keyspace), role(grants(permissions, keyspace)));
        }
        for (name, user) in &self.users {
            if user.roles.contains(ROOT) {
                record.roles.insert(admin_role(keyspace), role([admin_grant(keyspace)].into()));
            }
            let verifier =
                |hash| Verifier { serial: user.since, hash: Secret(hash), only_at: Some(Api::Etcd) };
            let user = access::User {
                serial: user.since,
                owner: owner(),
                roles: user.roles.iter().map(|role| held_role(role, keyspace)).collect(),
                password: user.password.clone().map(verifier),
                certificates: [(Api::Etcd, name.clone())].into(),
                ..access::User::default()
            };
            record.users.insert(name.clone(), user);
        }
        record
    }

    /// The users and roles that a keyspace owns, with their grants on its keys.
    pub fn of_record(record: &Record, keyspace: &str) -> Store {
        let is_owned = |owner: &Option<String>| owner.as_deref() == Some(keyspace);
        let roles = record.roles.iter().filter(|(_, role)| is_owned(&role.owner));
        let roles: BTreeMap<String, Vec<Permission>> = roles
            .filter_map(|(name, role)| {
                Some((shown_role(name, keyspace)?.to_owned(), permissions(&role.grants, keyspace)))
            })
            .collect();
        let shown = |held: &String| match shown_role(held, keyspace) {
            Some(name) => (name != ROOT && roles.contains_key(name)).then(|| name.to_owned()),
            None => (*held == admin_role(keyspace)).then(|| ROOT.to_owned()),
        };
        let users = record.users.iter().filter(|(_, user)| is_owned(&user.owner)).map(|(name, user)| {
            let password = user.password.as_ref();
            let user = User {
                password: password.map(|verifier| verifier.hash.0.clone()),
                roles: user.roles.iter().filter_map(&shown).collect(),
                since: password.map_or(user.serial, |verifier| verifier.serial),
            };
            (name.clone(), user)
        });
        let users = users.collect();
        Store {
            enabled: open_grants(record, keyspace).map(|grant| grant.action).collect::<BTreeSet<_>>().len()
                < 2,
            revision: record.last_serial.max(1),
            secret: Vec::new(),
            users,
            roles,
        }
    }

    /// The changes after which [`Store::of_record`] shows `after`. They leave everything as it is that etcd's clients
    /// do not see, such as a role's grants on streams.
    pub fn changes(before: &Record, after: &Store, keyspace: &str) -> Vec<Change> {
        let (shown, owner) = (Store::of_record(before, keyspace), || Some(keyspace.to_owned()));
        let mut changes = Vec::new();
        for (name, permissions) in &after.roles {
            let role = stored_role(name, keyspace);
            let stored = before.roles.get(&role).filter(|_| shown.roles.contains_key(name));
            if stored.is_none() {
                changes.push(Change::AddRole { role: role.clone(), owner: owner() });
            }
            // Several grants can mean the same keys, so they are compared in etcd's form.
            let mut missing = grants(permissions, keyspace);
            let wanted = missing.clone();
            for grant in stored.iter().flat_map(|role| &role.grants) {
                let Some((key, range_end)) = range_of(grant, keyspace) else { continue };
                let plain = key_grant(grant.action, keyspace, &key, &range_end);
                missing.remove(&plain);
                if !wanted.contains(&plain) {
                    changes.push(Change::Revoke { role: role.clone(), grant: grant.clone() });
                    changes.extend(
                        beyond_keys(grant)
                            .into_iter()
                            .map(|grant| Change::Grant { role: role.clone(), grant }),
                    );
                }
            }
            changes.extend(missing.into_iter().map(|grant| Change::Grant { role: role.clone(), grant }));
        }
        for (name, user) in &after.users {
            user_changes(name, shown.users.get(name), user, keyspace, &mut changes);
        }
        let removed = shown.users.keys().filter(|name| !after.users.contains_key(*name));
        changes.extend(removed.cloned().map(Change::RemoveUser));
        let removed = shown.roles.keys().filter(|name| !after.roles.contains_key(*name));
        changes.extend(removed.map(|name| Change::RemoveRole(stored_role(name, keyspace))));
        let role = || ANONYMOUS.to_owned();
        match (shown.enabled, after.enabled) {
            (true, false) => changes.extend([Action::Read, Action::Write].map(|action| Change::Grant {
                role: role(),
                grant: key_grant(action, keyspace, FIRST_KEY, TO_THE_LAST),
            })),
            (false, true) => changes.extend(
                open_grants(before, keyspace)
                    .map(|grant| Change::Revoke { role: role(), grant: grant.clone() }),
            ),
            _ => {}
        }
        changes
    }

    /// Switches checks on in a store from [`Store::of_record`]. Unlike [`Store::enable`], it needs no user root, since
    /// the cluster has a `root` of its own.
    pub fn close(&mut self) {
        self.enabled = true;
    }
}

fn user_changes(name: &str, before: Option<&User>, after: &User, keyspace: &str, changes: &mut Vec<Change>) {
    let edit = |edit| Change::EditUser { user: name.to_owned(), edit };
    let new = User::default();
    let before = before.unwrap_or_else(|| {
        changes.push(Change::AddUser { user: name.to_owned(), owner: Some(keyspace.to_owned()) });
        changes.push(edit(UserEdit::Certificates([(Api::Etcd, name.to_owned())].into())));
        &new
    });
    if after.password != before.password {
        changes.push(edit(UserEdit::Password(after.password.clone().map(Secret))));
    }
    for role in after.roles.difference(&before.roles) {
        if role == ROOT {
            changes.push(Change::AddRole { role: admin_role(keyspace), owner: Some(keyspace.to_owned()) });
            changes.push(Change::Grant { role: admin_role(keyspace), grant: admin_grant(keyspace) });
        }
        changes.push(edit(UserEdit::AddRole(held_role(role, keyspace))));
    }
    let revoked = before.roles.difference(&after.roles);
    changes.extend(revoked.map(|role| edit(UserEdit::RemoveRole(held_role(role, keyspace)))));
}

/// The parts of a grant on a whole keyspace that etcd's clients do not see.
fn beyond_keys(grant: &Grant) -> Vec<Grant> {
    let Resource::Keyspace(keyspace) = &grant.resource else { return Vec::new() };
    let part = |kind| Grant {
        action: grant.action,
        resource: Resource::Named { keyspace: keyspace.clone(), kind, names: Names::Prefix(Vec::new()) },
    };
    Kind::ALL.into_iter().filter(|kind| *kind != Kind::Keys).map(part).collect()
}

fn admin_grant(keyspace: &str) -> Grant {
    Grant { action: Action::Admin, resource: Resource::Keyspace(Some(keyspace.to_owned())) }
}

/// The grants of `anonymous` to read or write all keys of the keyspace.
fn open_grants<'a>(record: &'a Record, keyspace: &'a str) -> impl Iterator<Item = &'a Grant> {
    let grants = record.roles.get(ANONYMOUS).into_iter().flat_map(|role| &role.grants);
    grants.filter(move |grant| {
        range_of(grant, keyspace).is_some_and(|(key, range_end)| key == FIRST_KEY && range_end == TO_THE_LAST)
    })
}

fn grants(permissions: &[Permission], keyspace: &str) -> BTreeSet<Grant> {
    let mut grants = BTreeSet::new();
    for Permission { perm_type, key, range_end } in permissions {
        for (kind, action) in [(Type::Read, Action::Read), (Type::Write, Action::Write)] {
            if [kind as i32, Type::Readwrite as i32].contains(perm_type) {
                grants.insert(key_grant(action, keyspace, key, range_end));
            }
        }
    }
    grants
}

/// The grants on the keyspace's keys, with one permission for each range, in key order.
fn permissions(grants: &BTreeSet<Grant>, keyspace: &str) -> Vec<Permission> {
    let mut kinds = BTreeMap::new();
    for grant in grants {
        let Some(range) = range_of(grant, keyspace) else { continue };
        let kind = if grant.action == Action::Read { Type::Read } else { Type::Write };
        let known = kinds.entry(range).or_insert(kind);
        if *known != kind {
            *known = Type::Readwrite;
        }
    }
    let permission = |((key, range_end), kind): ((Vec<u8>, Vec<u8>), Type)| Permission {
        perm_type: kind.into(),
        key: key.into(),
        range_end: range_end.into(),
    };
    kinds.into_iter().map(permission).collect()
}

fn key_grant(action: Action, keyspace: &str, key: &[u8], range_end: &[u8]) -> Grant {
    let names = match (key, range_end) {
        (_, []) => Names::Exact(key.to_vec()),
        (FIRST_KEY, TO_THE_LAST) => Names::Prefix(Vec::new()),
        (_, TO_THE_LAST) => Names::Range { start: key.to_vec(), end: None },
        _ if prefix_end(key) == range_end => Names::Prefix(key.to_vec()),
        _ => Names::Range { start: key.to_vec(), end: Some(range_end.to_vec()) },
    };
    Grant {
        action,
        resource: Resource::Named { keyspace: Some(keyspace.to_owned()), kind: Kind::Keys, names },
    }
}

/// etcd's key and range end for a grant to read or write keys of the keyspace.
fn range_of(grant: &Grant, keyspace: &str) -> Option<(Vec<u8>, Vec<u8>)> {
    if !matches!(grant.action, Action::Read | Action::Write) {
        return None;
    }
    let (key, range_end) = match &grant.resource {
        Resource::Keyspace(Some(name)) if name == keyspace => (FIRST_KEY, TO_THE_LAST.to_vec()),
        Resource::Named { keyspace: Some(name), kind: Kind::Keys, names } if name == keyspace => {
            match names {
                Names::Exact(key) => (key.as_slice(), Vec::new()),
                Names::Prefix(prefix) => (prefix.as_slice(), prefix_end(prefix)),
                Names::Range { start, end } => {
                    (start.as_slice(), end.as_deref().unwrap_or(TO_THE_LAST).to_vec())
                }
            }
        }
        _ => return None,
    };
    Some((if key.is_empty() { FIRST_KEY } else { key }.to_vec(), range_end))
}

/// etcd's range end for all keys with a prefix.
fn prefix_end(prefix: &[u8]) -> Vec<u8> {
    match prefix.iter().rposition(|byte| *byte < u8::MAX) {
        Some(last) => [&prefix[..last], &[prefix[last] + 1]].concat(),
        None => TO_THE_LAST.to_vec(),
    }
}

#[cfg(test)]
mod tests;
