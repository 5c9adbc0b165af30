//! Changes of users and their credentials.

use std::collections::BTreeSet;

use types::{ErrorCode, Problem, contract::check_name};

use super::{Actor, check_text};
use crate::{
    ANONYMOUS, Api, HTTP_FILE_USER, Limits, Need, PERSONAL, REDIS_FILE_USER, Record, Secret, Token, User,
    UserEdit, Verifier, denial::shell_word, encoding::check_size, has_bug, invalid, personal_role,
    words::quoted,
};

/// Limit of the roles, of the tokens, and of the certificate names of one user.
const PER_USER_MAX: usize = 256;

impl Record {
    pub(super) fn add_user(
        &mut self,
        name: &str,
        owner: Option<&str>,
        by: &Actor<'_>,
    ) -> Result<(), Problem> {
        let owner = by.owner_of_new(owner)?;
        check_text("the name of a user", name)?;
        if name == ANONYMOUS {
            return Err(invalid(
                "the name anonymous is reserved for clients without a user",
                "choose another name",
            ));
        }
        // The secrets in the nodes' files log these users in, and the import gives them wide rights.
        if [HTTP_FILE_USER, REDIS_FILE_USER].contains(&name) && !by.rights.is_root() {
            return Err(by.refusal(&format!("add the reserved user {}", quoted(name)), "choose another name"));
        }
        let mut user = User { serial: self.next_serial()?, owner, ..User::default() };
        if !by.rights.is_root() {
            user.limits = by.rights.limits();
        }
        match self.users.get(name) {
            None => {}
            Some(removed) if has_bug!(RecreatedUserKeepsToken) && removed.serial == 0 => {
                user.tokens = removed.tokens.clone();
            }
            Some(_) => return Err(taken(format!("the user {} already exists", quoted(name)))),
        }
        self.users.insert(name.to_owned(), user);
        Ok(())
    }

    pub(super) fn remove_user(&mut self, name: &str, by: &Actor<'_>) -> Result<(), Problem> {
        let user = self.users.remove(name).ok_or_else(|| by.missing("user", name))?;
        if !by.governs(user.owner.as_deref()) {
            return Err(by.not_owned("user", name));
        }
        self.roles.remove(&personal_role(name));
        if has_bug!(RecreatedUserKeepsToken) && !user.tokens.is_empty() {
            self.users
                .insert(name.to_owned(), User { is_disabled: true, tokens: user.tokens, ..User::default() });
        }
        Ok(())
    }

    pub(super) fn edit_user(&mut self, name: &str, edit: &UserEdit, by: &Actor<'_>) -> Result<(), Problem> {
        let mut user = self.users.get(name).ok_or_else(|| by.missing("user", name))?.clone();
        let is_governed =
            by.governs(user.owner.as_deref()) || (has_bug!(AdminResetsRoot) && by.rights.is_administrator());
        if !is_governed {
            check_own_edit(name, &user, edit, by)?;
        }
        match edit {
            UserEdit::Password(hash) => (user.password, user.scram) = (self.verifier(hash.as_ref())?, None),
            UserEdit::Scram(hash) => user.scram = self.verifier(hash.as_ref())?,
            UserEdit::AddToken(token) => {
                self.check_token(name, &user, token)?;
                user.tokens.retain(|_, old| old.expires_ms.is_none_or(|end_ms| token.created_ms < end_ms));
                user.tokens.insert(self.next_serial()?, token.clone());
                check_size("tokens of one user", user.tokens.len(), PER_USER_MAX)?;
            }
            UserEdit::RemoveToken(id) => {
                if user.tokens.remove(id).is_none() {
                    let message = format!("the user {} has no token {id}", quoted(name));
                    return Err(invalid(message, "list the tokens: quorate token list"));
                }
            }
            UserEdit::Certificates(names) => {
                check_size("certificate names of one user", names.len(), PER_USER_MAX)?;
                for (_, added) in names.difference(&user.certificates) {
                    check_text("the name of a certificate", added)?;
                }
                self.check_certificates_are_free(name, names)?;
                user.certificates.clone_from(names);
            }
            UserEdit::AddRole(role) if role == ANONYMOUS || *role == personal_role(name) => {}
            UserEdit::AddRole(role) => {
                if user.roles.insert(role.clone()) {
                    self.check_new_role(&user, role, by)?;
                }
            }
            UserEdit::RemoveRole(role) => {
                if !user.roles.remove(role) {
                    let message =
                        format!("the user {} was not given the role {}", quoted(name), quoted(role));
                    return Err(invalid(message, "list the users with their roles: quorate user list"));
                }
            }
            UserEdit::Disabled(is_disabled) => user.is_disabled = *is_disabled,
            UserEdit::Limits(limits) => {
                check_limits(*limits, by)?;
                user.limits = *limits;
            }
            UserEdit::Owner(owner) if *owner == user.owner => {}
            UserEdit::Owner(owner) => return self.set_owner(name, user, owner.as_deref(), by),
        }
        self.users.insert(name.to_owned(), user);
        Ok(())
    }

    fn verifier(&mut self, hash: Option<&Secret>) -> Result<Option<Verifier>, Problem> {
        let Some(hash) = hash else { return Ok(None) };
        Ok(Some(Verifier { serial: self.next_serial()?, hash: hash.clone(), only_at: None }))
    }

