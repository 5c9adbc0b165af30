//! Hashes, sets and sorted sets: both forms give the same replies, and the cost with pages follows the change.

use std::{cell::Cell, collections::BTreeSet};

use proptest::{prelude::*, sample::select};
use redis::{Context, is_head};
use storage::{GroupState, ReadRows, Row, RowMeta, StoreError};
use types::{GroupId, limits::VALUE_BYTES_MAX};

use crate::shard::{Shard, pipeline, repeated, transaction};

/// Commands in which `M` stands for a member, `N` for a small integer, and `S` for a score.
const TEMPLATES: &str = "hset h M N M M; hsetnx h M N; hdel h M M M; hmget h M M; hincrby h M N; hlen h; \
    sadd s M M; srem s M M; smove s t M; smismember s M M; sinter s t; sdiff t s; sdiff s t; sunionstore t s t; \
    sintercard 2 s t limit N; zadd z S M S M; zadd z gt ch S M; zincrby z S M; zrem z M M; zrank z M; zrevrank z M; \
    zrange z N N rev withscores; zcount z (S S; zrangebyscore z S (S limit N N; zrevrangebyscore z S S limit N N; \
    zpopmin z N; bzpopmax none z 0; zremrangebyrank z N N; zremrangebyscore z S S; zrangestore y z N N; \
    zunionstore y 1 s; zrevrangebylex y [M (M limit N N; zlexcount z (M [M; zremrangebylex y [M [M; \
    zinter 3 z t y weights N N S withscores; zdiff 2 z s; copy z y replace";

fn member(number: usize) -> String {
    format!("member:{number:020}")
}

fn command() -> impl Strategy<Value = String> {
    (select(Vec::from_iter(TEMPLATES.split("; "))), prop::collection::vec(0..400_usize, 64)).prop_map(
        |(template, numbers)| {
            let parts = template.chars().zip(numbers).map(|(letter, number)| match letter {
                'M' => member(number),
                'N' => (number as i64 / 5 - 10).to_string(),
                'S' => ["-inf", "-2.5", "-0", "0", "1", "3", "7", "inf"][number % 8].to_owned(),
                _ => letter.to_string(),
            });
            parts.collect()
        },
    )
}

/// A shard with the hash `h`, the set `s`, the sorted set `z`, and the small set `t`.
fn filled(members: usize, pages_all: bool) -> Shard {
    let mut shard = Shard::new();
    shard.pages_all = pages_all;
    shard.send(repeated("hset h", members, |n| format!("{} {n}", member(n))));
    shard.send(repeated("sadd s", members, member));
    shard.send(repeated("zadd z", members, |n| format!("{} {}", n % 10, member(n))));
    shard.send(repeated("sadd t", 2, member));
    assert!(["h", "s", "z"].iter().all(|key| is_head(&shard.row(key).unwrap().value) == pages_all));
    shard
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn pages_change_no_reply(commands in prop::collection::vec(command(), 1..100)) {
        let (mut whole, mut paged) = (filled(300, false), filled(300, true));
        let all = "hgetall h; smembers s; smembers t; zrange z 0 -1 withscores; zunion 2 z y withscores";
        for command in commands.iter().map(String::as_str).chain([all]) {
            prop_assert_eq!(whole.send(command), paged.send(command), "{}", command);
        }
    }

    #[test]
    fn commands_that_share_a_parsed_value_act_as_they_do_alone(commands in prop::collection::vec(command(), 1..400)) {
        let (mut alone, mut together) = (filled(300, false), filled(300, false));
        let replies = Vec::from_iter(commands.iter().map(|command| alone.send(command)));
        prop_assert_eq!(replies.join(" "), together.replies(&transaction(commands.join(";"))));
        for key in ["h", "s", "t", "y", "z"] {
            prop_assert_eq!(alone.row(key).map(|row| row.value), together.row(key).map(|row| row.value), "{}", key);
        }
    }
}

/// Rows that count how many values are read, and their bytes.
struct MeteredRows<'a>(&'a dyn ReadRows, Cell<(usize, usize)>);

impl ReadRows for MeteredRows<'_> {
    fn state(&self, group: GroupId) -> GroupState {
        self.0.state(group)
    }

    fn meta(&self, group: GroupId, key: &[u8]) -> Result<Option<RowMeta>, StoreError> {
        self.0.meta(group, key)
    }

    fn get(&self, group: GroupId, key: &[u8]) -> Result<Option<Row>, StoreError> {
        let (row, (rows, bytes)) = (self.0.get(group, key)?, self.1.get());
        self.1.set((rows + 1, bytes + row.as_ref().map_or(0, |row| row.value.len())));
        Ok(row)
    }

    fn scan(
        &self,
        _: GroupId,
        _: &[u8],
        _: Option<&[u8]>,
        _: &mut dyn FnMut(&[u8], Row) -> bool,
    ) -> Result<(), StoreError> {
        panic!("collections need only point reads");
    }
}

