//! The group of a request, and the terms on which an engine gets the request.

use keyspace::{Command, Placement, Query};
use types::{GroupId, Problem, Sharding, contract::Replication};

use super::{programs, waiting::PendingRequest};
use crate::{
    api::{NodeConfig, Op, Request, cuts::StepKind},
    degrade,
    directory::{Directory, META_NAME},
    engines::Engines,
    leaderless::cannot,
    problems,
    raft::RoutedRequest,
    request::{Origin, Submission, TaskKind, value_kinds, versions::refuse_sharded},
    spread,
};

impl PendingRequest {
    /// The request's group; `None` while its keyspace is in the configuration and not yet created. Refuses a request
    /// that the group cannot carry out in any state.
    pub fn destination(
        &self,
        config: &NodeConfig,
        directory: &Directory,
    ) -> Result<Option<GroupId>, Problem> {
        let (request, name) = (&self.request, &self.request.keyspace);
        let own = name == META_NAME && !matches!(self.origin, Origin::Client { .. });
        let group = match if own { Some(Ok(GroupId::META)) } else { group_of(directory, request, self.group) }
        {
            Some(group) => group?,
            None if name != META_NAME && config.keyspaces.contains(name) => return Ok(None),
            None => return Err(problems::keyspace_not_found(name)),
        };
        refuse_by_contract(directory, request).map_or(Ok(Some(group)), Err)
    }

    /// Whether the fallback of a Raft shard sees the request before the Raft engine does.
    pub fn is_for_fallback(&self, engines: &Engines, group: GroupId) -> bool {
        let is_clients = match self.origin {
            Origin::Task { id, .. } => id.kind == TaskKind::Range,
            origin => matches!(origin, Origin::Client { .. }),
        };
        let is_clients = is_clients || matches!(self.request.op, Op::Provisional(_));
        is_clients && is_for_fallback(engines, &self.request, group)
    }

    /// Whether a replica that does not lead may answer, if the request is a read whose level allows that.
    pub fn may_read_anywhere(&self) -> bool {
        match self.origin {
            Origin::Peer(peer) => peer.is_for_replica,
            Origin::KeyspaceList { .. } | Origin::Probe { .. } | Origin::ReadIndex { .. } => false,
            _ => true,
        }
    }

    /// The request as the Raft engine takes it.
    pub fn for_raft(&self) -> RoutedRequest {
        // The client of a backup may reach only this node, so its own replica should keep the fork.
        let is_fork = matches!(self.request.options.cut_step(), Some(StepKind::Fork { .. }));
        RoutedRequest {
            request: self.request.clone(),
            deadline_ms: self.deadline_ms,
            from_peer: if let Origin::Peer(peer) = self.origin { Some(peer) } else { None },
            may_read_here: self.may_read_anywhere(),
            is_first: self.attempts == 1 && (matches!(self.origin, Origin::Client { .. }) || is_fork),
        }
    }
}

/// The refusal of a request that its keyspace cannot carry out in any state.
pub(crate) fn refuse_by_contract(directory: &Directory, request: &Request) -> Option<Problem> {
    let contract = directory.contract_of(request);
    value_kinds::refuse_other_kind(directory, request)
        .or_else(|| value_kinds::refuse_copies(&contract, request))
        .or_else(|| degrade::refuse_by_contract(&contract, request))
        .or_else(|| refuse_sharded(&contract, &request.op))
        .or_else(|| programs::refuse_by_contract(&contract, request))
}

/// Whether the fallback of a Raft shard sees a client's request before the Raft engine does.
pub(crate) fn is_for_fallback(engines: &Engines, request: &Request, group: GroupId) -> bool {
    request.options.may_degrade && engines.has_fallback(group) || request.op.is_for_fallback()
}

/// Directs a command that spans shards to its home, and clears `may_cross` in every other request.
#[inline]
pub(crate) fn send_home(
    _config: &NodeConfig,
    directory: &Directory,
    submission: &mut Submission,
) -> Result<(), Problem> {
    let Submission { request, group, .. } = submission;

    let is_candidate = may_cross(request);
    request.options.may_cross = false;
    if !is_candidate {
        return Ok(());
    }
    let home = home_of(directory, request, *group)?;
    types::planted!(let home = home.map(|home| planted_home(_config, directory, request, home)));
    request.options.may_cross = home.is_some();
    *group = group.or(home);
    Ok(())
}

/// The refusal of a request with an idempotency key that no shard can run. It may be a [retry](super::recall).
pub(crate) fn indivisible(directory: &Directory, request: &Request) -> Option<Problem> {
    let may_be_retry = matches!(request.op, Op::Once(..)) && may_cross(request);
    may_be_retry.then(|| home_of(directory, request, None))?.err()
}

/// [`types::Planted::HomeVaries`]: each node prefers another of a transaction's shards.
#[cfg(feature = "planted")]
fn planted_home(config: &NodeConfig, directory: &Directory, request: &Request, home: GroupId) -> GroupId {
    let Op::Once(_, command @ Command::Txn(_)) = &request.op else { return home };
    if !config.has_bug(types::Planted::HomeVaries) {
        return home;
    }
    let sharding = directory.contract_of(request).sharding();
    let Ok(Some(plan)) = keyspace::commit::Plan::of(command, None, sharding, 0) else { return home };
    let shards = Vec::from_iter(plan.parts.into_keys());
    GroupId::of_keyspace(home.create_revision()).shard(shards[config.node.0 as usize % shards.len()])
}

