//! Random requests about members, between changes of keys that both systems must share.

use super::{Call, MemberRole};
use crate::{allowed::KnownDifference, generate::Generator, operation::Operation};

/// Returns `count` random operations on members.
pub fn operations(seed: u64, count: usize) -> Vec<Operation> {
    let mut dice = Generator::new(seed);
    (0..count).map(|_| operation(&mut dice)).collect()
}

fn operation(dice: &mut Generator) -> Operation {
    let which = [MemberRole::Leader, MemberRole::Follower, MemberRole::Nobody];
    Operation::Members(match dice.below(100) {
        0..10 => Call::Status,
        10..14 => Call::List { linearizable: dice.one_in(2) },
        14..17 => Call::Alarms,
        17 => Call::Disarm,
        18..30 => Call::Hash { revision: if dice.one_in(2) { 0 } else { dice.revision() } },
        30..32 => Call::Defragment,
        32..36 => Call::MoveLeader { asked: dice.pick(&which), to: dice.pick(&which) },
        36 if !KnownDifference::Downgrade.is_allowed() => Call::CancelDowngrade,
        37 => Call::WrongDowngrade,
        _ => {
            // Other operations are left out: after those of `Subject::Keys`, the members of etcd 3.5.1 differ from
            // each other permanently.
            return loop {
                let operation = dice.operation();
                if matches!(operation, Operation::Put(_) | Operation::Delete(_) | Operation::Compact(_)) {
                    break operation;
                }
            };
        }
    })
}
