//! Programs of the Redis API: the state that they see, their answers when leaders are lost, and their share of time.

use keyspace::{Command, rewind::Rewind};
use node::{CatalogOp, Op, RedisAnswer, RedisOp, Request};
use redis::Program;
use types::{
    Applied, Contract, ErrorCode, Feature, GroupId, Guarantee, Limits,
    contract::{Ack, Read},
};

use super::keyspaces::call;
use crate::cluster::{
    Cluster, get,
    programs::{program, redis_answer, replies, run, script, three},
    put,
};

#[test]
fn a_program_sees_uncommitted_entries_and_its_answer_waits_for_them() {
    let (mut cluster, leader, [one, two]) = three(Limits::default());
    cluster.slow.extend([leader, one, two]);
    cluster.ask(leader, put("n", "5"), 5_000);
    let asked = [(one, "INCR n"), (leader, "INCR n"), (two, "SETNX n 0")];
    let tokens = asked.map(|(at, text)| (at, cluster.ask(at, run(text), 5_000)));
    cluster.run_ms(100);
    assert_eq!(tokens.map(|(at, token)| cluster.answer(at, token)), [None; 3]);
    cluster.slow.clear();
    cluster.settle();
    let answers = tokens.map(|(at, token)| replies(cluster.answer(at, token).expect("it is committed")));
    assert_eq!(answers, [":6", ":7", ":0"]);
}

#[test]
fn programs_behind_a_large_entry_wait_until_it_is_applied() {
    let (mut cluster, leader, [one, two]) = three(Limits::default());
    cluster.slow.extend([leader, one, two]);
    let mset = (0..5_000).fold("MSET".to_owned(), |text, key| format!("{text} {key} 5"));
    let tokens = [&mset[..], "INCR 7"].map(|text| cluster.ask(leader, run(text), 5_000));
    cluster.run_ms(100);
    assert_eq!(cluster.redis_status(leader).programs, 1);
    cluster.slow.clear();
    cluster.run_ms(100);
    let answers = tokens.map(|token| cluster.answer(leader, token).expect("it is committed").clone());
    assert_eq!(answers.each_ref().map(replies), ["+OK", ":6"]);
    assert_eq!(answers.map(|answer| answer.expect("it succeeded").receipt.revision), [Some(1), Some(2)]);
}

#[test]
fn a_program_behind_a_read_of_the_history_precedes_later_commands() {
    let (mut cluster, leader, [one, two]) = three(Limits::default());
    assert_eq!([cluster.redis(leader, "SET n 1"), cluster.redis(leader, "SET n 2")], ["+OK", "+OK"]);
    cluster.slow.extend([leader, one, two]);
    let rewind = Rewind {
        shard: 0,
        to: 1,
        from: 3,
        drops_leases: true,
        keys: vec!["n".into()],
        restores_deadlines: true,
    };
    let asked = [put("n", "3"), Op::Command(Command::Rewind(rewind)), run("INCR n"), put("n", "100")];
    let tokens = asked.map(|op| {
        let token = cluster.ask(leader, op, 5_000);
        cluster.run_ms(20);
        token
    });
    cluster.slow.clear();
    cluster.run_ms(100);
    assert_eq!(replies(cluster.answer(leader, tokens[2]).expect("it is committed")), ":2");
    assert!(cluster.answer(leader, tokens[3]).is_some_and(Result::is_ok));
}

#[test]
fn the_programs_of_a_deposed_leader_run_again_on_the_new_state() {
    let (mut cluster, old, [one, _]) = three(Limits::default());
    cluster.isolate(old);
    let asked = ["INCR n", "SETNX n 0", "INCR n", "INCR n", "INCR n", "INCR n"];
    let tokens = asked.map(|text| cluster.ask(old, run(text), 10_000));
    cluster.run_ms(1_500);
    assert_eq!(cluster.redis(one, "INCRBY n 100"), ":100");
    cluster.cut.clear();
    cluster.run_ms(300);
    let mut answers = tokens.map(|token| replies(cluster.answer(old, token).expect("it ran again")));
    answers.sort();
    assert_eq!(answers, [":0", ":101", ":102", ":103", ":104", ":105"]);
}

#[test]
fn a_pop_whose_leader_dies_is_answered_from_the_log_or_sent_again() {
    for is_replicated in [true, false] {
        let (mut cluster, leader, [asker, other]) = three(Limits::default());
        cluster.redis(asker, "RPUSH q a b");
        cluster.cut.insert((leader, asker));
        cluster.cut.extend((!is_replicated).then_some((leader, other)));
        let token = cluster.ask(asker, run("LPOP q"), 5_000);
        cluster.kill(leader);
        cluster.elect();
        let answer = cluster.answer(asker, token).expect("the new term has begun").clone();
        assert_eq!(replies(&answer), "$1 a");
        assert_eq!(answer.expect("it succeeded").receipt.attempts, if is_replicated { 1 } else { 2 });
        assert_eq!(cluster.redis(asker, "LLEN q"), ":1");
    }
}

#[test]
fn a_program_whose_entry_is_in_a_snapshot_is_not_sent_again() {
    let limits = Limits { log_bytes_per_checkpoint: 1, log_cache_bytes_max: 16 * 1024, ..Limits::default() };
    let (mut cluster, leader, [asker, _]) = three(limits);
    cluster.cut.insert((leader, asker));
    let token = cluster.ask(asker, run("INCR n"), 6_000);
    cluster.run_ms(1_000);
    for _ in 0..20 {
        cluster.call(leader, put("filler", &"x".repeat(4_000))).expect("a majority runs");
    }
    cluster.cut.clear();
    cluster.run_ms(1_000);
    cluster.kill(leader);
    cluster.run_ms(4_000);
    let problem = cluster.answer(asker, token).expect("it is late").clone().expect_err("its reply is lost");
    assert_eq!(problem.applied, Applied::Unknown);
    assert_eq!(cluster.redis(asker, "GET n"), "$1 1");
}