/// Whether a request is a command that could span shards. The test is cheap, and rules out plain writes.
#[inline]
fn may_cross(request: &Request) -> bool {
    let (Op::Command(command) | Op::Once(_, command)) = &request.op else { return false };
    let is_of_one_key =
        matches!(command, Command::Put { .. } | Command::Delete { .. } | Command::Operate { .. });
    request.options.may_cross && (!is_of_one_key || request.options.fence.is_some())
}

/// The home of a command that spans the shards of a Raft keyspace. `addressed` is the group that its sender has chosen.
fn home_of(
    directory: &Directory,
    request: &Request,
    addressed: Option<GroupId>,
) -> Result<Option<GroupId>, Problem> {
    let keyspace = directory
        .get(&request.keyspace)
        .filter(|own| own.contract.shards > 1 && own.contract.replication == Replication::Raft);
    let (Op::Command(command) | Op::Once(_, command), Some(keyspace)) = (&request.op, keyspace) else {
        return Ok(None);
    };
    let addressed = addressed.and_then(|group| group.shard_number()).or(request.options.shard).unwrap_or(0);
    let addressed = keyspace::checked_shard(Some(addressed), keyspace.contract.shards)?;
    let home = keyspace::commit::home(
        command,
        request.options.fence.as_ref(),
        keyspace.contract.sharding(),
        addressed,
    )?;
    Ok(home.map(|shard| keyspace.group.shard(shard)))
}

/// The group that a request concerns, unless that is `known` already. `None` when this node knows no such keyspace.
pub(crate) fn group_of(
    directory: &Directory,
    request: &Request,
    known: Option<GroupId>,
) -> Option<Result<GroupId, Problem>> {
    let keyspace = directory.get(&request.keyspace)?;
    if let Some(group) = known {
        return Some(Ok(group));
    }
    let sharding @ Sharding { shards, .. } = keyspace.contract.sharding();
    let shard = match &request.op {
        Op::Query(Query::Range { .. } | Query::Count { .. }) | Op::Copies(_)
            if request.options.shard.is_some() =>
        {
            keyspace::checked_shard(request.options.shard, shards)
        }
        op if request.options.shard.is_some() && spread::is_addressable(op) => {
            keyspace::checked_shard(request.options.shard, shards)
        }
        op @ (Op::Command(_) | Op::Once(..) | Op::Query(_) | Op::Redis(_)) => {
            placement(op, sharding)?.map(|at| match at {
                Placement::One(shard) => shard,
                Placement::Any => 0,
                Placement::All => unreachable!("it was taken apart when it came"),
            })
        }
        Op::Provisional(lookup) => lookup.shard(sharding),
        Op::Fetch(_) | Op::Superseded { .. } => Ok(0),
        Op::Replica(_) => unreachable!("the node names the shard of its own reads"),
        Op::Copies(_) if shards > 1 => Err(cannot("count copies in several shards", "name a shard")),
        // Each part of a batch is routed to its own shard later.
        Op::Copies(_) | Op::Each(_) => Ok(0),
        Op::Catalog(_) | Op::Lost(_) | Op::Script(_) | Op::Acquire(_) | Op::Backup(_) => {
            unreachable!("it was turned into other requests")
        }
    };
    let fenced = |shard| match &request.options.fence {
        Some(fence) => fence.check_shard(shard, sharding).map(|()| shard),
        None => Ok(shard),
    };
    Some(shard.and_then(fenced).map(|shard| keyspace.group.shard(shard)))
}

/// The group of a command or query that concerns one shard. The request need not be valid.
pub(crate) fn only_group_of(directory: &Directory, request: &Request) -> Option<GroupId> {
    let keyspace = directory.get(&request.keyspace)?;
    if may_cross(request) && !matches!(home_of(directory, request, None), Ok(None)) {
        return None;
    }
    if spread::needs_task(directory, request).is_some() {
        return None;
    }
    match placement(&request.op, keyspace.contract.sharding())? {
        Ok(_) if request.options.shard.is_some() && spread::is_addressable(&request.op) => {
            group_of(directory, request, None)?.ok()
        }
        Ok(Placement::One(shard)) => Some(keyspace.group.shard(shard)),
        Ok(Placement::Any | Placement::All) | Err(_) => None,
    }
}

/// Whether a request that a peer forwarded belongs to this group. True if this node does not know the keyspace.
pub(super) fn may_come_by(directory: &Directory, request: &Request, group: GroupId) -> bool {
    let Some(keyspace) = directory.get(&request.keyspace) else { return true };
    if may_cross(request) && matches!(home_of(directory, request, Some(group)), Ok(Some(_)))
        || request.op.is_for_replica()
        || request.options.cut_step().is_some()
    {
        return keyspace.groups().any(|of_shard| of_shard == group);
    }
    match placement(&request.op, keyspace.contract.sharding()) {
        _ if spread::is_addressable(&request.op) => keyspace.groups().any(|of_shard| of_shard == group),
        Some(Ok(Placement::One(shard))) => keyspace.group.shard(shard) == group,
        Some(Ok(Placement::Any | Placement::All)) => keyspace.groups().any(|of_shard| of_shard == group),
        // The sender has selected one shard.
        _ if matches!(request.op, Op::Query(Query::Count { .. } | Query::At { .. })) => {
            keyspace.groups().any(|of_shard| of_shard == group)
        }
        Some(Err(_)) | None => false,
    }
}

/// The shards that a command or a query concerns; `None` for other operations.
fn placement(op: &Op, sharding: Sharding) -> Option<Result<Placement, Problem>> {
    match op {
        Op::Command(command) | Op::Once(_, command) => Some(command.shard(sharding).map(Placement::One)),
        Op::Query(query) => Some(query.placement(sharding)),
        Op::Redis(op) => Some(op.placement(sharding)),
        _ => None,
    }
}
