//! The rules on who may change the record, and how.
//!
//! The role `root` may make every change. The administrator of a keyspace changes only the users and roles that the
//! keyspace owns, and grants only rights within it. Users change their own passwords and tokens.

mod issuers;
mod roles;
mod users;

use types::{ErrorCode, Problem, contract::check_name};

use crate::{
    ANONYMOUS, Change, Need, Protected, RECORD_BYTES_MAX, ROOT, Record, Rights, STALE_S_MIN, USERS_MAX,
    denial, denial::shell_word, encoding::check_size, invalid, subject_denial, words::quoted,
};

/// Limit of the names of users, roles, certificates and streams, and of the labels of tokens.
const NAME_BYTES_MAX: usize = 255;
/// Room that only `root` may fill, so that no team can prevent a change by `root` or the recovery of `root`.
const RESERVED_BYTES: usize = 64 * 1024;
const RESERVED_USERS: usize = 16;

/// The client that changes or reads the record.
#[derive(Clone, Copy, Debug)]
pub struct Actor<'a> {
    /// The client's user in this record; empty if the client has none.
    pub user: &'a str,
    /// The rights of the client's credential.
    pub rights: &'a Rights,
}

impl Actor<'_> {
    /// Whether the actor may change users and roles with this owner.
    pub(crate) fn governs(&self, owner: Option<&str>) -> bool {
        self.rights.is_root() || owner.is_some_and(|owner| self.rights.administers(owner))
    }

    pub(crate) fn is(&self, user: &str) -> bool {
        !self.user.is_empty() && self.user == user
    }

    fn require(&self, need: &Need<'_>) -> Result<(), Problem> {
        if self.rights.allows(need) {
            return Ok(());
        }
        if let Some(subject) = &self.rights.subject {
            return Err(subject_denial(&subject.name, need));
        }
        Err(denial(Some(self.user).filter(|user| !user.is_empty()), need))
    }

    /// The error for a change that this actor may not make. It does not name another team's keyspace.
    fn refusal(&self, deed: &str, next_step: &str) -> Problem {
        let user = if self.user.is_empty() { ANONYMOUS } else { self.user };
        let user = self.rights.subject.as_ref().map_or(user, |subject| &subject.name);
        let message = format!("the user {} may not {deed}", quoted(user));
        Problem::not_applied(ErrorCode::PermissionDenied, message, next_step)
    }

    fn not_owned(&self, noun: &str, name: &str) -> Problem {
        let next_step = "ask a user with the role root, or with admin on the keyspace that owns it";
        self.refusal(&format!("change the {noun} {}", quoted(name)), next_step)
    }

    /// The error for a user or role that does not exist. Only administrators learn that.
    fn missing(&self, noun: &str, name: &str) -> Problem {
        if !self.rights.is_administrator() {
            return self.not_owned(noun, name);
        }
        let message = format!("the {noun} {} does not exist", quoted(name));
        invalid(message, format!("list the {noun}s: quorate {noun} list"))
    }

    /// The owner of a new user or role.
    fn owner_of_new(&self, named: Option<&str>) -> Result<Option<String>, Problem> {
        if !self.rights.is_administrator() {
            return Err(self.refusal(
                "add users or roles",
                "ask a user with the role root, or with admin on a keyspace",
            ));
        }
        if let Some(owner) = named {
            check_name(owner)?;
            self.require(&Need::Admin(owner.into()))?;
            return Ok(Some(owner.to_owned()));
        }
        match self.rights.administered()[..] {
            _ if self.rights.is_root() => Ok(None),
            [only] => Ok(Some(only.to_owned())),
            _ => Err(invalid(
                "an administrator of several keyspaces must name the keyspace that owns a new user or role",
                "add --owner KEYSPACE",
            )),
        }
    }
}

