//! Compares of transactions. etcd's revisions are one higher than the keyspace's; a key that does not exist has
//! revision 0 in both.

use keyspace::{Compare, Keys, Relation, Target};

use crate::{
    error::{Code, Refused},
    keys::keys,
    pb::etcdserverpb::{
        self as pb,
        compare::{CompareResult, CompareTarget, TargetUnion},
    },
};

/// The keyspace's compare for a compare of etcd; `None` if it always holds.
///
/// # Errors
/// If the target or the result is unknown to etcd. A guess could change the result of a transaction.
pub fn compare(compare: &pb::Compare) -> Result<Option<Compare>, Refused> {
    let unknown = |what: &str, number: i32| {
        Refused::new(
            Code::InvalidArgument,
            format!("quorate: a compare has the unknown {what} {number}; use one of etcd's"),
        )
    };
    let relation = match compare.result() {
        _ if CompareResult::try_from(compare.result).is_err() => {
            return Err(unknown("result", compare.result));
        }
        CompareResult::Equal => Relation::Equal,
        CompareResult::NotEqual => Relation::NotEqual,
        CompareResult::Greater => Relation::Greater,
        CompareResult::Less => Relation::Less,
    };
    let union = compare.target_union.as_ref();
    // A value for another target than the named one counts as missing, so it is 0, as in etcd.
    let condition = match compare.target() {
        _ if CompareTarget::try_from(compare.target).is_err() => {
            return Err(unknown("target", compare.target));
        }
        CompareTarget::Version => {
            let given = match union {
                Some(TargetUnion::Version(given)) => *given,
                _ => 0,
            };
            number(relation, given, Target::Version)
        }
        CompareTarget::Create => {
            let given = match union {
                Some(TargetUnion::CreateRevision(given)) => *given,
                _ => 0,
            };
            revision(relation, given, Target::CreateRevision)
        }
        CompareTarget::Mod => {
            let given = match union {
                Some(TargetUnion::ModRevision(given)) => *given,
                _ => 0,
            };
            revision(relation, given, Target::ModRevision)
        }
        CompareTarget::Lease => {
            let given = match union {
                Some(TargetUnion::Lease(given)) => *given,
                _ => 0,
            };
            number(relation, given, Target::Lease)
        }
        CompareTarget::Value => {
            let given = match union {
                Some(TargetUnion::Value(given)) => given.to_vec(),
                _ => Vec::new(),
            };
            Condition::If(Target::Value(given), relation)
        }
    };
    let keys = keys(&compare.key, &compare.range_end);
    Ok(condition.of(keys))
}

/// Condition on a key.
enum Condition {
    Always,
    Never,
    If(Target, Relation),
}

impl Condition {
    fn of(self, keys: Keys) -> Option<Compare> {
        let (target, relation) = match self {
            Condition::Always => return None,
            // No version is below 0, so this is always false.
            Condition::Never => (Target::Version(0), Relation::Less),
            Condition::If(target, relation) => (target, relation),
        };
        Some(Compare { keys, target, relation })
    }
}

/// Compares a number that is never negative, and equal on both sides.
fn number(relation: Relation, given: i64, target: fn(u64) -> Target) -> Condition {
    match (u64::try_from(given), relation) {
        (Ok(given), relation) => Condition::If(target(given), relation),
        (Err(_), Relation::Greater | Relation::NotEqual) => Condition::Always,
        (Err(_), Relation::Less | Relation::Equal) => Condition::Never,
    }
}

