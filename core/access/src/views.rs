//! Questions about whole records: what a client may see, and what a change has taken away.

use std::collections::BTreeSet;

use crate::{
    ANONYMOUS, Actor, Api, AuditLevel, Issuer, Need, PARTITIONED_STALE_S_DEFAULT, ROOT, Record,
    STALE_S_DEFAULT, Secret, User, Verifier, personal_role,
};

impl Record {
    /// Seconds for which a node that is cut off continues to use this record.
    pub fn stale_after_s(&self) -> u64 {
        self.stale_s.unwrap_or(STALE_S_DEFAULT)
    }

    /// Like [`Record::stale_after_s`], for the keyspaces whose contracts serve during a partition.
    pub fn partitioned_stale_after_s(&self) -> u64 {
        self.stale_s.unwrap_or(PARTITIONED_STALE_S_DEFAULT)
    }

    /// Whether an enabled user with the role `root` can log in at the HTTP API, where users are administered, with a
    /// credential that does not expire. Secrets in the nodes' files do not count, since the record cannot see them.
    pub fn has_permanent_root(&self) -> bool {
        self.users.values().filter(|user| !user.is_disabled && user.roles.contains(ROOT)).any(|user| {
            user.password.as_ref().is_some_and(|password| password.only_at.is_none_or(|api| api == Api::Http))
                || user.certificates.iter().any(|(api, _)| *api == Api::Http)
                || user.tokens.values().any(|token| {
                    token.expires_ms.is_none()
                        && token.roles.as_ref().is_none_or(|roles| roles.contains(ROOT))
                })
        })
    }

    /// The part that an actor may see: the actor's own user, the users and roles that the actor may change, the roles
    /// of all these users, and the protections of visible keyspaces. The secret and all hashes are empty.
    /// Administrators see the issuers, with the bindings that they may change.
    #[must_use]
    pub fn visible_to(&self, actor: &Actor<'_>) -> Record {
        let mut seen = Record { secret: Secret::default(), ..self.clone() };
        seen.users.retain(|name, user| actor.is(name) || actor.governs(user.owner.as_deref()));
        let mut held = BTreeSet::from([ANONYMOUS.to_owned()]);
        held.extend(actor.rights.bound_roles().cloned());
        seen.issuers.retain(|_, _| actor.rights.is_administrator());
        for issuer in seen.issuers.values_mut() {
            issuer.bindings.retain(|_, binding| actor.governs(self.owner_of_role(&binding.role)));
        }
        for (name, user) in &mut seen.users {
            held.extend(user.roles.iter().cloned().chain([personal_role(name)]));
            let hashes = user.password.iter_mut().chain(&mut user.scram).map(|verifier| &mut verifier.hash);
            for hash in hashes.chain(user.tokens.values_mut().map(|token| &mut token.digest)) {
                *hash = Secret::default();
            }
        }
        seen.roles.retain(|name, role| held.contains(name) || actor.governs(role.owner.as_deref()));
        seen.protected.retain(|it| actor.rights.allows(&Need::Visible(it.keyspace.as_str().into())));
        seen
    }

    /// Whether a node with the earlier record could admit a request that the later record rejects or audits. The
    /// answer may be `true` although other grants make up for a removed grant.
    pub fn takes_away(before: &Record, after: &Record) -> bool {
        let is_user_reduced = |(name, old): (&String, &User)| match after.users.get(name) {
            Some(new) => is_reduced(old, new) || after.audit_of(name, new) > before.audit_of(name, old),
            None => true,
        };
        let is_role_reduced = before.roles.iter().any(|(name, old)| {
            !after.roles.get(name).map_or(old.grants.is_empty(), |new| old.grants.is_subset(&new.grants))
        });
        let is_issuer_reduced = |(name, old): (&String, &Issuer)| {
            let Some(new) = after.issuers.get(name) else { return true };
            let audit = |record: &Record, role: &str| record.roles.get(role).map(|role| role.audit);
            old.keys.iter().any(|(serial, key)| new.keys.get(serial) != Some(key))
                || old.bindings.iter().any(|(serial, binding)| {
                    new.bindings.get(serial) != Some(binding)
                        || audit(after, &binding.role) > audit(before, &binding.role)
                })
        };
        let anonymous_audit = |record: &Record| record.audit_of(ANONYMOUS, &User::default());
        (after.is_enforced && !before.is_enforced)
            || (!before.secret.0.is_empty() && after.secret != before.secret)
            || after.stale_after_s() < before.stale_after_s()
            || after.partitioned_stale_after_s() < before.partitioned_stale_after_s()
            || !after.protected.is_subset(&before.protected)
            || anonymous_audit(after) > anonymous_audit(before)
            || is_role_reduced
            || before.issuers.iter().any(is_issuer_reduced)
            || before.users.iter().any(is_user_reduced)
    }

    fn audit_of(&self, name: &str, user: &User) -> AuditLevel {
        let personal = personal_role(name);
        let levels = user.all_roles(&personal).filter_map(|role| Some(self.roles.get(role)?.audit));
        levels.max().unwrap_or_default()
    }
}

fn is_reduced(old: &User, new: &User) -> bool {
    let is_replaced = |old: &Option<Verifier>, new: &Option<Verifier>| old.is_some() && old != new;
    let mut limits = old.limits.named().into_iter().zip(new.limits.named());
    old.serial != new.serial
        || (new.is_disabled && !old.is_disabled)
        || is_replaced(&old.password, &new.password)
        || is_replaced(&old.scram, &new.scram)
        || !old.roles.is_subset(&new.roles)
        || !old.certificates.is_subset(&new.certificates)
        || old.tokens.iter().any(|(id, token)| new.tokens.get(id) != Some(token))
        || limits.any(|((_, old), (_, new))| new.unwrap_or(u64::MAX) < old.unwrap_or(u64::MAX))
}
