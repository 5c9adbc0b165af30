//! Start and stop of groups, as the meta group's list of keyspaces changes.

use storage::ReadRows;
use types::{
    Applied, GroupId, Now,
    contract::{OnPartition, Replication},
};

use super::Node;
use crate::{
    api::{Fatal, NodeEvent, catalog::KeyspaceInfo},
    catalog,
    directory::Keyspace,
    problems,
    request_path::RequestPath,
};

impl Node {
    /// Follows the meta group's state: stops deleted keyspaces, updates contracts, and starts new keyspaces.
    pub(super) fn follow_catalog(&mut self, now: Now) -> Result<(), Fatal> {
        self.catalog.follow_version(&self.config, self.disk.store())?;
        self.directory.redis_events = catalog::facts::redis_events(self.disk.store())?;
        let revision = self.directory.topology().revision;
        self.follow_topology(now)?;
        if self.is_joining() {
            return Ok(());
        }
        let recorded = self.known_keyspaces()?;
        let has_ended = |group: GroupId| {
            recorded.iter().all(|own| own.group.create_revision() != group.create_revision())
        };
        let (disk, raft) = (&self.disk, &mut self.engines.raft);
        raft.collect_replaced(disk.store(), self.config.node, has_ended, |group| disk.unclaimed_log(group))?;
        // A keyspace's name sorts before that of its successor, so the name is free by the time that it is needed.
        for name in catalog::deleted_names(&self.config, &self.directory, &recorded) {
            let group = self.directory.get(&name).filter(|own| own.lineage.is_some()).map(|own| own.group);
            match recorded.iter().find(|info| Some(info.group) == group) {
                Some(info) => self.rename_keyspace(&name, &info.name),
                None => self.stop_keyspace(&name)?,
            }
        }
        catalog::placements::follow(&mut self.directory.placed, self.disk.store(), &recorded)?;
        for info in recorded {
            match self.directory.get_mut(&info.name) {
                Some(own) => {
                    (own.version, own.contract) = (info.version, info.contract);
                    own.fixed_replicas = info.fixed_replicas;
                    let creation = catalog::records::creation_of(self.disk.store(), &info.name)?;
                    if let Some((own, recorded)) = own.lineage.as_mut().zip(creation.lineage) {
                        own.is_copying = recorded.is_copying;
                    }
                }
                None => self.start_keyspace(now, info)?,
            }
        }
        if self.directory.topology().revision != revision {
            let names: Vec<String> = self.directory.iter().map(|(name, _)| name.to_owned()).collect();
            names.iter().try_for_each(|name| self.start_groups(now, name))?;
            self.with_engines(now, |engines, context| engines.follow_topology(context))?;
        }
        self.directory.set_revision(self.disk.store().state(GroupId::META).revision);
        self.senders.follow(&self.directory, self.disk.lend().0);
        self.start_placed(now)?;
        self.engines.raft.follow_directory(self.disk.store(), &self.directory)?;
        let shards = self.directory.values().flat_map(|keyspace| {
            keyspace.groups().map(|group| (group, keyspace.contract.on_partition == OnPartition::Degrade))
        });
        for (group, degrades) in shards.collect::<Vec<_>>() {
            if self.engines.runs(group) && (degrades || self.disk.has_provisional_writes(group)?) {
                self.start_fallback(now, group)?;
            }
        }
        self.find_deleted();
        Ok(())
    }

    fn start_keyspace(&mut self, now: Now, info: KeyspaceInfo) -> Result<(), Fatal> {
        let KeyspaceInfo { name, group, version, contract, fixed_replicas } = info;
        types::planted!(let group = crate::planted::group(&self.config, &self.directory, group));
        let revisions_from = catalog::first_revisions::revisions_from(self.disk.store(), &name)?;
        let lineage = catalog::records::creation_of(self.disk.store(), &name)?.lineage;
        let deleted = catalog::deleted_terms::Deletion::of(self.disk.store(), &name)?;
        let first_term = match lineage {
            Some(lineage) => lineage.first_term,
            None => deleted.filter(|deleted| deleted.precedes(group)).map_or(0, |deleted| deleted.term),
        };
        let keyspace =
            Keyspace { group, version, contract, fixed_replicas, revisions_from, first_term, lineage };
        self.directory.insert(name.clone(), keyspace);
        self.start_groups(now, &name)
    }

