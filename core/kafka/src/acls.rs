//! Kafka's ACLs as a view of personal roles. An ACL is a grant on one name or a prefix in the API's keyspace.
//!
//! Each operation has its own action. A grant of `manage` appears as one ACL for each of its parts, and ends when
//! one of these ACLs is deleted.

use std::collections::{BTreeMap, BTreeSet};

use access::{Action, Change, Grant, Kind, Names, Need, PERSONAL, Record, Resource};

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
const CLUSTER_ACTION: i8 = 9;
const DESCRIBE_CONFIGS: i8 = 10;
const ALTER_CONFIGS: i8 = 11;
const IDEMPOTENT_WRITE: i8 = 12;
/// The only type of permission.
const ALLOW: i8 = 3;
/// Every name of a resource, or every host.
const WILDCARD: &str = "*";
const PRINCIPAL: &str = "User:";
/// Kafka's types of resources.
const KINDS: [(i8, Kind); 3] = [(2, Kind::Streams), (3, Kind::Groups), (5, Kind::Transactions)];
/// Kafka's operations.
const OPERATIONS: [(i8, Action); 9] = [
    (ALL, Action::All),
    (READ, Action::Read),
    (WRITE, Action::Write),
    (CREATE, Action::Create),
    (DELETE, Action::Delete),
    (ALTER, Action::Alter),
    (DESCRIBE, Action::Describe),
    (DESCRIBE_CONFIGS, Action::DescribeConfigs),
    (ALTER_CONFIGS, Action::AlterConfigs),
];

/// The ACLs that stand for a grant of an action: their operations, each with its own action.
fn operations(kind: Kind, granted: Action) -> impl Iterator<Item = (i8, Action)> {
    OPERATIONS.into_iter().filter(move |&(operation, action)| {
        kind.has(action)
            && match (kind, granted) {
                (Kind::Groups, Action::Write) | (Kind::Transactions, Action::Read) => false,
                (_, Action::Manage) => matches!(operation, CREATE | DELETE | ALTER | ALTER_CONFIGS),
                _ => action == granted,
            }
    })
}

fn has_acl(kind: Kind, action: Action) -> bool {
    operations(kind, action).next().is_some()
}

/// The operations on a name of this kind whose actions a caller has, as one bit for each operation.
pub fn authorized_operations(kind: Kind, allows: impl Fn(Action) -> bool) -> i32 {
    let allowed = OPERATIONS
        .into_iter()
        .filter(|&(operation, action)| operation != ALL && has_acl(kind, action) && allows(action));
    allowed.map(|(operation, _)| 1_i32 << operation).sum()
}

/// Like [`authorized_operations`], for the cluster. Each operation has the need of the requests that it guards in Kafka.
pub fn authorized_cluster_operations(keyspace: &str, meets: impl Fn(&Need<'_>) -> bool) -> i32 {
    let needs = [
        (CREATE, Need::all(Action::Create, keyspace, Kind::Streams)),
        (ALTER, Need::Admin(keyspace.into())),
        (DESCRIBE, Need::Cluster(Action::Monitor)),
        (CLUSTER_ACTION, Need::Root),
        (DESCRIBE_CONFIGS, Need::Known),
        (ALTER_CONFIGS, Need::Root),
        (IDEMPOTENT_WRITE, Need::AnyOf(Action::Write, keyspace.into(), Kind::Streams)),
    ];
    needs.iter().filter(|(_, need)| meets(need)).map(|(operation, _)| 1_i32 << *operation).sum()
}

/// The operations of a pattern's ACLs that a filter's operation selects. Releases before 0.4.0 stored `ALL` as
/// `read`, `write` and `manage`, so `ALL` selects all ACLs of a pattern that has `manage` or lacks `all`.
fn selected(wanted: i8, kind: Kind, actions: &BTreeSet<Action>) -> BTreeSet<i8> {
    let may_be_broad = actions.contains(&Action::Manage) || !actions.contains(&Action::All);
    let selects_all = wanted == ANY || (wanted == ALL && may_be_broad);
    let all = actions.iter().flat_map(|action| operations(kind, *action));
    all.map(|(operation, _)| operation).filter(|operation| selects_all || *operation == wanted).collect()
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
                    && has_acl(binding.kind, *action)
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
            for operation in selected(filter.operation, binding.kind, actions) {
                let Acl {
                    resource_type,
                    resource_name,
                    pattern_type,
                    principal,
                    host,
                    operation,
                    permission_type,
                } = binding.acl(operation);
                let acl = AclDescription { principal, host, operation, permission_type };
                resources.entry((resource_type, resource_name, pattern_type)).or_default().push(acl);
            }
        }
        let resources = resources.into_iter().map(|((resource_type, resource_name, pattern_type), acls)| {
            AclResource { resource_type, resource_name, pattern_type, acls }
        });
        resources.collect()
    }

    /// The change for each new ACL.
    pub fn create(&self, acls: &[Acl]) -> Vec<Result<Change, Failure>> {
        let grant = |(binding, action): (Binding, Action)| Change::Grant {
            role: binding.role(),
            grant: binding.grant(self.keyspace, action),
        };
        acls.iter().map(|acl| self.parse(acl).map(grant)).collect()
    }

    fn parse(&self, acl: &Acl) -> Result<(Binding, Action), Failure> {
        let binding = Binding::of_acl(acl)?;
        if !self.record.users.contains_key(&binding.user) {
            return Err(invalid("you administer no such user; add the user first with quorate user add"));
        }
        match OPERATIONS.into_iter().find(|(operation, _)| *operation == acl.operation) {
            Some((_, action)) if has_acl(binding.kind, action) => Ok((binding, action)),
            _ => Err(invalid("this type of resource does not have the operation")),
        }
    }

    /// Removes the ACLs that a filter matches, adds the changes, and returns the removed ACLs. The parts of
    /// `manage` end together, since one ACL may have granted them all.
    pub fn delete(&mut self, filter: &AclFilter, changes: &mut Vec<Change>) -> Vec<Acl> {
        let mut deleted = Vec::new();
        for (binding, actions) in self.actions.iter_mut().filter(|(binding, _)| binding.matches(filter)) {
            let (kind, grant) = (binding.kind, |action| binding.grant(self.keyspace, action));
            let mut ended = selected(filter.operation, kind, actions);
            let has_ended = |action: &Action| operations(kind, *action).any(|(it, _)| ended.contains(&it));
            let revoked: Vec<Action> = actions.extract_if(.., has_ended).collect();
            for action in revoked {
                changes.push(Change::Revoke { role: binding.role(), grant: grant(action) });
                ended.extend(operations(kind, action).map(|(operation, _)| operation));
            }
            deleted.extend(ended.into_iter().map(|operation| binding.acl(operation)));
        }
        deleted
    }
}

