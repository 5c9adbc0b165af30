//! Requests that are with the engine, and how far each has come.

use std::{collections::BTreeMap, sync::Arc};

use super::{RoutedRequest, programs::HeldAnswer};
use crate::{
    api::{Op, Request},
    request::ForwardId,
};

/// Stage of a request. This alone determines which effects the request may have had.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    /// A command waits to enter this leader's log, or a blocked client for its turn.
    Queued,
    /// Waits at this leader for a key that a transaction across shards holds.
    AtHold,
    /// The command is in this node's log at this index, and may be committed.
    Proposed(u64),
    /// Applied, at this index; waits until every replica has it.
    PendingAck(u64),
    /// Waits for the confirmation that this leader still leads, or for the state to catch up.
    Reading,
    /// Waits at a follower for the leader's answer to a ReadIndex request, or for the state to catch up with that.
    ReadIndex,
    /// Confirmed at this leader, and waits for a lock or an election.
    Blocked,
    /// A fetch waits for records, or for this replica to reach its session.
    Fetching,
}

/// A request that the engine works on.
#[derive(Debug)]
pub(super) struct ActiveRequest {
    pub request: Arc<Request>,
    pub deadline_ms: u64,
    pub stage: Stage,
    pub from_peer: Option<ForwardId>,
    /// Set once a program has run at the end of the log.
    pub held: Option<Box<HeldAnswer>>,
}

impl ActiveRequest {
    pub fn new(asked: &RoutedRequest, stage: Stage) -> ActiveRequest {
        let RoutedRequest { deadline_ms, from_peer, .. } = *asked;
        ActiveRequest { request: asked.request.clone(), deadline_ms, stage, from_peer, held: None }
    }

    pub fn is_query(&self) -> bool {
        self.request.op.is_query()
    }

    /// Whether the request is safe to retry even if an earlier attempt was carried out.
    pub fn is_repeatable(&self) -> bool {
        self.is_query() || matches!(self.request.op, Op::Once(..)) || self.request.op.is_repeatable_step()
    }
}

/// All requests that are with the engine: by the lane of their group, and by number.
#[derive(Debug, Default)]
pub(super) struct Requests(Vec<BTreeMap<u64, ActiveRequest>>);

impl Requests {
    pub fn insert(&mut self, lane: usize, id: u64, taken: ActiveRequest) {
        self.of_lane(lane).insert(id, taken);
    }

    pub fn get(&self, id: u64) -> Option<&ActiveRequest> {
        self.0.iter().find_map(|requests| requests.get(&id))
    }

    pub fn get_mut(&mut self, id: u64) -> Option<&mut ActiveRequest> {
        self.0.iter_mut().find_map(|requests| requests.get_mut(&id))
    }

    pub fn remove(&mut self, id: u64) -> Option<ActiveRequest> {
        self.0.iter_mut().find_map(|requests| requests.remove(&id))
    }

    pub fn place(&mut self, id: u64, stage: Stage) {
        if let Some(taken) = self.get_mut(id) {
            taken.stage = stage;
        }
    }

    /// Whether a write may have had its effect, and is not answered.
    pub fn has_open_writes(&self) -> bool {
        let mut all = self.0.iter().flat_map(BTreeMap::values);
        all.any(|taken| matches!(taken.stage, Stage::Proposed(_) | Stage::PendingAck(_)))
    }

    /// Exchanges the requests of one lane with those in `other`.
    pub fn swap_lane(&mut self, lane: usize, other: &mut Requests) {
        std::mem::swap(self.of_lane(lane), other.of_lane(lane));
    }

    fn of_lane(&mut self, lane: usize) -> &mut BTreeMap<u64, ActiveRequest> {
        if self.0.len() <= lane {
            self.0.resize_with(lane + 1, BTreeMap::new);
        }
        &mut self.0[lane]
    }
}
