//! Kafka's ACLs as a view of personal roles. An ACL is a grant on one name or a prefix in the API's keyspace.
//!
//! Several operations share an action, so a description can have more ACLs than were created, and a deletion can
//! remove more ACLs than its filter matches. An action always includes `DESCRIBE`.

use std::collections::{BTreeMap, BTreeSet};

use access::{Action, Change, Grant, Kind, Names, PERSONAL, Record, Resource};

use crate::{
    Code, Failure,
    messages::{Acl, AclDescription, AclFilter, AclResource},
};

/// Kafka's number for the wildcard in each numbered field of a filter.
const ANY: i8 = 1;
// Types of patterns.
const MATCH: i8 = 2;
const LITERAL: i8 = 3;
const PREFIXED: i8 = 4;
// Operations.
const ALL: i8 = 2;
const READ: i8 = 3;
const WRITE: i8 = 4;
const CREATE: i8 = 5;
const DELETE: i8 = 6;
const ALTER: i8 = 7;
const DESCRIBE: i8 = 8;
const DESCRIBE_CONFIGS: i8 = 10;
const ALTER_CONFIGS: i8 = 11;
/// The only type of permission.
const ALLOW: i8 = 3;
/// Every name of a resource, or every host.
const WILDCARD: &str = "*";
const PRINCIPAL: &str = "User:";
/// Kafka's types of resources.
const KINDS: [(i8, Kind); 3] = [(2, Kind::Streams), (3, Kind::Groups), (5, Kind::Transactions)];
const ACTIONS: [Action; 3] = [Action::Read, Action::Write, Action::Manage];

/// The operations that only this action allows.
fn operations(kind: Kind, action: Action) -> &'static [i8] {
    match (kind, action) {
        (Kind::Streams | Kind::Groups, Action::Read) => &[READ],
        (Kind::Streams | Kind::Transactions, Action::Write) => &[WRITE],
        (Kind::Streams, Action::Manage) => &[CREATE, DELETE, ALTER, ALTER_CONFIGS],
        (Kind::Groups, Action::Manage) => &[DELETE],
        _ => &[],
    }
}

/// The operations that every action allows.
fn implied(kind: Kind) -> &'static [i8] {
    if kind == Kind::Streams { &[DESCRIBE, DESCRIBE_CONFIGS] } else { &[DESCRIBE] }
}

/// The ACLs of the users of a record.
pub struct Acls<'a> {
    keyspace: &'a str,
    record: &'a Record,
    /// The actions of each user on each pattern.
    actions: BTreeMap<Binding, BTreeSet<Action>>,
}

/// A user with a pattern of names.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Binding {
    resource_type: i8,
    kind: Kind,
    name: String,
    pattern_type: i8,
    user: String,
}

impl Binding {
    /// `None` for a grant that no ACL expresses.
    fn of_grant(user: &str, resource: &Resource, served: &str) -> Option<Binding> {
        let Resource::Named { keyspace: Some(keyspace), kind, names } = resource else { return None };
        let (resource_type, _) = KINDS.into_iter().find(|(_, known)| known == kind && keyspace == served)?;
        let (name, pattern_type) = match names {
            Names::Prefix(prefix) if prefix.is_empty() => (WILDCARD.as_bytes(), LITERAL),
            Names::Prefix(prefix) => (&prefix[..], PREFIXED),
            Names::Exact(name) if name != WILDCARD.as_bytes() => (&name[..], LITERAL),
            Names::Exact(_) | Names::Range { .. } => return None,
        };
        let name = str::from_utf8(name).ok()?.to_owned();
        Some(Binding { resource_type, kind: *kind, name, pattern_type, user: user.to_owned() })
    }

    fn of_acl(acl: &Acl) -> Result<Binding, Failure> {
        let Some((resource_type, kind)) = KINDS.into_iter().find(|(number, _)| *number == acl.resource_type)
        else {
            return Err(invalid(
                "only topics, groups and transactional IDs have ACLs; use quorate role grant",
            ));
        };
        if acl.permission_type != ALLOW {
            return Err(invalid("DENY is not supported; allow fewer names"));
        }
        if acl.host != WILDCARD {
            return Err(invalid("hosts are not supported; use the host *"));
        }
        if !matches!(acl.pattern_type, LITERAL | PREFIXED) || acl.resource_name.is_empty() {
            return Err(invalid("the resource needs a literal name or a prefix"));
        }
        let Some(user) = acl.principal.strip_prefix(PRINCIPAL).filter(|user| *user != WILDCARD) else {
            return Err(invalid("the principal must be one user, as User:NAME"));
        };
        let (name, user) = (acl.resource_name.clone(), user.to_owned());
        Ok(Binding { resource_type, kind, name, pattern_type: acl.pattern_type, user })
    }

    fn is_wildcard(&self) -> bool {
        self.pattern_type == LITERAL && self.name == WILDCARD
    }

