//! Deciding all registers anew, before an empty disk replaces one that was lost.
//!
//! A promise or acceptance of the lost acceptor may have been part of a majority together with this node's. Every
//! register that this node's acceptor holds is therefore accepted once more, unchanged, under a new ballot. Each other
//! member does the same. After that no ballot that depended on the lost acceptor can be decided, and the remaining
//! majority has everything that was decided. Each member also sends its [floor](paxos::Floor) to a majority, so the
//! revisions of removed keys are remembered even if all disks are replaced, one after the other.

use std::collections::{BTreeMap, BTreeSet};

use paxos::{Operation, REPEAT_MS, Reply};
use rand_core::RngCore;
use types::{GroupId, NodeId};

use super::{PaxosGroups, acceptors};
use crate::{api::Fatal, engine::Host};

/// Keys under way at once.
const KEYS_MAX: usize = 256;
/// Ids of these operations are above this number, and ids of requests are below it.
const FIRST_ID: u64 = 1 << 63;

/// Progress of deciding all registers anew.
#[derive(Debug, Default)]
pub(super) struct RedecisionProgress {
    /// The last run that ended.
    done: u64,
    running: Option<RedecisionRun>,
    last_id: u64,
}

#[derive(Debug)]
struct RedecisionRun {
    run: u64,
    /// Remaining groups, with the current group last.
    groups: Vec<GroupId>,
    /// Key at which the current group continues.
    next: Vec<u8>,
    open: BTreeSet<u64>,
    /// Groups whose floor has not reached a majority yet.
    floors: BTreeMap<GroupId, FloorTransfer>,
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
        host: &Host<'_>,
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
        if transfer.holders.len() > host.config.members.len() / 2 {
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

    /// Abandons the run, for example because no majority responds. Its open operations are lost, and the run does not
    /// complete.
    pub(super) fn interrupt(&mut self) {
        self.running = None;
    }
}

impl PaxosGroups {
    /// Number of the last run that ended.
    pub fn decided_anew(&self) -> u64 {
        self.anew.done
    }

    /// Begins to decide all registers anew, under a number that [`crate::NodeStatus::decided_anew`] shows once that is
    /// done. Another run that is under way is given up.
    pub fn decide_anew(&mut self, run: u64) {
        let anew = &self.anew;
        if anew.done == run || anew.running.as_ref().is_some_and(|running| running.run == run) {
            return;
        }
        let groups = self.groups();
        let floors = groups.iter().map(|group| (*group, FloorTransfer::default())).collect();
        self.anew.running =
            Some(RedecisionRun { run, groups, next: Vec::new(), open: BTreeSet::new(), floors });
    }

    /// Sends each floor that has not reached a majority, and repeats requests without a response.
    fn transfer_floors(&mut self, host: &mut Host<'_>) -> Result<(), Fatal> {
        let Some(RedecisionRun { floors, .. }) = &mut self.anew.running else { return Ok(()) };
        let now_ms = host.now.mono_ms;
        let due = floors.iter().filter(|(_, transfer)| transfer.repeat_at_ms <= now_ms);
        let mut requests = Vec::new();
        for group in due.map(|(group, _)| *group).collect::<Vec<_>>() {
            let (floor, _) = acceptors::floor(host.store, group).map_err(|error| error.fatal(group))?;
            let Some(request) = floor.to_request(host.config.node) else {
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
            self.ask_all(host, group, round, key.as_bytes(), &request)?;
        }
        Ok(())
    }

    /// Continues to decide keys anew.
    pub(super) fn continue_anew(&mut self, host: &mut Host<'_>) -> Result<(), Fatal> {
        self.transfer_floors(host)?;
        while let Some(running) = &self.anew.running {
            let room = KEYS_MAX - running.open.len();
            let Some(group) = running.groups.last().copied() else {
                if running.open.is_empty() && running.floors.is_empty() {
                    self.anew.done = running.run;
                    self.anew.running = None;
                }
                return Ok(());
            };
            // In batches: a scan costs more than a key.
            if room < KEYS_MAX / 2 {
                return Ok(());
            }
            let found = acceptors::keys_from(host.store, group, &running.next, room);
            let (keys, next) = found.map_err(Fatal::Store)?;
            for key in keys {
                let anew = &mut self.anew;
                anew.last_id += 1;
                let id = FIRST_ID + anew.last_id;
                anew.running.as_mut().expect("it was just there").open.insert(id);
                let of_group = self.keys(group);
                of_group.proposers.entry(key.clone()).or_default().ask(id, Operation::Anew);
                of_group.asked.insert(key);
            }
            let running = self.anew.running.as_mut().expect("it was just there");
            match next {
                Some(next) => running.next = next,
                None => {
                    running.groups.pop();
                    running.next.clear();
                }
            }
        }
        Ok(())
    }
}
