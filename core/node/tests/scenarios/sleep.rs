//! Idle groups sleep, and clients notice no difference.

use node::Options;
use types::{Guarantee, LeaseId, Limits, NodeId, Timing, contract::Read};

use super::{keyspaces::call_with, leases::grant};
use crate::cluster::{Cluster, get, put};

fn three_nodes() -> Cluster {
    Cluster::new(3, Limits::default())
}

fn do_all_sleep(cluster: &Cluster) -> bool {
    cluster.machines.values().all(|machine| machine.node.is_asleep(cluster.group()))
}

/// Waits until `default` sleeps. Returns its leader, and then the followers.
fn fall_asleep(cluster: &mut Cluster) -> [NodeId; 3] {
    let leader = cluster.elect();
    cluster.run_ms(2_000);
    wait_for(cluster, do_all_sleep);
    [0, 1, 2].map(|after| NodeId((leader.0 + after) % 3))
}

/// The time until a condition holds.
fn wait_for(cluster: &mut Cluster, holds: impl Fn(&Cluster) -> bool) -> u64 {
    let since_ms = cluster.now.mono_ms;
    while !holds(cluster) {
        assert!(cluster.now.mono_ms < since_ms + 40_000, "the condition never holds");
        cluster.run_ms(20);
    }
    cluster.now.mono_ms - since_ms
}

fn leader_at(cluster: &Cluster, node: NodeId) -> Option<NodeId> {
    cluster.machines[&node].node.raft(cluster.group()).expect("it runs").leader()
}

#[test]
fn an_idle_group_keeps_its_leader_without_messages_of_its_own() {
    for mut cluster in [three_nodes(), three_nodes().with_lanes(false)] {
        let nodes @ [leader, ..] = fall_asleep(&mut cluster);
        cluster.mute = Some(cluster.group());
        cluster.run_ms(10_000);
        assert_eq!(nodes.map(|node| leader_at(&cluster, node)), [Some(leader); 3]);
        let status = cluster.machines[&leader].node.status(cluster.now);
        let replicas = &status.groups.last().expect("it runs").replicas;
        assert_eq!(replicas.iter().filter(|at| at.recent_active && at.lag_ms == 0).count(), 3);
    }
}

#[test]
fn a_sleeping_group_serves_requests_at_once() {
    let mut cluster = three_nodes();
    for at in (0..3).map(NodeId) {
        for op in [put("k", "v"), get("k")] {
            fall_asleep(&mut cluster);
            let token = cluster.ask(at, op, 1_000);
            assert!(cluster.answer(at, token).is_some_and(Result::is_ok));
        }
    }
}

#[test]
fn sleep_proves_no_staleness() {
    let mut cluster = three_nodes();
    let [leader, follower, _] = fall_asleep(&mut cluster);
    let read = |cluster: &mut Cluster, level| {
        let options = Options { read: Some(level), ..Options::default() };
        call_with(cluster, follower, "default", get("k"), options).expect("it is read").receipt
    };
    assert_eq!(read(&mut cluster, Read::Bounded(500)).served_by, leader);
    assert_eq!(read(&mut cluster, Read::Bounded(500)).delivered, Guarantee::Bounded);
    cluster.run_ms(3_000);
    let receipt = read(&mut cluster, Read::Eventual);
    assert!(receipt.served_by == follower && receipt.staleness_ms >= Some(3_000), "{receipt:?}");
}

#[test]
fn all_replicas_give_up_a_lost_leader_in_time() {
    type Fault = fn(&mut Cluster, [NodeId; 3]);
    let faults: [(Fault, u64); 4] = [
        (|cluster, [leader, ..]| cluster.isolate(leader), 1),
        (
            |cluster, [leader, one, other]| {
                cluster.cut.extend([(leader, one), (leader, other), (one, leader)])
            },
            1,
        ),
        // The followers hear the leader until it steps down.
        (|cluster, [leader, one, other]| cluster.cut.extend([(one, leader), (other, leader)]), 2),
        // The node restarts before any connection is known to be lost.
        (
            |cluster, [leader, ..]| {
                let files = cluster.machines.remove(&leader).expect("it runs").files;
                cluster.boot(leader, files);
            },
            1,
        ),
    ];
    for (number, (fault, timeouts)) in faults.into_iter().enumerate() {
        let mut cluster = three_nodes();
        let (nodes, group) = (fall_asleep(&mut cluster), cluster.group());
        let lead = |cluster: &Cluster, node: &NodeId| {
            cluster.machines[node].node.raft(group).map(|raft| (raft.leader(), raft.term()))
        };
        let old = lead(&cluster, &nodes[0]);
        fault(&mut cluster, nodes);
        let took_ms = wait_for(&mut cluster, |cluster| nodes.iter().all(|node| lead(cluster, node) != old));
        assert!(took_ms <= timeouts * Timing::default().election_max_ms(), "fault {number}: {took_ms} ms");
    }
}

