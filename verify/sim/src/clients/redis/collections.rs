//! Collections with several pages, which are renamed or copied, read back, and then dropped in every possible way.

use check::Resp;
use types::Applied;

use super::client::{Client, delete, op, program, put, script};
use crate::world::failure::Violation;

/// A script's write gives pages to every type. The members are the numbers from 1, padded to 200 bytes.
const FILL: &str = "
    for number = 1, tonumber(ARGV[2]) do
        local member = string.rep('0', 198) .. string.format('%02d', number)
        if ARGV[1] == 'ZADD' then redis.call('ZADD', KEYS[1], number, member)
        elseif ARGV[1] == 'HSET' then redis.call('HSET', KEYS[1], member, number)
        else redis.call(ARGV[1], KEYS[1], member) end
    end";
/// For each type: the command that adds a member, and the command and arguments that read all members.
const TYPES: [(&str, &str, &str); 4] = [
    ("RPUSH", "LRANGE", "0 -1"),
    ("ZADD", "ZRANGE", "0 -1"),
    ("HSET", "HKEYS", ""),
    ("SADD", "SMEMBERS", ""),
];

pub(super) async fn run(client: Client) {
    while client.think().await {
        let key = format!("redis:paged{}", client.unique());
        let other = format!("{key}:other");
        if let Ok(false) = keeps_members(&client, &key, &other).await {
            let message = format!("{other} lacks the members that {key} had before it was dropped");
            client.require(Err(Violation::safety("pages_are_owned", message)));
        }
        client.think().await;
        discard(&client, &other).await;
    }
}

/// Returns whether a collection's members are at `other` after its first key is gone.
async fn keeps_members(client: &Client, key: &str, other: &str) -> Result<bool, Applied> {
    let ((add, read, range), count) = (client.pick(&TYPES), 11 + client.below(10));
    client.run(script(FILL, &format!("1 {key} {add} {count}"))).await?;
    client.think().await;
    client.run(program(&format!("{} {key} {other}", client.pick(&["RENAME", "COPY"])))).await?;
    discard(client, key).await;
    client.think().await;
    let found = client.run(program(&format!("{read} {other} {range}"))).await?;
    Ok(found[0] == Resp::Array((1..=count).map(|number| Resp::Text(format!("{number:0200}"))).collect()))
}

/// Tries to replace or remove a key. The rows of the replicas show whether its pages stay behind.
pub(super) async fn discard(client: &Client, key: &str) {
    let request = match client.below(6) {
        0..2 => put(key, &client.value()),
        2 => delete(key),
        3 => op(program(&format!("DEL {key}"))),
        4 => op(program(&format!("SET {key} text XX"))),
        _ => op(program(&format!("PEXPIRE {key} 30"))),
    };
    drop(client.response(client.send(request)).await);
}
