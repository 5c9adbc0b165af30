//! Reads all keys at one revision, in key order and page by page. So memory is bounded by a page, and no page
//! occupies the node's thread for long.

use std::time::Duration;

use etcd::{error, revision};
use gateway::ReplicaView;
use keyspace::{Item, KeyRange, Query, QueryAnswer, Txn, history::NotReadable};
use node::backup::ShardView;
use storage::ReadRows;
use tokio::time::Instant;
use tonic::Status;
use types::{contract::Read, limits::RANGE_ITEMS_MAX};

use super::super::{
    api::{EtcdApi, mismatch, refused},
    call::Call,
};

/// Time in which this member has to catch up and write a checkpoint.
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
    /// A walk at the newest committed revision, and this member's checkpoint of that revision. Only Redis' deadlines
    /// and pages need the checkpoint, so a member without a replica can walk a keyspace that has neither.
    pub async fn newest(api: &EtcdApi, call: &Call) -> Result<(Walk, Option<Box<ShardView>>), Status> {
        let mut call = call.clone();
        call.options.read = Some(Read::Strong);
        let (_, receipt) = api.query(&call, Query::Txn(Txn::default())).await?;
        let (_, replica) = api.known(&call).await?;
        if replica.is_remote
            && Some(replica.revision) >= receipt.revision
            && replica.deadlines + replica.collections == 0
        {
            return Ok((Walk::of(api, &call, &replica, replica.revision), None));
        }
        call.options.read = Some(Read::Causal);
        call.options.session = receipt.session.clone();
        let (node, deadline) = (api.handle(&call)?, Instant::now() + CHECKPOINT_TIMEOUT);
        let view = node.checkpointed(api.keyspace(), 0, receipt.session, deadline).await;
        let view = view.map_err(|problem| call.status(&problem))?;
        let revision = view.rows.state(view.group).revision;
        Ok((Walk { api: api.clone(), call, revision, next: Some(Vec::new()) }, Some(view)))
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
        let query = Query::Range { range, limit: RANGE_ITEMS_MAX, keys_only: false };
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

fn not_readable(refusal: NotReadable) -> Status {
    match revision::not_ahead(refusal.asked, refusal.revision) {
        Err(future) => refused(future),
        Ok(()) => refused(error::COMPACTED),
    }
}
