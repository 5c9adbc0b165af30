//! The reservations that are lost with a node's disk.

use std::time::Duration;

use gateway::{NodeHandle, unexpected};
use node::{
    Op, ReplyBody, Request,
    degrade::{Lookup, LookupAnswer},
};
use quorate_api::{binary::Text, nodes::LostReservation};
use types::{NodeId, Problem, contract::OnPartition};

/// Most reservations that a response lists.
const LISTED_MAX: usize = 1_000;

/// The first reservations of `holder` in these keyspaces, and the number of all, as this node's replicas have them.
pub(super) async fn reservations(
    node: &NodeHandle,
    holder: NodeId,
    keyspaces: &[String],
    time_limit: Duration,
) -> Result<(Vec<LostReservation>, u64), Problem> {
    let (node, mut listed, mut count) = (node.unpaced(), Vec::new(), 0);
    for keyspace in keyspaces {
        let contract =
            node.contract(keyspace).filter(|contract| contract.on_partition == OnPartition::Degrade);
        for shard in 0..contract.map_or(0, |contract| contract.shards) {
            let mut next = Some(Vec::new());
            while let Some(from) = next {
                let lookup = Op::Provisional(Lookup::ReservationsOf { shard, node: holder, from });
                let reply = node.request(Request::new(keyspace.as_str(), lookup), time_limit).await?;
                let ReplyBody::Lookup(answer) = reply.body else { return Err(unexpected()) };
                let LookupAnswer::ReservationsOf(page) = *answer else { return Err(unexpected()) };
                count += page.reservations.len() as u64;
                for (key, reservation) in page.reservations.into_iter().take(LISTED_MAX - listed.len()) {
                    listed.push(LostReservation {
                        keyspace: keyspace.clone(),
                        key: Text(key),
                        remaining: reservation.remaining,
                    });
                }
                next = page.next;
            }
        }
    }
    Ok((listed, count))
}
