//! Deciding all registers anew, before an empty disk replaces one that was lost.
//!
//! A promise or acceptance of the lost acceptor may have been part of a majority together with this node's. Every
//! register that this node's acceptor holds is therefore accepted once more, unchanged, under a new ballot. Each other
//! member does the same. After that no ballot that depended on the lost acceptor can be decided, and the remaining
//! majority has everything that was decided.

use std::collections::BTreeSet;

use paxos::Operation;
use types::GroupId;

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
}

impl RedecisionProgress {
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
        self.anew.running = Some(RedecisionRun { run, groups, next: Vec::new(), open: BTreeSet::new() });
    }

    /// Continues to decide keys anew.
    pub(super) fn continue_anew(&mut self, host: &mut Host<'_>) -> Result<(), Fatal> {
        while let Some(running) = &self.anew.running {
            let room = KEYS_MAX - running.open.len();
            let Some(group) = running.groups.last().copied() else {
                if running.open.is_empty() {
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
