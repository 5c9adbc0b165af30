//! The commands that scripts call: their rollback, permissions and refusals.

use access::Range;
use redis::{Program, ScriptRights};
use types::Sharding;

use crate::shard::{Shard, pipeline, repeated, script, transaction};

#[test]
fn a_stopped_script_has_no_effect() {
    let mut shard = Shard::new();
    shard.send(repeated("rpush q", 2_000, |n| n.to_string()));
    let stopped =
        script("incr n; lpop q; lpop q; ltrim q 0 1; rename q r; rpush q x; publish c m; incr n; stop");
    let program = Program { commands: pipeline("incr n; lpop q; evalsha s 0").commands, ..stopped };
    assert!(shard.run(&Program { is_atomic: true, ..program.clone() }).is_err() && shard.changes.is_empty());
    let result = shard.run(&program).unwrap();
    assert!(result.replies[2] == "-ERR stopped\r\n" && result.published.is_empty());
    assert_eq!(shard.send("get n; exists r; llen q; lindex q 0; lindex q 999"), "1 :0 :1999 1 1000");

    assert!(shard.replies(&script("rpush q x; forever")).contains("the work exceeds the limit"));
    assert!(shard.changes.is_empty());
}

#[test]
fn an_error_keeps_the_earlier_writes() {
    let mut shard = Shard::new();
    let result = shard.run(&script("set a 1; publish c m; blpop q 0; exists ; lpop a; set a 2")).unwrap();
    assert!(result.replies[0].starts_with(b"-WRONGTYPE") && result.wait.is_none());
    assert_eq!(
        result.published,
        [redis::Publication { channel: "c".into(), message: "m".into(), is_sharded: false }]
    );
    assert_eq!(shard.send("get a"), "1");
}

#[test]
fn each_call_needs_its_permissions() {
    let range = |start: &str, end: &str| Range { start: start.into(), end: Some(end.into()) };
    let read = vec![range("a", "c"), range("x", "x\0")];
    let rights = Some(ScriptRights { read, write: vec![range("a", "b")], publish: vec![range("p", "q")] });
    let allowed = "set a1 v; get b; get x; copy b a; keys b*; scan 0 match a*; publish p1 m; time";
    let denied = "set b v; get c; get 0; get x1; rename b a; lmove a b left left; zunionstore a 1 c; keys x*; \
                  xread streams a c 0 0; xinfo stream c; scan 0 match a* match *; dbsize; publish a m; flushdb; randomkey";
    for (calls, is_denied) in [(allowed, false), (denied, true)] {
        for call in calls.split(';') {
            let reply = Shard::new().replies(&Program { rights: rights.clone(), ..script(call) });
            assert_eq!(
                [reply.starts_with('-'), reply.starts_with("-NOPERM")],
                [is_denied; 2],
                "{call}: {reply}"
            );
        }
    }
}

#[test]
fn invalid_calls_are_refused() {
    let mut shard = Shard::new();
    shard.shards = 2;
    let elsewhere =
        (0..99).map(|n| format!("k{n}")).find(|key| Sharding::xxh3(2).shard_of(key.as_bytes()) == 1).unwrap();
    for (program, error) in [
        (script(format!("set {elsewhere} v")), "is in shard 1"),
        (script(b"incr \xff\xff\xff\xff\xff\xff\xff\xffj"), "reserved"),
        (script("set  v"), "the key has 0 bytes"),
        (script("evalsha s 0"), "not allowed from script"),
        (script("info"), "not allowed from script"),
        (script("lcs a b"), "compare them"),
        (script("get"), "Wrong number of args"),
        (Program { commands: pipeline("evalsha_ro S 0").commands, ..script("del a") }, "read-only scripts"),
        (pipeline("evalsha s 0"), "NOSCRIPT"),
        (pipeline("evalsha s 2 a"), "greater than number of args"),
    ] {
        let reply = shard.replies(&program);
        assert!(reply.contains(error) && shard.changes.is_empty(), "{error}: {reply}");
    }
}

#[test]
fn changes_of_a_long_string_cost_their_own_size() {
    let mut shard = Shard::new();
    shard.send("setrange a 1200000 @");
    let edits = |bit| {
        repeated("", 500, |n| format!("setbit a {} 1; append a @; setrange a 1200000 @;", n * 8 + bit))
            + "bitcount a"
    };
    assert_eq!(shard.replies(&script(edits(0))), ":1001");
    assert!(shard.replies(&transaction(edits(1))).ends_with(":2001"));
    assert!(shard.send(edits(2)).ends_with(":3001"));
}

#[test]
fn changes_in_place_are_undone() {
    let mut shard = Shard::new();
    let commands = pipeline("append a x; append a y; evalsha s 0").commands;
    shard.run(&Program { commands, ..script("setrange a 0 1; setrange a 1 23; stop") }).unwrap();
    assert_eq!(shard.send("get a"), "xy");
    assert_eq!(shard.send("append a z; copy a b; setrange a 0 X; get b"), ":3 :1 :3 xyz");

    shard.limits.entry_bytes = 1_000;
    assert_eq!(shard.send(format!("append a !; setrange a 1 {}", "v".repeat(2_000))), ":4");
    assert_eq!(shard.send("get a"), "Xyz!");
}
