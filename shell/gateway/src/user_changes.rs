//! The changes that a restore makes to the users of each scheme, as sentences without secrets.

use std::collections::BTreeSet;

use access::{Record, Role, User, Verifier};
use etcd::auth::Store;
use kafka::sasl::Users;

/// The parts of a user or role, each with whether it has changed.
type ChangedParts = Vec<(&'static str, bool)>;

/// The changes to the cluster's own users, roles, protections and settings.
pub(crate) fn of_record(old: &Record, new: &Record) -> Vec<String> {
    let mut lines = compare("user", old.users.keys(), new.users.keys(), |name| {
        user_parts(&old.users[name], &new.users[name])
    });
    lines.extend(compare("role", old.roles.keys(), new.roles.keys(), |name| {
        let (Role { owner, grants, audit }, new) = (&old.roles[name], &new.roles[name]);
        vec![
            ("owner", *owner != new.owner),
            ("grants", *grants != new.grants),
            ("audit level", *audit != new.audit),
        ]
    }));
    lines.extend(compare("issuer", old.issuers.keys(), new.issuers.keys(), |name| {
        let [old, new] = [old, new].map(|record| record.issuers[name].for_backup());
        vec![
            ("settings", old.settings != new.settings),
            ("keys", !old.keys.values().eq(new.keys.values())),
            ("bindings", !old.bindings.values().eq(new.bindings.values())),
        ]
    }));
    lines.extend(new.protected.difference(&old.protected).map(|added| format!("{added} is now protected")));
    if new.is_enforced && !old.is_enforced {
        lines.push("access control is now enforced, so clients need the backup's credentials".to_owned());
    }
    let (old_s, new_s) = (old.stale_after_s(), new.stale_after_s());
    lines.extend(
        (old.stale_s != new.stale_s)
            .then(|| format!("access control has another stale_s: {old_s} -> {new_s}")),
    );
    lines
}

/// The changes to the etcd API's own users.
pub(crate) fn of_etcd(old: &Store, new: &Store) -> Vec<String> {
    let mut lines = compare("etcd user", &old.users(), &new.users(), |name| {
        let [old, new] = [old, new].map(|store| store.user(name).cloned().unwrap_or_default());
        vec![("password", old.password != new.password), ("roles", old.roles != new.roles)]
    });
    lines.extend(compare("etcd role", &old.roles(), &new.roles(), |name| {
        vec![("permissions", old.role(name).ok() != new.role(name).ok())]
    }));
    if old.is_enabled() != new.is_enabled() {
        let state = if new.is_enabled() { "enabled" } else { "disabled, so its clients need no login" };
        lines.push(format!("the etcd API's authentication is now {state}"));
    }
    lines
}

/// The changes to the Kafka API's own users.
pub(crate) fn of_kafka(old: &Users, new: &Users) -> Vec<String> {
    compare("Kafka user", old.names(), new.names(), |name| {
        vec![("password", !old.has_same_password(new, name))]
    })
}

/// Serial numbers do not count, since a restore assigns new numbers.
fn user_parts(old: &User, new: &User) -> ChangedParts {
    let User { serial: _, owner, is_disabled, roles, password, scram, tokens, certificates, limits } = old;
    let plain =
        |verifier: &Option<Verifier>| verifier.clone().map(|verifier| Verifier { serial: 0, ..verifier });
    vec![
        (if new.is_disabled { "disabled" } else { "enabled again" }, *is_disabled != new.is_disabled),
        ("owner", *owner != new.owner),
        ("roles", *roles != new.roles),
        ("password", plain(password) != plain(&new.password) || plain(scram) != plain(&new.scram)),
        ("tokens", !tokens.values().eq(new.tokens.values())),
        ("certificates", *certificates != new.certificates),
        ("limits", *limits != new.limits),
    ]
}

/// A sentence for each name that was added, removed or changed. `parts` gets the names that both sides have.
fn compare<'a, Names: IntoIterator<Item = &'a String>>(
    noun: &str,
    old: Names,
    new: Names,
    parts: impl Fn(&str) -> ChangedParts,
) -> Vec<String> {
    let [old, new] = [old, new].map(BTreeSet::from_iter);
    let added = new.difference(&old).map(|name| format!("the {noun} {name:?} was added"));
    let removed = old.difference(&new).map(|name| format!("the {noun} {name:?} was removed"));
    let changed = old.intersection(&new).filter_map(|name| {
        let parts: Vec<&str> =
            parts(name).into_iter().filter_map(|(part, differs)| differs.then_some(part)).collect();
        (!parts.is_empty()).then(|| format!("the {noun} {name:?} was changed: {}", parts.join(", ")))
    });
    added.chain(removed).chain(changed).collect()
}
