//! Reads all keys at one revision, in key order and page by page. So memory is bounded by a page, and no page
//! occupies the node's thread for long.

use std::time::Duration;

use etcd::{error, revision};
use gateway::{KeyRecords, ReplicaView};
use keyspace::{Item, KeyRange, Query, QueryAnswer, Txn, history::NotReadable};
use tokio::time::Instant;
use tonic::Status;
use types::{NodeId, contract::Read, limits::RANGE_ITEMS_MAX};

use super::super::{
    api::{EtcdApi, mismatch, refused},
    call::Call,
};

/// Time in which a replica has to catch up and write a checkpoint.
const CHECKPOINT_TIMEOUT: Duration = Duration::from_secs(60);

/// Iteration over all keys at one revision.
#[derive(Debug)]
pub(super) struct Walk {
    api: EtcdApi,
    call: Call,
    revision: u64,
    next: Option<Vec<u8>>,
}

impl Walk {
    /// A walk at the newest committed revision, with Redis' deadlines and pages at that revision.
    pub async fn newest(api: &EtcdApi, call: &Call) -> Result<(Walk, KeyRecords), Status> {
        let mut call = call.clone();
        call.options.read = Some(Read::Strong);
        let (_, receipt) = api.query(&call, Query::Txn(Txn::default())).await?;
        let (_, replica) = api.known(&call).await?;
        if replica.is_remote
            && Some(replica.revision) >= receipt.revision
            && replica.deadlines + replica.collections == 0
        {
            return Ok((
                Walk::of(api, &call, &replica, replica.revision),
                KeyRecords::plain(replica.revision),
            ));
        }
        let (node, deadline) = (api.handle(&call)?, Instant::now() + CHECKPOINT_TIMEOUT);
        let records = if replica.is_remote {
            let borrowed = node.borrow_key_records(api.keyspace(), receipt.session, deadline).await;
            let borrowed = borrowed.map_err(|problem| call.status(&problem))?;
            borrowed.ok_or_else(|| no_checkpoint_at(&node.leadership().replicas(api.keyspace(), 0)))?
        } else {
            let own = node.own_key_records(api.keyspace(), receipt.session.clone(), deadline).await;
            (call.options.read, call.options.session) = (Some(Read::Causal), receipt.session);
            own.map_err(|problem| call.status(&problem))?
        };
        Ok((Walk { api: api.clone(), call, revision: records.revision, next: Some(Vec::new()) }, records))
    }

    /// A walk over a replica at the given revision. Among other nodes, only the leader surely has that revision.
    pub fn of(api: &EtcdApi, call: &Call, replica: &ReplicaView, revision: u64) -> Walk {
        let mut call = call.clone();
        call.options.read = Some(if replica.is_remote { Read::Strong } else { Read::Eventual });
        Walk { api: api.clone(), call, revision, next: Some(Vec::new()) }
    }

    /// The revision of the walk.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// The next page, which may be empty; `None` after the last.
    pub async fn page(&mut self) -> Result<Option<Vec<Item>>, Status> {
        let Some(start) = self.next.take() else { return Ok(None) };
        let range = KeyRange { start, end: None };
        let query = Query::Range { range, limit: RANGE_ITEMS_MAX, keys_only: false, descending: false };
        let query = Query::At { revision: self.revision, query: Box::new(query) };
        match self.api.query(&self.call, query).await?.0 {
            QueryAnswer::Range { items, next, .. } => {
                self.next = next;
                Ok(Some(items))
            }
            QueryAnswer::NotReadable(refusal) => Err(not_readable(refusal)),
            _ => Err(mismatch()),
        }
    }

    /// The oldest revision that this member can still read.
    pub async fn floor(&self) -> Result<u64, Status> {
        let range = KeyRange::default();
        // No group ever reaches the highest revision, so the rejected read at it returns the oldest readable one.
        let query = Query::Count { range, limit: 1 };
        let query = Query::At { revision: u64::MAX, query: Box::new(query) };
        match self.api.query(&self.call, query).await?.0 {
            QueryAnswer::NotReadable(refusal) => Ok(refusal.floor),
            _ => Err(mismatch()),
        }
    }
}

/// The code is not `UNAVAILABLE`, which etcdctl would retry without showing the message.
fn no_checkpoint_at(holders: &[NodeId]) -> Status {
    let holders = Vec::from_iter(holders.iter().map(NodeId::to_string)).join(", ");
    Status::failed_precondition(format!(
        "quorate: no other node provided a checkpoint in time. \
         Take the snapshot at a node with a replica: {holders}"
    ))
}

fn not_readable(refusal: NotReadable) -> Status {
    match revision::not_ahead(refusal.asked, refusal.revision) {
        Err(future) => refused(future),
        Ok(()) => refused(error::COMPACTED),
    }
}
