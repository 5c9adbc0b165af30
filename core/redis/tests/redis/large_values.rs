//! Strings and members that exceed the value of a row.

use bytes::Bytes;
use keyspace::program::{Change, totals};
use redis::{Program, Protocol, Reply};
use types::limits::{REDIS_MEMBER_BYTES_MAX, REDIS_VALUE_BYTES_MAX};

use crate::shard::{Shard, pipeline, repeated, script, transaction};

/// Bytes whose period divides the size of no part.
fn value(length: usize) -> Bytes {
    Bytes::from(b"0123456789abc".repeat(length / 13 + 1)).slice(..length)
}

fn write(shard: &mut Shard, start: &str, value: &Bytes) -> String {
    let mut program = pipeline(start);
    program.commands[0].push(value.clone());
    shard.replies(&program)
}

fn returns(shard: &mut Shard, command: &str, value: &Bytes) -> bool {
    shard.run(&pipeline(command)).unwrap().replies == [Reply::Bulk(value.clone()).encoded(Protocol::Two)]
}

fn page_bytes(shard: &mut Shard) -> u64 {
    shard.read(|context| totals(context.rows, context.group)).unwrap().page_bytes
}

#[test]
fn values_have_7_mib() {
    for (put, get) in
        [("set k", "get k"), ("append k", "getdel k"), ("rpush k a", "rpop k"), ("hset k f", "hget k f")]
    {
        let (mut shard, largest) = (Shard::showing_records(), value(REDIS_VALUE_BYTES_MAX));
        assert!(write(&mut shard, put, &value(REDIS_VALUE_BYTES_MAX + 1)).contains("7340032"), "{put}");
        assert_eq!(shard.send("exists k"), ":0");
        assert!(!write(&mut shard, put, &largest).starts_with('-'), "{put}");
        assert_eq!([shard.send("copy k c"), shard.send("rename c k")], [":1", "+OK"]);
        assert!(returns(&mut shard, get, &largest), "{put}");
    }
}

#[test]
fn members_have_half_a_value() {
    let (mut shard, largest) = (Shard::showing_records(), value(REDIS_MEMBER_BYTES_MAX));
    shard.send(repeated("zadd k", 500, |n| format!("{n} {n}")));
    assert!(write(&mut shard, "zadd k 1", &value(REDIS_MEMBER_BYTES_MAX + 1)).contains("3670016"));
    let members = [0, 2, 1].map(|shorter| largest.slice(..largest.len() - shorter));
    for member in &members {
        assert_eq!(write(&mut shard, "zadd k 1", member), ":1");
    }
    assert_eq!(members.each_ref().map(|member| write(&mut shard, "zrank k", member)), [":3", ":1", ":2"]);
    assert_eq!(write(&mut shard, "zincrby k 1000", &largest), "1001");
    assert_eq!(write(&mut shard, "zrank k", &largest), ":502");
    assert_eq!(members.each_ref().map(|member| write(&mut shard, "zrem k", member)), [":1"; 3]);
    assert!(page_bytes(&mut shard) < 50_000);
}

#[test]
fn a_small_change_writes_only_its_pages() {
    let mut shard = Shard::new();
    write(&mut shard, "set k", &value(2 << 20));
    for (command, pages) in [
        ("setbit k 8000000 1", 1),
        ("setrange k 15999 xy", 2),
        ("append k z", 1),
        ("bitfield k set u8 0 1 set u8 #2000000 1", 2),
        ("expire k 9", 0),
    ] {
        shard.send(command);
        assert_eq!(
            shard.changes.iter().filter(|change| matches!(change, Change::SplicePage { .. })).count(),
            pages
        );
        assert!(shard.entry_bytes < 200, "{command}: {}", shard.entry_bytes);
    }
    assert_eq!(shard.send("getrange k 15998 16001; strlen k; type k"), "8xyb :2097153 +string");
    assert!(shard.send(repeated("mget", 1_000, |_| "k".into())).contains("67108864 bytes"));
}

#[test]
fn the_parts_of_a_member_end_with_it() {
    for removal in ["ltrim k 2 2", "lset k 1 x", "lpop k 2"] {
        let (mut shard, large) = (Shard::new(), value(2 << 20));
        write(&mut shard, "rpush k a", &large);
        shard.send("rpush k z");
        assert!(shard.entry_bytes < 200);
        assert!(shard.replies(&script(format!("{removal}; stop"))).contains("stopped"));
        assert!(returns(&mut shard, "lindex k 1", &large));
        shard.run(&pipeline(removal)).unwrap();
        assert!(page_bytes(&mut shard) < 100, "{removal}");
    }
}

#[test]
fn a_deferred_program_has_no_effect() {
    let mut shard = Shard::new();
    shard.send("setrange k 1999999 x");
    let deferring = |program| Program { defers_large_values: true, ..program };
    for program in [pipeline("getdel k"), transaction("incr n; get k"), script("incr n; get k")] {
        let result = shard.run(&deferring(program)).unwrap();
        assert_eq!(
            (result.deferred_bytes, result.replies.len(), shard.changes.len()),
            (Some(2_000_000), 0, 0)
        );
    }
    assert_eq!(shard.replies(&deferring(pipeline("incr n; getrange k -1 -1; get k; incr n"))), ":1 x");
}
