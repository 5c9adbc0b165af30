//! The credentials that users have created for themselves with a token. They end with that token, so that a leaked
//! token cannot outlast its revocation.
//!
//! A revocation by one of these credentials is a rotation, which that credential and its own creations survive. The
//! creations of an administrator have no origin, since an administrator could as well add users and grants.

use std::collections::BTreeSet;

use types::Problem;

use crate::{Actor, Credential, Record, User, has_bug, invalid};

impl User {
    fn credential_serials(&self) -> impl Iterator<Item = u64> {
        self.password
            .iter()
            .chain(&self.scram)
            .map(|verifier| verifier.serial)
            .chain(self.tokens.keys().copied())
    }
}

impl Record {
    /// Completes the changes that `by` has made to the record `before`, with a login by this credential.
    ///
    /// # Errors
    /// If the last permanent `root` credential descends from a revoked token.
    pub fn follow_origins(
        &mut self,
        before: &Record,
        by: &Actor<'_>,
        login: &Credential,
    ) -> Result<(), Problem> {
        let own = match *login {
            Credential::Token(serial) | Credential::Password(serial) | Credential::Scram(serial) => {
                Some(serial)
            }
            _ => None,
        };
        let mut line = own.and_then(|own| before.origins.get(&own)).cloned().unwrap_or_default();
        line.extend(own.filter(|_| matches!(login, Credential::Token(_))));
        if let Some(user) = self.users.get(by.user).filter(|user| !by.governs(user.owner.as_deref())) {
            let created = user.credential_serials().filter(|serial| *serial > before.last_serial);
            self.origins.extend(created.map(|serial| (serial, line.clone())));
        }
        let (valid, origins) = (self.credential_serials(), &self.origins);
        let revoker = own.filter(|own| valid.contains(own));
        let ends = |serial: u64| {
            origins.get(&serial).is_some_and(|tokens| {
                let is_rotated = revoker.is_some_and(|own| own == serial || tokens.contains(&own))
                    && tokens.difference(&valid).all(|id| line.contains(id));
                !tokens.is_subset(&valid) && !is_rotated && !has_bug!(TokenOutlivesItsOrigin)
            })
        };
        let had_root = self.has_permanent_root();
        for user in self.users.values_mut() {
            user.tokens.retain(|id, _| !ends(*id));
            user.password.take_if(|verifier| ends(verifier.serial));
            user.scram.take_if(|verifier| ends(verifier.serial));
        }
        let valid = self.credential_serials();
        self.origins.retain(|serial, tokens| {
            tokens.retain(|id| valid.contains(id));
            valid.contains(serial) && !tokens.is_empty()
        });
        if self.is_enforced && had_root && !self.has_permanent_root() {
            let message =
                "the token has created the last permanent credential with the role root, which would end too";
            return Err(invalid(message, "first create another token for a user with that role"));
        }
        Ok(())
    }

    fn credential_serials(&self) -> BTreeSet<u64> {
        self.users.values().flat_map(User::credential_serials).collect()
    }
}
