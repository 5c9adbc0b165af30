//! Programs and entries that jobs handle: what waits for them, what continues, and what makes their results void.

use keyspace::{Command, KeyRange, Keys, QueryAnswer, Txn, TxnOp};
use node::{CatalogOp, Op, ReplyBody};
use types::{Applied, Contract, Limits, NodeId};

use super::{
    keyspaces::call,
    leases::{alive_ms, grant, keep_alive},
};
use crate::cluster::{
    Cluster, get,
    programs::{replies, run, script, three},
    put,
};

const LARGE: &str = "MSET a 1 b 1 c 1";

fn limits() -> Limits {
    Limits { loop_changes_max: 2, ..Limits::default() }
}

fn keys(cluster: &Cluster, at: NodeId) -> u64 {
    cluster.machines[&at].node.group_state(cluster.group()).keys
}

fn end_jobs(cluster: &mut Cluster) {
    cluster.busy.clear();
    cluster.run_ms(100);
}

#[test]
fn only_the_writes_of_its_shard_wait_for_a_long_program() {
    let (mut cluster, leader, [one, two]) = three(Limits::default());
    call(&mut cluster, leader, "other", Op::Catalog(CatalogOp::Create(Contract::default()))).unwrap();
    let [renewed, abandoned] = [(); 2].map(|()| grant(&mut cluster, leader, 1_000));
    cluster.busy.insert(leader);
    cluster.slow.extend([leader, one, two]);
    cluster.ask(leader, put("n", "5"), 5_000);
    let tokens =
        [script(4_000, "INCR n"), put("n", "70"), run("INCR n")].map(|op| cluster.ask(one, op, 60_000));
    cluster.slow.clear();
    for _ in 0..30 {
        cluster.run_ms(400);
        assert_eq!(alive_ms(&cluster.call(two, keep_alive(renewed))), Some(1_000));
    }
    assert_eq!(cluster.redis(two, "GET n"), "$1 5");
    assert_eq!(replies(&call(&mut cluster, leader, "other", run("INCR n"))), ":1");
    assert_eq!(tokens.map(|token| cluster.answer(one, token)), [None; 3]);
    end_jobs(&mut cluster);
    assert_eq!([0, 2].map(|at| replies(cluster.answer(one, tokens[at]).unwrap())), [":6", ":71"]);
    assert_eq!(
        [renewed, abandoned].map(|id| alive_ms(&cluster.call(two, keep_alive(id)))),
        [Some(1_000), None]
    );
    assert_eq!((cluster.leader(), cluster.redis_status(leader).long_programs), (Some(leader), 1));
}

#[test]
fn a_renewal_of_a_deadline_that_waited_for_a_long_program_keeps_its_key() {
    let (mut cluster, leader, [one, two]) = three(Limits::default());
    cluster.redis(leader, "SET k 1 PX 2000");
    let ReplyBody::Answer(QueryAnswer::Get { row, .. }) = cluster.call(leader, get("k")).unwrap().body else {
        panic!("a get returns a row")
    };
    cluster.busy.insert(leader);
    cluster.ask(leader, script(100, "INCR n"), 60_000);
    cluster.run_ms(500);
    let [renewal, increment] =
        [keep_alive(row.unwrap().lease.unwrap()), run("INCR k")].map(|op| cluster.ask(leader, op, 60_000));
    // An entry of the clock is in flight when the program ends, so the renewal cannot be proposed at once.
    cluster.slow.extend([leader, one, two]);
    cluster.run_ms(2_000);
    end_jobs(&mut cluster);
    cluster.slow.clear();
    cluster.run_ms(100);
    assert!(alive_ms(cluster.answer(leader, renewal).unwrap()).is_some());
    assert_eq!(replies(cluster.answer(leader, increment).unwrap()), ":2");
}

#[test]
fn a_result_from_an_earlier_term_is_dropped() {
    let (mut cluster, first, [second, _]) = three(Limits::default());
    let transfer = |cluster: &mut Cluster, from, to| {
        cluster.machines.get_mut(&from).unwrap().node.transfer_leadership("default", to).unwrap();
        cluster.run_ms(500);
        assert_eq!(cluster.leader(), Some(to));
    };
    cluster.busy.insert(first);
    let earlier = cluster.ask(first, script(100, "INCR n"), 60_000);
    transfer(&mut cluster, first, second);
    transfer(&mut cluster, second, first);
    let later = cluster.ask(first, script(100, "INCR n"), 60_000);
    assert_eq!(cluster.machines[&first].long_jobs.len(), 1, "a group has one job at a time");
    end_jobs(&mut cluster);
    assert_eq!([earlier, later].map(|token| replies(cluster.answer(first, token).unwrap())), [":1", ":2"]);
    assert_eq!(cluster.redis(first, "GET n"), "$1 2");
}

