//! Random faults from a seed, for experiments with the planner.

use planner::Faults;
use types::NodeId;

use super::confirm::Setup;
use crate::world::dice::Dice;

/// Delays of slow nodes, in milliseconds. With the delays of an election timeout and more, it is undecided whether
/// the nodes find a leader.
const SLOW_MS: [u64; 6] = [30, 80, 150, 240, 330, 390];

/// The kinds of fault that an experiment draws from its seed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultMix {
    /// Nodes are lost.
    Lost,
    /// The network splits into sides.
    Cut,
    /// Links are cut, and some nodes reach both ends.
    Uneven,
    /// Nodes are slow.
    Slow,
    /// A mixture of all these faults.
    All,
}

/// Returns the experiment of a seed, with any size and any kind of fault.
pub fn any(seed: u64) -> Setup {
    let mut dice = Dice::new(seed);
    let kinds =
        [FaultMix::Lost, FaultMix::Cut, FaultMix::Uneven, FaultMix::Slow, FaultMix::All, FaultMix::All];
    let (nodes, what) = (dice.pick(&[1, 2, 3, 3, 3, 4, 5, 5, 5, 6]), dice.pick(&kinds));
    draw(seed, nodes, what)
}

/// Returns the experiment of a seed with this size and this kind of fault.
pub fn draw(seed: u64, nodes: u64, what: FaultMix) -> Setup {
    let mut dice = Dice::new(seed ^ 0x706c_616e);
    let mut faults = Faults::default();
    let all = |kind| what == kind || what == FaultMix::All;
    let mut order: Vec<NodeId> = (0..nodes).map(NodeId).collect();
    for at in (1..order.len()).rev() {
        order.swap(at, dice.below(at as u64 + 1) as usize);
    }
    if all(FaultMix::Lost) {
        let lost = dice.below(nodes) as usize;
        let destroyed = dice.below(lost as u64 + 1) as usize;
        faults.destroyed.extend(&order[..destroyed]);
        faults.lost.extend(&order[destroyed..lost]);
    }
    if what == FaultMix::Cut || (what == FaultMix::All && dice.chance(400)) {
        let sides = dice.between(2, 3);
        let side: Vec<u64> = order.iter().map(|_| dice.below(sides)).collect();
        cut(&mut faults, nodes, |one, other| side[one as usize] != side[other as usize]);
    }
    if what == FaultMix::Uneven || (what == FaultMix::All && dice.chance(300)) {
        let per_mille = dice.pick(&[150, 300, 500]);
        cut(&mut faults, nodes, |_, _| dice.chance(per_mille));
    }
    if all(FaultMix::Slow) {
        let up: Vec<NodeId> = order.iter().copied().filter(|node| !faults.is_down(*node)).collect();
        let slow = dice.between(u64::from(what == FaultMix::Slow), 2) as usize;
        for node in up.into_iter().rev().take(slow) {
            faults.slow.insert(node, dice.pick(&SLOW_MS));
        }
    }
    Setup { seed, nodes, faults, leader_known: dice.chance(500), beyond_budget: dice.chance(500) }
}

fn cut(faults: &mut Faults, nodes: u64, mut separates: impl FnMut(u64, u64) -> bool) {
    for other in 0..nodes {
        for one in 0..other {
            if separates(one, other) {
                faults.cut.insert((NodeId(one), NodeId(other)));
            }
        }
    }
}
