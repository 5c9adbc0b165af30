//! Leases that nobody renews. Their keys stay for the time to live, and then vanish together.

use keyspace::Outcome;
use node::ReplyBody;
use scenario::swarm::Feature;

use super::{Customer, once};
use crate::world::plan::MS;

const PREFIX: &str = "expiring/";
const TTL_MS: u64 = 1_500;

pub(super) async fn run(client: Customer) -> Option<()> {
    while client.begin_round().await {
        abandon_lease(&client).await;
        client.think().await;
    }
    while !client.list(PREFIX).await?.is_empty() {
        client.pause(300 * MS).await;
    }
    Some(())
}

async fn abandon_lease(client: &Customer) -> Option<()> {
    // Clocks may run slightly fast.
    let promised_us = client.now_us() + TTL_MS * MS * 98 / 100;
    let (id, _) = client.grant(TTL_MS).await?;
    let (prefix, _granted) = (format!("{PREFIX}{id}/"), client.enter(Feature::ExpiringLeases));
    let mut is_alive = true;
    for number in 0..2 {
        let result =
            client.insist(&once(client.unique(), client.put(format!("{prefix}{number}"), Some(id)))).await;
        is_alive &= result.is_ok_and(|reply| matches!(reply.body, ReplyBody::Outcome(Outcome::Put { .. })));
    }
    while is_alive {
        client.think().await;
        let keys = client.list(&prefix).await?.len();
        client.expect(keys != 1, || format!("lease {id} has one of its two keys"));
        is_alive = keys > 0;
    }
    client.expect(client.now_us() >= promised_us, || format!("lease {id} has ended before {promised_us} us"));
    Some(())
}