#[test]
fn a_killed_leader_is_replaced_at_once_and_keeps_no_group_awake() {
    let mut cluster = three_nodes();
    let [old, follower, _] = fall_asleep(&mut cluster);
    let files = cluster.kill(old);
    assert!(
        wait_for(&mut cluster, |cluster| cluster.leader().is_some()) <= Timing::default().election_min_ms()
    );
    let written = cluster.call(follower, put("k", "v")).expect("there is a leader").receipt.session;
    assert!(wait_for(&mut cluster, do_all_sleep) <= 1_000);
    cluster.boot(old, files);
    cluster.run_ms(200);
    let group = cluster.group();
    assert!(cluster.machines[&old].node.group_state(group).applied_index >= written.seen(group));
}

/// The time at which a lease ends. No request wakes the group meanwhile.
fn end_ms(cluster: &mut Cluster, id: LeaseId) -> u64 {
    wait_for(cluster, |cluster| {
        cluster.machines.values().any(|machine| {
            keyspace::lease::record(machine.node.rows(), cluster.group(), id).expect("it is read").is_none()
        })
    });
    cluster.now.mono_ms
}

fn do_leases_end_in_time(mut cluster: Cluster) -> bool {
    let [leader, ..] = fall_asleep(&mut cluster);
    [20_700, 1_850, 2_900, 3_950].into_iter().all(|ttl_ms| {
        let (due_ms, id) = (cluster.now.mono_ms + ttl_ms, grant(&mut cluster, leader, ttl_ms));
        (due_ms..=due_ms + 20).contains(&end_ms(&mut cluster, id))
    })
}

#[test]
fn leases_end_in_time() {
    assert!(do_leases_end_in_time(three_nodes()));
}

#[test]
fn a_redis_key_expires_in_time() {
    let mut cluster = three_nodes();
    let [leader, ..] = fall_asleep(&mut cluster);
    let due_ms = cluster.now.mono_ms + 20_700;
    cluster.redis(leader, "SET k v PX 20700");
    fall_asleep(&mut cluster);
    assert!(cluster.now.mono_ms < due_ms);
    wait_for(&mut cluster, |cluster| cluster.machines[&leader].node.group_state(cluster.group()).keys == 0);
    let end_ms = cluster.now.mono_ms;
    assert!((due_ms..=due_ms + 200).contains(&end_ms), "due at {due_ms}, and removed at {end_ms}");
}

/// Whether a new leader records only the election as an outage, by which it prolongs leases.
fn is_outage_short(mut cluster: Cluster) -> bool {
    let [leader, follower, _] = fall_asleep(&mut cluster);
    cluster.run_ms(10_000);
    grant(&mut cluster, leader, 60_000);
    cluster.run_ms(7_000);
    cluster.kill(leader);
    cluster.elect();
    let outages = keyspace::clock::outages(cluster.machines[&follower].node.rows(), cluster.group());
    let outage = outages.expect("they are read").pop().expect("the failover is recorded");
    outage.to_ms - outage.from_ms <= Timing::default().election_max_ms()
}

#[test]
fn sleep_is_no_outage() {
    assert!(is_outage_short(three_nodes()));
}

#[cfg(feature = "planted")]
#[test]
fn late_expiries_and_long_outages_are_noticed() {
    let planted = |bug| Cluster::planted(3, Limits::default(), bug);
    assert!(!do_leases_end_in_time(planted(types::Planted::SleepsThroughDeadline)));
    assert!(!is_outage_short(planted(types::Planted::SleepCountsAsOutage)));
}

#[test]
fn a_node_is_idle_only_without_requests_and_silent_peers() {
    let mut cluster = three_nodes();
    let [leader, follower, _] = fall_asleep(&mut cluster);
    let idle_ms = |cluster: &Cluster, node| {
        let until_ms = cluster.machines[&node].node.idle_until_ms(cluster.now)?;
        Some(until_ms - cluster.now.mono_ms)
    };
    let heartbeat_ms = Timing::default().tick_ms * Timing::default().heartbeat_ticks;
    // Each node sends its heartbeats in a round of its own.
    for node in [follower, leader] {
        wait_for(&mut cluster, |cluster| idle_ms(cluster, node) == Some(heartbeat_ms));
    }

    cluster.isolate(leader);
    cluster.ask(follower, put("k", "v"), 5_000);
    cluster.settle();
    assert_eq!(idle_ms(&cluster, follower), None, "the request has a deadline");
    cluster.run_ms(200 - heartbeat_ms);
    assert_eq!(idle_ms(&cluster, leader), None, "its contacts are about to end");
    assert!(cluster.machines[&leader].node.is_asleep(cluster.group()));
}
