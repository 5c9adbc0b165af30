//! A follower that has no room for more.
//!
//! The original failure: a follower accepted an entry that filled its backlog, and its acknowledgement was lost. The
//! leader sent the entry again, and the follower dropped it unacknowledged for lack of room. The leader therefore never
//! notified the follower that the entry was committed. The follower never applied it, never had room again, and stalled
//! forever.

use keyspace::QueryAnswer;
use node::{Input, ReplyBody};
use types::{Limits, NodeId};

use crate::cluster::{Cluster, get, put};

fn cluster() -> (Cluster, NodeId, NodeId) {
    let mut cluster = Cluster::new(3, Limits { unapplied_bytes_max: 1_000, ..Limits::default() });
    let leader = cluster.elect();
    let follower = (0..3).map(NodeId).find(|node| *node != leader).expect("there are three");
    (cluster, leader, follower)
}

fn applied(cluster: &Cluster, node: NodeId) -> u64 {
    cluster.machines[&node].node.group_state(cluster.group()).applied_index
}

/// The follower acknowledges the entries that it has, and continues.
#[test]
fn a_full_backlog_drains_after_a_lost_acknowledgement() {
    let (mut cluster, leader, follower) = cluster();
    // The follower has the entry before the leader's own disk does, so it cannot yet be notified of the commit.
    cluster.cut.insert((follower, leader));
    cluster.slow.insert(leader);
    let token = cluster.ask(leader, put("k", &"v".repeat(2_000)), 5_000);
    cluster.isolate(follower);
    cluster.slow.clear();
    cluster.run_ms(40);
    cluster.answer(leader, token).expect("it is answered").as_ref().expect("the other two are a majority");
    cluster.call(leader, put("k", "after it")).expect("the other two are a majority");
    cluster.cut.clear();
    let machine = cluster.machines.get_mut(&leader).expect("it runs");
    machine.node.handle(cluster.now, Input::PeerDown(follower)).expect("no node fails");
    cluster.run_ms(1_000);
    assert_eq!(applied(&cluster, follower), applied(&cluster, leader));
    cluster.call(follower, get("k")).expect("it serves");
}

/// The original failure: all remaining nodes had accepted an entry that filled their backlogs, and its leader was lost
/// before it announced the commit. Only an entry of the next leader's own term commits such an entry (Raft, section
/// 5.4.2), and the followers refused that for lack of room. The group stalled forever under any leader. Its waiting
/// requests filled the nodes' limit (`pending_requests_max`), so that requests to other groups were refused too.
#[test]
fn a_backlog_of_which_nothing_is_committed_takes_the_entry_that_commits_it() {
    let (mut cluster, leader, _) = cluster();
    let followers = (0..3).map(NodeId).filter(|node| *node != leader);
    cluster.cut.extend(followers.map(|follower| (follower, leader)));
    cluster.ask(leader, put("k", &"v".repeat(2_000)), 5_000);
    cluster.kill(leader);
    let next = cluster.elect();
    let reply = cluster.call(next, get("k")).expect("two of three serve");
    let ReplyBody::Answer(QueryAnswer::Get { row: Some(row), .. }) = reply.body else {
        panic!("both have the entry, and answered {reply:?}");
    };
    assert_eq!(row.value.len(), 2_000);
    cluster.call(next, put("k", "after it")).expect("two of three take writes");
}

/// The original failure: a follower without room had one entry beyond its commit index, and the next leader's log was
/// longer. The leader probed after its own last entry, and the follower dropped the probe unanswered. The leader
/// therefore never learnt where the follower's log ends, and never sent it the commit index. The checkpoint that makes
/// room never came.
#[test]
fn a_follower_without_room_tells_where_its_log_ends() {
    let (mut cluster, leader, follower) = cluster();
    let before = applied(&cluster, follower);
    cluster.cut.insert((follower, leader));
    cluster.slow.insert(leader);
    cluster.ask(leader, put("k", "v"), 5_000);
    cluster.isolate(follower);
    cluster.slow.clear();
    cluster.run_ms(40);
    cluster.call(leader, put("k", "after it")).expect("the other two are a majority");
    cluster.log_space(follower, false);
    cluster.cut.clear();
    cluster.kill(leader);
    cluster.elect();
    cluster.run_ms(1_000);
    assert_eq!(applied(&cluster, follower), before + 1);
    cluster.log_space(follower, true);
    cluster.run_ms(1_000);
    cluster.call(follower, get("k")).expect("two of three serve");
}

/// A follower accepts no entries that it has no room for.
#[test]
fn a_follower_without_room_takes_nothing_new() {
    let (mut cluster, leader, follower) = cluster();
    cluster.log_space(follower, false);
    let before = applied(&cluster, follower);
    cluster.call(leader, put("k", "v")).expect("the other two are a majority");
    cluster.run_ms(1_000);
    assert_eq!(applied(&cluster, follower), before);
    cluster.log_space(follower, true);
    cluster.run_ms(1_000);
    assert_eq!(applied(&cluster, follower), applied(&cluster, leader));
}