#[test]
fn the_log_does_not_acknowledge_a_program_for_all_replicas() {
    let (mut cluster, _, [asker, _]) = three(Limits::default());
    // Responses to forwarded requests name the meta group.
    cluster.mute = Some(GroupId::META);
    assert_eq!(cluster.redis(asker, "INCR n"), ":1");
    let mut request = Request::new("default", run("INCR n"));
    request.options.ack = Some(Ack::All);
    let token = cluster.ask_request(asker, request, 300);
    cluster.run_ms(300);
    let problem = cluster.answer(asker, token).expect("it is late").clone().expect_err("nobody counted");
    assert_eq!(problem.applied, Applied::Applied);
}

#[test]
fn a_reply_that_is_longer_than_a_message_arrives_in_parts() {
    let (mut cluster, _, [asker, _]) = three(Limits::default());
    cluster.call(asker, put("k", &"x".repeat(1 << 20))).expect("it fits");
    cluster.copies = 2;
    let reads = |count| {
        let program = Program { is_atomic: true, ..program(&format!("INCR n; MGET{}", " k".repeat(count))) };
        Op::Redis(RedisOp::Run { program, ticket: None })
    };
    assert_eq!(replies(&cluster.call(asker, reads(9))).len() >> 20, 9);
    assert_eq!(replies(&cluster.call(asker, reads(33))).len() >> 20, 33);

    let mut cluster = Cluster::knowing(Feature::LongResponses.since() - 1, 3, Limits::default());
    let asker = types::NodeId((cluster.elect().0 + 1) % 3);
    cluster.call(asker, put("k", &"x".repeat(1 << 20))).expect("it fits");
    assert_eq!(replies(&cluster.call(asker, reads(9))).len() >> 20, 9);
    let problem = cluster.call(asker, reads(25)).map(drop).expect_err("an earlier release would reject it");
    assert_eq!((problem.code, problem.applied), (ErrorCode::InvalidArgument, Applied::NotApplied));
    assert_eq!(cluster.redis(asker, "GET n"), "$1 1");
}

#[test]
fn a_follower_serves_reads_and_an_eventual_read_needs_no_leader() {
    let (mut cluster, leader, [follower, _]) = three(Limits::default());
    cluster.redis(leader, "SET k v PX 500; RPUSH q a");
    let answer = cluster.call(follower, run("LLEN q"));
    assert_eq!(replies(&answer), ":1");
    let receipt = answer.expect("it succeeded").receipt;
    assert_eq!((receipt.served_by, receipt.delivered), (follower, Guarantee::Linearizable));
    cluster.isolate(follower);
    cluster.run_ms(1_500);
    let mut request = Request::new("default", run("GET k"));
    request.options.read = Some(Read::Eventual);
    let token = cluster.ask_request(follower, request, 1_000);
    assert_eq!(replies(cluster.answer(follower, token).expect("the replica answers")), "$1 v");
}

#[test]
fn slow_scripts_leave_time_for_ticks_and_for_other_keyspaces() {
    for mut cluster in
        [Cluster::new(1, Limits::default()), Cluster::new(1, Limits::default()).with_lanes(false)]
    {
        let at = cluster.elect();
        call(&mut cluster, at, "other", Op::Catalog(CatalogOp::Create(Contract::default())))
            .expect("it is valid");
        for _ in 0..50 {
            cluster.ask(at, script(20, "PING"), 5_000);
        }
        let token = cluster.ask_keyspace(at, "other", run("INCR n"), 5_000);
        cluster.run_ms(80);
        assert!((1..=5).contains(&cluster.redis_status(at).scripts));
        cluster.run_ms(160);
        assert_eq!(replies(cluster.answer(at, token).expect("its keyspace had a turn")), ":1");
        cluster.run_ms(800);
        assert_eq!(cluster.redis_status(at).scripts, 50);
    }
}

#[test]
fn a_watch_does_not_miss_a_transient_key_of_an_earlier_leader() {
    let (mut cluster, leader, [follower, _]) = three(Limits::default());
    let watch = |cluster: &mut Cluster| {
        let receipt = cluster.call(follower, get("k")).expect("it is read").receipt;
        let indexes = receipt.session.iter().map(|(group, index)| (group.0, index)).collect();
        redis::AbsentKeys { keys: vec!["k".into()], revision: receipt.revision.expect("it has one"), indexes }
    };
    let fails = |cluster: &mut Cluster, absent| {
        let program = Program { is_atomic: true, absent: vec![absent], ..program("INCR n") };
        let answer = cluster.call(follower, Op::Redis(RedisOp::Run { program, ticket: None }));
        matches!(redis_answer(&answer), RedisAnswer::Ran(result) if result.watch_failed)
    };
    cluster.redis(leader, "INCR n");
    let before = watch(&mut cluster);
    assert_eq!(cluster.redis(leader, "SET k 1; DEL k"), "+OK :1");
    cluster.isolate(leader);
    cluster.run_ms(4_000);
    assert!(fails(&mut cluster, before));
    let after = watch(&mut cluster);
    assert!(!fails(&mut cluster, after));
}
