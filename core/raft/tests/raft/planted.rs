//! Each planted bug breaks the invariant that it targets, and the cluster's checks notice it.

use crate::{
    cluster::{Cluster, Envelope, Setup},
    members, scripts,
};
use types::Planted;
use wire::message::RaftKind;

fn planted(planted: Option<Planted>) -> Cluster {
    Cluster::new(Setup { planted, ..Setup::default() })
}

fn deliver(cluster: &mut Cluster, kind: RaftKind, from: u64, to: u64) {
    let matches = |e: &mut Envelope| e.message.kind() == kind && e.from == from && e.to == to;
    for envelope in cluster.network.extract_if(.., matches).collect::<Vec<_>>() {
        let _ = cluster.deliver(envelope);
    }
}

/// A follower acknowledges, crashes before its write, and helps to elect a leader without the entry.
fn lose_an_acknowledged_entry(bug: Option<Planted>) -> Cluster {
    let mut cluster = planted(bug);
    cluster.elect(0);
    cluster.propose(0, &["a"]).unwrap();
    deliver(&mut cluster, RaftKind::Append, 0, 1);
    deliver(&mut cluster, RaftKind::AppendResponse, 1, 0);
    while cluster.persist_one(0) {}
    cluster.network.clear();
    for node in [0, 1] {
        cluster.crash(node);
    }
    cluster.start(1);
    for _ in 0..10 {
        cluster.tick(1);
    }
    cluster.elect(2);
    if cluster.group(2).leader().is_some() {
        let _ = cluster.propose(2, &["b"]);
        cluster.settle();
    }
    cluster
}

#[test]
fn acknowledging_before_fsync_loses_a_committed_entry() {
    assert_eq!(lose_an_acknowledged_entry(None).violation, None);
    let violation = lose_an_acknowledged_entry(Some(Planted::AckBeforeFsync)).violation;
    assert!(violation.is_some());
}

/// A voter crashes after its vote was sent, and votes again in the same term.
fn vote_twice(bug: Option<Planted>) -> Cluster {
    let mut cluster = planted(bug);
    for node in [1, 2] {
        for _ in 0..20 {
            cluster.tick(node);
        }
    }
    for (from, to) in [(1, 2), (2, 1)] {
        deliver(&mut cluster, RaftKind::RequestPreVote, from, to);
    }
    for (from, to) in [(1, 2), (2, 1)] {
        deliver(&mut cluster, RaftKind::RequestPreVoteResponse, from, to);
    }
    for candidate in [1, 2] {
        while cluster.persist_one(candidate) {}
    }
    for candidate in [1, 2] {
        deliver(&mut cluster, RaftKind::RequestVote, candidate, 0);
        while cluster.persist_one(0) {}
        deliver(&mut cluster, RaftKind::RequestVoteResponse, 0, candidate);
        cluster.crash(0);
        cluster.start(0);
        // Directly after its start it would refuse to vote.
        cluster.members[0].now_ms += cluster.setup.vote_refusal_ms;
    }
    cluster
}

#[test]
fn a_vote_not_persisted_elects_two_leaders() {
    assert_eq!(vote_twice(None).violation, None);
    assert_eq!(
        vote_twice(Some(Planted::VoteNotPersisted)).violation.as_deref(),
        Some("nodes 1 and 2 both lead term 1")
    );
}

/// Runs a script of `testdata/`. Returns the first line whose output differs with the bug.
fn differs(script: &str, bug: Planted) -> String {
    let path = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata").join(script);
    let text = std::fs::read_to_string(path).unwrap();
    let printed = scripts::run(&text, Setup { planted: Some(bug), ..Setup::default() });
    let mut lines = printed.lines().zip(text.lines());
    let (line, _) = lines.find(|(printed, text)| printed != text).expect("the bug was not noticed");
    line.to_owned()
}

/// Thesis, figure 3.7: the entry of term 1 is on a majority, and an election can still undo it.
#[test]
fn counting_copies_of_an_earlier_terms_entry_is_noticed() {
    let line = differs("figure_8.txt", Planted::PriorTermCommitted);
    assert!(line.contains("commit=2"), "{line}");
}

/// etcd issue 20418: a late response to an old round confirms a read of a leader that was deposed meanwhile.
#[test]
fn a_late_answer_to_a_reused_read_context_is_noticed() {
    let line = differs("read_deposed_leader.txt", Planted::ReadContextReused);
    assert!(line.contains("read=1"), "{line}");
}

fn with(bug: Planted) -> Setup {
    Setup { planted: Some(bug), ..Setup::default() }
}

#[test]
fn a_skipped_joint_step_loses_a_committed_entry() {
    assert!(members::exchange_voters_at_once(with(Planted::JointSkipped)).violation.is_some());
}

#[test]
fn a_commit_by_a_learner_is_noticed() {
    let line = differs("members_learner.txt", Planted::LearnerCommits);
    assert!(line.contains("commit=3"), "{line}");
}

#[test]
fn a_reused_replica_id_loses_a_committed_entry() {
    assert!(members::ask_an_emptied_voter(with(Planted::ReplicaIdReused)).violation.is_some());
}

#[test]
fn a_lease_that_outlives_a_change_is_noticed() {
    assert!(members::lease_outlives_change(with(Planted::LeaseOutlivesChange)));
}

#[test]
fn a_snapshot_without_its_receiver_is_never_installed() {
    assert!(!members::learner_gets_snapshot(with(Planted::SnapshotLacksReceiver)));
}
