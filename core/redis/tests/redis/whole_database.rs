//! Flushes, random keys and lists of keys in scripts and transactions.

use std::collections::BTreeSet;

use redis::{Database, Fallback, Program};
use types::Sharding;

use crate::shard::{Shard, repeated, script, transaction};

#[test]
fn a_flush_needs_its_announcement_and_a_single_shard() {
    for program in [script, transaction] {
        let (mut shard, plain) = (Shard::new(), program("incr a; flushdb; incr b; keys *"));
        shard.send("rpush q x; set b 7");
        assert_eq!(Fallback::of(&shard.run(&plain).unwrap_err()), Some(Fallback::Flushes));
        let database = Some(Database { may_flush: true, ..Database::default() });
        assert!(
            shard.replies(&Program { database, ..program("del b; flushall") }).contains("several databases")
        );
        assert_eq!(shard.send("keys *"), "*2 b q");
        assert!(shard.replies(&Program { database, ..plain }).ends_with("*1 b"));
        assert_eq!(shard.send("get b; dbsize"), "1 :1");
        shard.shards = 2;
        assert!(shard.replies(&Program { database, ..program("flushdb") }).contains("several shards"));
    }
}

#[test]
fn a_random_key_can_be_any_live_key_and_reads_few() {
    let mut shard = Shard::new();
    assert_eq!(shard.replies(&transaction("randomkey; set k 1; randomkey")), "$-1 +OK k");
    shard.send(repeated("mset", 130, |n| format!("k{n} v")));
    shard.limits.work_us = 10_000_000;
    let drawn = shard.run(&transaction(repeated("", 4_000, |_| "randomkey;".into()) + "randomkey")).unwrap();
    assert_eq!(BTreeSet::from_iter(drawn.replies).len(), 131);
    let others = repeated("del k", 130, |n| format!("k{}", if n == 99 { 0 } else { n }));
    assert_eq!(shard.replies(&transaction(others + "; randomkey")), ":130 k99");

    shard.send(repeated("mset", 20_000, |n| format!("k99:{n} v")));
    shard.limits.work_us = 2_000;
    assert!(shard.send("randomkey").starts_with("k99"));
}

#[test]
fn a_script_lists_the_keys_of_its_own_tag() {
    let mut shard = Shard::new();
    shard.shards = 2;
    let [own, other] = [0, 1].map(|wanted| {
        (0..99)
            .map(|n| format!("{{{n}}}"))
            .find(|tag| Sharding::xxh3(2).shard_of(tag.as_bytes()) == wanted)
            .unwrap()
    });
    assert_eq!(shard.replies(&script(format!("set {own}a 1; keys {own}*"))), format!("*1 {own}a"));
    for pattern in [format!("{other}*"), format!("*{own}*")] {
        assert!(shard.replies(&script(format!("keys {pattern}"))).contains("one shard"));
    }
}