#[test]
fn a_program_beyond_its_deadline_has_no_effect_and_holds_no_write() {
    let (mut cluster, leader, _) = three(Limits::default());
    cluster.busy.insert(leader);
    assert_eq!(cluster.call(leader, script(100, "SET n 9")).unwrap_err().applied, Applied::NotApplied);
    assert_eq!(cluster.redis(leader, "INCR n"), ":1");
    end_jobs(&mut cluster);
    assert_eq!(cluster.redis(leader, "GET n"), "$1 1");
}

#[test]
fn a_large_entry_appears_at_once_and_ends_no_renewed_lease() {
    let (mut cluster, leader, [one, two]) = three(limits());
    let clear = Txn { then: vec![TxnOp::delete(Keys::Range(KeyRange::default()))], ..Txn::default() };
    for (op, before, after) in [(run(LARGE), 0, 3), (Op::Command(Command::Txn(clear)), 3, 0)] {
        let lease = grant(&mut cluster, leader, 1_000);
        cluster.busy.extend([leader, one, two]);
        let tokens = [op, keep_alive(lease)].map(|op| cluster.ask(leader, op, 60_000));
        cluster.run_ms(3_000);
        assert_eq!([leader, one, two].map(|at| keys(&cluster, at)), [before; 3]);
        end_jobs(&mut cluster);
        assert_eq!([leader, one, two].map(|at| keys(&cluster, at)), [after; 3]);
        assert!(tokens.iter().all(|token| cluster.answer(leader, *token).unwrap().is_ok()));
        cluster.run_ms(400);
        assert_eq!(alive_ms(&cluster.call(leader, keep_alive(lease))), Some(1_000));
        assert_eq!(cluster.leader(), Some(leader));
    }
}

#[test]
fn a_job_deletes_even_a_short_range_of_a_large_shard() {
    let mut cluster = Cluster::new(1, limits());
    let at = cluster.elect();
    let range = KeyRange { start: b"a".to_vec(), end: Some(b"b".to_vec()) };
    let clear = Txn { then: vec![TxnOp::delete(Keys::Range(range))], ..Txn::default() };
    for (others, waiting) in [(10, 0), (200, 1)] {
        for key in (0..others).map(|number| number.to_string()).chain(["a".to_owned()]) {
            cluster.call(at, put(&key, "")).unwrap();
        }
        cluster.busy.insert(at);
        cluster.ask(at, Op::Command(Command::Txn(clear.clone())), 60_000);
        cluster.run_ms(100);
        assert_eq!(keys(&cluster, at), others + waiting);
        end_jobs(&mut cluster);
        assert_eq!(keys(&cluster, at), others);
    }
}

#[test]
fn a_checkpoint_during_a_large_entry_loses_nothing() {
    let mut cluster = Cluster::new(1, Limits { log_bytes_per_checkpoint: 20_000, ..limits() });
    let at = cluster.elect();
    call(&mut cluster, at, "other", Op::Catalog(CatalogOp::Create(Contract::default()))).unwrap();
    let checkpoint =
        |cluster: &mut Cluster| call(cluster, at, "other", put("k", &"x".repeat(20_000))).unwrap();
    for key in ["a", "d", "d"] {
        cluster.call(at, put(key, &"x".repeat(900))).unwrap();
    }
    cluster.busy.insert(at);
    cluster.ask(at, run(LARGE), 60_000);
    checkpoint(&mut cluster);
    end_jobs(&mut cluster);
    checkpoint(&mut cluster);
    cluster.redis(at, "DEL b c d");
    cluster.run_ms(1_000);
    let files = cluster.kill(at);
    // A start applies the committed entries without a job.
    cluster.busy.insert(at);
    cluster.boot(at, files);
    assert_eq!((keys(&cluster, at), &*cluster.redis(at, "GET a")), (1, "$1 1"));
}
