//! Bugs that only one family of invariants finds.

use sim::{catalogue::ablate, invariants::FAMILIES};
use types::Planted;

use super::catch;

/// For each family of invariants, a bug that only this family finds in the given seeds.
const ALONE: [(&str, Planted); 23] = [
    ("linearizability", Planted::ReadUnconfirmed),
    ("transactions", Planted::TxnAppliedInPart),
    ("sessions", Planted::SessionIgnored),
    ("staleness", Planted::StalenessHidden),
    ("convergence", Planted::QuotaForgotten),
    ("locks", Planted::StaleFenceAccepted),
    ("effects", Planted::FirstOperationOverwritten),
    ("receipts", Planted::AllMeansQuorum),
    ("delivery", Planted::WatchSkipsCompacted),
    ("degradation", Planted::DegradesBesideAMajority),
    ("reconciliation", Planted::OverwrittenInSilence),
    ("streams", Planted::DuplicateIsAGap),
    ("redis", Planted::TicketRenewed),
    ("consensus", Planted::LeaseOutlastsRefusal),
    ("durability", Planted::VoteNotPersisted),
    ("topology", Planted::RetiredBeforeDrained),
    ("placement", Planted::RepairIgnoresZones),
    ("standby", Planted::TimeFromRoundTwo),
    ("damage", Planted::RefusalLeavesNote),
    ("keyspaces", Planted::DeletionMissed),
    ("liveness", Planted::RoomNeverNoticed),
    ("crash", Planted::LateReplyPanics),
    ("determinism", Planted::SeedOfTheProcess),
];

/// Every family of invariants is needed: without it, a bug goes unnoticed.
#[test]
fn no_family_is_idle() {
    let mut families: Vec<&str> = FAMILIES.iter().map(|(family, _)| *family).collect();
    for (family, bug) in ALONE {
        let (seed, _) = catch(bug);
        let found = ablate(bug, 0..seed + 1).expect("there is such a scenario");
        assert_eq!(found, [family], "{bug:?} in seeds up to {seed}");
        families.retain(|known| *known != family);
    }
    assert!(families.is_empty(), "no bug proves that these are needed: {families:?}");
}
