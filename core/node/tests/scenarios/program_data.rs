//! The data of Redis programs: expiry, dropped pages, full disks, quotas, new nodes, and stored scripts.

use bytes::Bytes;
use node::{CatalogOp, ContractChange, Op, ReplyBody, Request, ScriptOp, api::redis::SCRIPTS_FLUSHED_FACT};
use redis::Script;
use types::{Applied, ErrorCode, Limits, NodeId};

use super::catalog::changes;
use crate::cluster::{
    Cluster, get,
    programs::{run, three},
    put,
};

#[test]
fn keys_expire_on_time_across_a_failover() {
    let (mut cluster, leader, [at, _]) = three(Limits::default());
    let sets: Vec<String> = (0..2_500).map(|number| format!("SET k{number} v PX 4000")).collect();
    for some in sets.chunks(100) {
        cluster.redis(leader, &some.join(";"));
    }
    cluster.run_ms(1_500);
    cluster.kill(leader);
    cluster.run_ms(2_400);
    assert_eq!(cluster.redis_status(at).deadlines, 2_500);
    cluster.run_ms(300);
    assert_eq!(cluster.machines[&at].node.group_state(cluster.group()).keys, 0);
}

#[test]
fn a_read_of_a_due_key_deletes_it_through_the_log() {
    let (mut cluster, leader, [follower, _]) = three(Limits::default());
    for at in [leader, follower] {
        cluster.redis(at, "SET k v PX 5");
        assert_eq!(cluster.redis(at, "GET k"), "$1 v");
        cluster.now.mono_ms += 10;
        assert_eq!(cluster.redis(at, "GET k"), "$-1");
        let status = cluster.redis_status(leader);
        assert_eq!((status.deadlines, status.expired_keys), (0, 0));
    }
}

#[test]
fn a_full_disk_accepts_pops_and_deletions_and_frees_their_pages() {
    let (mut cluster, _, [at, _]) = three(Limits::default());
    cluster.redis(at, &format!("RPUSH q{}", " element".repeat(2_000)));
    (0..3).for_each(|node| cluster.disk_free(NodeId(node), 40 << 20));
    cluster.run_ms(100);
    let problem = cluster.call(at, run("RPUSH q more")).expect_err("there is no room");
    assert_eq!((problem.code, problem.applied), (ErrorCode::NoSpace, Applied::NotApplied));
    for _ in 0..600 {
        assert_eq!(cluster.redis(at, "LPOP q"), "$7 element");
    }
    assert_eq!(cluster.redis(at, "LLEN q; DEL q"), ":1400 :1");
    cluster.run_ms(200);
    assert_eq!(cluster.redis_status(at).page_bytes, 0);
}

#[test]
fn a_program_beyond_the_quota_has_no_effect() {
    let (mut cluster, leader, [follower, _]) = three(Limits::default());
    let to = ContractChange::But(changes(r#"{"quota_bytes": 1048576}"#));
    cluster.call(leader, Op::Catalog(CatalogOp::Alter { to, version: None })).expect("it is valid");
    for at in [leader, follower] {
        let push = run(&format!("RPUSH q {}", "x".repeat(1_100_000)));
        let problem = cluster.call(at, push).expect_err("the pages count");
        assert_eq!((problem.code, problem.applied), (ErrorCode::QuotaExceeded, Applied::NotApplied));
    }
    assert_eq!(cluster.redis(follower, "RPUSH q a"), ":1");
}

#[test]
fn a_degraded_node_writes_no_key_with_a_deadline_or_pages() {
    let (mut cluster, leader, [at, _]) = three(Limits::default());
    let to = ContractChange::But(changes(r#"{"on_partition": "degrade", "degrade_after_ms": 3000}"#));
    cluster.call(leader, Op::Catalog(CatalogOp::Alter { to, version: None })).expect("it is valid");
    cluster.redis(at, "SET lock a EX 100; RPUSH q a; SET plain a");
    cluster.isolate(at);
    cluster.run_ms(5_000);
    let errors = ["lock", "q", "plain"].map(|key| {
        let mut request = Request::new("default", put(key, "b"));
        request.options.may_degrade = true;
        let token = cluster.ask_request(at, request, 500);
        cluster.run_ms(500);
        cluster.answer(at, token).expect("it has ended").as_ref().err().map(|problem| problem.code)
    });
    assert_eq!(errors, [Some(ErrorCode::NoQuorum), Some(ErrorCode::NoQuorum), None]);
}

#[test]
fn a_new_node_gets_the_collections_and_refuses_readers_that_would_misread_them() {
    let (mut cluster, leader, _) = three(Limits::default());
    let new = NodeId(3);
    cluster.redis(leader, "RPUSH q a b");
    cluster.add_node(leader, new, false);
    cluster.run_until("the node has joined", Cluster::is_settled);
    assert_eq!(cluster.redis(new, "LPOP q"), "$1 a");
    assert_eq!(cluster.redis(new, "LRANGE q 0 -1"), "*1 $1 b");
    let mut request = Request::new("default", get("q"));
    request.options.refuses_records = true;
    let token = cluster.ask_request(new, request, 1_000);
    let problem = cluster.answer(new, token).expect("it is answered").clone().expect_err("q has pages");
    assert_eq!(problem.code, ErrorCode::UnsupportedVersion);
}

#[test]
fn the_newest_scripts_are_stored_until_a_flush() {
    let mut cluster = Cluster::new(1, Limits::default());
    let at = cluster.elect();
    let sha = |number: u8| Bytes::from(format!("{number:040}"));
    let text = Bytes::from(vec![b' '; 1 << 20]);
    let mut finds = |op| {
        cluster.call(at, Op::Script(op)).expect("it succeeds").body == ReplyBody::Script(Some(text.clone()))
    };
    for number in (0..17).chain([16]) {
        finds(ScriptOp::Store(Script { sha: sha(number), text: text.clone() }));
    }
    assert_eq!([0, 1, 16].map(|number| finds(ScriptOp::Read(sha(number)))), [false, true, true]);
    finds(ScriptOp::Flush);
    assert!(!finds(ScriptOp::Read(sha(16))));
    assert!(cluster.machines[&at].node.facts().expect("the store works").contains_key(SCRIPTS_FLUSHED_FACT));
}
