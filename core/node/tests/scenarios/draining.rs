//! Nodes that leave with reservations, pending writes and the last good copy of a block.

use keyspace::{Command, Expect, Outcome, provisional::ProvisionalCommand};
use node::{
    CatalogOp, ContractChange, META_NAME, Op, ReplyBody, TopologyOp,
    api::placer::PlacerOp,
    degrade::{Lookup, LookupAnswer},
};
use storage::Files;
use stream::{Change, Fetch, FetchPart, NewRecord, Partition};
use types::{
    ErrorCode, Limits, NodeId,
    topology::{Departure, TopologyChange},
};
use values::Operation;

use super::keyspaces::call;
use crate::cluster::{Answer, Cluster};

const STAYING: NodeId = NodeId(0);
const LEAVING: NodeId = NodeId(3);

fn begin_removal(cluster: &mut Cluster, departure: Departure) {
    let change = TopologyChange::Remove(LEAVING, departure);
    let op = TopologyOp::Change {
        change,
        is_dry_run: false,
        addresses: Default::default(),
        retires_numbers: false,
    };
    call(cluster, STAYING, META_NAME, Op::Catalog(CatalogOp::Topology(Box::new(op)))).unwrap();
}

fn is_removed(cluster: &Cluster) -> bool {
    !cluster.machines[&STAYING].node.topology().nodes.contains_key(&LEAVING)
}

fn provisional(cluster: &mut Cluster, at: NodeId, command: ProvisionalCommand) -> Answer {
    call(cluster, at, "stock", Op::Command(Command::Provisional(command)))
}

fn reserve(amount: u64) -> ProvisionalCommand {
    ProvisionalCommand::Reserve { key: b"pen".to_vec(), amount, holder: None }
}

fn spend(amount: u64) -> ProvisionalCommand {
    ProvisionalCommand::Spend { key: b"pen".to_vec(), amount }
}

