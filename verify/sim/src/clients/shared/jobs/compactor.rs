//! The compactor of the group's queues, which removes finished jobs while workers and faults continue.

use std::collections::BTreeMap;

use stream::{Answer, Query, compact::Reclaimer, consume::Streams};

use super::STREAMS;
use crate::clients::shared::{Customer, consumer::Connection};

pub(super) async fn run(client: Customer) {
    let mut reclaimers = BTreeMap::<(u64, u32), Reclaimer>::new();
    while client.begin_round().await {
        let (connection, stream) = (Connection::new(&client), client.pick(&STREAMS).into());
        if let Ok(Answer::Stream { stream, .. }) = connection.query(Query::Stream { stream }).await {
            let partition = client.below(stream.contract.partitions.into()) as u32;
            let reclaimer = reclaimers.entry((stream.id, partition)).or_default();
            // The checks of the jobs judge whatever a failed pass has done.
            drop(reclaimer.reclaim(&connection, (&stream, partition), client.chance(500)).await);
        }
        client.think().await;
    }
}
