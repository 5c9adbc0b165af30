//! `transactions_are_atomic` for programs: a string, a hash's field and a list's last element always change together.

use super::client::{Client, op, program, script};
use crate::world::failure::Violation;

/// With `stop`, the script loops between its writes, and tries to catch the error that stops it.
const WRITE: &str = "
    redis.call('SET', 'redis:string', ARGV[1])
    redis.call('RPUSH', 'redis:list', ARGV[1])
    if ARGV[2] == 'stop' then
        pcall(function() while true do end end)
        return
    end
    return redis.call('HSET', 'redis:hash', 'field', ARGV[1])";

/// Writes the three keys with a `MULTI` or a script, and reads them on any node.
pub(super) async fn write_and_read(client: &Client) {
    let value = client.value();
    let write = match client.below(5) {
        0 => script(WRITE, &format!("0 {value} stop")),
        1..3 => script(WRITE, &format!("0 {value}")),
        _ => program(&format!(
            "SET redis:string {value}; HSET redis:hash field {value}; RPUSH redis:list {value}; LTRIM redis:list -3 -1"
        )),
    };
    // The keys must agree whatever the outcome is.
    drop(client.response(client.send(op(write))).await);
    client.choose_node();
    let read = program("GET redis:string; HGET redis:hash field; LINDEX redis:list -1");
    if let Ok(values) = client.run(read).await
        && values.iter().any(|value| *value != values[0])
    {
        let message = format!("programs write three keys together, and a read finds {values:?}");
        client.require(Err(Violation::safety("transactions_are_atomic", message)));
    }
}
