//! The invariant of owners: a user or role that a keyspace owns has rights only in that keyspace.
//!
//! The keyspace's administrators can set the passwords of such users, so the invariant is what keeps them inside.

use std::collections::{BTreeMap, BTreeSet};

use types::Problem;

use crate::{ANONYMOUS, PERSONAL, ROOT, Record, Role, User, Verifier, invalid, personal_role, words::quoted};

/// The keyspaces in which a role has rights, or can get them from its owner's administrators.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Reach<'a> {
    Nowhere,
    Keyspace(&'a str),
    Wider,
}

impl<'a> Reach<'a> {
    fn of(role: &'a Role, owner: Option<&'a str>) -> Reach<'a> {
        let mut places = role.grants.iter().map(|grant| grant.keyspace()).chain(owner.map(Some));
        match places.next() {
            None => Reach::Nowhere,
            Some(Some(first)) if places.all(|place| place == Some(first)) => Reach::Keyspace(first),
            Some(_) => Reach::Wider,
        }
    }

    fn is_within(self, keyspace: &str) -> bool {
        self == Reach::Nowhere || self == Reach::Keyspace(keyspace)
    }
}

impl Record {
    /// A user who has left the owner in `earlier` with a credential of that time, and that owner. The keyspace's
    /// administrators may know the credential, and would gain the user's new rights.
    pub(crate) fn exposed_user<'a>(&self, earlier: &'a Record) -> Option<(&'a str, &'a str)> {
        earlier.users.iter().find_map(|(name, old)| {
            let (owner, new) = (old.owner.as_deref()?, self.users.get(name)?);
            (new.owner != old.owner && share_credential(old, new)).then_some((name.as_str(), owner))
        })
    }

    /// Checks that no role has left its owner in `earlier` with a binding of that time. The keyspace's administrators
    /// may have bound the role to themselves.
    pub(crate) fn check_bound_roles(&self, earlier: &Record) -> Result<(), Problem> {
        for (name, issuer) in &earlier.issuers {
            for (serial, binding) in &issuer.bindings {
                let Some(owner) = earlier.owner_of_role(&binding.role) else { continue };
                let is_kept = self.issuers.get(name).is_some_and(|now| now.bindings.contains_key(serial));
                if is_kept && self.owner_of_role(&binding.role) != Some(owner) {
                    return Err(invalid(
                        format!(
                            "the role {} would leave the keyspace {}, whose administrators may have made its bindings",
                            quoted(&binding.role),
                            quoted(owner)
                        ),
                        "use another role, or first remove the bindings; list them: quorate issuer list",
                    ));
                }
            }
        }
        Ok(())
    }

    /// Restores the invariant by removing owners. It also removes the names of missing roles from users and bindings, because
    /// anybody who created such a role would change those users' rights.
    pub(crate) fn settle_owners(&mut self) {
        let Record { users, roles, issuers, .. } = self;
        for issuer in issuers.values_mut() {
            issuer.bindings.retain(|_, binding| binding.role == ROOT || roles.contains_key(&binding.role));
        }
        roles.retain(|name, _| name.strip_prefix(PERSONAL).is_none_or(|user| users.contains_key(user)));
        for (name, role) in roles.iter_mut() {
            let is_special = name == ROOT || name == ANONYMOUS || name.starts_with(PERSONAL);
            if is_special || Reach::of(role, role.owner.as_deref()) == Reach::Wider {
                role.owner = None;
            }
        }
        let reaches: BTreeMap<&str, Reach<'_>> = roles
            .iter()
            .map(|(name, role)| (name.as_str(), Reach::of(role, role.owner.as_deref())))
            .collect();
        for (name, user) in users.iter_mut() {
            let User { roles: held, owner, .. } = user;
            held.retain(|role| {
                role == ROOT || (role != ANONYMOUS && !role.starts_with(PERSONAL) && roles.contains_key(role))
            });
            if owner.as_ref().is_some_and(|owner| !is_confined(name, held, owner, &reaches)) {
                *owner = None;
            }
        }
        for (name, role) in roles.iter_mut() {
            if let Some(user) = name.strip_prefix(PERSONAL).and_then(|user| users.get(user)) {
                role.owner.clone_from(&user.owner);
            }
        }
    }
}

fn share_credential(old: &User, new: &User) -> bool {
    let is_kept = |old: &Option<Verifier>, new: &Option<Verifier>| {
        old.as_ref().zip(new.as_ref()).is_some_and(|(old, new)| old.hash == new.hash)
    };
    is_kept(&old.password, &new.password)
        || is_kept(&old.scram, &new.scram)
        || old.tokens.values().any(|old| new.tokens.values().any(|new| old.digest == new.digest))
        || !old.certificates.is_disjoint(&new.certificates)
}

/// Whether a user with these roles has rights only in the keyspace. Everybody has `anonymous`, so it does not count.
fn is_confined(
    user: &str,
    held: &BTreeSet<String>,
    keyspace: &str,
    reaches: &BTreeMap<&str, Reach<'_>>,
) -> bool {
    let personal = personal_role(user);
    let mut reaches = held.iter().chain([&personal]).filter_map(|role| reaches.get(role.as_str()));
    !held.contains(ROOT) && reaches.all(|reach| reach.is_within(keyspace))
}
