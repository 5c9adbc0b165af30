//! The changes of the record that also work on a full disk, so that a leaked credential can always be withdrawn.
//!
//! Guarantee: no such change gives a right or a credential, except for the keys of a known issuer. The audit log cannot
//! commit their records then.

use access::{Issuer, Record, Role, Token, User};

/// Whether a change only takes rights or credentials away, or replaces the keys of issuers.
pub(super) fn is_withdrawal(before: &Record, after: &Record) -> bool {
    // The patterns name every field, so that a new field needs a decision.
    let Record { is_enforced, last_serial: _, secret, stale_s, users, roles, protected, issuers, origins: _ } =
        after;
    (is_enforced, secret, stale_s, protected)
        == (&before.is_enforced, &before.secret, &before.stale_s, &before.protected)
        && users.iter().all(|(name, new)| before.users.get(name).is_some_and(|old| is_user_within(new, old)))
        && roles.iter().all(|(name, new)| before.roles.get(name).is_some_and(|old| is_role_within(new, old)))
        && issuers
            .iter()
            .all(|(name, new)| before.issuers.get(name).is_some_and(|old| is_issuer_within(new, old)))
}

fn is_user_within(new: &User, old: &User) -> bool {
    let User { serial, owner, is_disabled, roles, password, scram, tokens, certificates, limits } = new;
    (serial, owner, limits) == (&old.serial, &old.owner, &old.limits)
        && (*is_disabled || !old.is_disabled)
        && roles.is_subset(&old.roles)
        && (password.is_none() || *password == old.password)
        && (scram.is_none() || *scram == old.scram)
        && tokens.iter().all(|(id, new)| old.tokens.get(id).is_some_and(|old| is_token_within(new, old)))
        && certificates.is_subset(&old.certificates)
}

fn is_token_within(new: &Token, old: &Token) -> bool {
    let Token { digest, label: _, created_ms: _, expires_ms, roles } = new;
    (digest, expires_ms) == (&old.digest, &old.expires_ms)
        && old.roles.as_ref().is_none_or(|old| roles.as_ref().is_some_and(|new| new.is_subset(old)))
}

fn is_role_within(Role { owner, grants, audit }: &Role, old: &Role) -> bool {
    (owner, audit) == (&old.owner, &old.audit) && grants.is_subset(&old.grants)
}

fn is_issuer_within(Issuer { settings, keys: _, bindings }: &Issuer, old: &Issuer) -> bool {
    *settings == old.settings && bindings.iter().all(|(serial, new)| old.bindings.get(serial) == Some(new))
}
