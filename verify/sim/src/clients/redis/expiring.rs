//! Keys with a time to live. Each key is written once, and some keys are read on all nodes around their deadlines.

use std::ops::Range;

use check::Resp;

use super::client::{Client, op, program, put};
use crate::world::plan::MS;

/// Longest time to live whose end a client awaits.
const AWAITED_MS_MAX: u64 = 700;

pub(super) async fn run(client: Client, ttls_ms: Range<u64>) {
    while client.think().await {
        let key = format!("redis:brief{}", client.unique());
        let ttl_ms = ttls_ms.start + client.below(ttls_ms.end - ttls_ms.start);
        let (write, read) = match client.chance(700) {
            true => (format!("SET {key} text PX {ttl_ms}"), format!("GET {key}")),
            false => (format!("RPUSH {key} text; PEXPIRE {key} {ttl_ms}"), format!("LINDEX {key} 0")),
        };
        let due_us = client.now_us() + ttl_ms * MS;
        client.checks().expiry.on_write(client.now_us(), &key, ttl_ms);
        if client.run(program(&write)).await.is_err() {
            continue;
        }
        if ttl_ms > AWAITED_MS_MAX {
            client.think().await;
            continue;
        }
        client.pause(due_us.saturating_sub(client.now_us() + client.below(30 * MS))).await;
        if client.chance(300) {
            make_permanent(&client, &key).await;
            continue;
        }
        for _ in 0..4 {
            client.choose_node();
            if let Ok(replies) = client.run(program(&read)).await {
                client.require(client.checks().expiry.on_read(
                    client.now_us(),
                    &key,
                    replies[0] != Resp::Nil,
                ));
            }
            client.pause(client.below(20 * MS)).await;
        }
    }
}

/// Overwrites a key without an expiry, in a race with the leader's deletion. The new value must stay.
async fn make_permanent(client: &Client, key: &str) {
    client.checks().expiry.forget(key);
    let request = match client.chance(500) {
        true => put(key, &client.value()),
        false => op(program(&format!("SET {key} text"))),
    };
    if client.response(client.send(request)).await.is_ok() {
        client.checks().expiry.on_permanent(client.now_us(), key);
    }
}
