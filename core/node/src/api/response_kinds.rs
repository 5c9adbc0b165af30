//! The contents of responses, for callers whose request has one kind of response.

use bytes::Bytes;
use keyspace::{
    Item, LeaseAnswer, LeaseRecord, LockHolder, Outcome, QueryAnswer,
    provisional::{Decision, Difference, Reservation, ReservationPage, Write},
};
use redis::ProgramResult;
use storage::Row;
use types::{LeaseId, NodeId, Problem};

use super::{
    ReplyBody,
    catalog::{CatalogAnswer, Fact, KeyspaceInfo, ReshardFacts, TopologyAnswer},
    cuts::CutReply,
    lost_writes::{LostAnswer, LostItem},
    placer::PlacerStatus,
    provisional::{LookupAnswer, ProvisionalStatus, UnreachableNode, WriteState},
    redis::RedisAnswer,
    reshard::ReshardJob,
    superseded::SupersededPage,
};

types::response_kinds!(ReplyBody {
    into_outcome -> Outcome: Self::Outcome(outcome) => outcome,
    into_answer -> QueryAnswer: Self::Answer(answer) => answer,
    into_row -> Option<Row>: Self::Answer(QueryAnswer::Get { row, .. }) => row,
    into_range -> (Vec<Item>, Option<Vec<u8>>):
        Self::Answer(QueryAnswer::Range { items, next, .. }) => (items, next),
    into_lease -> (Option<LeaseRecord>, Option<u64>, Vec<Vec<u8>>):
        Self::Answer(QueryAnswer::Lease(LeaseAnswer::Lease { lease, remaining_ms, keys, .. }))
            => (lease, remaining_ms, keys),
    into_leases -> (Vec<(LeaseId, LeaseRecord)>, bool):
        Self::Answer(QueryAnswer::Lease(LeaseAnswer::List { leases, more, .. })) => (leases, more),
    into_lock -> (u64, Option<LockHolder>, u64):
        Self::Answer(QueryAnswer::Lease(LeaseAnswer::Lock { revision, holder, waiters, .. }))
            => (revision, holder, waiters),
    into_stream_answer -> Result<stream::Answer, stream::Refusal>:
        Self::Answer(QueryAnswer::Stream { result, .. }) => result,
    into_stream_result -> Result<stream::ChangeResult, stream::Refusal>:
        Self::Outcome(Outcome::Stream { result, .. }) => result,
    into_records -> stream::LocatedBlocks: Self::Records(located) => located,
    into_catalog -> CatalogAnswer: Self::Catalog(answer) => answer,
    into_lookup -> LookupAnswer: Self::Lookup(answer) => *answer,
    into_lost_items -> (Vec<LostItem>, bool): Self::Lost(LostAnswer::Listed { items, more }) => (items, more),
    into_acknowledged -> u64: Self::Lost(LostAnswer::Acknowledged(count)) => count,
    into_superseded -> SupersededPage: Self::Superseded(page) => page,
    into_each -> Vec<Result<ReplyBody, Problem>>: Self::Each(answers) => answers,
    into_copies -> u32: Self::Copies(copies) => copies,
    into_redis -> RedisAnswer: Self::Redis(answer) => answer,
    into_script -> Option<Bytes>: Self::Script(text) => text,
    into_crossed -> bool: Self::Cut(CutReply::Crossed(is_crossed)) => is_crossed,
    into_forked -> (Vec<NodeId>, Vec<u64>):
        Self::Cut(CutReply::Forked { nodes, indexes }) => (nodes, indexes),
    into_forks -> u32: Self::Cut(CutReply::Forks(shards)) => shards,
});

types::response_kinds!(CatalogAnswer {
    into_created -> KeyspaceInfo: Self::Created { keyspace, .. } => keyspace,
    into_altered -> (KeyspaceInfo, Vec<String>): Self::Altered { keyspace, changes } => (keyspace, changes),
    into_deleted -> KeyspaceInfo: Self::Deleted(keyspace) => keyspace,
    into_shown -> KeyspaceInfo: Self::Shown(keyspace) => keyspace,
    into_listed -> Vec<KeyspaceInfo>: Self::Listed(keyspaces) => keyspaces,
    into_fact -> Fact: Self::Fact(fact) => fact,
    into_topology -> TopologyAnswer: Self::Topology(answer) => *answer,
    into_placer -> PlacerStatus: Self::Placer(answer) => answer.status,
    into_reshard -> ReshardFacts: Self::Reshard(facts) => *facts,
    into_started -> ReshardJob: Self::Started(job) => *job,
    into_reported -> bool: Self::Reported(is_stored) => is_stored,
    into_cancelled -> bool: Self::Cancelled(cancelled) => cancelled,
    into_frozen -> Vec<(u64, u64)>: Self::Frozen(shards) => shards,
});

types::response_kinds!(LookupAnswer {
    into_write -> WriteState: Self::Write(state) => state,
    into_pending -> (Vec<Write>, bool, Option<u64>):
        Self::Pending { writes, more, disk } => (writes, more, disk),
    into_decisions -> (Vec<Decision>, u64): Self::Decisions { decisions, last } => (decisions, last),
    into_differences -> (Vec<Difference>, bool, ProvisionalStatus, Vec<UnreachableNode>):
        Self::Differences { differences, more, status, absent } => (differences, more, status, absent),
    into_reservations -> (Vec<Reservation>, u64):
        Self::Reservations { reservations, available } => (reservations, available),
    into_reservation_page -> ReservationPage: Self::ReservationsOf(page) => page,
});

types::response_kinds!(RedisAnswer {
    into_program_result -> ProgramResult: Self::Ran(result) => result,
});