    fn covers(&self, name: &str) -> bool {
        self.is_wildcard()
            || self.name == name
            || (self.pattern_type == PREFIXED && name.starts_with(&self.name))
    }

    fn role(&self) -> String {
        format!("{PERSONAL}{}", self.user)
    }

    fn grant(&self, keyspace: &str, action: Action) -> Grant {
        let names = match self.pattern_type {
            _ if self.is_wildcard() => Names::Prefix(Vec::new()),
            PREFIXED => Names::Prefix(self.name.clone().into_bytes()),
            _ => Names::Exact(self.name.clone().into_bytes()),
        };
        Grant {
            action,
            resource: Resource::Named { keyspace: Some(keyspace.to_owned()), kind: self.kind, names },
        }
    }

    fn acl(&self, operation: i8) -> Acl {
        Acl {
            resource_type: self.resource_type,
            resource_name: self.name.clone(),
            pattern_type: self.pattern_type,
            principal: format!("{PRINCIPAL}{}", self.user),
            host: WILDCARD.to_owned(),
            operation,
            permission_type: ALLOW,
        }
    }

    /// Whether a filter matches, apart from its operation.
    fn matches(&self, filter: &AclFilter) -> bool {
        let has_name =
            |name: &str| if filter.pattern_type == MATCH { self.covers(name) } else { self.name == name };
        [ANY, self.resource_type].contains(&filter.resource_type)
            && [ANY, MATCH, self.pattern_type].contains(&filter.pattern_type)
            && [ANY, ALLOW].contains(&filter.permission_type)
            && filter.resource_name.as_deref().is_none_or(has_name)
            && filter
                .principal
                .as_deref()
                .is_none_or(|name| name.strip_prefix(PRINCIPAL) == Some(self.user.as_str()))
            && filter.host.as_deref().is_none_or(|host| host == WILDCARD)
    }
}

/// Whether an operation of an ACL or a filter stands for an action.
fn selects(operation: i8, kind: Kind, action: Action) -> bool {
    operations(kind, action).iter().any(|own| [ANY, ALL, *own].contains(&operation))
}

fn invalid(reason: &str) -> Failure {
    Code::INVALID_REQUEST.because(format!("the ACL was not created: {reason}"))
}

