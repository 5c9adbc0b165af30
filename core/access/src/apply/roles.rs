//! Changes of roles.

use types::Problem;

use super::{Actor, check_text};
use crate::{ANONYMOUS, Grant, PERSONAL, ROOT, Record, Role, invalid, words::quoted};

impl Record {
    /// Whether the role exists. The built-in and personal roles need no entry for that.
    pub(super) fn has_role(&self, name: &str) -> bool {
        match name.strip_prefix(PERSONAL) {
            Some(user) => self.users.contains_key(user),
            None => name == ROOT || name == ANONYMOUS || self.roles.contains_key(name),
        }
    }

    /// The owner of a role. A personal role has the owner of its user.
    pub(crate) fn owner_of_role(&self, name: &str) -> Option<&str> {
        match name.strip_prefix(PERSONAL) {
            Some(user) => self.users.get(user)?.owner.as_deref(),
            None => self.roles.get(name)?.owner.as_deref(),
        }
    }

    /// A role that exists, and that the actor may change.
    pub(super) fn existing_role(&mut self, name: &str, by: &Actor<'_>) -> Result<&mut Role, Problem> {
        if !self.has_role(name) {
            return Err(match name.strip_prefix(PERSONAL) {
                Some(user) => by.missing("user", user),
                None => by.missing("role", name),
            });
        }
        let owner = self.owner_of_role(name).map(str::to_owned);
        if !by.governs(owner.as_deref()) {
            return Err(by.not_owned("role", name));
        }
        let role = self.roles.entry(name.to_owned()).or_default();
        role.owner = owner;
        Ok(role)
    }

    /// A role that the actor may change. A new role gets this owner.
    pub(super) fn role_or_new(
        &mut self,
        name: &str,
        owner: Option<&str>,
        by: &Actor<'_>,
    ) -> Result<&mut Role, Problem> {
        if !self.has_role(name) && !name.starts_with(PERSONAL) {
            let owner = by.owner_of_new(owner)?;
            check_text("the name of a role", name)?;
            if !by.rights.is_root() && reserved_for(name).is_some_and(|it| Some(it) != owner.as_deref()) {
                let deed = format!("add the role {}, which is reserved for another keyspace", quoted(name));
                return Err(by.refusal(&deed, "choose another name"));
            }
            self.roles.insert(name.to_owned(), Role { owner, ..Role::default() });
        }
        self.existing_role(name, by)
    }

    pub(super) fn grant(&mut self, name: &str, grant: &Grant, by: &Actor<'_>) -> Result<(), Problem> {
        grant.check()?;
        let is_root = by.rights.is_root();
        let outside = || {
            let next_step =
                "grant only rights in the keyspace that owns the role, or ask a user with the role root";
            by.refusal(&format!("grant {grant} to the role {}", quoted(name)), next_step)
        };
        if !by.governs(grant.keyspace()) {
            return Err(outside());
        }
        let role = self.role_or_new(name, grant.keyspace().filter(|_| !is_root), by)?;
        if !is_root && role.owner.as_deref() != grant.keyspace() {
            return Err(outside());
        }
        if name == ROOT {
            return Err(invalid(
                "the role root already allows everything",
                "grant the right to another role",
            ));
        }
        role.grants.insert(grant.clone());
        Ok(())
    }

    pub(super) fn revoke(&mut self, name: &str, grant: &Grant, by: &Actor<'_>) -> Result<(), Problem> {
        if self.existing_role(name, by)?.grants.remove(grant) {
            return Ok(());
        }
        Err(invalid(
            format!("the role {} has no grant of {grant}", quoted(name)),
            "name the grant exactly as it was given; list the grants: quorate role list",
        ))
    }

    /// Removes a role. `anonymous` and personal roles only lose their grants and settings.
    pub(super) fn remove_role(&mut self, name: &str, by: &Actor<'_>) -> Result<(), Problem> {
        self.existing_role(name, by)?;
        if name == ROOT {
            return Err(invalid("the role root cannot be removed", "take the role from its users instead"));
        }
        self.forget_role(name);
        Ok(())
    }

    /// Leaves nothing that would apply to a new keyspace of this name.
    pub(super) fn end_keyspace(&mut self, keyspace: &str, by: &Actor<'_>) -> Result<(), Problem> {
        by.require(&crate::Need::Cluster(crate::Action::Operate))?;
        let is_owner = |owner: &Option<String>| owner.as_deref() == Some(keyspace);
        self.users.retain(|_, user| !is_owner(&user.owner));
        let owned = self.roles.iter().filter(|(_, role)| is_owner(&role.owner));
        for name in Vec::from_iter(owned.map(|(name, _)| name.clone())) {
            self.forget_role(&name);
        }
        for role in self.roles.values_mut() {
            role.grants.retain(|grant| grant.keyspace() != Some(keyspace));
        }
        Ok(())
    }

    fn forget_role(&mut self, name: &str) {
        self.roles.remove(name);
        for issuer in self.issuers.values_mut() {
            issuer.bindings.retain(|_, binding| binding.role != name);
        }
        for user in self.users.values_mut() {
            user.roles.remove(name);
            for roles in user.tokens.values_mut().filter_map(|token| token.roles.as_mut()) {
                roles.remove(name);
            }
        }
    }
}

/// The keyspace in the names `admin:KEYSPACE` and `etcd:KEYSPACE:NAME`, which the etcd API gives to roles. Another
/// keyspace's users would get these roles' rights by the import.
fn reserved_for(role: &str) -> Option<&str> {
    role.strip_prefix("admin:").or_else(|| role.strip_prefix("etcd:"))?.split(':').next()
}
