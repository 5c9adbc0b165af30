//! Checks of changes to the list of keyspaces, against the limits and the configuration.

use keyspace::Command;
use storage::{ReadRows, Store};
use types::{
    Contract, ErrorCode, GroupId, Now, Problem, Role, SYSTEM_KEYSPACE,
    contract::check_name,
    limits::{GROUPS_MAX, KEYSPACES_MAX, SHARDS_MAX, VOTERS_MAX},
};

use super::{
    Catalog, facts,
    fixed_replicas::PendingBounds,
    placements, records,
    refusals::{configured, not_a_change},
    scripts, topology,
};
use crate::{
    api::NodeConfig,
    directory::{Directory, creates_keyspace},
    problems,
    raft::{RaftGroups, lost_writes},
};

impl Catalog {
    /// Returns the error if a change to the meta group is not allowed. Only the leader rejects changes, except for
    /// those of the cluster's version. A log entry creates at most one keyspace, so each unapplied entry counts as one
    /// keyspace towards the limit.
    pub(crate) fn refuse_change(
        &mut self,
        now: Now,
        config: &NodeConfig,
        directory: &Directory,
        store: &Store,
        raft: &RaftGroups,
        command: &Command,
    ) -> Option<Problem> {
        if let Some(verdict) = self.refuse_raise(now, config, directory.topology(), command) {
            return verdict;
        }
        if raft.meta().raft().role() != Role::Leader {
            return None;
        }
        if let Some(name) = records::deletes(command)
            && config.keyspaces.iter().any(|configured| configured == name)
        {
            return Some(configured(name));
        }
        let meta = raft.meta();
        let (state, raft) = (store.state(GroupId::META), meta.raft().status());
        let unapplied = raft.last_index.saturating_sub(state.applied_index) + meta.commands_waiting() as u64;
        if unapplied == 0 && !self.changed {
            self.pending = PendingBounds::default();
        }
        // One unapplied entry is the empty entry that begins the term.
        self.pending.is_incomplete = state.applied_term != meta.raft().term() && unapplied > 1;
        if topology::is_written_by(command) {
            return self.pending.check_removal(directory, command);
        }
        if facts::records(command)
            || scripts::are_changed_by(command)
            || lost_writes::is_about_lost(command)
            || records::alters(command)
            || (placements::are_changed_by(command) && !creates_keyspace(command))
        {
            return None;
        }
        let Some((key, _)) = records::created(command) else { return Some(not_a_change()) };
        // No limit rejects the system keyspace, since no keyspace can be deleted without the audit log.
        let mut admitted = directory.iter().map(|(name, _)| name).chain([SYSTEM_KEYSPACE]);
        if admitted.any(|name| records::keyspace_key(name) == *key) {
            return None;
        }
        let limit = KEYSPACES_MAX as u64;
        let keyspaces = directory.len() as u64 - u64::from(directory.contains(SYSTEM_KEYSPACE));
        if keyspaces >= limit {
            let message = format!("the cluster has {limit} keyspaces, which is the limit");
            let next_step = "use a key prefix in an existing keyspace";
            return Some(Problem::not_applied(ErrorCode::InvalidArgument, message, next_step));
        }
        if keyspaces + unapplied >= limit {
            return Some(problems::overloaded("keyspaces, with those being created,", limit));
        }
        refuse_groups(directory, records::shards(command), unapplied)
            .or_else(|| self.pending.check_creation(directory, command))
    }
}

/// Why a keyspace of `shards` shards cannot be created beside the existing shards and those being created.
fn refuse_groups(directory: &Directory, shards: u32, unapplied: u64) -> Option<Problem> {
    let groups: u64 = directory.values().map(|keyspace| u64::from(keyspace.contract.shards)).sum();
    let wanted = groups + u64::from(shards);
    if wanted > GROUPS_MAX {
        let message = format!("the cluster's keyspaces would have {wanted} shards, more than {GROUPS_MAX}");
        return Some(Problem::not_applied(ErrorCode::InvalidArgument, message, "use fewer shards"));
    }
    let reached = wanted + unapplied * u64::from(SHARDS_MAX) > GROUPS_MAX;
    reached.then(|| problems::overloaded("shards, with those being created,", GROUPS_MAX))
}

/// Why a keyspace cannot be created under this name and contract, in a cluster of this size.
pub(super) fn refuse_contract(name: &str, contract: &Contract, nodes: u32) -> Option<Problem> {
    let checked = if name == SYSTEM_KEYSPACE { Ok(()) } else { check_name(name) };
    // The write that sets the replicas of a balanced keyspace counts its nodes.
    let nodes = if contract.is_placed() { VOTERS_MAX as u32 } else { nodes };
    checked.and_then(|()| contract.admit(nodes)).err()
}
