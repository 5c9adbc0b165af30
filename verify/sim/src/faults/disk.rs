//! Faults of disks.

use keyspace::{Command, LeaseCommand};
use node::{Op, Reply};
use scenario::Fault;
use types::{ErrorCode, NodeId, Problem};

use super::{
    End,
    rot::{Rot, damage_segment, rot_store, truncate},
};
use crate::{
    machine::process::StopReason,
    world::{
        World,
        event::{Event, Recovery},
        failure::Violation,
        plan::{DISK_FREE_BYTES_MIN, MS, SECOND},
    },
};

impl World {
    /// Injects a fault into a node's disk. Returns whether the fault was possible.
    pub(super) fn harm_disk(&mut self, kind: Fault, node: NodeId) -> bool {
        let number = node.0 as usize;
        match kind {
            Fault::ReadError => {
                self.hosts[number].troubles.fail_read_after(self.dice.below(30));
                true
            }
            Fault::WriteError => {
                self.hosts[number].troubles.fail_write_after(self.dice.below(12));
                true
            }
            Fault::SyncFailure => {
                self.hosts[number].sync_failure_armed = true;
                let nth = self.dice.between(1, 4);
                self.hosts[number].files.fail_sync(nth);
                true
            }
            Fault::DiskFull => {
                let host = &mut self.hosts[number];
                let room = self.dice.below(2 * self.plan.limits.segment_bytes);
                host.full = true;
                host.files.set_capacity(Some(host.files.used_bytes() + room));
                self.later(SECOND, Recovery::Space(node));
                true
            }
            Fault::DisksShort => {
                if self.hosts.iter().any(|host| host.full) {
                    return false;
                }
                let delay = self.dice.delay_us(3 * SECOND);
                self.injector.passes_at(self.now_us + delay);
                for number in 0..self.hosts.len() {
                    let (now, host) = (self.now_us, &mut self.hosts[number]);
                    host.short = true;
                    // Some disks have no room for a copy of the state file either; then the file is shortened in
                    // place.
                    let free_bytes = if self.dice.chance(200) {
                        DISK_FREE_BYTES_MIN / 8 + self.dice.below(DISK_FREE_BYTES_MIN / 16)
                    } else {
                        DISK_FREE_BYTES_MIN / 2 - self.dice.below(DISK_FREE_BYTES_MIN / 8)
                    };
                    host.files.set_capacity(Some(host.files.used_bytes() + free_bytes));
                    let now = host.clock.now(now);
                    if let Some(process) = host.process.as_mut().filter(|_| !host.paused) {
                        process.node.shrink(now);
                    }
                    self.queue.push(self.now_us + delay, Event::Recover(Recovery::Space(host.id)));
                }
                true
            }
            Fault::BitRot if self.hosts[number].is_unreliable() => false,
            Fault::BitRot => {
                self.end_and_restart(node, End::Kill);
                let host = &mut self.hosts[number];
                if host.rot.is_none() {
                    host.rot = Rot::inject(&host.files, &mut self.dice);
                    return host.rot.is_some();
                }
                false
            }
            Fault::SegmentDamage if self.plan.nodes < 3 => false,
            Fault::SegmentDamage => {
                let number = self.hosts.iter().position(|host| host.has_damaged_segments).unwrap_or(number);
                // The files beside a rotten log must stay as they are.
                if self.hosts[number].rot.is_some() {
                    return false;
                }
                let damaged = damage_segment(&self.hosts[number].files, &mut self.dice);
                self.note(format_args!("damaged on node {number}: {damaged:?}"));
                self.hosts[number].has_damaged_segments |= damaged.is_some();
                self.presences.damaged = damaged
                    .as_ref()
                    .and_then(|file| Some((number, file.clone(), self.hosts[number].files.contents(file)?)));
                damaged.is_some()
            }
            Fault::ColdRot => self.rot_cold_byte(node),
            Fault::ForeignRow => self.write_foreign_row(node),
            Fault::StoreRot | Fault::TruncatedFile => {
                if !self.may_forget() || self.hosts[number].is_unreliable() {
                    return false;
                }
                self.end_and_restart(node, End::Kill);
                let (files, dice) = (&self.hosts[number].files, &mut self.dice);
                let damaged = match kind {
                    Fault::StoreRot => rot_store(files, dice),
                    _ => truncate(files, dice),
                };
                self.note(format_args!("damaged: {damaged:?}"));
                self.hosts[number].damaged = damaged;
                self.hosts[number].damaged.is_some()
            }
            Fault::StalledDisk => {
                let until_us = self.now_us + self.dice.between(500, 5_000) * MS;
                self.injector.passes_at(until_us);
                self.hosts[number].stalled_until_us = until_us;
                // The node's loop may need the disk too, to read rows that are not in memory.
                if self.dice.chance(300) && self.hosts[number].process.is_some() && !self.hosts[number].paused
                {
                    self.hosts[number].paused = true;
                    self.queue.push(until_us, Event::Recover(Recovery::Resume(node)));
                }
                true
            }
            Fault::SlowDisk => {
                self.hosts[number].slowness = self.dice.between(5, 50);
                self.later(self.plan.lasting_us.unwrap_or(SECOND), Recovery::Fast(node));
                true
            }
            kind => unreachable!("{kind} does not hit disks"),
        }
    }

