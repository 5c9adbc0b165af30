//! Keyspaces of the configuration, which the meta group's first leader creates.

use storage::Store;
use types::{Contract, GroupId, Role};

use super::{Catalog, records};
use crate::{api::NodeConfig, clock::NodeClock, directory::Directory, raft::RaftGroups};

impl Catalog {
    /// Creates the keyspaces of the configuration that do not exist yet, if this node leads the meta group.
    pub(crate) fn create_configured_keyspaces(
        &mut self,
        config: &NodeConfig,
        directory: &Directory,
        store: &Store,
        raft: &mut RaftGroups,
        clock: &mut NodeClock,
    ) {
        if !self.record_first_version(config, store, raft) {
            return;
        }
        if config.keyspaces.iter().all(|name| directory.contains(name)) {
            return;
        }
        let creation = records::Creation {
            revisions_from: super::first_revisions::revisions_from_now(clock),
            version: config.newest_version,
            lineage: None,
        };
        let meta = raft.meta().raft();
        if meta.role() != Role::Leader {
            return;
        }
        let term = meta.term();
        for name in &config.keyspaces {
            let proposed = (term, name.clone());
            if directory.contains(name) || self.proposed.contains(&proposed) {
                continue;
            }
            let contract = Contract::default().resolved(directory.topology().size());
            if raft.propose_own(GroupId::META, &records::create(name, &contract, false, creation)) {
                self.proposed.retain(|(of_term, _)| *of_term == term);
                self.proposed.insert(proposed);
            }
        }
    }
}
