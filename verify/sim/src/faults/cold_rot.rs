//! A byte of an old segment that rots on one replica after another, and the checks of the scrub that must find it.

use scenario::Fault;
use storage::Files;
use types::NodeId;

use crate::world::{World, failure::Violation};

/// Time with all nodes running within which a byte must be repaired, in milliseconds. Passes begin every second.
const REPAIR_MS_MAX: u64 = 4_000;

/// The byte that rots.
#[derive(Debug)]
pub(crate) struct ColdRot {
    file: String,
    offset: usize,
    intact: u8,
    /// The replica that was hit last.
    node: NodeId,
    /// Number of replicas that were hit.
    hits: u64,
    waited_ms: u64,
}

impl World {
    /// Flips the byte on the next replica, once the previous replica has repaired it. Returns whether that was possible.
    pub(super) fn rot_cold_byte(&mut self, node: NodeId) -> bool {
        if self.plan.nodes < 3 || self.is_rotten() {
            return false;
        }
        let next =
            self.injector.cold_rot.take().filter(|last| last.hits < self.plan.nodes).map(|last| ColdRot {
                node: NodeId((last.node.0 + 1) % self.plan.nodes),
                hits: last.hits + 1,
                waited_ms: 0,
                ..last
            });
        let Some(rot) = next.or_else(|| self.pick_cold_byte(node)) else { return false };
        if self.hosts[rot.node.0 as usize].rot.is_some()
            || (0..self.plan.nodes).any(|node| self.stored_byte(NodeId(node), &rot) != Some(rot.intact))
        {
            return false;
        }
        self.note(format_args!("{rot:?}"));
        self.counts.add("bytes_rotted_on_all_replicas", (rot.hits == self.plan.nodes).into());
        let host = &mut self.hosts[rot.node.0 as usize];
        host.files.flip(&rot.file, rot.offset as u64, 1);
        host.has_damaged_segments = true;
        self.injector.rotted.insert((rot.node, rot.file.clone()));
        self.injector.cold_rot = Some(rot);
        true
    }

    fn pick_cold_byte(&mut self, node: NodeId) -> Option<ColdRot> {
        let files = &self.hosts[node.0 as usize].files;
        let names = Vec::from_iter(files.list().ok()?.into_iter().filter(|name| name.starts_with("seg-")));
        let file = names.get(self.dice.below(names.len() as u64) as usize)?.clone();
        let bytes = files.contents(&file)?;
        let offset = self.dice.below(bytes.len() as u64) as usize;
        Some(ColdRot { file, offset, intact: *bytes.get(offset)?, node, hits: 1, waited_ms: 0 })
    }

    fn stored_byte(&self, node: NodeId, rot: &ColdRot) -> Option<u8> {
        self.hosts[node.0 as usize].files.contents(&rot.file)?.get(rot.offset).copied()
    }

    fn is_rotten(&self) -> bool {
        let rot = self.injector.cold_rot.as_ref();
        rot.is_some_and(|rot| self.stored_byte(rot.node, rot).is_some_and(|byte| byte != rot.intact))
    }

    /// Checks at a node's tick that its rotten byte has not waited too long.
    pub(crate) fn check_cold_rot(&mut self, node: NodeId) -> Result<(), Violation> {
        // The other faults of a swarm can keep the node from its disk or from its peers.
        let is_disturbed = self.plan.swarm.is_some() && self.in_chaos();
        let waits = !is_disturbed && self.is_rotten() && self.hosts.iter().all(|host| host.process.is_some());
        let Some(rot) = self.injector.cold_rot.as_mut().filter(|rot| waits && rot.node == node) else {
            return Ok(());
        };
        rot.waited_ms += self.plan.timing.tick_ms;
        if rot.waited_ms > REPAIR_MS_MAX {
            return Err(Violation::liveness("cold_damage_is_repaired", format!("{rot:?}")));
        }
        Ok(())
    }

    /// Checks a node's report of a damaged file.
    pub(crate) fn check_reported_damage(&self, node: NodeId, file: &str) -> Result<(), Violation> {
        let is_hit = self.hosts[node.0 as usize].has_damaged_segments
            && self.plan.faults.contains(&Fault::SegmentDamage);
        if (is_hit || self.injector.uncopied.contains(&node)) && file.starts_with("seg-")
            || self.injector.rotted.contains(&(node, file.to_owned()))
        {
            return Ok(());
        }
        Err(Violation::safety("scrub_reports_only_damage", format!("node {node} reports {file}")))
    }
}