impl<'a> Acls<'a> {
    /// The ACLs for the topics, groups and transactional IDs of `keyspace`.
    pub fn of(record: &'a Record, keyspace: &'a str) -> Acls<'a> {
        let mut actions = BTreeMap::<Binding, BTreeSet<Action>>::new();
        for (name, role) in &record.roles {
            let Some(user) = name.strip_prefix(PERSONAL) else { continue };
            for Grant { action, resource } in &role.grants {
                if let Some(binding) = Binding::of_grant(user, resource, keyspace)
                    && !operations(binding.kind, *action).is_empty()
                {
                    actions.entry(binding).or_default().insert(*action);
                }
            }
        }
        Acls { keyspace, record, actions }
    }

    /// The ACLs that match a filter, by resource.
    pub fn describe(&self, filter: &AclFilter) -> Vec<AclResource> {
        let mut resources = BTreeMap::<_, Vec<_>>::new();
        for (binding, actions) in self.actions.iter().filter(|(binding, _)| binding.matches(filter)) {
            let all = actions
                .iter()
                .flat_map(|action| operations(binding.kind, *action))
                .chain(implied(binding.kind));
            for operation in all.filter(|own| [ANY, ALL, **own].contains(&filter.operation)) {
                let Acl {
                    resource_type,
                    resource_name,
                    pattern_type,
                    principal,
                    host,
                    operation,
                    permission_type,
                } = binding.acl(*operation);
                let acl = AclDescription { principal, host, operation, permission_type };
                resources.entry((resource_type, resource_name, pattern_type)).or_default().push(acl);
            }
        }
        let resources = resources.into_iter().map(|((resource_type, resource_name, pattern_type), acls)| {
            AclResource { resource_type, resource_name, pattern_type, acls }
        });
        resources.collect()
    }

    /// The changes for each new ACL. `DESCRIBE` needs no change, but another operation in the request or the role.
    pub fn create(&mut self, acls: &[Acl]) -> Vec<Result<Vec<Change>, Failure>> {
        let mut results: Vec<_> = acls.iter().map(|acl| self.add(acl)).collect();
        for (acl, result) in acls.iter().zip(&mut results) {
            if let Ok(binding) = Binding::of_acl(acl)
                && result.is_ok()
                && !self.actions.contains_key(&binding)
            {
                *result =
                    Err(invalid("DESCRIBE comes with every other operation, and cannot be allowed alone"));
            }
        }
        results
    }

    fn add(&mut self, acl: &Acl) -> Result<Vec<Change>, Failure> {
        let binding = Binding::of_acl(acl)?;
        if !self.record.users.contains_key(&binding.user) {
            return Err(invalid("you administer no such user; add the user first with quorate user add"));
        }
        let is_selected =
            |action: &Action| acl.operation != ANY && selects(acl.operation, binding.kind, *action);
        let actions: Vec<_> = ACTIONS.into_iter().filter(is_selected).collect();
        if actions.is_empty() && !implied(binding.kind).contains(&acl.operation) {
            return Err(invalid("this type of resource does not have the operation"));
        }
        let mut changes = Vec::new();
        for action in actions {
            if self.actions.entry(binding.clone()).or_default().insert(action) {
                changes.push(Change::Grant {
                    role: binding.role(),
                    grant: binding.grant(self.keyspace, action),
                });
            }
        }
        Ok(changes)
    }

    /// Removes the actions that a filter matches. Adds their changes, and returns all ACLs that end with them.
    pub fn delete(&mut self, filter: &AclFilter, changes: &mut Vec<Change>) -> Vec<Acl> {
        let mut deleted = Vec::new();
        for (binding, actions) in self.actions.iter_mut().filter(|(binding, _)| binding.matches(filter)) {
            for action in actions.extract_if(.., |action| selects(filter.operation, binding.kind, *action)) {
                changes.push(Change::Revoke {
                    role: binding.role(),
                    grant: binding.grant(self.keyspace, action),
                });
                deleted
                    .extend(operations(binding.kind, action).iter().map(|operation| binding.acl(*operation)));
            }
            if actions.is_empty() {
                deleted.extend(implied(binding.kind).iter().map(|operation| binding.acl(*operation)));
            }
        }
        self.actions.retain(|_, actions| !actions.is_empty());
        deleted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn acl(operation: i8) -> Acl {
        let (name, user) = ("shop.".to_owned(), "ann".to_owned());
        Binding { resource_type: 2, kind: Kind::Streams, name, pattern_type: PREFIXED, user }.acl(operation)
    }

    fn filter(operation: i8) -> AclFilter {
        let resource_name = Some("shop.orders".to_owned());
        let (resource_type, permission_type) = (ANY, ANY);
        AclFilter {
            resource_type,
            resource_name,
            pattern_type: MATCH,
            operation,
            permission_type,
            ..Default::default()
        }
    }

    fn with_ann() -> Record {
        Record { users: [("ann".to_owned(), Default::default())].into(), ..Record::default() }
    }

    #[test]
    fn acls_show_and_remove_all_operations_of_their_actions() {
        let mut record = with_ann();
        for changes in Acls::of(&record, "default").create(&[acl(DESCRIBE), acl(WRITE), acl(CREATE)]) {
            for change in changes.unwrap() {
                let Change::Grant { role, grant } = change else { panic!("{change:?}") };
                record.roles.entry(role).or_default().grants.insert(grant);
            }
        }
        assert_eq!(Acls::of(&record, "other").describe(&filter(ANY)), []);
        let (mut acls, mut changes) = (Acls::of(&record, "default"), Vec::new());
        let shown: Vec<_> = acls.describe(&filter(ANY))[0].acls.iter().map(|acl| acl.operation).collect();
        assert_eq!(shown, [WRITE, CREATE, DELETE, ALTER, ALTER_CONFIGS, DESCRIBE, DESCRIBE_CONFIGS]);
        assert_eq!(acls.delete(&filter(DESCRIBE), &mut changes), []);
        assert_eq!(
            acls.delete(&filter(ALTER), &mut changes),
            [CREATE, DELETE, ALTER, ALTER_CONFIGS].map(acl)
        );
        assert_eq!(acls.delete(&filter(ANY), &mut changes), [WRITE, DESCRIBE, DESCRIBE_CONFIGS].map(acl));
        let granted = &record.roles["user:ann"].grants;
        assert_eq!(changes.len(), granted.len());
        assert!(
            changes
                .iter()
                .all(|change| matches!(change, Change::Revoke { grant, .. } if granted.contains(grant)))
        );
    }

    #[test]
    fn an_acl_that_no_grant_expresses_is_rejected() {
        for rejected in [
            acl(DESCRIBE),
            acl(ANY),
            Acl { permission_type: 2, ..acl(READ) },
            Acl { host: "192.0.2.1".into(), ..acl(READ) },
            Acl { resource_type: 4, ..acl(ALTER) },
            Acl { resource_type: 3, ..acl(WRITE) },
            Acl { resource_name: String::new(), ..acl(READ) },
            Acl { pattern_type: MATCH, ..acl(READ) },
            Acl { principal: "User:*".into(), ..acl(READ) },
            Acl { principal: "User:bob".into(), ..acl(READ) },
        ] {
            let results = Acls::of(&with_ann(), "default").create(std::slice::from_ref(&rejected));
            assert!(results[0].is_err(), "{rejected:?}");
        }
    }
}
