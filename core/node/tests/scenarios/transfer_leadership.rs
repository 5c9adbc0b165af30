//! Leadership moves to the node that an operator names, and nothing is lost on the way.

use types::{ErrorCode, Limits, NodeId};

use crate::cluster::{Cluster, get, put};

fn transfer_leadership(cluster: &mut Cluster, from: NodeId, to: NodeId) -> Result<(), ErrorCode> {
    let machine = cluster.machines.get_mut(&from).expect("it runs");
    let begun = machine.node.transfer_leadership("default", to);
    begun.map_err(|problem| problem.code)
}

#[test]
fn every_member_can_be_made_the_leader_and_no_write_is_lost() {
    let mut cluster = Cluster::new(3, Limits::default());
    let mut leader = cluster.elect();
    for to in [NodeId(0), NodeId(1), NodeId(2), NodeId(0)] {
        cluster.call(leader, put(&format!("before{to}"), "v")).expect("it leads");
        let under_way = cluster.ask(leader, put(&format!("while{to}"), "v"), 5_000);
        transfer_leadership(&mut cluster, leader, to).expect("it leads, and the other is a member");
        cluster.run_ms(200);
        assert_eq!(cluster.leader(), Some(to));
        assert!(cluster.answer(leader, under_way).is_some_and(Result::is_ok));
        leader = to;
        cluster.call(leader, get(&format!("while{to}"))).expect("it leads now");
    }
}

#[test]
fn a_failed_transfer_keeps_the_leader() {
    let mut cluster = Cluster::new(3, Limits::default());
    let leader = cluster.elect();
    let other = NodeId((leader.0 + 1) % 3);
    assert_eq!(transfer_leadership(&mut cluster, leader, NodeId(7)), Err(ErrorCode::InvalidArgument));
    assert_eq!(transfer_leadership(&mut cluster, other, other), Err(ErrorCode::NotLeader));
    // Transfer to an unreachable node: writes wait for an election timeout, then this leader continues.
    cluster.isolate(other);
    transfer_leadership(&mut cluster, leader, other).expect("it is a member");
    cluster.run_ms(2_000);
    assert_eq!(cluster.leader(), Some(leader));
    cluster.call(leader, put("k", "v")).expect("it leads still");
}
