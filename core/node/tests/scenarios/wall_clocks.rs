//! Wall clocks that are wrong: a majority overrules them, and they leave no trace once they are right.

use keyspace::{Command, Expect};
use node::{CatalogOp, Op};
use types::{Limits, NodeId, contract::Values};
use values::Operation;

use super::{
    keyspaces::{call, created},
    leaderless::{accepting, cluster, read},
};
use crate::cluster::{Cluster, put};

const MONTH_MS: u64 = 30 * 86_400_000;
const WRONG: NodeId = NodeId(0);

fn expire(cluster: &mut Cluster, key: &str, ttl_ms: u64) {
    let operations = vec![Operation::Expire { ttl_ms }];
    let op = Op::Command(Command::Operate { key: key.into(), operations, expect: Expect::Anything });
    call(cluster, WRONG, "l", op).expect("it is written");
}

fn set_for(cluster: &mut Cluster, key: &str, ttl_ms: u64) {
    call(cluster, WRONG, "l", put(key, "v")).expect("it is written");
    expire(cluster, key, ttl_ms);
}

#[test]
fn a_majority_overrules_a_wrong_clock_even_while_its_node_is_cut_off() {
    let mut cluster = cluster(Limits::default());
    set_for(&mut cluster, "long", 60_000);
    cluster.isolate(WRONG);
    cluster.ahead_ms.insert(WRONG, MONTH_MS);
    set_for(&mut cluster, "brief", 2_000);
    cluster.run_ms(1_900);
    assert!(read(&mut cluster, WRONG, "brief").is_some());
    cluster.run_ms(200);
    assert!(read(&mut cluster, WRONG, "brief").is_none() && read(&mut cluster, WRONG, "long").is_some());

    cluster.cut.clear();
    cluster.run_ms(2_500);
    let clock = |cluster: &Cluster, node| cluster.machines[&node].node.status(cluster.now_at(node)).clock;
    let month_ms = MONTH_MS as i64;
    assert_eq!(
        (clock(&cluster, WRONG).correction_ms, clock(&cluster, NodeId(1)).correction_ms),
        (-month_ms, 0)
    );
    let peers: Vec<_> =
        clock(&cluster, NodeId(1)).peers.iter().map(|peer| (peer.ahead_ms, peer.disagrees)).collect();
    assert_eq!(peers, [(month_ms, true), (0, false)]);
    cluster.ahead_ms.clear();
    cluster.run_ms(2_500);
    assert!((0..3).all(|node| clock(&cluster, NodeId(node)).peers.iter().all(|peer| !peer.disagrees)));
}

#[test]
fn a_node_that_starts_with_a_wrong_clock_deletes_no_key() {
    let mut cluster = cluster(Limits::default());
    set_for(&mut cluster, "long", 60_000);
    cluster.run_ms(1_000);
    let files = cluster.kill(WRONG);
    cluster.ahead_ms.insert(WRONG, MONTH_MS);
    cluster.isolate(WRONG);
    cluster.boot(WRONG, files);
    cluster.run_ms(500);
    cluster.cut.clear();
    cluster.run_ms(4_000);
    assert!(read(&mut cluster, WRONG, "long").is_some());
}

#[test]
fn a_single_node_forgets_that_its_clock_was_wrong() {
    for ahead_ms in [MONTH_MS, 50_000] {
        let mut cluster = Cluster::new(1, Limits::default());
        created(call(&mut cluster, WRONG, "l", Op::Catalog(CatalogOp::Create(accepting(Values::Register)))));
        cluster.ahead_ms.insert(WRONG, ahead_ms);
        cluster.run_ms(100);
        call(&mut cluster, WRONG, "l", put("old", "v")).expect("it is written");
        cluster.ahead_ms.clear();
        set_for(&mut cluster, "new", 2_000);
        expire(&mut cluster, "old", 2_000);
        cluster.run_ms(1_900);
        assert!(["old", "new"].iter().all(|key| read(&mut cluster, WRONG, key).is_some()));
        cluster.run_ms(200);
        assert!(["old", "new"].iter().all(|key| read(&mut cluster, WRONG, key).is_none()));
        let hlc = cluster.call(WRONG, put("k", "v")).expect("it is written").receipt.hlc;
        assert!(hlc.wall_ms() <= cluster.now.wall_ms + 50_000, "{hlc}");
    }
}

#[test]
fn a_slow_link_is_no_wrong_clock() {
    let mut cluster = cluster(Limits::default());
    cluster.delayed.insert(WRONG);
    cluster.run_ms(3_000);
    cluster.cut.extend([(NodeId(1), WRONG), (NodeId(2), WRONG)]);
    cluster.run_ms(3_000);
    cluster.delayed.clear();
    cluster.settle();
    let clock = cluster.machines[&WRONG].node.status(cluster.now).clock;
    assert!(clock.correction_ms == 0 && clock.peers.iter().all(|peer| !peer.disagrees), "{clock:?}");
}
