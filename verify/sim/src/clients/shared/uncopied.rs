//! A client of a Paxos or leaderless keyspace, of which the standby side has no copy. A recovery whose plan empties the
//! keyspace must leave none of the client's keys, on whichever side they were written.

use keyspace::{Command, Expect, Query, QueryAnswer};
use node::{CatalogOp, Op, ReplyBody, Request};
use scenario::swarm::Feature;
use types::Contract;

use super::Customer;
use crate::{swarm::plan::with_setting, world::failure::Violation};

/// The features whose contracts these clients use.
pub(super) const FEATURES: [Feature; 2] = [Feature::Paxos, Feature::Leaderless];

pub(super) async fn run(client: Customer, feature: Feature) {
    let request = |op| Request::new(format!("uncopied-{feature}"), op);
    let create = request(Op::Catalog(CatalogOp::Create(with_setting(Contract::default(), feature))));
    // Each key is written once. The list has the acknowledged keys, with the times of their responses.
    let (mut written, mut last_era) = (Vec::<(Vec<u8>, u64)>::new(), None);
    while client.begin_round().await {
        // A recovery may have lost the keyspace.
        if last_era.replace(client.era()) != Some(client.era()) {
            drop(client.insist(&create).await);
        }
        client.choose_node();
        let key = client.unique().to_string().into_bytes();
        let put = Command::Put { key: key.clone(), value: vec![1], expect: Expect::Anything, lease: None };
        if client.attempt(request(Op::Command(put))).await.is_ok() {
            written.push((key, client.now_us()));
        }
        let emptied_us = client.shop.emptied_us.borrow().get(&create.keyspace).copied().unwrap_or(0);
        let erased = &written[..written.partition_point(|(_, at_us)| *at_us < emptied_us)];
        if !erased.is_empty() {
            let (key, at_us) = &erased[client.below(erased.len() as u64) as usize];
            let read = client.attempt(request(Op::Query(Query::Get { key: key.clone() }))).await;
            if let Ok(ReplyBody::Answer(QueryAnswer::Get { row: Some(_), .. })) = read.map(|reply| reply.body)
            {
                let message = format!(
                    "{} was emptied at {emptied_us} us, and has the key {} from {at_us} us",
                    create.keyspace,
                    key.escape_ascii()
                );
                client.require(Err(Violation::safety("promotion_does_as_stated", message)));
            }
        }
        client.think().await;
    }
}