    /// Starts this node's replicas of an unplaced keyspace that do not run yet. A data node runs only Paxos groups, in
    /// which it proposes. A leaderless replica keeps running after it has lost its place, because it may still have data
    /// to hand over.
    fn start_groups(&mut self, now: Now, name: &str) -> Result<(), Fatal> {
        let Some(keyspace) = self.directory.get(name).cloned() else { return Ok(()) };
        for group in keyspace.groups() {
            let (topology, own) = (self.directory.topology(), self.config.own());
            let belongs_here = match keyspace.contract.replication {
                Replication::Raft => {
                    self.directory.placement(group).is_none() && topology.keeps_unplaced(own.node)
                }
                Replication::Paxos => true,
                Replication::Leaderless => topology.has_copy(group, keyspace.fixed_replicas, own),
            };
            if belongs_here && !self.engines.runs(group) {
                self.start_group(now, name, &keyspace, group)?;
            }
        }
        Ok(())
    }

    /// Starts this node's replica of a shard.
    pub(super) fn start_group(
        &mut self,
        now: Now,
        name: &str,
        keyspace: &Keyspace,
        group: GroupId,
    ) -> Result<(), Fatal> {
        let log = self.disk.claim_log(group);
        self.with_engines(now, |engines, context| engines.start(context, name, keyspace, group, log))?;
        self.outbox.event(NodeEvent::GroupStarted { group, keyspace: name.to_owned() });
        Ok(())
    }

    /// Gives a successor the name of its keyspace. Its groups keep running.
    fn rename_keyspace(&mut self, hidden: &str, name: &str) {
        let Some(keyspace) = self.directory.remove(hidden) else { return };
        self.end_requests(hidden, &keyspace, true);
        for group in keyspace.groups() {
            let problem = problems::keyspace_deleted(hidden, Applied::NotApplied);
            self.watches.end_all(group, &problem, &mut self.outbox);
            if self.engines.rename(group, name) {
                self.outbox.event(NodeEvent::GroupStarted { group, keyspace: name.to_owned() });
            }
        }
        assert!(!self.directory.contains(name), "the old shards of {name} have stopped");
        self.directory.insert(name.to_owned(), keyspace);
    }

    fn end_requests(&mut self, name: &str, keyspace: &Keyspace, is_replaced: bool) {
        for id in self.router.of_keyspace(name, keyspace) {
            if let Some(applied) = self.router.effect_of(&self.engines.raft, id) {
                self.answer(id, Err(problems::shards_gone(name, is_replaced, applied)));
            }
        }
    }

    /// Ends the requests, groups and watches of a keyspace that was deleted, or has got other shards.
    fn stop_keyspace(&mut self, name: &str) -> Result<(), Fatal> {
        let Some(keyspace) = self.directory.remove(name) else { return Ok(()) };
        let is_replaced = catalog::records::creation_of(self.disk.store(), name)?.lineage.is_some();
        self.end_requests(name, &keyspace, is_replaced);
        for group in keyspace.groups() {
            let has_run = self.engines.stop(self.disk.store(), group, &mut self.outbox)?;
            // A node also serves the Raft shards of which it has no replica.
            if has_run || keyspace.contract.replication == Replication::Raft {
                let problem = problems::shards_gone(name, is_replaced, Applied::NotApplied);
                self.watches.end_all(group, &problem, &mut self.outbox);
                self.outbox.event(NodeEvent::GroupStopped { group, keyspace: name.to_owned() });
            }
        }
        Ok(())
    }

    /// Starts the fallback of a group, if the group is a Raft shard on this node and has none.
    pub(super) fn start_fallback(&mut self, now: Now, group: GroupId) -> Result<(), Fatal> {
        let Some(shard) = self.engines.shard_without_fallback(&self.directory, group) else { return Ok(()) };
        let log = self.disk.claim_log(group.provisional_log());
        self.with_engines(now, |engines, context| engines.start_fallback(context, shard, log))
    }

    /// Schedules the removal of deleted groups from the disk.
    pub(super) fn find_deleted(&mut self) {
        if self.disk.find_deleted(&self.directory) {
            self.engines.raft.request_checkpoint();
        }
    }
}