impl Record {
    /// Makes all changes in order, or none. A user or role that gets a right outside its owner loses the owner. A
    /// user can leave an owner only without the earlier credentials.
    ///
    /// # Errors
    /// `PERMISSION_DENIED` if the actor may not make a change, `CONFLICT` if a name is taken, and `INVALID_ARGUMENT`
    /// for other changes that break a rule.
    pub fn apply(&mut self, changes: &[Change], by: &Actor<'_>) -> Result<(), Problem> {
        let mut next = self.clone();
        // The rules rely on the owners, and a restored record was not necessarily made by these rules.
        next.settle_owners();
        let before = next.clone();
        for change in changes {
            next.apply_one(change, by)?;
        }
        next.settle_owners();
        if let Some((user, owner)) = next.exposed_user(&before) {
            return Err(invalid(
                format!(
                    "the user {} would leave the keyspace {}, whose administrators may know the user's credentials",
                    quoted(user),
                    quoted(owner)
                ),
                format!(
                    "remove the user's tokens and certificate names, and then replace the password: \
                     quorate user set {} --no-owner --password-file FILE",
                    shell_word(user)
                ),
            ));
        }
        next.check_bound_roles(&before)?;
        if self.is_enforced && self.has_permanent_root() && !next.has_permanent_root() {
            return Err(invalid(
                "the change would remove the last permanent credential with the role root",
                format!("first add another: quorate user add NAME --role {ROOT} --password-file FILE"),
            ));
        }
        let bytes = next.encode()?.len();
        if !by.rights.is_root() {
            check_size("users", next.users.len(), self.users.len().max(USERS_MAX - RESERVED_USERS))?;
            let limit = self.to_bytes().len().max(RECORD_BYTES_MAX - RESERVED_BYTES);
            check_size("bytes of users and roles", bytes, limit)?;
        }
        *self = next;
        Ok(())
    }

    fn apply_one(&mut self, change: &Change, by: &Actor<'_>) -> Result<(), Problem> {
        match change {
            Change::AddUser { user, owner } => self.add_user(user, owner.as_deref(), by),
            Change::EditUser { user, edit } => self.edit_user(user, edit, by),
            Change::RemoveUser(user) => self.remove_user(user, by),
            Change::AddRole { role, owner } => self.role_or_new(role, owner.as_deref(), by).map(|_| ()),
            Change::Grant { role, grant } => self.grant(role, grant, by),
            Change::Revoke { role, grant } => self.revoke(role, grant, by),
            Change::Audit { role, level } => self.existing_role(role, by).map(|role| role.audit = *level),
            Change::RemoveRole(role) => self.remove_role(role, by),
            Change::Protect(protected) => {
                check_protection(protected, by)?;
                self.protected.insert(protected.clone());
                Ok(())
            }
            Change::Unprotect(protected) => {
                check_protection(protected, by)?;
                self.protected.remove(protected);
                Ok(())
            }
            Change::SetIssuer { issuer, settings, may_replace } => {
                self.set_issuer(issuer, settings, *may_replace, by)
            }
            Change::IssuerKeys { issuer, keys } => self.set_issuer_keys(issuer, keys, by),
            Change::RemoveIssuer(issuer) => self.remove_issuer(issuer, by),
            Change::Bind { issuer, binding } => self.bind(issuer, binding, by),
            Change::Unbind { issuer, binding } => self.unbind(issuer, binding, by),
            Change::EndKeyspace(keyspace) => self.end_keyspace(keyspace, by),
            Change::StaleAfter(seconds) => self.set_stale_s(*seconds, by),
        }
    }

    fn set_stale_s(&mut self, seconds: u64, by: &Actor<'_>) -> Result<(), Problem> {
        by.require(&Need::Root)?;
        if seconds < STALE_S_MIN {
            let message = format!("stale_s = {seconds} is below the minimum of {STALE_S_MIN}");
            return Err(invalid(message, "choose a longer time"));
        }
        self.stale_s = Some(seconds);
        Ok(())
    }

    /// A serial number that was never used.
    pub(crate) fn next_serial(&mut self) -> Result<u64, Problem> {
        let exhausted =
            || invalid("the record has no serial numbers left", "restore the users from a backup");
        self.last_serial = self.last_serial.checked_add(1).ok_or_else(exhausted)?;
        Ok(self.last_serial)
    }
}

fn check_protection(protected: &Protected, by: &Actor<'_>) -> Result<(), Problem> {
    by.require(&Need::AdminOrOperator(protected.keyspace.as_str().into()))?;
    check_name(&protected.keyspace)?;
    protected.stream.as_ref().map_or(Ok(()), |stream| check_text("the name of a stream", stream))
}

fn check_text(what: &str, text: &str) -> Result<(), Problem> {
    if (1..=NAME_BYTES_MAX).contains(&text.len()) && !text.contains(char::is_control) {
        return Ok(());
    }
    Err(invalid(
        format!("{} is not valid as {what}", quoted(text)),
        format!("use 1 to {NAME_BYTES_MAX} bytes without control characters"),
    ))
}