/// Four nodes with a counter of 10, of which the node that will leave has reserved 6.
fn with_reservation() -> Cluster {
    let mut cluster = Cluster::new(4, Limits::default());
    cluster.elect();
    let contract = serde_json::from_str(r#"{"on_partition":"degrade","values":"counter"}"#).unwrap();
    call(&mut cluster, STAYING, "stock", Op::Catalog(CatalogOp::Create(contract))).unwrap();
    let operations = vec![Operation::Add { by: 10 }];
    let add = Command::Operate { key: b"pen".to_vec(), operations, expect: Expect::Anything };
    call(&mut cluster, STAYING, "stock", Op::Command(add)).unwrap();
    provisional(&mut cluster, LEAVING, reserve(6)).unwrap();
    cluster.run_ms(200);
    cluster
}

/// The amounts that are still reserved for the node that leaves.
fn reserved(cluster: &mut Cluster) -> Vec<u64> {
    let lookup = Lookup::ReservationsOf { shard: 0, node: LEAVING, from: Vec::new() };
    let body = call(cluster, STAYING, "stock", Op::Provisional(lookup)).unwrap().body;
    let ReplyBody::Lookup(answer) = body else { panic!("not the answer to a lookup") };
    let LookupAnswer::ReservationsOf(page) = *answer else { panic!("not a page of reservations") };
    page.reservations.iter().map(|(_, reservation)| reservation.remaining).collect()
}

/// Asserts the counter's value, by reserving first more than that amount and then all of it.
fn assert_left(cluster: &mut Cluster, amount: u64) {
    let is_reserved = [amount + 1, amount].map(|amount| {
        let body = provisional(cluster, STAYING, reserve(amount)).unwrap().body;
        matches!(body, ReplyBody::Outcome(Outcome::Provisional { .. }))
    });
    assert_eq!(is_reserved, [false, true]);
}

#[test]
fn a_leaving_node_returns_the_rest_of_its_reservation() {
    let mut cluster = with_reservation();
    provisional(&mut cluster, LEAVING, spend(2)).unwrap();
    begin_removal(&mut cluster, Departure::default());
    cluster.run_ms(60);
    for command in [spend(1), reserve(1)] {
        assert_eq!(provisional(&mut cluster, LEAVING, command).unwrap_err().code, ErrorCode::Unavailable);
    }
    cluster.run_ms(10_000);
    assert!(is_removed(&cluster));
    assert!(reserved(&mut cluster).is_empty());
    assert_left(&mut cluster, 8);
}

#[test]
fn a_leaving_node_that_is_cut_off_stays_until_it_has_drained() {
    let mut cluster = with_reservation();
    cluster.mute = cluster.machines[&STAYING].node.known_keyspace_group("stock");
    provisional(&mut cluster, LEAVING, spend(2)).unwrap();
    begin_removal(&mut cluster, Departure::default());
    cluster.isolate(LEAVING);
    cluster.mute = None;
    cluster.run_ms(10_000);
    assert!(!is_removed(&cluster));
    let disk = cluster.kill(LEAVING);
    cluster.boot(LEAVING, disk);
    cluster.cut.clear();
    cluster.run_ms(10_000);
    assert!(is_removed(&cluster));
    assert_left(&mut cluster, 8);
}

#[test]
fn a_replica_that_moves_away_returns_its_reservation_from_before_the_conversion() {
    let mut cluster = with_reservation();
    provisional(&mut cluster, LEAVING, spend(2)).unwrap();
    let operate = |cluster: &mut Cluster, op| {
        call(cluster, STAYING, "stock", Op::Catalog(op)).unwrap();
        cluster.run_ms(5_000);
    };
    let to = ContractChange::Whole(serde_json::from_str(r#"{"values":"counter"}"#).unwrap());
    operate(&mut cluster, CatalogOp::Alter { to, version: None });
    operate(&mut cluster, CatalogOp::Placer(PlacerOp::Place { replicas: Some(3) }));
    let group = cluster.machines[&STAYING].node.keyspace_group("stock").unwrap();
    let spare = (0..4).map(NodeId).find(|node| cluster.machines[node].node.raft(group).is_none()).unwrap();
    if spare != LEAVING {
        operate(&mut cluster, CatalogOp::Placer(PlacerOp::Move { shard: 0, from: LEAVING, to: spare }));
    }
    let stored = cluster.machines[&LEAVING].node.stored_groups();
    assert!(!stored.contains(&group) && !stored.contains(&group.provisional_log()));
    assert!(reserved(&mut cluster).is_empty());
    operate(&mut cluster, CatalogOp::Placer(PlacerOp::Move { shard: 0, from: NodeId(1), to: LEAVING }));
    let disk = cluster.kill(LEAVING);
    cluster.boot(LEAVING, disk);
    assert!(cluster.machines[&LEAVING].node.raft(group).unwrap().is_voter());
}

#[test]
fn the_reservation_of_a_lost_node_stays_subtracted() {
    let mut cluster = with_reservation();
    cluster.kill(LEAVING);
    cluster.run_ms(5_000);
    begin_removal(&mut cluster, Departure { is_lost: true, accepts_data_loss: true, ..Departure::default() });
    cluster.run_ms(10_000);
    assert!(is_removed(&cluster));
    assert_eq!(reserved(&mut cluster), [6]);
    assert_left(&mut cluster, 4);
}

#[test]
fn the_last_good_copy_of_a_block_does_not_leave_with_its_node() {
    let limits = Limits { log_bytes_per_checkpoint: 16 * 1024, ..Limits::default() };
    let mut cluster = Cluster::new(4, limits);
    let leader = cluster.elect();
    let change = |change: Change| Op::Command(Command::Stream(change.into()));
    let contract = Box::new(stream::Contract { segment_bytes: 16 * 1024, ..stream::Contract::default() });
    cluster.call(leader, change(Change::Create { stream: "s".into(), contract })).unwrap();
    for _ in 0..20 {
        let records = vec![NewRecord { value: Some(vec![7; 4_000].into()), ..NewRecord::default() }];
        cluster.call(leader, change(Change::Append { stream: "s".into(), records })).unwrap();
    }
    cluster.run_ms(100);
    for (_, machine) in cluster.machines.iter().filter(|(node, _)| **node != LEAVING) {
        let first = machine.files.list().unwrap().into_iter().find(|name| name.starts_with("seg-")).unwrap();
        machine.files.flip(&first, 100, 1);
    }
    begin_removal(&mut cluster, Departure::default());
    cluster.run_ms(15_000);
    assert!(is_removed(&cluster));
    assert!(!cluster.machines.contains_key(&LEAVING), "a removed node stops");
    let parts = vec![FetchPart { at: Partition::new("s", 0), offset: 0, max_bytes: u64::MAX }];
    let fetch = Fetch { parts, min_bytes: 1, wait_ms: 0, max_bytes: u64::MAX, committed: true };
    let leader = cluster.elect();
    let ReplyBody::Records(located) = cluster.call(leader, Op::Fetch(fetch)).unwrap().body else {
        panic!("not the answer to a fetch")
    };
    assert_eq!(located.load().remove(0).unwrap().batches.len(), 20);
}
