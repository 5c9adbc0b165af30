//! Number of copies that a request needs: set by its options, or else by its keyspace's contract.
//!
//! With `on_partition = reject`, writes are on at least a majority of the disks when they are answered, and reads merge
//! a majority of the copies. Each read therefore finds each write that was answered before it (R + W > N: Gifford,
//! "Weighted voting for replicated data", SOSP 1979). This holds for any `ack` setting, including earlier settings and
//! those of nodes that have not seen a change of the contract yet. Requests can ask for less: `ack=none`, `copies=one`.
//! A request is not begun if too few replicas can be reached.

use keyspace::Query;
use leaderless::CopyCounts;
use types::{
    Contract, ErrorCode, GroupId, Problem,
    contract::{Ack, Copies, OnPartition, Read},
};

use crate::{
    api::{Op, Options, Request},
    engine::EngineContext,
};

/// Copies behind one request.
pub(super) struct CopyRequirement<'a> {
    contract: Contract,
    options: &'a Options,
    counts: CopyCounts,
}

impl CopyRequirement<'_> {
    pub fn new<'a>(
        context: &EngineContext<'_>,
        request: &'a Request,
        counts: CopyCounts,
    ) -> CopyRequirement<'a> {
        CopyRequirement {
            contract: context.directory.contract_of(request),
            options: &request.options,
            counts,
        }
    }

    /// Disks that must have a change before it is answered.
    pub fn written(&self) -> u32 {
        let least = if self.contract.on_partition == OnPartition::Reject { self.counts.quorum } else { 1 };
        match self.options.ack.unwrap_or(self.contract.ack) {
            Ack::None | Ack::Leader => least,
            Ack::Quorum => self.counts.quorum,
            Ack::All => self.counts.all,
        }
    }

    /// Copies that a read merges; `None` if neither the request nor the contract asks for more than one replica's copy.
    pub fn read(&self) -> Option<u32> {
        let by_contract = (self.contract.on_partition == OnPartition::Reject).then_some(Copies::Quorum);
        self.options.copies.or(by_contract).map(|copies| match copies {
            Copies::One => 1,
            Copies::Quorum => self.counts.quorum,
            Copies::All => self.counts.all,
        })
    }
}

/// Returns the error if the contract has `on_partition = reject` and this node reaches too few replicas for the
/// request. A replica that has only just fallen silent counts as reachable: a request that needs it ends at its
/// deadline, and the answer states the outcome. A replica that was never heard does not count.
pub(super) fn refuse_side(
    context: &EngineContext<'_>,
    group: GroupId,
    request: &Request,
    op: &Op,
) -> Option<Problem> {
    let holders = context.directory.holders(group);
    let copies = CopyRequirement::new(context, request, CopyCounts::of(holders));
    let contract = copies.contract;
    let read = request.options.read.unwrap_or(contract.read);
    let needed = match op {
        Op::Command(_) => copies.written(),
        Op::Query(Query::Range { .. } | Query::Count { .. }) if read == Read::Eventual => 1,
        Op::Query(Query::Range { .. } | Query::Count { .. }) => copies.counts.quorum,
        _ => copies.read().unwrap_or(1),
    };
    let is_heard = |node| context.peers.has_heard(node) && context.peers.seems_there(context.now, node);
    let is_there = |node| node == context.config.node || is_heard(node);
    let there = holders.all().filter(|node| is_there(*node)).count();
    let lacks_majority = needed > 1 && holders.is_joint() && !holders.is_quorum(is_there);
    (contract.on_partition == OnPartition::Reject && (there < needed as usize || lacks_majority)).then(|| {
        let of_each = if lacks_majority { ", with majorities of both the old and the new replicas" } else { "" };
        let message = format!(
            "this node reaches {there} of the {} replicas of keyspace {:?}, and the request needs {needed}{of_each}",
            copies.counts.all, request.keyspace
        );
        let next_step =
            "use a node on the other side, or start the missing nodes (quorate status shows them)";
        Problem::not_applied(ErrorCode::NoQuorum, message, next_step)
    })
}
