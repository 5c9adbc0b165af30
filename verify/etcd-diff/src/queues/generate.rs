//! Random calls for few locks under few leases, so that most of them wait. Leases of holders and of waiting calls
//! end.

use std::collections::VecDeque;

use etcd::pb::etcdserverpb as pb;

use super::Call;
use crate::{generate::Generator, operation::Operation};

const NAMES: &[&str] = &["jobs", "boss"];
const VALUES: &[&str] = &["", "one", "two"];
const LEASES: u32 = 4;
const TTL_SECONDS: i64 = 5_000;
/// Number of recent calls among which a client that leaves is drawn.
const RECENT: u32 = 8;

/// Returns `count` random operations on locks and elections.
pub fn operations(seed: u64, count: usize) -> Vec<Operation> {
    let leases = 1..=i64::from(LEASES);
    let planned = leases.map(granted).collect();
    let mut drawing = QueueGenerator { dice: Generator::new(seed), planned, calls: 0 };
    (0..count).map(|_| drawing.operation()).collect()
}

struct QueueGenerator {
    dice: Generator,
    /// Planned operations, which come before any drawn ones.
    planned: VecDeque<Operation>,
    /// Number of calls that may have waited.
    calls: usize,
}

impl QueueGenerator {
    fn operation(&mut self) -> Operation {
        if let Some(planned) = self.planned.pop_front() {
            return planned;
        }
        let name = self.dice.pick(NAMES);
        let lease = 1 + i64::from(self.dice.below(LEASES));
        let value = self.dice.pick(VALUES);
        Operation::Queue(match self.dice.below(100) {
            0..20 => Call::Lock { number: self.number(), name, lease },
            20..40 => Call::Campaign { number: self.number(), name, lease, value },
            40..45 => Call::GoAway(self.calls.saturating_sub(self.dice.below(RECENT) as usize)),
            45..55 => Call::Unlock { name, lease },
            55..65 => Call::Proclaim { name, lease, value },
            65..73 => Call::Resign { name, lease },
            73..78 => Call::Leader(name),
            78 => Call::Observe(name),
            79..82 => Call::Observed(name),
            82 => Call::WithoutLease { campaign: self.dice.one_in(2) },
            83..87 => return Operation::Revoke(pb::LeaseRevokeRequest { id: lease }),
            87..95 => return granted(lease),
            _ => {
                let (key, range_end) = (format!("{name}/").into(), format!("{name}0").into());
                return Operation::Range(pb::RangeRequest { key, range_end, ..Default::default() });
            }
        })
    }

    fn number(&mut self) -> usize {
        self.calls += 1;
        self.calls
    }
}

fn granted(id: i64) -> Operation {
    Operation::Grant(pb::LeaseGrantRequest { id, ttl: TTL_SECONDS })
}
