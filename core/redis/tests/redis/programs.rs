//! Programs, the size of their changes, and their waits.

use bytes::Bytes;
use keyspace::{Command, Expect, program::Change};
use proptest::prelude::*;
use redis::{COMMANDS, Context, KeySnapshot, Program, find, is_head};
use storage::StoreError;

use crate::{
    shard::{EmptyStore, Shard, pipeline, repeated, transaction},
    snapshots::asked,
};

proptest! {
    #[test]
    fn a_command_changes_only_its_keys_and_nothing_if_it_fails(all in prop::collection::vec(asked(), 1..60)) {
        let mut shard = Shard::new();
        shard.send("rpush a 1 2 a; xadd b 1 f v; xgroup create b a 0; zadd c 1 a; hset 0 a 1; sadd 1 a; set 2 1");
        for (command, rest) in all {
            let arguments = [vec![Bytes::from(COMMANDS[command].name)], rest].concat();
            let program = Program { commands: vec![arguments], ..Program::default() };
            let succeeds = shard.run(&program).is_ok_and(|result| !result.replies.concat().starts_with(b"-"));
            prop_assert!(shard.changes.is_empty() || (program.may_write() && succeeds), "{program:?}");
            for change in &shard.changes {
                if let Change::Put { key, .. } | Change::Delete { key } = change {
                    prop_assert!(program.keys().any(|named| named == key), "{program:?}");
                }
            }
        }
    }
}

#[test]
fn changes_of_a_long_list_are_small() {
    let mut shard = Shard::new();
    assert_eq!(shard.send(repeated("rpush a", 20_000, |n| format!("element-{n}"))), ":20000");
    for (command, reply) in [("lpop a", "element-0"), ("lset a 9000 x", "+OK"), ("rename a b", "+OK")] {
        assert_eq!(shard.send(command), reply);
        assert!(shard.entry_bytes < 300, "{command}: {} bytes", shard.entry_bytes);
    }
    assert!((150_000..300_000).contains(&shard.send("memory usage b")[1..].parse::<u64>().unwrap()));
    assert_eq!(shard.send("copy b c"), ":1");
    assert_eq!(shard.send("lpop b; del b"), "element-1 :1");
    assert_eq!(shard.changes, [Change::Delete { key: "b".into() }]);
    assert_eq!(shard.send("lindex c 0; lindex c 9000; type c"), "element-1 x +list");
    assert_eq!(shard.send("rpush d 1; lpop d"), ":1 1");
    assert_eq!(shard.changes, []);
}

#[test]
fn a_head_is_a_collection_only_with_its_record() {
    let mut shard = Shard::new();
    shard.send("rpush a 1");
    let value = shard.row("a").unwrap().value;
    assert_eq!(value, b"\xffqredis\x01pl\x01\0\0\0\0\0\0\0");
    shard.apply(&Command::Put { key: "b".into(), value, expect: Expect::Anything, lease: None });
    assert_eq!(shard.send("type a; type b"), "+list +string");

    let mut snapshot = KeySnapshot::new(0, 0);
    snapshot.read("a".into(), shard.row("a"), None);
    for arguments in pipeline("get a; rename a b; lpop a").commands {
        let run = find(&arguments[0]).unwrap().in_program().unwrap();
        assert!(snapshot.run(run, &arguments).unwrap_err().0.starts_with("UNAVAILABLE not carried out"));
    }
    assert!(snapshot.into_changes().is_empty());
}

#[test]
fn before_version_9_a_hash_stays_whole_unless_the_contract_has_pages() {
    let mut shard = Shard::new();
    shard.send(repeated("hset h", 500, |n| format!("f{n} v")));
    assert!(!is_head(&shard.row("h").unwrap().value));
    shard.pages_all = true;
    assert_eq!(shard.send("hset h f0 w; hset small f v; hlen h"), ":0 :1 :500");
    assert!(is_head(&shard.row("h").unwrap().value) && !is_head(&shard.row("small").unwrap().value));
}

