//! Faults: how they begin and how they end.
//!
//! Each fault event has a number and a random generator of its own. So leaving one out does not change the others,
//! only the world that they hit.

mod clock;
mod cold_rot;
mod disk;
pub(crate) mod foreign;
pub(crate) mod forget;
pub mod kinds;
pub(crate) mod load;
mod long_cuts;
mod network;
pub(crate) mod placement;
mod process;
mod regions;
pub(crate) mod rot;
mod steps;
pub(crate) mod topology;

use std::collections::BTreeSet;

use scenario::Fault;
use types::{GroupId, NodeId, Role};

use kinds::Family;
pub(crate) use process::End;

use crate::{
    checks::healed::Stage,
    machine::process::StopReason,
    world::{
        World,
        dice::Dice,
        event::{Event, Recovery},
        failure::Violation,
        injection::InjectedFault,
        plan::{MS, PROGRESS_US},
    },
};

/// Draws the faults, and records which are active.
#[derive(Debug)]
pub(crate) struct Injector {
    dice: Dice,
    /// Number of fault events so far, which is the number of the next event.
    events: u64,
    /// Active kinds of fault, each with the time at which its last effect ends.
    under_way: Vec<(Fault, u64)>,
    /// Time at which the last effect of the present fault ends.
    passes_us: u64,
    /// Time at which the last long cut ends.
    next_cut_us: u64,
    cold_rot: Option<cold_rot::ColdRot>,
    /// The files that cold rot has hit.
    rotted: BTreeSet<(NodeId, String)>,
    /// The nodes with a snapshot from a node with damaged segments. They may lack a block until its other copies return.
    pub(crate) uncopied: BTreeSet<NodeId>,
    /// All faults that happened, in order.
    pub(crate) happened: Vec<InjectedFault>,
}

impl Injector {
    /// Creates an injector without active faults.
    pub(crate) fn new(dice: Dice) -> Injector {
        Injector {
            dice,
            events: 0,
            under_way: Vec::new(),
            passes_us: 0,
            next_cut_us: 0,
            cold_rot: None,
            rotted: BTreeSet::new(),
            uncopied: BTreeSet::new(),
            happened: Vec::new(),
        }
    }

    /// Records that an effect of the present fault ends at this time.
    pub(crate) fn passes_at(&mut self, at_us: u64) {
        self.passes_us = self.passes_us.max(at_us);
    }

    /// Returns the kinds of fault whose effects have not ended.
    pub(crate) fn active(&self, now_us: u64) -> impl Iterator<Item = Fault> {
        self.under_way.iter().filter(move |(_, passes_us)| *passes_us > now_us).map(|(kind, _)| *kind)
    }

    /// Whether this kind may start now, so that at most `together` kinds are active at once.
    fn admits(&mut self, kind: Fault, now_us: u64, together: u64) -> bool {
        self.under_way.retain(|(_, passes_us)| *passes_us > now_us);
        let mut kinds: BTreeSet<Fault> = self.under_way.iter().map(|(kind, _)| *kind).collect();
        kinds.insert(kind);
        kinds.len() as u64 <= together
    }
}