    /// Checks that a request that frees space is not rejected for lack of space, as long as every disk has its
    /// reserve.
    pub(crate) fn check_reserve(
        &mut self,
        token: u64,
        result: &Result<Reply, Problem>,
    ) -> Result<(), Violation> {
        let deletes = |command: &Command| match command {
            Command::Delete { .. } | Command::Compact { .. } | Command::CompactBefore { .. } => true,
            Command::Lease(command) => matches!(command, LeaseCommand::Revoke { .. }),
            _ => false,
        };
        let request = self.clients.waiting(token).map(|waiting| &waiting.request.op);
        let Some(Op::Command(command) | Op::Once(_, command)) = request else { return Ok(()) };
        if !self.hosts.iter().any(|host| host.short) || self.hosts.iter().any(|host| host.full) {
            return Ok(());
        }
        let (deletes, refused) =
            (deletes(command), matches!(result, Err(problem) if problem.code == ErrorCode::NoSpace));
        self.counts.add("puts_refused_for_room", (refused && !deletes).into());
        self.counts.add("deletes_from_reserve", (deletes && result.is_ok()).into());
        if deletes && refused {
            let message = format!("{:?}", result.as_ref().err());
            return Err(Violation::liveness("what_frees_space_gets_through", message));
        }
        Ok(())
    }

    /// Whether the reason for which a process stopped, or did not start, is damage that was done to its disk.
    pub(crate) fn is_of_damage(&self, node: NodeId, stop: &StopReason) -> bool {
        let host = &self.hosts[node.0 as usize];
        match stop {
            StopReason::Corrupt { file, .. } | StopReason::Damaged { file, .. } => {
                let named = host.damaged.as_ref().is_some_and(|damaged| damaged == file);
                named || host.forgot.as_ref().is_some_and(|forgot| forgot.unsure)
            }
            // A file that was cut short cannot be read at its end.
            StopReason::Disk(_) => host.damaged.is_some(),
            StopReason::Refused(_) => host.forgot.is_some(),
            StopReason::Broken(_) | StopReason::TooOld(_) => false,
        }
    }

    /// Handles a process that stopped and reported a damaged disk. The disk is useless, so the machine gets an
    /// empty disk.
    pub(crate) fn on_damage(&mut self, node: NodeId, stop: &StopReason) -> Result<(), Violation> {
        self.note(format_args!("node {node} refuses: {stop}"));
        self.counts.add("damage_refused", 1);
        if self.in_chaos() {
            self.empty_disk(node);
        } else {
            self.take_away(node);
        }
        Ok(())
    }
}
