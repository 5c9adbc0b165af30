//! Deleted keyspaces: stopping their groups, and freeing their space on disk.
//!
//! A group is gone if the meta group's state is at or after the revision that created its keyspace, and no
//! keyspace in it has the group. Numbers are never used twice, so this needs no list of the deleted, and holds for a
//! node that was down, or caught up by a snapshot that skipped the deletion.
//!
//! Rows and log entries of a gone group are removed only once the checkpoint holds a meta state that
//! lacks its keyspace: a start from an older one would run the group, and must find it whole.

use std::collections::{BTreeMap, BTreeSet};

use storage::{ReadRows, ReclaimDone, Store};
use types::{Applied, ErrorCode, GroupId, Now, Problem, contract::Replication};

use crate::{
    api::{Fatal, NodeEvent, Output},
    catalog::KeyspaceInfo,
    degrade::Fallback,
    engine::Host,
    node::Node,
    router::{
        directory::{Directory, Keyspace},
        waiting::{Origin, Place, Waiting},
    },
};

/// Pause after a job that found no space.
const RETRY_MS: u64 = 1_000;

/// Groups that are gone, and not yet from the disk.
#[derive(Debug, Default)]
pub(crate) struct DeletedGroups {
    /// Revision of the meta state in which this node first missed the group, and whether rows may be left.
    groups: BTreeMap<GroupId, (u64, bool)>,
    not_before_ms: u64,
}

impl DeletedGroups {
    /// Groups that the checkpoint knows to be deleted, given its meta revision: a start no longer runs them.
    fn checkpointed(&self, meta_revision: u64) -> impl Iterator<Item = (GroupId, bool)> {
        let groups = self.groups.iter().filter(move |(_, (since, _))| *since <= meta_revision);
        groups.map(|(group, (_, rows))| (*group, *rows))
    }
}

impl Node {
    /// Brings what runs here in line with the meta state: groups start, contracts change, groups stop.
    pub(crate) fn follow_catalog(&mut self, now: Now, recorded: Vec<KeyspaceInfo>) -> Result<(), Fatal> {
        self.follow_version()?;
        let living: BTreeMap<&str, GroupId> =
            recorded.iter().map(|found| (found.name.as_str(), found.group)).collect();
        let by_name = types::has_bug!(matches!(
            self.config.planted,
            Some(raft_group::Planted::DeletionMissed | raft_group::Planted::GroupByCount)
        ));
        let stays = |name: &str, own: &Keyspace| {
            let found = living.get(name);
            found == Some(&own.group) || (found.is_some() && by_name)
        };
        let stopped = self.router.directory.iter().filter(|(name, own)| !stays(name, own));
        let stopped: Vec<String> = stopped.map(|(name, _)| name.to_owned()).collect();
        for name in stopped {
            self.stop_keyspace(&name)?;
        }
        for KeyspaceInfo { name, group, version, contract } in recorded {
            if let Some(own) = self.router.directory.get_mut(&name) {
                (own.version, own.contract) = (version, contract);
                continue;
            }
            types::planted!(let group = self.planted_group(group));
            let from = self.revisions_from(&name)?;
            let keyspace = Keyspace { group, version, contract, revisions_from: from };
            for group in keyspace.groups() {
                if !self.config.holders(group, contract.replicas).contains(&self.config.node) {
                    continue;
                }
                match contract.replication {
                    Replication::Raft => {
                        self.begin_revisions(group, from)?;
                        self.start_raft(now, name.clone(), group)?;
                    }
                    Replication::Paxos => {
                        let log = self.disk.unclaimed.remove(&group);
                        self.with_paxos(now, |engine, host| engine.start(host, group, log, from))?;
                    }
                    Replication::Leaderless => {
                        let log = self.disk.unclaimed.remove(&group);
                        self.with_leaderless(now, |engine, host| engine.start(host, group, log, &contract))?;
                    }
                }
                let started = NodeEvent::GroupStarted { group, keyspace: name.clone() };
                self.outbox.push(Output::Event(started));
            }
            self.router.directory.insert(name, keyspace);
        }
        self.start_fallbacks(now)?;
        self.find_deleted();
        Ok(())
    }

    /// Ends the groups of a keyspace, and every request to it.
    fn stop_keyspace(&mut self, name: &str) -> Result<(), Fatal> {
        let Some(keyspace) = self.router.directory.remove(name) else { return Ok(()) };
        let groups: BTreeSet<GroupId> = keyspace.groups().collect();
        let concerned = |waiting: &Waiting| {
            waiting.request.keyspace == name || waiting.group.is_some_and(|group| groups.contains(&group))
        };
        for id in self.router.requests.which(concerned) {
            let Some(waiting) = self.router.requests.get(id) else { continue };
            let problem = deleted(name, self.what_became(id, waiting));
            self.answer(id, Err(problem));
        }
        for id in groups {
            self.outbox.extend(self.fallbacks.remove(&id).and_then(Fallback::stop).map(Output::Event));
            if !self.raft.stop(&self.disk.store, id)? && !self.paxos.stop(id) && !self.leaderless.stop(id) {
                continue;
            }
            self.end_watches(id, &deleted(name, Applied::NotApplied));
            self.outbox.push(Output::Event(NodeEvent::GroupStopped { group: id, keyspace: name.to_owned() }));
        }
        Ok(())
    }