/// Compares a revision. In etcd's numbering a key has 0 if it does not exist, and otherwise at least 2; no key has
/// 1.
fn revision(relation: Relation, given: i64, target: fn(u64) -> Target) -> Condition {
    match (given, relation) {
        (1, Relation::Equal) => Condition::Never,
        (1, Relation::NotEqual) => Condition::Always,
        // Only 0 is less than 1, in both numberings.
        (1, Relation::Less) => Condition::If(target(1), Relation::Less),
        (2.., relation) | (1, relation) => Condition::If(target(given.unsigned_abs() - 1), relation),
        (..=0, relation) => number(relation, given, target),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::revision::shown;

    /// State of a key in the keyspace's numbering.
    #[derive(Clone, Copy, Debug, Default)]
    struct KeyState {
        version: u64,
        create: u64,
        modified: u64,
        lease: u64,
    }

    fn relates<T: Ord>(result: CompareResult, found: &T, given: &T) -> bool {
        match result {
            CompareResult::Equal => found == given,
            CompareResult::NotEqual => found != given,
            CompareResult::Greater => found > given,
            CompareResult::Less => found < given,
        }
    }

    /// etcd's decision, based on the numbers that it shows.
    fn by_etcd(target: CompareTarget, result: CompareResult, given: i64, found: KeyState) -> bool {
        let found = match target {
            CompareTarget::Version => found.version.cast_signed(),
            CompareTarget::Create if found.create == 0 => 0,
            CompareTarget::Create => shown(found.create),
            CompareTarget::Mod if found.modified == 0 => 0,
            CompareTarget::Mod => shown(found.modified),
            CompareTarget::Lease => found.lease.cast_signed(),
            CompareTarget::Value => unreachable!("numbers only"),
        };
        relates(result, &found, &given)
    }

    /// The keyspace's decision on the translated compare.
    fn by_us(compare: Option<Compare>, found: KeyState) -> bool {
        let Some(compare) = compare else { return true };
        let (found, given) = match compare.target {
            Target::Version(given) => (found.version, given),
            Target::CreateRevision(given) => (found.create, given),
            Target::ModRevision(given) => (found.modified, given),
            Target::Lease(given) => (found.lease, given),
            _ => unreachable!("numbers only"),
        };
        match compare.relation {
            Relation::Equal => found == given,
            Relation::NotEqual => found != given,
            Relation::Greater => found > given,
            Relation::Less => found < given,
        }
    }

    fn given_of(target: CompareTarget, given: i64) -> TargetUnion {
        match target {
            CompareTarget::Version => TargetUnion::Version(given),
            CompareTarget::Create => TargetUnion::CreateRevision(given),
            CompareTarget::Mod => TargetUnion::ModRevision(given),
            CompareTarget::Lease => TargetUnion::Lease(given),
            CompareTarget::Value => unreachable!("numbers only"),
        }
    }

    proptest! {
        /// For all relations and all numbers near the edges, the keyspace decides as etcd does.
        #[test]
        fn numbers_decide_as_in_etcd(
            target in prop::sample::select(vec![
                CompareTarget::Version, CompareTarget::Create, CompareTarget::Mod, CompareTarget::Lease,
            ]),
            result in prop::sample::select(vec![
                CompareResult::Equal, CompareResult::NotEqual, CompareResult::Greater, CompareResult::Less,
            ]),
            given in prop_oneof![9 => -3..8_i64, 1 => prop::sample::select(vec![i64::MIN, i64::MAX])],
            there in prop::option::of((1..6_u64, 1..6_u64, 1..6_u64, 0..6_u64)),
        ) {
            let found = there.map_or_else(KeyState::default, |(version, create, modified, lease)| {
                KeyState { version, create, modified, lease }
            });
            let message = pb::Compare {
                result: result.into(),
                target: target.into(),
                key: "k".into(),
                range_end: "".into(),
                target_union: Some(given_of(target, given)),
            };
            prop_assert_eq!(
                by_us(compare(&message).unwrap(), found),
                by_etcd(target, result, given, found)
            );
        }
    }

    #[test]
    fn a_value_for_another_target_counts_as_absent() {
        let message = pb::Compare {
            target: CompareTarget::Mod.into(),
            key: "k".into(),
            target_union: Some(TargetUnion::Version(7)),
            ..pb::Compare::default()
        };
        let wanted = Compare {
            keys: Keys::One(b"k".to_vec()),
            target: Target::ModRevision(0),
            relation: Relation::Equal,
        };
        assert_eq!(compare(&message), Ok(Some(wanted)));
    }

    #[test]
    fn unknown_numbers_are_refused() {
        for (result, target) in [(4, 0), (-1, 0), (0, 5)] {
            let message = pb::Compare { result, target, key: "k".into(), ..pb::Compare::default() };
            assert_eq!(compare(&message).unwrap_err().code, Code::InvalidArgument);
        }
    }
}
