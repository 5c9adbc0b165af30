//! The compiled grants of one role.

use std::collections::{BTreeMap, BTreeSet};

use types::SYSTEM_KEYSPACE;

use crate::{Action, Grant, Kind, Names, Resource, ranges::Ranges};

/// The grants in one keyspace, or in every keyspace.
#[derive(Debug, Default)]
pub(crate) struct KeyspaceGrants {
    pub is_admin: bool,
    pub names: BTreeMap<(Action, Kind), Ranges>,
}

impl KeyspaceGrants {
    fn add(&mut self, action: Action, kind: Kind, names: &Names) {
        for included in Action::ALL.into_iter().filter(|other| action.includes(*other, kind)) {
            self.names.entry((included, kind)).or_default().add(names.clone());
        }
    }
}

/// The grants of a role, by resource.
#[derive(Debug, Default)]
pub(crate) struct Table {
    pub cluster: BTreeSet<Action>,
    pub channels: BTreeMap<Action, Ranges>,
    pub keyspaces: BTreeMap<String, KeyspaceGrants>,
    pub every_keyspace: Option<KeyspaceGrants>,
}

impl Table {
    /// Compiles grants. A grant that is not valid allows nothing.
    pub fn new<'a>(grants: impl IntoIterator<Item = &'a Grant>) -> Table {
        let mut table = Table::default();
        for grant in grants.into_iter().filter(|grant| grant.check().is_ok()) {
            table.add(grant);
        }
        let keyspaces = table.keyspaces.values_mut().chain(&mut table.every_keyspace);
        let names = keyspaces.flat_map(|grants| grants.names.values_mut());
        names.chain(table.channels.values_mut()).for_each(Ranges::merge);
        table
    }

    fn add(&mut self, grant: &Grant) {
        let action = grant.action;
        match &grant.resource {
            Resource::Cluster => {
                self.cluster.insert(action);
            }
            Resource::Channels(names) => self.channels.entry(action).or_default().add(names.clone()),
            Resource::Keyspace(keyspace) => {
                let grants = self.entry(keyspace.as_deref());
                grants.is_admin |= action == Action::Admin;
                for kind in Kind::ALL {
                    grants.add(action, kind, &Names::Prefix(Vec::new()));
                }
            }
            Resource::Named { keyspace, kind, names } => {
                self.entry(keyspace.as_deref()).add(action, *kind, names);
            }
        }
    }

    fn entry(&mut self, keyspace: Option<&str>) -> &mut KeyspaceGrants {
        match keyspace {
            Some(keyspace) => self.keyspaces.entry(keyspace.to_owned()).or_default(),
            None => self.every_keyspace.get_or_insert_default(),
        }
    }

    /// The grants that apply in a keyspace. "Every keyspace" excludes the cluster's own keyspace.
    pub fn within(&self, keyspace: &str) -> [Option<&KeyspaceGrants>; 2] {
        [self.keyspaces.get(keyspace), self.every_keyspace.as_ref().filter(|_| keyspace != SYSTEM_KEYSPACE)]
    }
}
