//! The streams and groups of a world. The seed chooses the contract of the main stream.

use check::{LogForm, Semantics};
use stream::{Cleanup, Contract, Delivery, Partition, Timestamps};

use crate::{
    faults::kinds::{Family, family},
    world::{dice::Dice, plan::Plan},
};

/// The stream that all producers and groups use.
pub const ORDERS: &str = "orders";
/// The stream with the effects of transactions.
pub const INVOICES: &str = "invoices";
/// The stream with dead letters.
pub const DEAD: &str = "dead";
/// The native group.
pub const WORKERS: &str = "workers";
/// The group whose offsets transactional producers commit.
pub const COPIERS: &str = "copiers";
/// The group that commits as Kafka's consumers do, and that the operator resets.
pub const READERS: &str = "readers";

/// The parameters of the clients.
#[derive(Debug)]
pub struct Setup {
    pub keyspace: &'static str,
    /// Number of its shards. With several, [`ORDERS`] is spread.
    pub shards: u32,
    /// Whether all streams are spread, and use transactions across shards.
    pub is_across: bool,
    /// The contract of [`ORDERS`].
    pub contract: Contract,
    /// Whether the operator trims it.
    pub trims: bool,
    /// Whether records are delayed. A wrong wall clock would delay them for years.
    pub delays: bool,
    /// Number of commands in a thousand that their client gives up on.
    pub abandoned_per_mille: u64,
    pub keys: u64,
    pub value_bytes: u64,
    pub think_us: u64,
    pub healed_us: u64,
    /// Virtual time by which the last reads must be over.
    pub done_by_us: u64,
    clock_drift_ppm: u64,
}

impl Setup {
    pub fn draw(dice: &mut Dice, plan: &Plan) -> Setup {
        let mut contract = Contract {
            partitions: dice.pick(&[1, 2]),
            delivery: dice.pick(&[Delivery::AtMostOnce, Delivery::AtLeastOnce, Delivery::ExactlyOnce]),
            timestamps: dice.pick(&[Timestamps::Producer, Timestamps::Producer, Timestamps::Append]),
            segment_bytes: dice.pick(&[1, 2, 16]) * 1_024,
            segment_s: dice.chance(500).then_some(1),
            tombstone_retention_s: dice.below(2),
            ..Contract::default()
        };
        let is_across = plan.stream_shards > 1 && plan.streams_across;
        let has_all_features = plan.stream_shards == 1 || is_across;
        if plan.stream_shards > 1 {
            contract.partitions = dice.pick(&[2, 3]);
        }
        if !has_all_features {
            contract.delivery =
                dice.pick(&[Delivery::AtMostOnce, Delivery::AtLeastOnce, Delivery::AtLeastOnce]);
        }
        let mut trims = false;
        match dice.below(10) {
            0..4 => {}
            4..7 => (contract.cleanup, trims) = (vec![Cleanup::Compact], dice.chance(200)),
            7 => contract.retention_s = Some(dice.between(1, 2)),
            8 if has_all_features && contract.delivery != Delivery::AtMostOnce => {
                (contract.cleanup, contract.groups) = (vec![Cleanup::Consumed], vec![WORKERS.into()]);
            }
            _ => trims = true,
        }
        // The history explains the removal of consumed records by the commits of clients alone.
        if has_all_features
            && contract.delivery != Delivery::AtMostOnce
            && contract.groups.is_empty()
            && dice.chance(500)
        {
            (contract.attempts_max, contract.dead_letter) = (Some(dice.pick(&[2, 3])), Some(DEAD.into()));
        }
        Setup {
            keyspace: plan.stream_keyspace(),
            shards: plan.stream_shards,
            is_across,
            contract,
            trims,
            delays: plan.faults.iter().all(|kind| family(*kind) != Some(Family::Clock)),
            abandoned_per_mille: dice.pick(&[0, 50, 150, 250]),
            keys: 3 * plan.keys,
            value_bytes: plan.value_bytes,
            think_us: plan.think_us,
            healed_us: plan.healed_us(),
            done_by_us: plan.healed_us() + plan.progress_us * 3 / 4,
            clock_drift_ppm: plan.clock_drift_ppm,
        }
    }

    pub fn partitions(&self) -> impl Iterator<Item = Partition> {
        (0..self.contract.partitions).map(|partition| Partition::new(ORDERS, partition))
    }

    pub fn is_spread(&self) -> bool {
        self.shards > 1
    }

    /// Whether transactions write to [`ORDERS`].
    pub fn transacts_orders(&self) -> bool {
        !self.is_spread() || self.is_across
    }

    pub fn compacts(&self) -> bool {
        self.contract.cleanup.contains(&Cleanup::Compact)
    }

    /// Whether every record stays, so that no group can miss a record.
    pub fn keeps_all(&self) -> bool {
        let Contract { cleanup, retention_s, .. } = Contract::default();
        !self.trims && self.contract.cleanup == cleanup && self.contract.retention_s == retention_s
    }

    /// Returns the contracts as the first event of the history.
    pub fn terms(&self) -> LogForm {
        let semantics = match self.contract.delivery {
            Delivery::AtMostOnce => Semantics::AtMostOnce,
            Delivery::AtLeastOnce => Semantics::AtLeastOnce,
            Delivery::ExactlyOnce => Semantics::ExactlyOnce,
        };
        // A leader's clock may be fast.
        let retention_ms =
            self.contract.retention_s.map(|seconds| seconds * (999 - self.clock_drift_ppm / 1_000));
        let logs = || self.partitions().map(|at| log(&at));
        LogForm::StreamTerms {
            groups: [(WORKERS.to_owned(), semantics)].into(),
            compact: logs().filter(|_| self.compacts()).collect(),
            retention_ms: logs().filter_map(|log| Some((log, retention_ms?))).collect(),
            consumed: logs().map(|log| (log, self.contract.groups.clone())).collect(),
        }
    }
}

/// Returns the name of a partition in the history.
pub fn log(at: &Partition) -> String {
    format!("{}/{}", at.stream, at.partition)
}
