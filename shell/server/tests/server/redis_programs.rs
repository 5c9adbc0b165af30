//! Scripts and transactions of the Redis API: their clock, their time and size, and watches of missing keys.

use std::time::{SystemTime, UNIX_EPOCH};

use crate::redis::Door;

/// The lines of the replies to commands, which semicolons separate.
async fn replies(door: &Door, commands: &str) -> Vec<String> {
    let said = door.said(&[commands.replace("; ", "\r\n").as_bytes(), b"\r\nQUIT\r\n"]).await;
    said.strip_suffix("|+OK|").unwrap().split('|').map(str::to_owned).collect()
}

#[tokio::test]
async fn each_reading_of_the_time_is_later_and_follows_the_wall_clock() {
    let door = Door::open(None).await;
    let now_us = || SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_micros();
    let script = "EVAL \"return redis.call('TIME')\" 0; ";
    let before_us = now_us();
    let lines = replies(&door, &format!("TIME; {}MULTI; TIME; EXEC; ", script.repeat(8)).repeat(20)).await;
    let numbers: Vec<u128> = lines.iter().filter_map(|line| line.parse().ok()).collect();
    let times: Vec<u128> = numbers.chunks(2).map(|parts| parts[0] * 1_000_000 + parts[1]).collect();
    assert!(times.is_sorted_by(|one, next| one < next), "{times:?}");
    assert!(before_us <= times[0] && times[199] <= now_us());
    door.node.stop().await;
}

#[tokio::test]
async fn a_script_may_run_for_longer_than_an_election_timeout() {
    let door = Door::open(None).await;
    let script = "local function now() local t = redis.call('TIME') return t[1] + t[2] / 1e6 end \
                  local ends = now() + 1 redis.call('INCR', 'n') repeat until now() > ends return 7";
    assert_eq!(replies(&door, &format!("INCR n; EVAL \"{script}\" 0; INCR n")).await, [":1", ":7", ":3"]);
    door.node.stop().await;
}

#[tokio::test]
async fn a_transaction_or_script_may_fill_a_frame() {
    let (door, value) = (Door::open(None).await, "x".repeat(50_000));
    let sets: String = (0..160).map(|key| format!("SET {key} {value}; ")).collect();
    assert_eq!(replies(&door, &format!("MULTI; {sets}EXEC; DBSIZE")).await.last().unwrap(), ":160");
    let lines = replies(&door, "EVAL \"for n = 1, 170 do redis.call('COPY', 0, -n) end\" 0; DBSIZE").await;
    assert!(lines[0].contains("the limit is 8126464") && lines[1] == ":160", "{lines:?}");
    door.node.stop().await;
}

#[tokio::test]
async fn a_watched_key_that_was_created_and_deleted_fails_the_transaction() {
    let door = Door::open(None).await;
    for (between, expected) in [
        // `SELECT` ends a batch of commands.
        ("SET k 1; SELECT 0; DEL k", "*-1"),
        ("SET k 1; FLUSHDB", "*-1"),
        ("SET k 1; DEL k", "*-1"),
        ("RPUSH k 1; RENAME k other; WATCH k", "*-1"),
        ("EVAL \"redis.call('SADD', 'k', 1) redis.call('SPOP', 'k')\" 0", "*-1"),
        ("PING", "+PONG"),
        ("DEL k; SREM k 1; SINTERSTORE k none; SET other 1; SET brief 1; DEL brief", "+PONG"),
    ] {
        for queued in ["PING", "INCR n; PING"] {
            let lines = replies(&door, &format!("WATCH k; {between}; MULTI; {queued}; EXEC")).await;
            assert_eq!(lines.last().unwrap(), expected, "{between}; {queued}");
        }
    }
    door.node.stop().await;
}
