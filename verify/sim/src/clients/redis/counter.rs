//! Concurrent increments of one counter.

use check::Resp;

use super::client::{Client, op, program, script};

const INCREMENT: &str = "for _ = 1, ARGV[1] do end return redis.call('INCR', 'redis:counter')";

/// Sends increments through several nodes at once.
pub(super) async fn burst(client: &Client) {
    let open = [(); 2].map(|()| {
        client.choose_node();
        let increment = match client.rounds() {
            0 => program("INCR redis:counter"),
            rounds => script(INCREMENT, &format!("0 {rounds}")),
        };
        (client.checks().counter.begin(), client.send(op(increment)))
    });
    for (floor, token) in open {
        let sum = client.result(token).await.and_then(|replies| match replies[..] {
            [Resp::Integer(sum)] => Ok(sum),
            _ => Err(client.unfit(&replies)),
        });
        client.require(client.checks().counter.end(floor, sum));
    }
}
