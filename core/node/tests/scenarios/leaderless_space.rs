//! Leaderless replicas whose disks get full: they take only removals, and catch up once there is room.

use keyspace::{Command, Expect};
use node::{Op, Options};
use types::{Applied, ErrorCode, Limits, NodeId, contract::Ack};

use super::{
    keyspaces::{call, call_with},
    leaderless::{agree, cluster, read},
};
use crate::cluster::put;

/// Too little for puts, and enough for a leader's entries.
const SHORT: u64 = 100 << 20;
const FULL: NodeId = NodeId(2);

fn delete(key: &str) -> Op {
    Op::Command(Command::Delete { key: key.into(), expect: Expect::Anything })
}

fn acked(ack: Ack) -> Options {
    Options { ack: Some(ack), ..Options::default() }
}

#[test]
fn a_replica_without_room_takes_only_removals_and_catches_up_later() {
    let mut cluster = cluster(Limits::default());
    for key in ["first", "second"] {
        call_with(&mut cluster, NodeId(0), "l", put(key, "v"), acked(Ack::All)).expect("there is room");
    }
    cluster.disk_free(FULL, SHORT);
    cluster.run_ms(100);
    let refused = call_with(&mut cluster, NodeId(0), "l", put("new", "v"), acked(Ack::All)).unwrap_err();
    assert_eq!((refused.code, refused.applied), (ErrorCode::NoSpace, Applied::NotApplied));
    call_with(&mut cluster, NodeId(0), "l", delete("first"), acked(Ack::All)).expect("deletes get through");

    call_with(&mut cluster, NodeId(0), "l", put("new", "v"), acked(Ack::Quorum))
        .expect("a majority has room");
    call(&mut cluster, NodeId(0), "l", delete("second")).expect("it is deleted");
    cluster.run_ms(5_000);
    assert_eq!(read(&mut cluster, FULL, "new"), None);
    assert_eq!(read(&mut cluster, FULL, "second"), None, "a deletion behind a put still frees space");

    cluster.disk_free(FULL, 1 << 40);
    cluster.run_ms(2_000);
    assert!(agree(&cluster) && read(&mut cluster, FULL, "new").is_some());
}

#[test]
fn a_replica_on_a_full_disk_writes_nothing() {
    let mut cluster = cluster(Limits::default());
    call_with(&mut cluster, NodeId(0), "l", put("k", "v"), acked(Ack::All)).expect("there is room");
    cluster.disk_free(FULL, 0);
    cluster.run_ms(100);
    let group = cluster.machines[&FULL].node.keyspace_group("l").expect("it exists");
    let before = cluster.machines[&FULL].node.group_state(group);
    for op in [delete("k"), put("new", "v")] {
        call(&mut cluster, NodeId(0), "l", op).expect("this node has room");
    }
    cluster.run_ms(5_000);
    assert_eq!(cluster.machines[&FULL].node.group_state(group), before);
    cluster.disk_free(FULL, 1 << 40);
    cluster.run_ms(2_000);
    assert!(agree(&cluster));
}

#[test]
fn deletes_get_through_behind_the_last_puts_when_all_disks_are_short() {
    let mut cluster = cluster(Limits::default());
    cluster.isolate(NodeId(0));
    call(&mut cluster, NodeId(0), "l", put("last", "v")).expect("there is room");
    (0..3).for_each(|node| cluster.disk_free(NodeId(node), SHORT));
    cluster.cut.clear();
    cluster.run_ms(1_500);
    call_with(&mut cluster, NodeId(0), "l", delete("last"), acked(Ack::All))
        .expect("it is deleted everywhere");
}
