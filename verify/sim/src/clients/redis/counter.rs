//! Concurrent increments of one counter.

use check::Resp;

use super::client::{Client, op, program};

/// Sends increments through several nodes at once.
pub(super) async fn burst(client: &Client) {
    let open = [(); 2].map(|()| {
        client.choose_node();
        (client.checks().counter.begin(), client.send(op(program("INCR redis:counter"))))
    });
    for (floor, token) in open {
        let sum = client.result(token).await.and_then(|replies| match replies[..] {
            [Resp::Integer(sum)] => Ok(sum),
            _ => Err(client.unfit(&replies)),
        });
        client.require(client.checks().counter.end(floor, sum));
    }
}