#[cfg(test)]
mod tests {
    use access::{Actor, Rights};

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

    fn apply(record: &mut Record, changes: &[Change]) {
        record.apply(changes, &Actor { user: "", rights: &Rights::root() }).unwrap();
    }

    fn create(record: &mut Record, operations: &[i8]) {
        let acls: Vec<_> = operations.iter().copied().map(acl).collect();
        for change in Acls::of(record, "default").create(&acls) {
            apply(record, &[change.unwrap()]);
        }
    }

    fn delete(record: &mut Record, operation: i8) -> Vec<i8> {
        let mut changes = Vec::new();
        let deleted = Acls::of(record, "default").delete(&filter(operation), &mut changes);
        apply(record, &changes);
        deleted.iter().map(|acl| acl.operation).collect()
    }

    fn shown(record: &Record) -> Vec<i8> {
        let resources = Acls::of(record, "default").describe(&filter(ANY));
        resources.iter().flat_map(|resource| &resource.acls).map(|acl| acl.operation).collect()
    }

    #[test]
    fn every_set_of_acls_reads_back_and_is_deleted_one_by_one() {
        for set in 0..1_u32 << OPERATIONS.len() {
            let chosen = OPERATIONS.iter().enumerate().filter(|(at, _)| set & (1 << at) != 0);
            let chosen: Vec<i8> = chosen.map(|(_, (operation, _))| *operation).collect();
            let mut record = with_ann();
            create(&mut record, &chosen);
            assert_eq!(Acls::of(&record, "other").describe(&filter(ANY)), []);
            for (at, operation) in chosen.iter().enumerate() {
                assert_eq!(shown(&record), chosen[at..]);
                assert_eq!(delete(&mut record, *operation), [*operation]);
            }
            assert!(record.roles.values().all(|role| role.grants.is_empty()));
        }
    }

    #[test]
    fn stored_grants_of_manage_end_as_they_were_granted() {
        let (mut record, binding) = (with_ann(), Binding::of_acl(&acl(ALL)).unwrap());
        let grant = |action| Change::Grant { role: binding.role(), grant: binding.grant("default", action) };
        apply(&mut record, &[Action::Read, Action::Write, Action::Manage].map(grant));
        assert_eq!(shown(&record), [READ, WRITE, CREATE, DELETE, ALTER, ALTER_CONFIGS]);
        assert_eq!(delete(&mut record.clone(), ALL), shown(&record));
        assert_eq!(delete(&mut record, CREATE), [CREATE, DELETE, ALTER, ALTER_CONFIGS]);
        assert_eq!(delete(&mut record, ALL), [READ, WRITE]);
        assert!(shown(&record).is_empty());
    }

    #[test]
    fn an_acl_that_no_grant_expresses_is_rejected() {
        for rejected in [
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