    /// Effect that a request may have had on a keyspace that was deleted.
    fn what_became(&self, id: u64, waiting: &Waiting) -> Applied {
        let effect = match waiting.place {
            Place::Raft(_) => self.raft.effect_of(id),
            Place::Forwarded(..) | Place::Proposing(_) | Place::Leaderless(_) | Place::Provisional(_)
                if !waiting.is_query() =>
            {
                Applied::Unknown
            }
            _ => Applied::NotApplied,
        };
        // A peer asks for its client, who asked before: what an earlier try did is known there.
        let tried = waiting.maybe_applied && !matches!(waiting.origin, Origin::Peer { .. });
        if effect == Applied::NotApplied && tried { Applied::Unknown } else { effect }
    }

    /// Notes every group on disk or in memory that is gone.
    pub(crate) fn find_deleted(&mut self) {
        let revision = self.disk.store.state(GroupId::META).revision;
        let shards = self.router.directory.values().flat_map(Keyspace::groups);
        let living: BTreeSet<GroupId> = shards.flat_map(|group| [group, group.provisional_log()]).collect();
        let mut known: BTreeSet<GroupId> = self.disk.store.groups().into_iter().collect();
        known.extend(self.disk.unclaimed.keys());
        known.remove(&GroupId::META);
        for group in known.difference(&living).filter(|group| group.create_revision() <= revision) {
            self.disk.unclaimed.remove(group);
            let (_, rows) = self.catalog.deleted.groups.entry(*group).or_insert((revision, false));
            if !std::mem::replace(rows, true) {
                self.disk.store.forget(*group);
            }
        }
        let known = self.catalog.deleted.checkpointed(self.checkpointed_meta()).count();
        if known < self.catalog.deleted.groups.len() {
            // Nothing is removed before.
            self.raft.request_checkpoint();
        }
    }

    /// Revision of the meta state in the last checkpoint.
    fn checkpointed_meta(&self) -> u64 {
        self.disk.store.checkpointed(GroupId::META).revision
    }

    /// Begins the next step of removing what is gone, if none is under way.
    pub(crate) fn reclaim(&mut self, now: Now) {
        if now.mono_ms < self.catalog.deleted.not_before_ms {
            return;
        }
        let next = self.catalog.deleted.checkpointed(self.checkpointed_meta()).find(|(_, rows)| *rows);
        let Some((group, _)) = next else { return };
        if let Some(job) = self.disk.store.begin_reclaim(group) {
            self.outbox.push(Output::Reclaim(job));
        }
    }

    /// Groups of which the log keeps nothing; with nothing in the store either they are forgotten.
    pub(crate) fn drop_from_log(&mut self) -> Vec<GroupId> {
        let gone = self.catalog.deleted.checkpointed(self.checkpointed_meta());
        // A write that is on its way to the log would bring the group back there.
        let gone: Vec<(GroupId, bool)> = gone.filter(|(group, _)| !self.disk.log.concern(*group)).collect();
        for (group, rows) in &gone {
            if !rows {
                self.catalog.deleted.groups.remove(group);
            }
        }
        gone.into_iter().map(|(group, _)| group).collect()
    }

    pub(crate) fn on_reclaim_done(&mut self, now: Now, done: Option<ReclaimDone>) {
        match done {
            Some(done) => {
                let group = done.group();
                if self.disk.store.finish_reclaim(done) {
                    if let Some((_, rows)) = self.catalog.deleted.groups.get_mut(&group) {
                        *rows = false;
                    }
                    self.outbox.push(Output::Event(NodeEvent::GroupReclaimed { group }));
                }
            }
            None => {
                self.disk.store.abort_reclaim();
                self.catalog.deleted.not_before_ms = now.mono_ms + RETRY_MS;
            }
        }
    }

    /// Whether a group is of a keyspace that was deleted, as far as this node's meta state tells.
    pub(crate) fn is_deleted(&self, group: GroupId) -> bool {
        is_deleted(&self.router.directory, &self.disk.store, group)
    }
}

/// Whether a group is of a keyspace that was deleted, as far as this node's meta state tells.
fn is_deleted(directory: &Directory, store: &Store, group: GroupId) -> bool {
    group != GroupId::META
        && directory.of_group(group).is_none()
        && group.create_revision() <= store.state(GroupId::META).revision
}

impl Host<'_> {
    /// As [`Node::is_deleted`].
    pub(crate) fn is_deleted(&self, group: GroupId) -> bool {
        is_deleted(self.directory, self.store, group)
    }
}

/// The answer to whoever waited when the keyspace went, or came to a node that had stopped it.
pub(crate) fn deleted(name: &str, applied: Applied) -> Problem {
    let message = format!("keyspace {name:?} was deleted while the request waited");
    let next_step = "its data is gone, whether or not the request was applied; create the keyspace again if you still need it";
    Problem { applied, ..Problem::not_applied(ErrorCode::KeyspaceNotFound, message, next_step) }
}
