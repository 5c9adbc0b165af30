//! The largest commands that run, and the rollback of larger ones.

use redis::{KEYS_MAX, ProgramLimits};
use types::limits::{REDIS_VALUE_BYTES_MAX, VALUE_BYTES_MAX};

use crate::shard::{Shard, pipeline, repeated, transaction};

#[test]
fn a_command_can_name_the_most_keys() {
    let mut shard = Shard::new();
    assert_eq!(shard.send(repeated("mset", KEYS_MAX, |n| format!("{n:019} v"))), "+OK");
    assert!(shard.send(repeated("mget", KEYS_MAX, |n| format!("{n:019}"))).ends_with("v v"));
    assert!(shard.send(repeated("del", KEYS_MAX + 1, |n| n.to_string())).contains("the limit is 100000"));
    assert_eq!(shard.send(repeated("del", KEYS_MAX, |n| format!("{n:019}"))), ":100000");
}

#[test]
fn a_command_beyond_a_limit_has_no_effect() {
    let (mut shard, value) = (Shard::new(), "v".repeat(VALUE_BYTES_MAX));
    shard.limits.entry_bytes = 5 << 20;
    assert_eq!(shard.send(format!("set a {value}")), "+OK");
    for command in [
        format!("mset b 1 c {}", "v".repeat(REDIS_VALUE_BYTES_MAX + 1)),
        format!("mset b 1 {} 1", "k".repeat(5_000)),
        repeated("mset", 4, |n| format!("{n} {value}")),
        repeated("mget", 100, |_| "a".into()),
        repeated("blpop", 1_026, |n| n.to_string()),
        "rename a ".into(),
    ] {
        assert!(shard.send(&command).starts_with("-INVALID_ARGUMENT not carried out"));
        assert!(shard.changes.is_empty());
        assert!(shard.run(&transaction(format!("incr n; {command}"))).unwrap_err().retry_safe());
        assert!(shard.changes.is_empty());
        assert_eq!(shard.send(format!("set n 1; {command}; incr n")), "+OK");
        assert_eq!(shard.changes.len(), 1);
    }
}

#[test]
fn a_deletion_costs_its_keys_whatever_their_values() {
    let mut shard = Shard::new();
    for key in 0..50 {
        shard.send(format!("setrange {key} 1500000 v"));
    }
    let expiries = transaction(repeated("", 50, |key| format!("expire {key} 9;")) + "ping");
    assert!(shard.replies(&expiries).contains("bytes of values with a new expiry"));
    shard.limits.work_us = 1_000;
    assert_eq!(shard.send(repeated("del", 50, |key| key.to_string())), ":50");
}

#[test]
fn a_pipeline_is_split_into_entries() {
    let mut shard = Shard::new();
    shard.send("setrange a 1500000 v");
    let mut program = pipeline(
        repeated("", 24, |n| format!("copy a {n}; incr n;"))
            + &repeated("", 24, |n| format!("del {n};"))
            + "ping",
    );
    while !program.commands.is_empty() {
        let replies = shard.run(&program).unwrap().replies;
        assert!(!replies.is_empty());
        program.commands.drain(..replies.len());
    }
    assert_eq!(shard.send("get n; dbsize"), "24 :2");
}

#[test]
fn a_trial_leaves_longer_work_for_another_run() {
    let mut shard = Shard::new();
    shard.limits = ProgramLimits { is_trial: true, ..ProgramLimits::with_work_us(100) };
    let long = repeated("mset", 100, |n| format!("{n} v"));
    for program in [pipeline(&long), transaction(format!("incr n; {long}"))] {
        let outcome = shard.read(|context| redis::run(&program, context, None)).unwrap();
        assert!(outcome.needs_more_time && outcome.changes.is_empty());
    }
    assert_eq!(shard.send(format!("incr n; {long}; incr n")), ":1");
}
