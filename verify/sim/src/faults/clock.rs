//! Faults of clocks. Monotonic clocks run faster or slower within the bounds that contracts allow for; wall clocks
//! are arbitrary.

use scenario::{Fault, Probe};
use types::NodeId;

use crate::{
    clients::probes::FIRST_ROUND_US,
    world::{World, event::Recovery, plan::SECOND},
};

/// Possible largest errors of a wall clock. Wrong settings usually cause small errors, but sometimes errors of
/// years.
const OFFSETS_MS: [u64; 4] = [1_000, 70_000, 600_000, 10 * 365 * 86_400_000];
/// Errors up to this size cannot add up to the minute after which a schedule follows a clock back.
const FAR_MS: u64 = 15_000;

impl World {
    /// Injects a fault into a node's clock. Returns whether the fault was possible.
    pub(super) fn harm_clock(&mut self, kind: Fault, node: NodeId) -> bool {
        // A majority can overrule a wrong clock only after the nodes have compared their clocks.
        let node = match self.plan.probe {
            Some(Probe::WrongClock) if self.now_us < FIRST_ROUND_US => return false,
            Some(Probe::WrongClock) => NodeId(0),
            _ => node,
        };
        let far_ms = self.dice.pick(&OFFSETS_MS);
        let offset_ms = self.dice.below(2 * far_ms) as i64 - far_ms as i64;
        self.shop.had_far_clock.update(|had| had || offset_ms.unsigned_abs() > FAR_MS);
        self.shop.wrong_clocks.update(|nodes| nodes | 1 << (node.0 % 64));
        let clock = &mut self.hosts[node.0 as usize].clock;
        match kind {
            Fault::WallJump => clock.set_wall(offset_ms),
            Fault::ClockSkew => {
                clock.skew(offset_ms);
                self.later(2 * SECOND, Recovery::Unskew(node, offset_ms));
            }
            Fault::ClockStrobe => {
                // The clock jumps many times a second, and never in the rhythm of the node's ticks.
                clock.strobe(self.now_us, self.dice.between(1_300, 90_000), offset_ms);
                self.later(SECOND, Recovery::Steady(node));
            }
            Fault::ClockDrift => {
                let mono_ppm = self.dice.between(0, 2 * self.plan.clock_drift_ppm);
                let mono_ppm = 1_000_000 - self.plan.clock_drift_ppm + mono_ppm;
                let wall_ppm = self.dice.pick(&[100_000, 500_000, 2_000_000, 20_000_000]);
                clock.drift(self.now_us, mono_ppm, wall_ppm);
                self.later(2 * SECOND, Recovery::Undrift(node));
            }
            kind => unreachable!("{kind} does not hit clocks"),
        }
        true
    }
}