#[test]
fn a_long_transaction_leaves_a_collection_whole() {
    let mut shard = Shard::new();
    for command in ["hset", "zadd"] {
        let member = |n| format!("{n} {n:050}");
        shard.send(repeated(&format!("del a; {command} a"), 5_000, member));
        let load = repeated("", 5_000, |n| format!("{command} b {};", member(n)));
        shard.run(&transaction(load + "rename b c")).unwrap();
        assert_eq!(shard.changes.len(), 1);
        assert!(shard.row("a").unwrap().value == shard.row("c").unwrap().value);
    }
    shard.pages_all = true;
    let reads = repeated("", 5_000, |n| format!("zrank c {n:050};"));
    assert!(shard.replies(&transaction(reads + "expire c 9")).ends_with(":4998 :4999 :1"));
    assert!(matches!(shard.changes[..], [Change::Put { value: None, .. }]));
    shard.run(&transaction("zpopmin c;".repeat(200) + "ping")).unwrap();
    assert!(is_head(&shard.row("c").unwrap().value));
    assert_eq!(shard.send("zcount c 0 299; ttl c"), ":100 :9");
}

#[test]
fn a_pipeline_rewrites_a_whole_collection_once() {
    let mut shard = Shard::new();
    shard.send(repeated("hset h", 10_000, |n| format!("f{n} {n:064}")));
    let commands = repeated("", 250, |n| format!("hset h f{n} {:064};", n + 1)) + "hlen h";
    assert_eq!(shard.send(commands), ":0 ".repeat(250) + ":10000");
    assert!(shard.entry_bytes < shard.row("h").unwrap().value.len() + 100);
    assert_eq!(shard.send("hget h f249; hget h f250"), format!("{0:064} {0:064}", 250));
}

#[test]
fn a_watch_sees_a_change_of_a_member() {
    let mut shard = Shard::new();
    shard.send("rpush a 1");
    let watched = vec![("a".into(), shard.row("a").unwrap().mod_revision), ("missing".into(), 0)];
    let program = Program { watched, ..transaction("incr n") };
    assert_eq!(shard.replies(&program), ":1");
    shard.send("lset a 0 2");
    assert!(shard.run(&program).unwrap().watch_failed && shard.changes.is_empty());
}

#[test]
fn listings_include_the_changes_of_their_transaction() {
    let mut shard = Shard::new();
    shard.send("mset a1 1 a2 2 b 3; rpush l x");
    let program = transaction("del a1; rpush a3 x; keys a*; dbsize; scan 0 type list; time");
    assert_eq!(shard.replies(&program), ":1 :1 *2 a2 a3 :4 *2 0 *2 a3 l *2 1000 0");
    assert_eq!(shard.send(b"keys \xff*; keys \xff\xff\xff\xff\xff\xff\xff\xffd*"), "*0 *0");
    shard.shards = 2;
    assert!(shard.send("dbsize").contains("one shard"));
}

#[test]
fn a_lone_blocking_command_waits_until_a_key_can_serve_it() {
    for (command, keys, push) in [
        ("blpop a b 1.5", &["a", "b"][..], "rpush a 1 2"),
        ("blmove a b left left 1.5", &["a"], "rpush a 1 2"),
        ("bzmpop 1.5 2 a b min", &["a", "b"], "zadd a 1 x 2 y"),
        ("xreadgroup group block c count 1 block 1500 streams s >", &["s"], "xadd s * f v; xadd s * f v"),
    ] {
        let mut shard = Shard::new();
        shard.send("xgroup create s block 0 mkstream");
        assert_eq!(shard.run(&transaction(command)).unwrap().wait, None);
        let wait = shard.run(&pipeline(command)).unwrap().wait.unwrap();
        assert_eq!(wait.keys(), keys);
        assert!(wait.timeout_ms == Some(1_500) && wait.rivals().is_some());
        assert_eq!(pipeline(command).as_wait().as_ref(), Some(&wait));
        let servable = |context: Context<'_>| wait.servable(context, &wait.keys()[0]);
        shard.send("set a string");
        assert_eq!(shard.read(servable), Ok(0));
        shard.send(format!("del a; {push}"));
        assert_eq!(shard.read(servable), Ok(if command.contains("mpop") { 1 } else { 2 }), "{command}");
    }
    for command in ["blpop a -1", "xread block 0 streams s $", "xreadgroup group g c block 0 streams s 0"] {
        assert_eq!(pipeline(command).as_wait(), None, "{command}");
    }
}

#[test]
fn a_failed_read_is_never_a_missing_key() {
    let error = StoreError::Corrupt { file: "state".into(), reason: "checksum".into() };
    let rows = &EmptyStore(Err(error.clone()));
    for command in ["exists a", "mget a", "del a", "setnx a 1", "ttl a", "ping; keys *"] {
        let run = |context: Context<'_>| redis::run(&pipeline(command), Context { rows, ..context }, None);
        assert_eq!(Shard::new().read(run).unwrap_err(), error, "{command}");
    }
}