/// Rows read, bytes read, rows changed and bytes logged, as the average of 50 commands.
fn cost(shard: &mut Shard, template: &str) -> [usize; 4] {
    let costs = Vec::from_iter((0..50).map(|number| {
        let command = template.replace('M', &member(number));
        let (rows, bytes) = shard.read(|context| {
            let rows = &MeteredRows(context.rows, Cell::default());
            redis::run(&pipeline(&command), Context { rows, ..context }, None).unwrap();
            rows.1.get()
        });
        shard.entry_bytes = 0;
        assert!(!shard.send(&command).starts_with('-'), "{command}");
        [rows, bytes, shard.changes.len(), shard.entry_bytes]
    }));
    std::array::from_fn(|at| costs.iter().map(|cost| cost[at]).sum::<usize>().div_ceil(costs.len()))
}

#[test]
fn a_hundred_times_the_members_cost_one_more_level() {
    let (mut small, mut large) = (filled(400, true), filled(40_000, true));
    for (command, descents) in [
        ("hget h M", 1),
        ("hset h M value", 1),
        ("hdel h M", 1),
        ("hset h M again", 1),
        ("hrandfield h", 1),
        ("hscan h 123456789012345", 1),
        ("sinter s t", 2),
        ("sdiff t s", 2),
        ("sintercard 2 s s limit 1", 1),
        ("spop s", 1),
        ("zrank z M", 2),
        ("zcount z 2 7", 2),
        ("zrangebyscore z 1 inf limit 300 2", 2),
        ("zadd z 4.5 M", 3),
        ("zpopmin z", 2),
    ] {
        let costs = (cost(&mut small, command), cost(&mut large, command));
        let ([small_read, _, small_changed, _], [read, read_bytes, changed, logged_bytes]) = costs;
        assert!(
            read <= small_read + descents + 1 && changed <= small_changed + descents + 1,
            "{command}: {costs:?}"
        );
        assert!(read_bytes <= descents * 3 * 2_048 && logged_bytes <= descents * 512, "{command}: {costs:?}");
    }
}

#[test]
fn a_scan_returns_each_lasting_member_once() {
    for (scan, add) in [("hscan h", "hset h M 1"), ("sscan s", "sadd s M"), ("zscan z", "zadd z 1 M")] {
        let (mut shard, mut cursor, mut found) = (filled(500, true), 0_u64, Vec::new());
        loop {
            let reply = shard.send(format!("{scan} {cursor} match mem* count 7"));
            assert!(reply.matches("member").count() <= 7 && !reply.contains("new"));
            found.extend(reply.split(' ').filter(|word| word.starts_with("member")).map(str::to_owned));
            cursor = reply.split(' ').nth(1).unwrap().parse().unwrap();
            if cursor == 0 {
                break;
            }
            shard.send(add.replace('M', &format!("new{cursor:0200}")));
        }
        found.sort();
        assert_eq!(found, Vec::from_iter((0..500).map(member)));
    }
}

#[test]
fn cursors_are_the_stored_hashes() {
    let reply = filled(500, true).send("sscan s 0 count 1");
    let mut hashes = Vec::from_iter((0..500).map(|n| xxhash_rust::xxh3::xxh3_64(member(n).as_bytes()) >> 12));
    hashes.sort_unstable();
    assert!(reply.starts_with(&format!("*2 {} ", hashes[1])), "{reply}");
}

#[test]
fn random_pops_return_each_member_once() {
    for pages_all in [false, true] {
        let (mut shard, mut remaining) = (filled(500, pages_all), BTreeSet::from_iter((0..500).map(member)));
        for count in [1, 20, 300, 1_000] {
            let reply = shard.send(format!("spop s {count}"));
            assert!(reply.starts_with(&format!("*{} ", remaining.len().min(count))));
            assert!(reply.split(' ').skip(1).all(|name| remaining.remove(name)));
        }
        assert!(remaining.is_empty() && shard.row("s").is_none());
    }
}

#[test]
fn the_fullest_whole_values_can_get_pages() {
    // Names of three bytes give the most members.
    let name =
        |n: usize| String::from_iter([n, n / 64, n / 4_096].map(|digit| char::from(60 + (digit % 64) as u8)));
    for (add, score, member_bytes) in [("sadd k", "", 7), ("zadd k", "1 ", 15)] {
        let (mut shard, count) = (Shard::new(), (VALUE_BYTES_MAX - 9) / member_bytes);
        for first in (0..count).step_by(60_000) {
            shard.send(repeated(add, 60_000.min(count - first), |n| format!("{score}{}", name(first + n))));
        }
        assert!(!is_head(&shard.row("k").unwrap().value));
        assert_eq!(shard.send(format!("{add} {score}last")), ":1");
        assert!(is_head(&shard.row("k").unwrap().value));
    }
}

#[test]
fn removing_most_of_a_sorted_set_costs_only_the_rest() {
    let mut shard = filled(20_000, true);
    assert_eq!(shard.send("expire z 100; zremrangebyrank z 1 -2"), ":1 :19998");
    assert!(shard.entry_bytes < 400);
    let (first, last) = (member(0), member(19_999));
    assert_eq!(
        shard.send(format!("zrange z 0 -1; zscore z {last}; ttl z")),
        format!("*2 {first} {last} 9 :100")
    );
}

#[test]
fn long_names_in_repeated_inputs_count_as_work() {
    for pages_all in [false, true] {
        let mut shard = filled(100, pages_all);
        shard.send(format!("sadd s {}", "x".repeat(1_000_000)));
        for command in ["sinter", "sunion"] {
            assert!(
                shard.send(repeated(command, 300, |_| "s".into())).contains("the work exceeds"),
                "{command}"
            );
        }
    }
}
