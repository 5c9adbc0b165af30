//! The provisional writes on each disk, read from the batches that nodes hand to their write-ahead logs.
//!
//! The replay decides by the base that a write states. So each new write is compared with its client's request and with
//! the true state of its node, and each copy and each proposal with the original.

use std::collections::BTreeMap;

use keyspace::{
    Command,
    entry::decode_entry,
    provisional::{Base, ProvisionalCommand, Verdict, Write},
};
use node::Op;
use types::{
    NodeId, WriteBatch,
    clock::{Dot, VersionVector},
    topology::NodeState,
};

use super::{Shard, require};
use crate::{
    machine::{host::Host, releases::fields},
    world::{World, failure::Violation},
};

/// The write that each entry of a provisional log adds, by index.
pub type Log = BTreeMap<u64, Option<Dot>>;

/// Number of the field with a row in an entry of an own log, and with the value in a row.
const CONTENT_FIELD: u32 = 2;

fn write_in(entry: &[u8]) -> Option<Write> {
    fn content(message: &[u8]) -> Option<&[u8]> {
        fields(message)?.into_iter().find_map(|(number, bytes)| (number == CONTENT_FIELD).then_some(bytes))
    }
    Write::decode(content(content(entry)?)?).ok()
}

fn untrue(message: String) -> Violation {
    Violation::safety("provisional_writes_are_as_accepted", message)
}

impl Shard {
    /// Returns the writes in the first `length` entries of a node's provisional log that have no decision up to
    /// `index`, in the order in which reads apply them.
    pub(super) fn pending(&self, host: &Host, length: u64, index: u64) -> Vec<&Write> {
        let log = self.logs.get(&(host.id, host.lost_disks.len()));
        let dots = log.into_iter().flat_map(|log| log.range(..=length)).filter_map(|(_, dot)| *dot);
        let undecided = dots.filter(|dot| self.replay.decided_by(*dot, index).is_none());
        let mut writes: Vec<&Write> = undecided.map(|dot| &self.writes[&dot]).collect();
        writes.sort_by_key(|write| (write.time, write.id.dot));
        writes.dedup_by_key(|write| write.id);
        writes
    }

    /// Returns the number of entries in a running node's provisional log, durable or not.
    pub fn length(&self, host: &Host) -> u64 {
        let process = host.process.as_ref();
        process.map_or(0, |process| process.node.group_state(self.group.provisional_log()).applied_index)
    }

    /// Whether a write became durable on a machine, in its provisional log or in its Raft log.
    pub(super) fn was_stored(&self, host: &Host, write: Dot) -> bool {
        let decided = self.replay.decisions_of(write).next();
        host.lost_disks.iter().chain([&host.durable]).enumerate().any(|(number, disk)| {
            let length = disk.last_index(self.group.provisional_log());
            let log = self.logs.get(&(host.id, number));
            let has_entry =
                |index: u64| disk.holds(self.group, index, self.replay.steps[index as usize].term);
            log.is_some_and(|log| log.range(..=length).any(|(_, dot)| *dot == Some(write)))
                || decided.is_some_and(|decided| has_entry(decided.index))
        })
    }
}

impl World {
    /// Records the entries of a batch for a provisional log.
    pub(super) fn check_logged(
        &mut self,
        shard: usize,
        node: NodeId,
        batch: &WriteBatch,
    ) -> Result<(), Violation> {
        let group = self.degradable[shard].group.provisional_log();
        for entry in batch.groups.iter().filter(|write| write.group == group).flat_map(|write| &write.entries)
        {
            let write = write_in(&entry.data);
            let disk = (node, self.hosts[node.0 as usize].lost_disks.len());
            let log = self.degradable[shard].logs.entry(disk).or_default();
            log.split_off(&entry.index);
            log.insert(entry.index, write.as_ref().map(|write| write.id.dot));
            let Some(write) = write else { continue };
            match self.degradable[shard].writes.insert(write.id.dot, write.clone()) {
                Some(known) => {
                    require(known == write, || untrue(format!("node {node} has {write:?} for {known:?}")))?
                }
                None => {
                    self.counts.add("provisional_writes", 1);
                    self.check_request(node, &write)?;
                    self.check_base(&self.degradable[shard], entry.index - 1, &write)?;
                }
            }
        }
        Ok(())
    }

