//! Silent nodes, as their peers see them.

use crate::cluster::{Cluster, get, put};
use node::ReplyBody;
use types::{Limits, NodeId};

/// Pairs of a node and a peer that it suspects.
fn suspicions(cluster: &Cluster) -> Vec<(NodeId, NodeId)> {
    let of = |(id, machine): (&NodeId, &crate::cluster::Machine)| {
        let peers = machine.node.status(cluster.now).peers;
        let suspected = peers.into_iter().filter(|peer| peer.suspected);
        suspected.map(|peer| (*id, peer.node)).collect::<Vec<_>>()
    };
    cluster.machines.iter().flat_map(of).collect()
}

#[test]
fn a_silent_peer_is_suspected_until_it_sends_again() {
    let mut cluster = Cluster::new(3, Limits::default());
    cluster.elect();
    cluster.run_ms(2_000);
    assert_eq!(suspicions(&cluster), [], "all are heard");
    let (zero, one, two) = (NodeId(0), NodeId(1), NodeId(2));
    cluster.isolate(two);
    cluster.run_ms(300);
    assert_eq!(suspicions(&cluster), [(zero, two), (one, two), (two, zero), (two, one)]);
    cluster.cut.clear();
    cluster.run_ms(60);
    assert_eq!(suspicions(&cluster), [], "one word is enough");
}

#[cfg(feature = "planted")]
#[test]
fn a_suspicion_that_stays_is_noticed() {
    let mut cluster = Cluster::planted(3, Limits::default(), types::Planted::SuspicionStays);
    cluster.elect();
    cluster.run_ms(2_000);
    cluster.isolate(NodeId(2));
    cluster.run_ms(300);
    cluster.cut.clear();
    cluster.run_ms(60);
    assert_ne!(suspicions(&cluster), [], "the bug was not noticed");
}

/// The leader falls silent now and then, never for as long as an election timeout. Returns whether any node campaigned.
fn campaigns_in_silence(cluster: &mut Cluster) -> bool {
    let old = cluster.elect();
    cluster.run_ms(2_000);
    let terms = |cluster: &Cluster| -> Vec<u64> {
        let groups = |machine: &crate::cluster::Machine| machine.node.status(cluster.now).groups;
        cluster.machines.values().flat_map(groups).map(|group| group.term).collect()
    };
    let before = terms(cluster);
    // Each round starts at another offset from the last heartbeat, after the detector has forgotten the previous
    // silence.
    for _ in 0..3 {
        cluster.isolate(old);
        cluster.run_ms(320);
        assert!(suspicions(cluster).iter().any(|(_, suspected)| *suspected == old));
        cluster.cut.clear();
        cluster.run_ms(5_040);
    }
    terms(cluster) != before
}

#[test]
fn nobody_campaigns_for_a_suspicion() {
    assert!(!campaigns_in_silence(&mut Cluster::new(3, Limits::default())));
}

#[cfg(feature = "planted")]
#[test]
fn a_campaign_for_a_suspicion_is_noticed() {
    let bug = types::Planted::SuspicionElects;
    assert!(
        campaigns_in_silence(&mut Cluster::planted(3, Limits::default(), bug)),
        "the bug was not noticed"
    );
}

#[test]
fn a_write_waits_for_another_leader_rather_than_be_lost_with_a_silent_one() {
    let mut cluster = Cluster::new(3, Limits::default());
    let old = cluster.elect();
    cluster.run_ms(2_000);
    cluster.isolate(old);
    cluster.run_ms(300);
    assert_eq!(cluster.leader(), Some(old), "nobody was elected for a suspicion");
    let other = (0..3).map(NodeId).find(|node| *node != old).expect("there are three");
    let token = cluster.ask(other, put("k", "v"), 10_000);
    cluster.run_ms(3_000);
    let reply = cluster
        .answer(other, token)
        .expect("there is a leader")
        .clone()
        .expect("it was not sent to the old one");
    assert_ne!(reply.receipt.served_by, old);
    let read = cluster.call(other, get("k")).expect("it is there");
    assert!(matches!(read.body, ReplyBody::Answer(_)));
}
