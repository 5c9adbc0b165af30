//! The lag of the standby side (`core/node/PLACEMENT.md`).
//!
//! Once a second, the leader of the meta group takes a [cut](crate::cuts::standby) of each Raft keyspace. It records the
//! cuts that the standby side has stored. Once that side has the record too, the leader states their time.
//!
//! Guarantee G-STANDBY-TIME: a promotion keeps every write that was committed before the stated time, if as many standby
//! nodes survive as the status demands. They include one of every majority of each shard's standby replicas.

use std::collections::BTreeSet;

use types::{GroupId, Now, Replica, contract::Replication, shard::split_successor};

use crate::{
    api::background::BackgroundStep,
    catalog::standby::{KeyspaceCut, StandbyCuts, Statement},
    cuts::standby::StandbyCut,
    directory::{Directory, Keyspace},
    raft::RaftGroups,
    request::TaskKind,
    tasks::{Shared, Tasks},
};

/// Interval between the cuts of a keyspace, in milliseconds.
const CUT_EVERY_MS: u64 = 1_000;
/// Time for which stored cuts wait for those of slower keyspaces, to share a write, in milliseconds.
const GATHER_MS: u64 = 200;

/// The result of each task that has ended, by its keyspace.
type EndedCuts = Vec<(GroupId, Option<KeyspaceCut>)>;

/// The work of one leader of the meta group, in one term.
#[derive(Debug)]
pub(crate) struct CutTaker {
    pub term: u64,
    next_ms: u64,
    /// The keyspaces with a task.
    running: BTreeSet<GroupId>,
    /// Those of these keyspaces whose task began with another standby side.
    outdated: BTreeSet<GroupId>,
    ended: Shared<EndedCuts>,
    cuts: StandbyCuts,
    /// Time since which `cuts` has been newer than the row.
    changed_ms: Option<u64>,
    /// The statement that is due once the standby side has the meta group's log up to this index.
    awaited: Option<(u64, Statement)>,
}

fn raft_keyspaces(directory: &Directory) -> impl Iterator<Item = (&str, &Keyspace)> {
    directory.iter().filter(|(_, keyspace)| keyspace.contract.replication == Replication::Raft)
}

/// The Raft keyspaces that serve clients, each with its cut. The new shards of a reshard serve none before its switch.
pub(crate) fn served<'a>(
    directory: &'a Directory,
    cuts: &'a StandbyCuts,
) -> impl Iterator<Item = (&'a str, &'a Keyspace, Option<&'a KeyspaceCut>)> {
    let served = raft_keyspaces(directory).filter(|(name, _)| split_successor(name).is_none());
    served.map(|(name, keyspace)| (name, keyspace, cuts.keyspaces.get(&keyspace.group)))
}

impl CutTaker {
    /// Begins with the recorded cuts, which no earlier leader can change any more.
    pub fn new(term: u64, cuts: StandbyCuts) -> CutTaker {
        let (running, outdated, ended) = Default::default();
        CutTaker { term, next_ms: 0, running, outdated, ended, cuts, changed_ms: None, awaited: None }
    }

    /// Starts the cuts that are due.
    pub fn begin_cuts(&mut self, now: Now, directory: &Directory, tasks: &mut Tasks) {
        let is_due = now.mono_ms >= self.next_ms;
        // The pause of a reshard lasts until its new shards have their first cut.
        let is_awaited = |name: &str, own: &Keyspace| {
            own.lineage.is_some_and(|lineage| lineage.is_live && !lineage.is_copying)
                && split_successor(name).is_some()
                && !self.cuts.keyspaces.contains_key(&own.group)
        };
        if is_due {
            self.next_ms = now.mono_ms + CUT_EVERY_MS;
        } else if !directory.successors().any(|(name, own)| is_awaited(name, own)) {
            return;
        }
        let wanted = raft_keyspaces(directory).filter(|(name, own)| is_due || is_awaited(name, own));
        for (name, keyspace) in wanted.filter(|(_, own)| self.running.insert(own.group)) {
            let (group, ended) = (keyspace.group, self.ended.clone());
            let last = self.cuts.keyspaces.get(&group).map(|cut| cut.shards.clone()).unwrap_or_default();
            let id = tasks.spawn(TaskKind::Range, 0, |task| {
                let cut = StandbyCut::new(task, name, keyspace);
                async move {
                    let cut =
                        cut.take(last).await.map(|shards| KeyspaceCut { time_ms: Some(now.wall_ms), shards });
                    ended.with(|ended| ended.push((group, cut)));
                }
            });
            tasks.set_background_step(id, BackgroundStep::StandbyCut);
            tasks.defer(id);
        }
    }

    /// Records the stored cuts, and states their time.
    pub fn record(&mut self, now: Now, directory: &Directory, raft: &mut RaftGroups) {
        self.follow_side(directory.topology().standby_side().collect());
        for (group, cut) in self.ended.with(std::mem::take) {
            self.running.remove(&group);
            let is_outdated = self.outdated.remove(&group);
            if let Some(cut) = cut.filter(|_| !is_outdated) {
                types::planted!(let cut = match types::Planted::TimeFromRoundTwo.is_planted() {
                    true => KeyspaceCut { time_ms: Some(now.wall_ms), ..cut },
                    false => cut,
                });
                self.cuts.keyspaces.insert(group, cut);
                self.changed_ms.get_or_insert(now.mono_ms);
            }
        }
        let is_due = |since_ms: u64| self.running.is_empty() || now.mono_ms >= since_ms + GATHER_MS;
        if self.changed_ms.is_some_and(is_due) {
            self.update_row(directory);
            if raft.propose_own(GroupId::META, &self.cuts.write()) {
                self.changed_ms = None;
                // A slow link must not postpone the statement with each newer row.
                let index = raft.meta().raft().last_index();
                let disks = self.cuts.disks.clone();
                let statement = self.cuts.time_ms.map(|time_ms| (index, Statement { time_ms, disks }));
                self.awaited = self.awaited.take().or(statement);
            }
        }
        let stored = raft.meta().standby_index(directory.goal(GroupId::META));
        if let Some((_, statement)) = self.awaited.take_if(|(index, _)| *index <= stored) {
            raft.propose_own(GroupId::META, &statement.write());
        }
    }

    /// Forgets the times if the standby side has other disks, and so other majorities. The positions stay useful.
    fn follow_side(&mut self, disks: Vec<Replica>) {
        if self.cuts.disks != disks {
            self.cuts.keyspaces.values_mut().for_each(|cut| cut.time_ms = None);
            (self.cuts.time_ms, self.awaited, self.outdated) = (None, None, self.running.clone());
        }
        self.cuts.disks = disks;
    }

    /// Drops the cuts of deleted keyspaces. The time stays while a keyspace lacks a cut: that keyspace is younger.
    fn update_row(&mut self, directory: &Directory) {
        let living = BTreeSet::from_iter(raft_keyspaces(directory).map(|(_, own)| own.group));
        self.cuts.keyspaces.retain(|group, _| living.contains(group));
        // `None` is the least.
        let oldest = served(directory, &self.cuts).map(|(.., cut)| cut.and_then(|cut| cut.time_ms)).min();
        self.cuts.time_ms = oldest.flatten().or(self.cuts.time_ms);
    }
}
