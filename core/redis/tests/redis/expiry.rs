//! Deadlines on the shard's clock, and keys that have leases.

use keyspace::{Command, Expect, LeaseCommand, program::Change};
use types::LeaseId;

use crate::shard::Shard;

#[test]
fn only_the_shards_clock_ends_a_key() {
    let mut shard = Shard::new();
    shard.send("set a 1 px 100; rpush b x; pexpire b 100");
    (shard.clock_ms, shard.wall_ms) = (100, 9_000_000);
    assert_eq!(shard.send("get a; pttl a; pexpiretime a"), "1 :0 :9000000");
    assert_eq!(shard.changes, []);
    (shard.clock_ms, shard.wall_ms) = (101, 0);
    // The error reveals that the key has expired, so the deletion must be logged.
    assert_eq!(shard.send("rename a c"), "-ERR no such key");
    assert_eq!(shard.changes, [Change::Delete { key: "a".into() }]);
    assert_eq!(shard.send("rpush b y"), ":1");
    assert_eq!(shard.send("lrange b 0 -1; ttl b"), "*1 y :-1");
}

#[test]
fn a_deadline_follows_the_value() {
    let mut shard = Shard::new();
    shard.send("set a 1 pxat 1005000");
    (shard.clock_ms, shard.wall_ms) = (1_000, 1_001_020);
    shard.send("incr a; rename a b; copy b c; copy b d; set c 3 keepttl; set d 4");
    assert_eq!(shard.send("pttl b; pexpiretime c; ttl d; pexpireat b 1005000 lt"), ":4000 :1005000 :-1 :0");
    shard.send("persist b");
    assert!(matches!(shard.changes[..], [Change::Put { value: None, .. }]));
    assert_eq!(shard.send("ttl b; get b"), ":-1 2");
}

#[test]
fn a_key_keeps_its_lease_until_it_gets_a_deadline() {
    let (mut shard, lease) = (Shard::new(), Some(LeaseId(5)));
    shard.apply(&Command::Lease(LeaseCommand::Grant {
        id: lease,
        ttl_ms: 1_000,
        beside: Vec::new(),
        owner: None,
    }));
    shard.apply(&Command::Put { key: "a".into(), value: "1".into(), expect: Expect::Anything, lease });
    assert_eq!(shard.send("incr a; pttl a; copy a b; pttl b"), ":2 :700 :1 :700");
    assert_eq!([shard.row("a").unwrap().lease, shard.row("b").unwrap().lease], [lease, None]);
    shard.send("expire a 9");
    assert_eq!(shard.row("a").unwrap().lease, None);
}
