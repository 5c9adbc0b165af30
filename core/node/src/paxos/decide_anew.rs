//! Deciding all registers anew, to hand them over to new acceptors.
//!
//! Every register that an old acceptor holds is accepted once more, unchanged, under a new ballot and with the joint
//! quorums of the move. The acceptor also sends its [floor](paxos::Floor), so the revisions of removed keys are
//! remembered even if all disks are replaced, one after the other. Its registers, promises and floor are then with a
//! majority of the new acceptors. A run is kept only in memory, and begins again after a restart.
//!
//! The old acceptors divide the keys among themselves, so that their ballots do not compete. Each decides its share in
//! batches, and then visits its other keys. A register that it has accepted in this generation has a ballot above all
//! its earlier promises. A read proves that a joint quorum has such a ballot, and writes nothing.

use std::collections::{BTreeMap, BTreeSet};

use paxos::{Operation, REPEAT_MS, Reply};
use rand_core::Rng;
use storage::ReadRows;
use types::{GroupId, NodeId, Sharding};

use super::{PaxosGroups, acceptors};
use crate::{api::Fatal, engine::EngineContext};

/// Keys under way at once.
const KEYS_MAX: usize = 256;
/// Most batches that one poll scans. Keys with a common tag can all be in another share.
const BATCHES_PER_POLL_MAX: usize = 32;
/// Ids of these operations are above this number, and ids of requests are below it.
const FIRST_ID: u64 = 1 << 63;

/// Progress of deciding all registers anew.
#[derive(Debug, Default)]
pub(super) struct RedecisionProgress {
    /// The generation of the last handover that ended.
    handed_over: Option<u64>,
    running: Option<RedecisionRun>,
    last_id: u64,
}

#[derive(Debug)]
struct RedecisionRun {
    /// The generation in which the acceptors move.
    generation: u64,
    /// Remaining scans, with the current scan last.
    scans: Vec<(GroupId, KeyShare)>,
    /// Key at which the current scan continues.
    next: Vec<u8>,
    /// The keys of the undecided operations, by their ids.
    open: BTreeMap<u64, (GroupId, Vec<u8>)>,
    /// Groups whose floor has not reached a majority yet.
    floors: BTreeMap<GroupId, FloorTransfer>,
}

/// One of `count` parts of a group's keys.
#[derive(Clone, Copy, Debug)]
struct KeyShare {
    number: u32,
    count: u32,
}

impl KeyShare {
    /// The shares of a group's running old acceptors, in this node's order. Its own share is the last.
    fn of_handover(context: &EngineContext<'_>, group: GroupId) -> impl Iterator<Item = KeyShare> + use<> {
        let own = context.config.node;
        let outgoing = context.directory.holders(group).outgoing.iter();
        let running = outgoing.filter(|node| **node == own || context.peers.seems_there(context.now, **node));
        let (count, first) =
            (running.clone().count() as u32, running.filter(|node| **node < own).count() as u32);
        (0..count).rev().map(move |step| KeyShare { number: (first + step) % count, count })
    }
}

#[derive(Debug, Default)]
struct FloorTransfer {
    /// Number of the round; 0 before the first request.
    round: u64,
    repeat_at_ms: u64,
    /// Acceptors that have the floor on disk.
    holders: BTreeSet<NodeId>,
}

impl RedecisionProgress {
    /// Handles an acceptor's reply in this round. Returns whether the round transfers a floor.
    pub(super) fn floor_reply(
        &mut self,
        context: &EngineContext<'_>,
        group: GroupId,
        from: NodeId,
        round: u64,
        reply: &Reply,
    ) -> bool {
        let Some(RedecisionRun { floors, .. }) = &mut self.running else { return false };
        let Some(transfer) = floors.get_mut(&group).filter(|transfer| transfer.round == round) else {
            return false;
        };
        if *reply == Reply::Accepted {
            transfer.holders.insert(from);
        }
        if context.directory.holders(group).is_quorum(|node| transfer.holders.contains(&node)) {
            floors.remove(&group);
        }
        true
    }

    /// Notes that an operation was decided. Returns whether it belongs to deciding anew.
    pub(super) fn decided(&mut self, id: u64) -> bool {
        if let Some(running) = &mut self.running {
            running.open.remove(&id);
        }
        id >= FIRST_ID
    }

    /// Abandons the run, whose open operations may be lost. The handover then begins again.
    pub(super) fn interrupt(&mut self) {
        self.running = None;
    }

    /// Abandons the handover of another generation.
    pub(super) fn follow_generation(&mut self, now: u64) {
        self.running.take_if(|running| running.generation != now);
    }

    /// An unused id for an operation that no client waits for.
    pub(super) fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        FIRST_ID + self.last_id
    }

    pub(super) fn has_run(&self) -> bool {
        self.running.is_some()
    }

    fn is_running(&self, generation: u64) -> bool {
        self.running.as_ref().is_some_and(|running| running.generation == generation)
    }

    fn begin(&mut self, generation: u64, scans: Vec<(GroupId, KeyShare)>, with_floors: &[GroupId]) {
        let floors = with_floors.iter().map(|group| (*group, FloorTransfer::default())).collect();
        self.running =
            Some(RedecisionRun { generation, scans, next: Vec::new(), open: BTreeMap::new(), floors });
    }
}

