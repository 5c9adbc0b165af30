//! The rights of one credential. A check takes no lock and allocates nothing.

use std::{borrow::Cow, collections::BTreeSet, sync::Arc};

use crate::{
    Action, AuditLevel, Kind, Limits, Need, Span,
    ranges::{Range, Ranges, cover},
    table::{KeyspaceGrants, Table},
};

/// What a client may do. The default allows nothing. Clones share the compiled grants.
#[derive(Clone, Debug, Default)]
pub struct Rights {
    pub(crate) is_root: bool,
    /// Whether the client has a valid credential.
    pub(crate) is_user: bool,
    /// One table for each role that has grants. All users of a role share its table.
    pub(crate) tables: Arc<[Arc<Table>]>,
    pub(crate) audit: AuditLevel,
    pub(crate) limits: Limits,
    /// Restrictions of the client's token, which also bind the credentials that the client creates for itself.
    pub(crate) scope: Option<Arc<TokenScope>>,
    /// The keyspace in which etcd's defaults apply.
    pub(crate) etcd_keyspace: Option<Arc<str>>,
    /// Set if the client has logged in with an issuer's token.
    pub(crate) subject: Option<Arc<BoundSubject>>,
}

/// A subject with the roles of its bindings.
#[derive(Debug)]
pub(crate) struct BoundSubject {
    pub name: String,
    pub roles: BTreeSet<String>,
}

/// The restrictions of a token that has an expiry or only some roles.
#[derive(Debug)]
pub(crate) struct TokenScope {
    pub expires_ms: Option<u64>,
    pub roles: Option<BTreeSet<String>>,
}

impl Rights {
    /// The rights that allow everything, without limits.
    pub fn root() -> Rights {
        Rights { is_root: true, is_user: true, ..Rights::default() }
    }

    /// The rights of a valid credential without any grant.
    pub fn logged_in() -> Rights {
        Rights { is_user: true, ..Rights::default() }
    }

    /// These rights, and what etcd allows without a permission: the metrics and the revision to every client, and
    /// leases to every user.
    #[must_use]
    pub fn with_etcd_defaults(&self, keyspace: &str) -> Rights {
        Rights { etcd_keyspace: Some(keyspace.into()), ..self.clone() }
    }

    /// Whether the rights allow everything.
    pub fn is_root(&self) -> bool {
        self.is_root
    }

    /// The data requests that the audit log records: the highest level among the user's roles.
    pub fn audit(&self) -> AuditLevel {
        self.audit
    }

    /// The roles that bindings give to the client.
    pub fn bound_roles(&self) -> impl Iterator<Item = &String> {
        self.subject.iter().flat_map(|subject| &subject.roles)
    }

    /// The user's limits.
    pub fn limits(&self) -> Limits {
        self.limits
    }

    /// The keyspaces that grants of `admin` name, in order. The role `root` and grants on every keyspace add none.
    pub fn administered(&self) -> Vec<&str> {
        let keyspaces = self.tables.iter().flat_map(|table| &table.keyspaces);
        let names: BTreeSet<&str> =
            keyspaces.filter(|(_, grants)| grants.is_admin).map(|(name, _)| name.as_str()).collect();
        names.into_iter().collect()
    }

    /// Whether the rights include `admin` of at least one keyspace.
    pub fn is_administrator(&self) -> bool {
        let mut keyspaces =
            self.tables.iter().flat_map(|table| table.keyspaces.values().chain(&table.every_keyspace));
        self.is_root || keyspaces.any(|grants| grants.is_admin)
    }

    /// Whether the rights satisfy the need.
    pub fn allows(&self, need: &Need<'_>) -> bool {
        if self.is_root || (need.is_of_audit_log() && self.has(Action::Audit)) {
            return true;
        }
        let is_etcd = |keyspace: &str| self.etcd_keyspace.as_deref() == Some(keyspace);
        match need {
            Need::Named { action, keyspace, kind, span } => {
                cover(self.names(*action, keyspace, *kind), span) || self.administers(keyspace)
            }
            Need::AnyOf(action, keyspace, kind) => self.has_any(*action, keyspace, *kind),
            Need::Channels(action, span) => cover(self.channels(*action), span),
            Need::Visible(keyspace) => {
                self.within(keyspace).next().is_some()
                    || [Action::Monitor, Action::Operate, Action::Backup].into_iter().any(|it| self.has(it))
                    || is_etcd(keyspace)
            }
            Need::Leases(keyspace) => {
                self.has_any(Action::Write, keyspace, Kind::Keys) || (self.is_user && is_etcd(keyspace))
            }
            Need::Copy(keyspace) => {
                let all = Span::Prefix(Cow::Borrowed(&[]));
                self.has(Action::Backup)
                    || self.administers(keyspace)
                    || Kind::ALL.into_iter().all(|kind| cover(self.names(Action::Read, keyspace, kind), &all))
            }
            Need::Admin(keyspace) => self.administers(keyspace),
            Need::AdminOrOperator(keyspace) => self.administers(keyspace) || self.has(Action::Operate),
            Need::Cluster(action) => {
                self.has(*action) || (*action == Action::Monitor && self.etcd_keyspace.is_some())
            }
            Need::Known => self.is_user || !self.tables.is_empty(),
            Need::Root => false,
        }
    }

    /// The keys on which the rights allow an action, as sorted and disjoint ranges.
    pub fn key_ranges(&self, action: Action, keyspace: &str) -> Vec<Range> {
        if self.administers(keyspace) {
            return vec![Range::default()];
        }
        Ranges::union(self.names(action, keyspace, Kind::Keys))
    }

    /// The channels on which the rights allow an action, as sorted and disjoint ranges.
    pub fn channel_ranges(&self, action: Action) -> Vec<Range> {
        if self.is_root { vec![Range::default()] } else { Ranges::union(self.channels(action)) }
    }

    /// Whether the rights satisfy the need, or a part of it.
    pub(crate) fn contributes_to(&self, need: &Need<'_>) -> bool {
        self.allows(need)
            || match need {
                Need::Named { action, keyspace, kind, span } => {
                    self.names(*action, keyspace, *kind).any(|names| names.overlaps(span))
                }
                Need::Channels(action, span) => self.channels(*action).any(|names| names.overlaps(span)),
                Need::Copy(keyspace) => {
                    Kind::ALL.into_iter().any(|kind| self.has_any(Action::Read, keyspace, kind))
                }
                _ => false,
            }
    }

    pub(crate) fn administers(&self, keyspace: &str) -> bool {
        self.is_root || self.within(keyspace).any(|grants| grants.is_admin)
    }

    fn has(&self, action: Action) -> bool {
        self.tables.iter().any(|table| table.cluster.contains(&action))
    }

    fn has_any(&self, action: Action, keyspace: &str, kind: Kind) -> bool {
        self.names(action, keyspace, kind).any(|names| !names.is_empty()) || self.administers(keyspace)
    }

    fn within<'a>(&'a self, keyspace: &'a str) -> impl Iterator<Item = &'a KeyspaceGrants> + Clone {
        self.tables.iter().flat_map(move |table| table.within(keyspace)).flatten()
    }

    fn names<'a>(
        &'a self,
        action: Action,
        keyspace: &'a str,
        kind: Kind,
    ) -> impl Iterator<Item = &'a Ranges> + Clone {
        self.within(keyspace).filter_map(move |grants| grants.names.get(&(action, kind)))
    }

    fn channels(&self, action: Action) -> impl Iterator<Item = &Ranges> + Clone {
        self.tables.iter().filter_map(move |table| table.channels.get(&action))
    }
}
