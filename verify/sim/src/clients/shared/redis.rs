//! A Redis client that pushes to a list without retries, and writes the accounts that payments hold.

use check::Resp;
use node::{RedisAnswer, Reply, ReplyBody, Request};
use scenario::swarm::Feature;
use types::Applied;

use super::{Customer, request, users::ACCOUNTS};
use crate::{
    clients::redis::client::{op, program},
    world::plan::MS,
};

const LIST: &str = "redis/list";
const TTL_MS: u64 = 1_000;

pub(super) fn command(text: &str) -> Request {
    request(op(program(text)))
}

fn parse(client: &Customer, reply: &Reply) -> Option<Resp> {
    if let ReplyBody::Redis(RedisAnswer::Ran(result)) = &reply.body
        && let Some(Ok((parsed, _))) = result.replies.first().map(|bytes| Resp::parse(bytes))
        && !matches!(parsed, Resp::Error(_))
    {
        return Some(parsed);
    }
    client.unexpected("a Redis command", &reply.body)
}

pub(super) async fn run(client: Customer) -> Option<()> {
    let (mut pushes, mut _pages) = (Vec::new(), None);
    while client.begin_round().await {
        let (element, sent_us) = (format!("{:.<100}", client.unique()), client.now_us());
        client.choose_node();
        let applied = match client.attempt(command(&format!("RPUSH {LIST} {element}"))).await {
            Ok(reply) => {
                _pages = Some(client.enter(Feature::RedisList));
                parse(&client, &reply).map_or(Applied::Unknown, |_| Applied::Applied)
            }
            Err(problem) => problem.applied,
        };
        pushes.push((element, applied, sent_us..client.now_us()));
        // A program that ignored a hold would write an old balance back.
        drop(client.attempt(command(&format!("INCRBY {ACCOUNTS}{} 0", client.below(5)))).await);
        client.think().await;
    }
    let list = parse(&client, &client.obtain(&command(&format!("LRANGE {LIST} 0 -1"))).await?)?;
    let mut last = None;
    for (element, applied, times_us) in pushes {
        let places =
            Vec::from_iter((0..list.items().len()).filter(|at| list.items()[*at].text() == Some(&element)));
        let is_right = match (applied, &places[..]) {
            (Applied::Applied, []) => client.shop.may_have_lost(&times_us),
            (Applied::Applied, [at]) => last.replace(*at) < Some(*at),
            // The survivor may have been a deposed leader, whose log still had the push.
            (Applied::NotApplied, [_]) => client.shop.may_have_lost(&times_us),
            (_, places) => places.len() <= 1,
        };
        client.expect(is_right, || {
            format!("the push of {element:.8} in {times_us:?} us was {applied:?}, and is at {places:?}")
        });
    }
    Some(())
}

/// Sets keys that expire. Each stays for its time to live, and all are gone in the end.
pub(super) async fn expire(client: Customer) -> Option<()> {
    while client.begin_round().await {
        await_expiry(&client).await;
    }
    while !client.list("redis/brief").await?.is_empty() {
        client.pause(300 * MS).await;
    }
    Some(())
}

async fn await_expiry(client: &Customer) -> Option<()> {
    // Clocks may run slightly fast.
    let (key, promised_us) =
        (format!("redis/brief{}", client.unique()), client.now_us() + TTL_MS * MS * 98 / 100);
    parse(client, &client.obtain(&command(&format!("SET {key} 1 PX {TTL_MS}"))).await?)?;
    let _deadline = client.enter(Feature::Redis);
    while parse(client, &client.obtain(&command(&format!("GET {key}"))).await?)? != Resp::Nil {
        client.think().await;
    }
    client.expect(client.now_us() >= promised_us, || format!("{key} has expired before {promised_us} us"));
    Some(())
}