impl World {
    pub(crate) fn on_fault(&mut self) -> Result<(), Violation> {
        if self.stage != Stage::Chaos {
            return Ok(());
        }
        let number = self.injector.events;
        self.injector.events += 1;
        let mut dice = self.injector.dice.fork();
        let next = dice.delay_us(self.plan.fault_every_us);
        self.queue.push(self.now_us + next, Event::Fault);
        let kind = self.plan.swarm.as_ref().and_then(|swarm| swarm.next_fault(&mut dice));
        let kind = kind.unwrap_or_else(|| dice.pick(&self.plan.faults));
        let awaits_shop = self.plan.swarm.is_some() && self.shop.opened_us.get().is_none();
        // An early outage could last until the end, and no shard would move.
        let awaits_placement = self.plan.replicas().is_some()
            && self.oracle.placements.shards.is_empty()
            && kind != Fault::PlaceKeyspace;
        let skipped = self.options.skip_faults.contains(number)
            || awaits_placement
            || awaits_shop
            || self.shop.outage.borrow().is_some();
        if skipped || !self.injector.admits(kind, self.now_us, self.plan.together) {
            return Ok(());
        }
        // Each fault draws all its random numbers from its own generator.
        std::mem::swap(&mut self.dice, &mut dice);
        self.injector.passes_us = self.now_us;
        let happened = self.inject(number, kind);
        std::mem::swap(&mut self.dice, &mut dice);
        if happened {
            self.injector.under_way.push((kind, self.injector.passes_us));
            self.counts.add_fault(kind.name());
            self.injector.happened.push(InjectedFault { number, at_us: self.now_us, kind });
            self.observe_features(Some(kind));
        }
        Ok(())
    }

    /// Injects a fault. Returns whether it was possible.
    fn inject(&mut self, number: u64, kind: Fault) -> bool {
        let in_service = self.hosts.iter().filter(|host| !host.gone || !self.changes_nodes());
        let nodes: Vec<NodeId> = in_service.map(|host| host.id).collect();
        let node = self.dice.pick(&nodes);
        self.note(format_args!("fault {number}: {kind} at node {node}"));
        let family = kinds::family(kind).expect("plans have only simulated faults");
        match family {
            _ if !self.may_hit(kind, node) => false,
            _ if kind == Fault::SegmentDamage && self.plan.replicas().is_some() => self.move_last_copy(),
            _ if kind == Fault::SegmentDamage && self.changes_nodes() => self.remove_last_copy(node),
            Family::Network => self.harm_network(kind, node),
            Family::Process => self.harm_process(kind, node),
            Family::Clock => self.harm_clock(kind, node),
            Family::Disk => self.harm_disk(kind, node),
            Family::Memory => self.harm_memory(kind, node),
            Family::Load => self.harm_by_load(kind, node),
            Family::Topology => self.change_nodes(kind),
            Family::Placement => self.harm_placement(kind, node),
            Family::Region => self.harm_region(kind),
        }
    }

    pub(crate) fn on_recover(&mut self, recovery: Recovery) -> Result<(), Violation> {
        self.note(format_args!("{recovery:?}"));
        match recovery {
            Recovery::Start(node) => return self.start(node),
            Recovery::Resume(node) => self.resume(node),
            Recovery::Unblock(links) => {
                for (from, to) in links {
                    self.network.unblock(from, to);
                }
            }
            Recovery::Flap { links, cut, until_us } => self.flap(links, cut, until_us),
            Recovery::Notice(node, peer) => self.notice(node, peer),
            Recovery::Relent(episode) => self.network.relent(episode),
            Recovery::Reconnect(cut) => {
                for (client, node, lost) in cut {
                    self.network.reconnect(client, node, lost);
                }
            }
            Recovery::KillPaused(node) => self.kill_paused(node),
            Recovery::Stop(node, until_us) => self.stop_when_ready(node, until_us),
            Recovery::Unskew(node, by_ms) => self.hosts[node.0 as usize].clock.skew(-by_ms),
            Recovery::Steady(node) => self.hosts[node.0 as usize].clock.steady(),
            Recovery::Undrift(node) => self.hosts[node.0 as usize].clock.undrift(self.now_us),
            Recovery::Prompt(node) => self.network.delay_to(node, 0),
            Recovery::Crash(node, until_us) => self.crash(node, until_us),
            Recovery::Calm(kind) => self.calm(kind),
            Recovery::Storm(cut) => {
                for (client, node, lost) in cut {
                    self.network.reconnect(client, node, lost);
                }
                self.break_storm();
            }
            Recovery::LosePower(node) => {
                if self.in_chaos() {
                    self.end_and_restart(node, End::Power);
                }
            }
            Recovery::HitLeader(group) => self.hit_leader(group),
            Recovery::Sever { from, to } => self.sever(from, to),
            Recovery::Expose(node) => self.expose(node),
            Recovery::Restore(node) => self.restore_image(node),
            Recovery::Space(node) => {
                let host = &mut self.hosts[node.0 as usize];
                host.full = false;
                host.short = false;
                host.files.set_capacity(None);
            }
            Recovery::Fast(node) => self.hosts[node.0 as usize].slowness = 1,
            // The last phase of a growth heals the world.
            Recovery::Heal if self.operators.growth.is_some() => {}
            // A lasting outage may have ended early.
            Recovery::Heal if !self.in_chaos() => {}
            Recovery::Heal => self.heal(),
        }
        Ok(())
    }