    /// Checks the proposals in a batch for a shard's Raft log.
    pub(super) fn check_proposed(
        &mut self,
        shard: usize,
        node: NodeId,
        batch: &WriteBatch,
    ) -> Result<(), Violation> {
        let (shard, mut reconciles) = (&self.degradable[shard], false);
        for entry in
            batch.groups.iter().filter(|write| write.group == shard.group).flat_map(|write| &write.entries)
        {
            let command = decode_entry(&entry.data).map(|entry| entry.command);
            let Ok(Command::Provisional(ProvisionalCommand::Reconcile { write, rule })) = command else {
                continue;
            };
            let is_true =
                shard.writes.get(&write.id.dot) == Some(&write) && self.degraders.rules.contains(&rule);
            require(is_true, || untrue(format!("node {node} has a proposal of {write:?} under {rule}")))?;
            reconciles |=
                write.draw.is_none() && self.oracle.leader_of(shard.group, entry.term) == Some(node);
        }
        if reconciles {
            self.on_reconciling(node);
        }
        Ok(())
    }

    fn check_request(&self, node: NodeId, write: &Write) -> Result<(), Violation> {
        // A node that leaves releases its reservations without a client.
        let host = &self.hosts[node.0 as usize];
        let state = host.process.as_ref().and_then(|process| process.node.topology().state_of(host.own()));
        let is_release = matches!(write.command, Command::Provisional(ProvisionalCommand::Release { .. }));
        if is_release
            && write.request_id.is_empty()
            && write.id.node == node
            && state == Some(NodeState::Leaving)
        {
            return Ok(());
        }
        let sent = write.request_id.parse().ok().and_then(|token: u64| self.degraders.sent.get(&token));
        let Some(sent) = sent.filter(|sent| sent.node == node && write.id.node == node) else {
            return require(false, || untrue(format!("no client asked node {node} for {write:?}")));
        };
        let message = || format!("{sent:?} became {write:?}");
        require(!sent.needs_majority(), || Violation::safety("nothing_granted", message()))?;
        require(!sent.names_level(), || Violation::safety("named_levels_hold", message()))?;
        let op = match write.idempotency_key.clone() {
            Some(key) => Op::Once(key, write.command.clone()),
            None => Op::Command(write.command.clone()),
        };
        require(sent.request.op == op && sent.request.options.reconcile == write.rule, || untrue(message()))
    }

    /// Checks a new write that follows the first `length` entries of its node's provisional log.
    fn check_base(&self, shard: &Shard, length: u64, write: &Write) -> Result<(), Violation> {
        let (index, key) = (write.base.index, write.key());
        let state = &shard.replay.steps[index as usize].state;
        let earlier = shard.pending(&self.hosts[write.id.node.0 as usize], length, index);
        let of_key = earlier.iter().filter(|earlier| earlier.key() == key);
        if let Some(draw) = write.draw {
            let own =
                of_key.clone().filter_map(|earlier| earlier.draw).filter(|earlier| earlier.disk == draw.disk);
            let drawn = draw.amount + own.map(|earlier| earlier.amount).sum::<u64>();
            let reserved =
                state.reserved.get(&(key.to_vec(), write.id.node, draw.disk)).copied().unwrap_or(0);
            let is_release =
                matches!(write.command, Command::Provisional(ProvisionalCommand::Release { .. }));
            require(drawn == reserved || drawn < reserved && !is_release, || {
                Violation::safety(
                    "reservations_are_kept",
                    format!("{drawn} of {reserved} are drawn with {write:?}"),
                )
            })?;
        }
        let mut pending = VersionVector::default();
        for earlier in &earlier {
            pending.add(earlier.id.dot).expect("a run has few writers");
        }
        let key_revision = state.rows.get(key).map_or(0, |version| version.revision);
        // A node that lacks the committed value under an operation has not seen the result of that operation.
        let is_seen = |last: &&&Write| {
            last.base.index <= index
                || last.base.key_revision == key_revision
                || !matches!(last.command, Command::Operate { .. })
        };
        let last = of_key.clone().rfind(|earlier| earlier.draw.or(write.draw).is_none());
        let follows = last.filter(is_seen).map(|last| last.id.dot);
        let base = Base { index, revision: state.revision, key_revision, pending, follows };
        let is_last = earlier.iter().all(|earlier| earlier.time < write.time);
        require(write.base == base && is_last, || untrue(format!("{write:?} was accepted on {base:?}")))?;
        let is_held =
            |number: &&u64| shard.replay.decided[**number as usize - 1].decision.verdict == Verdict::Held;
        let waiting = (earlier.len() + state.listed.iter().filter(is_held).count()) as u64;
        let limit = self.plan.limits.provisional_writes_max;
        let fits = if write.draw.is_some() { (earlier.len() as u64) < 2 * limit } else { waiting < limit };
        require(fits, || untrue(format!("{write:?} follows {waiting} pending and held writes")))
    }
}
