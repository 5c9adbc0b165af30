//! The import of another scheme's users into the record.

use types::{ErrorCode, Problem};

use crate::{ANONYMOUS, PERSONAL, ROOT, Record, User, words::quoted};

/// An error lists at most this many names.
const LISTED_MAX: usize = 10;

impl Record {
    /// Adds the users, roles, issuers and protections of another record, all or none. The imported users and credentials get
    /// new serial numbers. The mode, the secret and `stale_s` stay as they are.
    ///
    /// With `merge`, a user or role of an equal name gets the roles, grants, tokens and certificate names of both. It
    /// keeps an owner only if both have the same owner. A user who has a password or SCRAM verifiers keeps them.
    ///
    /// # Errors
    /// `CONFLICT` for equal names without `merge`, or if two users would share a certificate name. Also if a user
    /// would lose the owner and keep a credential that the owner's administrators may know.
    /// `INVALID_ARGUMENT` if the result exceeds a limit.
    pub fn import(&mut self, other: Record, merge: bool) -> Result<(), Problem> {
        if !merge {
            self.check_names_differ(&other)?;
        }
        let mut sides = [self.clone(), other.clone()];
        sides.iter_mut().for_each(Record::settle_owners);
        let mut next = self.clone();
        for (name, role) in other.roles {
            let kept = next.roles.entry(name).or_insert_with(|| role.clone());
            kept.owner.take_if(|owner| Some(&*owner) != role.owner.as_ref());
            kept.audit = kept.audit.max(role.audit);
            kept.grants.extend(role.grants);
        }
        for (name, user) in other.users {
            next.check_certificates_are_free(&name, &user.certificates)?;
            let user = next.renumbered(user)?;
            let kept = next.users.entry(name).or_insert_with(|| user.clone());
            kept.owner.take_if(|owner| Some(&*owner) != user.owner.as_ref());
            kept.password = kept.password.take().or(user.password);
            kept.scram = kept.scram.take().or(user.scram);
            kept.roles.extend(user.roles);
            kept.tokens.extend(user.tokens);
            kept.certificates.extend(user.certificates);
        }
        for (name, mut issuer) in other.issuers {
            for key in std::mem::take(&mut issuer.keys).into_values() {
                issuer.keys.insert(next.next_serial()?, key);
            }
            for binding in std::mem::take(&mut issuer.bindings).into_values() {
                issuer.bindings.insert(next.next_serial()?, binding);
            }
            next.issuers.entry(name).or_insert(issuer);
        }
        next.protected.extend(other.protected);
        next.settle_owners();
        next.check_bound_roles(&sides[0])?;
        if let Some((user, owner)) = sides.iter().find_map(|side| next.exposed_user(side)) {
            let (user, owner) = (quoted(user), quoted(owner));
            return Err(Problem::not_applied(
                ErrorCode::Conflict,
                format!(
                    "the user {user} would get rights outside the keyspace {owner}, whose administrators may know \
                     the user's credentials"
                ),
                "remove one of the users or roles of equal name, with `quorate user remove`, `quorate role remove` \
                 or `etcdctl user delete`",
            ));
        }
        next.encode()?;
        *self = next;
        Ok(())
    }

    fn renumbered(&mut self, mut user: User) -> Result<User, Problem> {
        user.serial = self.next_serial()?;
        for verifier in user.password.iter_mut().chain(&mut user.scram) {
            verifier.serial = self.next_serial()?;
        }
        for token in std::mem::take(&mut user.tokens).into_values() {
            user.tokens.insert(self.next_serial()?, token);
        }
        Ok(user)
    }

    fn check_names_differ(&self, other: &Record) -> Result<(), Problem> {
        let users = other.users.keys().filter(|name| self.users.contains_key(*name));
        let roles = other.roles.keys().filter(|name| {
            self.roles.contains_key(*name)
                && *name != ROOT
                && *name != ANONYMOUS
                && !name.starts_with(PERSONAL)
        });
        let mut equal: Vec<String> = users.map(|name| format!("the user {}", quoted(name))).collect();
        equal.extend(roles.map(|name| format!("the role {}", quoted(name))));
        if equal.is_empty() {
            return Ok(());
        }
        if equal.len() > LISTED_MAX {
            let more = equal.split_off(LISTED_MAX).len();
            equal.push(format!("and {more} more"));
        }
        Err(Problem::not_applied(
            ErrorCode::Conflict,
            format!("imported names already exist: {}", equal.join(", ")),
            "remove one of each pair, or add --merge to give each name the rights of both",
        ))
    }
}
