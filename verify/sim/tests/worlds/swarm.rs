//! The swarm's tables are complete, its draws obey them, and a printed scenario replays its world.

use std::{collections::BTreeSet, fs, path::Path, sync::Arc};

use scenario::{
    Fault, Kind,
    swarm::{Class, EXCLUSIONS, Exclusion, Feature, Obstacle, Swarm},
};
use sim::{Constraints, Options, Verdict, invariants, run_seed};
use xxhash_rust::xxh3::xxh3_64_with_seed;

#[test]
fn every_fault_and_workload_is_in_one_feature() {
    for fault in Fault::ALL {
        assert_eq!(Feature::ALL.iter().filter(|it| it.faults().contains(fault)).count(), 1, "{fault}");
    }
    for kind in Kind::ALL {
        assert_eq!(
            Feature::ALL.iter().filter(|it| it.class() == Class::Workload(kind)).count(),
            1,
            "{kind:?}"
        );
    }
}

#[test]
fn exceptions_quote_the_guarantees() {
    let page = fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/guarantees.md"));
    let page = Vec::from_iter(page.expect("the page is there").split_whitespace()).join(" ");
    for row in EXCLUSIONS {
        if let Obstacle::OutsideGuarantees(omitted) = row.obstacle {
            assert!(page.contains(row.reason), "{row:?}");
            assert!(omitted.iter().all(|name| invariants::named(name).is_ok()), "{row:?}");
        }
    }
}

#[test]
fn seeds_draw_every_possible_feature_and_no_excluded_pair() {
    let mut seen = BTreeSet::new();
    for seed in 0..500 {
        let features = Swarm::default().draw(&|name| xxh3_64_with_seed(name.as_bytes(), seed));
        seen.extend(features.clone());
        assert_eq!(Swarm { features, exact: true, ..Swarm::default() }.check(), Ok(()), "seed {seed}");
    }
    assert_eq!(
        seen,
        Feature::ALL.iter().copied().filter(|it| Exclusion::separating(*it, *it).is_none()).collect()
    );
}

#[test]
fn a_swarm_has_no_other_settings() {
    let error = scenario::parse("bad", "about = 'x'\n[swarm]\n[cluster]\nnodes = [3]")
        .expect_err("it has two tables");
    assert!(error.to_string().contains("remove the other tables"), "{error}");
}

#[test]
fn the_field_reshards_runs_the_shared_keyspace() {
    let text = "about = 'x'\n[workload]\nkinds = ['transfers']\nreshards = true\nthink_ms = { from = 200, to = 400 }\n\
                [faults]\nkinds = []\n[duration]\nchaos_s = { from = 15, to = 15 }";
    let scenario =
        Constraints::of(scenario::parse("released", text).expect("it is valid")).expect("it can run");
    // In some worlds, the reshard is cancelled or does not end in time.
    let outcome =
        run_seed(1, &Options { scenarios: vec![Arc::new(scenario)], untraced: true, ..Options::default() });
    assert_eq!(outcome.verdict, Verdict::Passed);
    assert!(outcome.counts.named.contains_key("reshards_switched"));
}

#[test]
fn a_printed_scenario_replays_and_counts_its_pairs() {
    let swarm = Swarm {
        features: [Feature::Holders, Feature::Reshard, Feature::Recovery].into(),
        exact: true,
        ..Swarm::default()
    };
    let read = scenario::parse("printed", &format!("about = 'x'\n{}", swarm.to_toml())).expect("it is valid");
    let [printed, original] =
        [Constraints::of(read).expect("it can run"), Constraints::default().with_swarm(swarm)].map(
            |scenario| run_seed(0, &Options { scenarios: vec![Arc::new(scenario)], ..Options::default() }),
        );
    assert_eq!((printed.verdict, printed.trace_hash), (Verdict::Passed, original.trace_hash));
    let unexplained = printed.counts.pairs.unexplained();
    assert!(!unexplained.contains(&[Feature::Holders, Feature::Reshard]));
    assert!(!unexplained.contains(&[Feature::Holders, Feature::Recovery]));
    assert!(unexplained.contains(&[Feature::Payments, Feature::Reshard]));
}
