//! Lists and streams: replies, times, waits, and the size of their entries. `differential.py` compares all their
//! commands with Redis.

use crate::shard::{Shard, pipeline, repeated, transaction};

/// A shard whose stream `s` has the entries from 1-0 on, and the group `g` at its start.
fn with_stream(entries: usize) -> Shard {
    let mut shard = Shard::new();
    shard.send("xgroup create s g 0 mkstream");
    shard.run(&transaction(vec!["xadd s 1-* f v"; entries].join(";"))).unwrap();
    shard
}

#[test]
fn lists_are_edited_from_both_ends() {
    let mut shard = Shard::new();
    assert_eq!(shard.send("lpush l x a x; rpush l x b x; lpos l x rank -2 count 2"), ":3 :6 *2 :3 :2");
    assert_eq!(shard.send("lrem l -3 x; linsert l after a c; lset l -1 d"), ":3 :4 +OK");
    assert_eq!(shard.send("lrange l 0 -1; ltrim l 1 -1; rpop l 9; exists l"), "*4 x a c d +OK *3 d c a :0");
}

#[test]
fn a_move_loses_neither_its_element_nor_the_expiry() {
    let mut shard = Shard::new();
    shard.send("rpush l a; expire l 9; set text x");
    assert!(shard.send("rpoplpush l text").starts_with("-WRONGTYPE"));
    assert_eq!(shard.send("rpoplpush l l; ttl l; llen l"), "a :9 :1");
}

#[test]
fn ids_rise_when_the_clock_goes_back() {
    let mut shard = Shard::new();
    assert_eq!(shard.send("xadd s maxlen 0 * f v"), "1000000-0");
    shard.wall_ms = 5;
    assert_eq!(shard.send("xadd s * f v; xlen s"), "1000000-1 :1");
}

#[test]
fn only_idle_entries_are_claimed() {
    let mut shard = with_stream(3);
    shard.send("xreadgroup group g ann count 2 streams s >; xdel s 1-0");
    shard.wall_ms += 50;
    shard.send("xreadgroup group g ann streams s >");
    assert_eq!(shard.send("xclaim s g bob 51 1-1"), "*0");
    assert_eq!(shard.send("xautoclaim s g bob 50 -"), "*3 0-0 *1 *2 1-1 *2 f v *1 1-0");
    shard.wall_ms += 7;
    assert_eq!(shard.send("xpending s g - + 9"), "*2 *4 1-1 bob :7 :2 *4 1-2 ann :7 :1");
    assert_eq!(shard.send("xack s g 1-1 1-1; xpending s g"), ":1 *4 :1 1-2 1-2 *1 *2 ann 1");
}

#[test]
fn a_failed_read_delivers_nothing() {
    let mut shard = with_stream(1);
    assert!(shard.send("xreadgroup group g ann streams s missing > >").starts_with("-NOGROUP"));
    assert!(shard.send(format!("xreadgroup group g {} streams s >", "n".repeat(1_025))).contains("1024"));
    assert_eq!(shard.send("xreadgroup group g ann streams s >"), "*1 *2 s *1 *2 1-0 *2 f v");
}

#[test]
fn waiters_are_served_by_new_entries_and_by_the_end_of_their_group() {
    let mut shard = with_stream(1);
    shard.send("xgroup setid s g $");
    let waits = ["xread block 0 streams s $", "xreadgroup group g ann count 2 block 0 streams s >"]
        .map(|command| shard.run(&pipeline(command)).unwrap().wait.unwrap());
    for (commands, expected) in [
        ("xadd s 2 f v; xdel s 2", [0, 0]),
        ("xadd s 3 f v; xadd s 4 f v; xadd s 5 f v", [u64::MAX, 2]),
        ("set s text", [0, u64::MAX]),
    ] {
        shard.send(commands);
        let servable =
            shard.read(|context| waits.each_ref().map(|wait| wait.servable(context, &"s".into()).unwrap()));
        assert_eq!(servable, expected, "{commands}");
    }
}

#[test]
fn an_approximate_trim_ends_between_batches() {
    let mut shard = with_stream(300);
    assert_eq!(shard.send("xtrim s maxlen 270; xtrim s maxlen ~ 201; xtrim s maxlen ~ 150"), ":30 :0 :70");
}

#[test]
fn the_fields_of_a_reply_count_as_work() {
    let mut shard = Shard::new();
    shard.send(format!("xadd s 1{}", " f v".repeat(4_000)));
    let read = pipeline("xread streams s s 0 0");
    assert!(shard.read(|context| redis::run(&read, context, None)).unwrap().work >= 2_000);
}

#[test]
fn a_destroyed_group_leaves_no_pages() {
    let mut shard = with_stream(500);
    let totals = |shard: &mut Shard| {
        shard.read(|context| keyspace::program::totals(context.rows, context.group).unwrap())
    };
    let before = totals(&mut shard);
    shard.send("xgroup create s h 0; xreadgroup group h ann streams s >; xautoclaim s h bob 0 -");
    assert_eq!(shard.send("xgroup delconsumer s h bob; xgroup destroy s h"), ":100 :1");
    assert_eq!(totals(&mut shard), before);
}

#[test]
fn a_small_change_of_a_long_queue_has_a_small_entry() {
    let mut shard = with_stream(900);
    shard.send("xreadgroup group g ann count 800 streams s >");
    shard.send(repeated("rpush l", 20_000, |number| number.to_string()));
    for command in [
        "rpoplpush l l",
        "linsert l before 9000 x",
        "xadd s maxlen 900 * f v",
        "xreadgroup group g ann count 1 streams s >",
        "xack s g 1-400",
    ] {
        shard.send(command);
        assert!(!shard.changes.is_empty() && shard.entry_bytes < 3_000, "{command}: {}", shard.entry_bytes);
    }
}