impl PaxosGroups {
    /// Whether the state of this node's outgoing acceptors has reached a majority of the new acceptors. The first call
    /// in a generation begins the handover, so the topology must be durable by then.
    pub fn has_handed_over(&mut self, context: &mut EngineContext<'_>) -> bool {
        let generation = context.directory.topology().generation();
        if self.anew.handed_over == Some(generation) {
            return true;
        }
        let mut groups = self.groups();
        groups.retain(|group| context.directory.holders(*group).outgoing.contains(&context.config.node));
        if groups.is_empty() {
            return true;
        }
        if !self.anew.is_running(generation) {
            let skips_floors = types::has_bug!(context.has_bug(types::Planted::FloorNotAdopted));
            let skips_keys = types::has_bug!(context.has_bug(types::Planted::KeysNotDecidedAnew));
            let with_floors = if skips_floors { Vec::new() } else { groups.clone() };
            let scans = |group| KeyShare::of_handover(context, group).map(move |share| (group, share));
            let with_keys =
                if skips_keys { Vec::new() } else { groups.into_iter().flat_map(scans).collect() };
            self.anew.begin(generation, with_keys, &with_floors);
        }
        false
    }

    /// Lets a key's proposer decide the key anew.
    pub(super) fn ask_anew(&mut self, group: GroupId, key: Vec<u8>, id: u64) {
        self.ask_proposer(group, key, id, Operation::Anew);
    }

    fn ask_proposer(&mut self, group: GroupId, key: Vec<u8>, id: u64, operation: Operation) {
        let keys = self.keys(group);
        keys.proposers.entry(key.clone()).or_default().ask(id, operation);
        keys.asked.insert(key);
    }

    /// Handles the end of proposers that no majority answered. A handover repeats their operations, so that it keeps
    /// its progress.
    pub(super) fn on_proposers_dropped(&mut self, group: GroupId, keys: &BTreeSet<Vec<u8>>) {
        let Some(RedecisionRun { open, .. }) = &self.anew.running else { return };
        let dropped = open.iter().filter(|(_, (of, key))| *of == group && keys.contains(key));
        let dropped: Vec<(u64, Vec<u8>)> = dropped.map(|(id, (_, key))| (*id, key.clone())).collect();
        for (id, key) in dropped {
            self.ask_anew(group, key, id);
        }
    }

    /// Sends each floor that has not reached a majority, and repeats requests without a response.
    fn transfer_floors(&mut self, context: &mut EngineContext<'_>) -> Result<(), Fatal> {
        let Some(RedecisionRun { floors, .. }) = &mut self.anew.running else { return Ok(()) };
        let now_ms = context.now.mono_ms;
        let due = floors.iter().filter(|(_, transfer)| transfer.repeat_at_ms <= now_ms);
        let mut requests = Vec::new();
        for group in due.map(|(group, _)| *group).collect::<Vec<_>>() {
            let (floor, _) = acceptors::floor(context.store, group).map_err(|error| error.fatal(group))?;
            let Some(request) = floor.to_request(context.config.node) else {
                floors.remove(&group);
                continue;
            };
            let transfer = floors.get_mut(&group).expect("it is due");
            if transfer.round == 0 {
                self.rounds += 1;
                transfer.round = self.rounds;
            }
            transfer.repeat_at_ms = now_ms + REPEAT_MS;
            requests.push((group, transfer.round, request));
        }
        for (group, round, request) in requests {
            // No client has written a key of 128 random bits, which does not start with the reserved prefix.
            let key = format!("floor/{:016x}{:016x}", self.random.next_u64(), self.random.next_u64());
            self.ask_all(context, group, round, key.as_bytes(), &request)?;
        }
        Ok(())
    }

    /// Continues to decide keys anew.
    pub(super) fn continue_anew(&mut self, context: &mut EngineContext<'_>) -> Result<(), Fatal> {
        self.transfer_floors(context)?;
        for _ in 0..BATCHES_PER_POLL_MAX {
            let Some(running) = &self.anew.running else { break };
            let room = KEYS_MAX - running.open.len();
            let Some((group, share)) = running.scans.last().copied() else {
                if running.open.is_empty() && running.floors.is_empty() {
                    self.anew.handed_over = Some(running.generation);
                    self.anew.running = None;
                }
                return Ok(());
            };
            // In batches: a scan costs more than a key.
            if room < KEYS_MAX / 2 {
                return Ok(());
            }
            let found = acceptors::keys_from(context.store, group, &running.next, room);
            let (keys, next) = found.map_err(Fatal::Store)?;
            let began = self.topologies.get(&group).and_then(|known| known.generation_began);
            for key in
                keys.into_iter().filter(|key| Sharding::xxh3(share.count).shard_of(key) == share.number)
            {
                let register = context.store.meta(group, &key)?;
                let is_recent = register.zip(began).is_some_and(|(row, (_, index))| row.mod_revision > index);
                let id = self.anew.next_id();
                self.anew.running.as_mut().expect("it was just there").open.insert(id, (group, key.clone()));
                self.ask_proposer(group, key, id, if is_recent { Operation::Read } else { Operation::Anew });
            }
            let running = self.anew.running.as_mut().expect("it was just there");
            match next {
                Some(next) => running.next = next,
                None => {
                    running.scans.pop();
                    running.next.clear();
                }
            }
        }
        Ok(())
    }
}
