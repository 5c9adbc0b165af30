//! The bounds of revocation, in a seeded model of five nodes with delays, partitions and restarts.
//!
//! A policy is only its revision here. A proof reads the committed revision at some time between its start and its end.

use access::{Freshness, PROOF_INTERVAL_MS, REVOCATION_WAIT_MS, Strictness};

const STALE_S: u64 = 5;
const STEP_MS: u64 = 20;
const CALM_FROM_MS: u64 = 50_000;
const END_MS: u64 = 60_000;

struct Proof {
    started_ms: u64,
    read_ms: u64,
    ends_ms: u64,
}

#[derive(Default)]
struct Node {
    /// Difference between the node's monotonic clock and the true time.
    offset_ms: u64,
    revision: usize,
    freshness: Freshness,
    /// Start of the latest proof, in true time. It survives a restart.
    stored_ms: Option<u64>,
    cut_until_ms: u64,
    proofs: Vec<Proof>,
}

/// Runs one seed, and returns the first violation. `is_dated_by_end` is the mistake that the bound must expose.
fn run(seed: u64, is_dated_by_end: bool) -> Result<(), String> {
    let mut random = fastrand::Rng::with_seed(seed);
    let mut nodes: [Node; 5] = Default::default();
    // The time of each change. The revision n has the first n changes.
    let mut commits: Vec<u64> = Vec::new();
    for now_ms in (0..=END_MS / STEP_MS).map(|step| step * STEP_MS) {
        let is_stormy = now_ms < CALM_FROM_MS;
        if random.u32(..50) == 0 {
            commits.push(now_ms);
        }
        for (number, node) in nodes.iter_mut().enumerate() {
            if is_stormy && random.u32(..500) == 0 {
                node.cut_until_ms = now_ms + random.u64(..8_000);
            }
            if is_stormy && random.u32(..1_000) == 0 {
                node.offset_ms = random.u64(..1_000_000);
                node.proofs.clear();
                let restore =
                    |stored_ms: u64| Freshness::restored(now_ms - stored_ms, now_ms + node.offset_ms);
                node.freshness = node.stored_ms.map(restore).unwrap_or_default();
            }
            if now_ms.is_multiple_of(PROOF_INTERVAL_MS) && now_ms >= node.cut_until_ms {
                let longest_ms = if is_stormy && random.u32(..4) == 0 { 3_000 } else { 100 };
                let read_ms = now_ms + random.u64(..longest_ms);
                node.proofs.push(Proof {
                    started_ms: now_ms,
                    read_ms,
                    ends_ms: read_ms + random.u64(..longest_ms),
                });
            }
            for proof in node.proofs.extract_if(.., |proof| proof.ends_ms <= now_ms) {
                let dated_ms = if is_dated_by_end { now_ms } else { proof.started_ms };
                node.revision = node.revision.max(commits.partition_point(|at_ms| *at_ms < proof.read_ms));
                node.freshness.proven(dated_ms + node.offset_ms);
                node.stored_ms = node.stored_ms.max(Some(dated_ms));
            }
            let missed_ms = commits.get(node.revision).map_or(0, |at_ms| now_ms - at_ms);
            for (strictness, bound_ms) in
                [(Strictness::Strict, REVOCATION_WAIT_MS), (Strictness::Lenient, STALE_S * 1_000)]
            {
                let admits = node.freshness.admits(strictness, STALE_S, now_ms + node.offset_ms);
                if admits && missed_ms >= bound_ms {
                    return Err(format!("node {number} admits {strictness:?} {missed_ms} ms after a change"));
                }
                if !admits && now_ms == END_MS {
                    return Err(format!("node {number} refuses {strictness:?} in a healthy cluster"));
                }
            }
        }
    }
    Ok(())
}

#[test]
fn no_node_uses_a_replaced_policy_beyond_the_bound() {
    for seed in 0..100 {
        assert_eq!(run(seed, false), Ok(()), "seed {seed}");
    }
}

#[test]
fn the_model_catches_proofs_that_are_dated_by_their_end() {
    assert!(
        (0..100).any(|seed| run(seed, true).is_err_and(|violation| violation.contains("after a change")))
    );
}

#[test]
fn a_proof_from_before_a_restart_serves_only_lenient_requests() {
    assert!(!Freshness::default().admits(Strictness::Lenient, STALE_S, 0));
    let restored = Freshness::restored(1_000, 0);
    assert!(restored.admits(Strictness::Lenient, STALE_S, 3_999));
    assert!(!restored.admits(Strictness::Lenient, STALE_S, 4_000));
    assert!(!restored.admits(Strictness::Strict, STALE_S, 0));
}