    fn check_token(&self, name: &str, user: &User, token: &Token) -> Result<(), Problem> {
        if !token.label.is_empty() {
            check_text("the label of a token", &token.label)?;
        }
        let personal = personal_role(name);
        let is_held = |role: &&String| user.all_roles(&personal).any(|held| held == role.as_str());
        if let Some(role) = token.roles.iter().flatten().find(|role| !is_held(role)) {
            return Err(invalid(
                format!("the user {} does not have the role {}", quoted(name), quoted(role)),
                "give a token only roles of its user",
            ));
        }
        let mut tokens = self.users.values().flat_map(|user| user.tokens.values());
        if tokens.any(|other| other.digest == token.digest) {
            return Err(invalid("a token with the same text exists", "create a new token"));
        }
        Ok(())
    }

    /// A certificate name belongs to one user, so that no administrator can redirect another team's clients.
    pub(crate) fn check_certificates_are_free(
        &self,
        user: &str,
        names: &BTreeSet<(Api, String)>,
    ) -> Result<(), Problem> {
        let mut others = self.users.iter().filter(|(name, _)| *name != user);
        match others.find_map(|(_, other)| other.certificates.intersection(names).next()) {
            None => Ok(()),
            Some((api, name)) => {
                Err(taken(format!("another user has the certificate name {} at the {api} API", quoted(name))))
            }
        }
    }

    /// Checks a role that the user has just got.
    fn check_new_role(&self, user: &User, role: &str, by: &Actor<'_>) -> Result<(), Problem> {
        if role.starts_with(PERSONAL) {
            let message = format!("the role {} is personal, so no other user can have it", quoted(role));
            return Err(invalid(message, "put the shared grants into another role"));
        }
        if !self.has_role(role) {
            let keyspace = user.owner.as_deref().unwrap_or("KEYSPACE");
            return Err(invalid(
                format!("the role {} does not exist", quoted(role)),
                format!(
                    "create it: quorate role grant {} read,write --keyspace {keyspace}",
                    shell_word(role)
                ),
            ));
        }
        let is_same_owner = user.owner.is_some() && self.owner_of_role(role) == user.owner.as_deref();
        if !(by.rights.is_root() || is_same_owner) {
            let next_step = "use a role of the keyspace that owns the user, or ask a user with the role root";
            return Err(by.refusal(&format!("give the role {} to this user", quoted(role)), next_step));
        }
        check_size("roles of one user", user.roles.len(), PER_USER_MAX)
    }

    fn set_owner(
        &mut self,
        name: &str,
        user: User,
        owner: Option<&str>,
        by: &Actor<'_>,
    ) -> Result<(), Problem> {
        by.require(&Need::Root)?;
        owner.map_or(Ok(()), check_name)?;
        self.users.insert(name.to_owned(), User { owner: owner.map(str::to_owned), ..user });
        self.settle_owners();
        if self.users.get(name).is_some_and(|user| user.owner.as_deref() == owner) {
            return Ok(());
        }
        Err(invalid(
            format!("the user {} has rights outside the keyspace that would own the user", quoted(name)),
            "first take these roles and grants from the user; list them: quorate user list",
        ))
    }
}

/// Checks an edit by a client that does not administer the user. Users may change their own credentials, but a
/// restricted token must not create or remove a credential that has more roles or lasts longer.
fn check_own_edit(name: &str, user: &User, edit: &UserEdit, by: &Actor<'_>) -> Result<(), Problem> {
    let scope = by.rights.scope.as_deref();
    let fits = |token: &Token| {
        scope.is_none_or(|scope| {
            let has_no_more =
                |own: &BTreeSet<String>| token.roles.as_ref().is_some_and(|it| it.is_subset(own));
            scope.expires_ms.is_none_or(|own_ms| token.expires_ms.is_some_and(|it| it <= own_ms))
                && scope.roles.as_ref().is_none_or(has_no_more)
        })
    };
    let is_in_scope = match edit {
        _ if !by.is(name) => return Err(by.not_owned("user", name)),
        UserEdit::Password(_) | UserEdit::Scram(_) => scope.is_none(),
        UserEdit::AddToken(token) => fits(token),
        UserEdit::RemoveToken(id) => user.tokens.get(id).is_none_or(fits),
        UserEdit::Certificates(_)
        | UserEdit::AddRole(_)
        | UserEdit::RemoveRole(_)
        | UserEdit::Disabled(_)
        | UserEdit::Limits(_)
        | UserEdit::Owner(_) => return Err(by.not_owned("user", name)),
    };
    if is_in_scope {
        return Ok(());
    }
    Err(by.refusal(
        "change a credential that has more roles or lasts longer than the token of this request",
        "log in with the password or with an unrestricted token",
    ))
}

/// An administrator gives nobody higher limits than the administrator has.
pub(super) fn check_limits(limits: Limits, by: &Actor<'_>) -> Result<(), Problem> {
    for ((name, value), (_, own)) in limits.named().into_iter().zip(by.rights.limits().named()) {
        if value == Some(0) {
            return Err(invalid(format!("{name} = 0 would admit nothing"), "disable the user instead"));
        }
        if let Some(own) = own.filter(|own| !by.rights.is_root() && value.is_none_or(|value| value > *own)) {
            let deed = format!("set {name} above the own limit of {own}");
            return Err(by.refusal(&deed, "set a lower limit, or ask a user with the role root"));
        }
    }
    Ok(())
}

fn taken(message: String) -> Problem {
    Problem::not_applied(ErrorCode::Conflict, message, "choose another name")
}