    pub(crate) fn heal(&mut self) {
        self.shop.outage.take();
        self.repair_everything();
        if self.changes_nodes() {
            let takes_long = self.plan.swarm.is_some()
                || self.plan.placement.is_some()
                || self.operators.shortage.is_some();
            let within_us = if takes_long { self.plan.progress_us } else { PROGRESS_US };
            self.stage = Stage::Moving { by_us: self.now_us + within_us };
        } else {
            self.begin_finale();
        }
    }

    /// Ends all faults, and starts the stopped nodes.
    pub(crate) fn repair_everything(&mut self) {
        self.network.heal();
        self.operators.straggler = None;
        if self.plan.swarm.is_some() {
            self.injector.under_way.clear();
        }
        self.upgrade_all();
        for number in 0..self.hosts.len() {
            let host = &mut self.hosts[number];
            host.full = false;
            host.short = false;
            host.files.set_capacity(None);
            host.slowness = 1;
            host.stalled_until_us = 0;
            host.halt_in_job = None;
            let (node, running) = (host.id, host.process.is_some());
            self.resume(node);
            if !running {
                self.start_later(node, 50 * MS);
            }
        }
        self.keep_disk_full();
        self.calm_all();
        self.take_forgetful_away();
    }

    /// Handles a process that stopped by itself, as it must after a failure of its disk.
    pub(crate) fn on_stop(&mut self, node: NodeId, stop: StopReason) -> Result<(), Violation> {
        let host = &self.hosts[node.0 as usize];
        match stop {
            StopReason::Broken(broken) => return Err(broken),
            StopReason::TooOld(_) => return self.on_too_old(node),
            StopReason::Disk(_) if host.sync_failure_armed || host.full || host.troubles.failed() => {}
            stop if self.is_of_damage(node, &stop) => return self.on_damage(node, &stop),
            stop => return Err(Violation::crash("no_stop_without_cause", format!("node {node}: {stop:?}"))),
        }
        self.note(format_args!("node {node} stops: {stop:?}"));
        self.counts.add("stopped_by_disk_errors", 1);
        let end = if self.dice.chance(500) { End::Power } else { End::Kill };
        self.end_and_restart(node, end);
        Ok(())
    }

    fn later(&mut self, mean_us: u64, recovery: Recovery) {
        let delay = self.dice.delay_us(mean_us);
        self.injector.passes_at(self.now_us + delay);
        self.queue.push(self.now_us + delay, Event::Recover(recovery));
    }

    /// Returns the leader of some group, as the leader itself sees it.
    fn any_leader(&mut self) -> Option<NodeId> {
        let shared = self.shared_groups();
        let group = match GroupId(self.dice.between(1, 3)) {
            GroupId::META => GroupId::META,
            _ if !shared.is_empty() && self.dice.chance(700) => self.dice.pick(&shared),
            other => self.any_placed_group().unwrap_or(other),
        };
        let leads = |host: &&crate::machine::host::Host| {
            let raft = host.process.as_ref().and_then(|process| process.node.raft(group));
            raft.is_some_and(|raft| raft.status().role == Role::Leader)
        };
        self.hosts.iter().find(leads).map(|host| host.id)
    }
}
