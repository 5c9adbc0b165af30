//! Reads of leases, which add the keys of the guests to those of the home.

use std::collections::BTreeMap;

use keyspace::{LeaseAnswer, LeaseQuery, LeaseRecord, Query, QueryAnswer, lease::guest_shards};
use types::{LeaseId, Problem, contract::Read};

use crate::{
    api::{Op, Options, Reply, ReplyBody, Request},
    tasks::Task,
};

/// Those of some leases that a shard has, each with the shards of its listed guests. The read is strong.
pub(super) async fn find(
    task: &mut Task,
    keyspace: &str,
    shard: u32,
    ids: Vec<LeaseId>,
) -> Result<BTreeMap<LeaseId, (LeaseRecord, u64)>, Problem> {
    let reply = task.call(query(keyspace, LeaseQuery::Find { shard, ids }, strong())).await?;
    Ok(leases_in(reply).collect())
}

/// Completes the home's response to a request.
pub(super) async fn add_guests(
    task: &mut Task,
    request: Request,
    mut reply: Reply,
) -> Result<Reply, Problem> {
    let ReplyBody::Answer(QueryAnswer::Lease(answer)) = &mut reply.body else { return Ok(reply) };
    match answer {
        LeaseAnswer::Lease { id, lease: Some(lease), keys, guests: guests @ 1.., .. } => {
            for shard in guest_shards(*guests) {
                task.send(query(&request.keyspace, LeaseQuery::ShowGuest { id: *id, shard }, strong()));
            }
            let mut lacks_guest = false;
            for _ in guest_shards(*guests) {
                let of_guest = task.receive().await.1?;
                reply.receipt.session.join(&of_guest.receipt.session);
                match of_guest.body {
                    ReplyBody::Answer(QueryAnswer::Lease(LeaseAnswer::Lease {
                        lease: Some(_),
                        keys: more,
                        ..
                    })) => keys.extend(more),
                    _ => lacks_guest = true,
                }
            }
            keys.sort_unstable();
            lease.keys = keys.len() as u64;
            // A lease that has ended meanwhile must not appear with a part of its keys.
            if lacks_guest {
                let again = task.call(request).await?;
                if matches!(
                    again.body,
                    ReplyBody::Answer(QueryAnswer::Lease(LeaseAnswer::Lease { lease: None, .. }))
                ) {
                    return Ok(again);
                }
            }
        }
        LeaseAnswer::List { leases, guests, .. } => {
            let all = guests.values().fold(0, |all, shards| all | shards);
            for shard in guest_shards(all) {
                let ids = guests.keys().copied().collect();
                task.send(query(&request.keyspace, LeaseQuery::Find { shard, ids }, request.options.clone()));
            }
            for _ in guest_shards(all) {
                for (id, (guest, _)) in leases_in(task.receive().await.1?) {
                    if let Ok(at) = leases.binary_search_by_key(&id, |(id, _)| *id) {
                        leases[at].1.keys += guest.keys;
                    }
                }
            }
        }
        _ => {}
    }
    Ok(reply)
}

fn leases_in(reply: Reply) -> impl Iterator<Item = (LeaseId, (LeaseRecord, u64))> {
    let (leases, guests) = match reply.body {
        ReplyBody::Answer(QueryAnswer::Lease(LeaseAnswer::List { leases, guests, .. })) => (leases, guests),
        _ => Default::default(),
    };
    leases.into_iter().map(move |(id, lease)| (id, (lease, guests.get(&id).copied().unwrap_or(0))))
}

fn strong() -> Options {
    Options { read: Some(Read::Strong), ..Options::default() }
}

fn query(keyspace: &str, query: LeaseQuery, options: Options) -> Request {
    Request { keyspace: keyspace.to_owned(), op: Op::Query(Query::Lease(query)), options }
}
