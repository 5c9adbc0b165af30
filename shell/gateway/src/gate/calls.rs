//! The kinds of calls: writes, waits and administration, and the age of the proof that each needs.

use access::{Action, Need};
use keyspace::{Command, LeaseQuery, LockWait, Query, Restore, provisional::ProvisionalCommand};
use node::{
    CatalogOp, Op, PlacerOp, RedisOp, Request, ScriptOp, TopologyOp, UpgradeOp, catalog::ReshardOp,
    lost_writes::LostOp,
};
use stream::{Change, FlowChange, JobChange, JobKey};
use types::{
    Contract,
    contract::{OnPartition, Read},
    topology::TopologyChange,
};

use super::{Administration, guards::deletes_all_keys};
use crate::access::Strictness;

/// The audit log's name for emptying a keyspace.
pub(crate) const DELETE_ALL_KEYS: &str = "delete all keys";

/// The command of an operation, if it has one.
pub(super) fn command_of(op: &Op) -> Option<&Command> {
    match op {
        Op::Command(command) | Op::Once(_, command) => Some(command),
        _ => None,
    }
}

/// The change of streams in an operation, if it has one.
pub(super) fn stream_change_of(op: &Op) -> Option<&Change> {
    match command_of(op)? {
        Command::Stream(command) => Some(&command.change),
        _ => None,
    }
}

/// Whether an operation may change a keyspace's data.
pub(super) fn is_write(op: &Op) -> bool {
    match op {
        Op::Command(_) | Op::Once(..) | Op::Acquire(_) => true,
        Op::Each(ops) => ops.iter().any(is_write),
        Op::Redis(op) => op.may_write(),
        Op::Script(op) => !matches!(op, ScriptOp::Read(_)),
        Op::Query(_)
        | Op::Catalog(_)
        | Op::Lost(_)
        | Op::Superseded { .. }
        | Op::Copies(_)
        | Op::Replica(_)
        | Op::Provisional(_)
        | Op::Backup(_)
        | Op::Fetch(_) => false,
    }
}

/// Whether an operation may wait for an event, so that it can outlive its permission.
pub(crate) fn waits(op: &Op) -> bool {
    match op {
        Op::Acquire(_) | Op::Redis(RedisOp::Wait { .. }) => true,
        Op::Fetch(fetch) => fetch.wait_ms > 0,
        Op::Query(Query::Lease(LeaseQuery::Lock { wait, .. })) => *wait != LockWait::No,
        _ => false,
    }
}

/// Whether an operation only maintains a lease or a waiter's place, so that no limit may reject it.
pub(super) fn is_upkeep(op: &Op) -> bool {
    matches!(
        op,
        Op::Query(Query::Lease(LeaseQuery::KeepAlive { .. }))
            | Op::Redis(RedisOp::Wait { .. } | RedisOp::Leave { .. })
    )
}

/// The audit log's name of an administrative operation, and whether the operation frees space. `None` for all others.
pub(super) fn administrative_action(op: &Op) -> Option<(&'static str, bool)> {
    let action = match op {
        Op::Command(command) | Op::Once(_, command) => return administrative_command(command),
        Op::Catalog(CatalogOp::Create(_)) => "create keyspace",
        // A shorter `history_ttl_s` frees space.
        Op::Catalog(CatalogOp::Alter { .. }) => return Some(("alter keyspace", true)),
        Op::Catalog(CatalogOp::Delete { .. }) => return Some(("delete keyspace", true)),
        Op::Catalog(CatalogOp::Upgrade(UpgradeOp::Finalize)) => "finalize upgrade",
        Op::Catalog(CatalogOp::Upgrade(UpgradeOp::Hold(true))) => "hold upgrade",
        Op::Catalog(CatalogOp::Upgrade(UpgradeOp::Hold(false))) => "release upgrade",
        Op::Catalog(CatalogOp::Topology(op)) => match **op {
            // A node whose disk is full can be replaced.
            TopologyOp::Change { is_dry_run: false, .. } => return Some(("change nodes", true)),
            TopologyOp::Change { is_dry_run: true, .. } | TopologyOp::Show => return None,
        },
        Op::Catalog(CatalogOp::Placer(op)) => {
            let action = match op {
                PlacerOp::Show => return None,
                PlacerOp::Hold(true) => "hold placer",
                PlacerOp::Hold(false) => "release placer",
                PlacerOp::Place { .. } => "place keyspace",
                PlacerOp::Move { .. } => "move shard",
                PlacerOp::Unpin { .. } => "unpin shard",
                PlacerOp::PreferLeader { .. } => "prefer leader",
                PlacerOp::LeadIn(_) => "prefer zones",
            };
            // Shards can leave a node whose disk is full.
            return Some((action, true));
        }
        Op::Catalog(CatalogOp::Reshard(op)) => match op {
            ReshardOp::Show | ReshardOp::Renew { .. } | ReshardOp::Report { .. } => return None,
            ReshardOp::Start(_) | ReshardOp::Begin(_) => "begin reshard",
            ReshardOp::Freeze { .. } => "pause keyspace",
            // Each of these removes one set of shards.
            ReshardOp::Switch { .. } => return Some(("switch shards", true)),
            ReshardOp::Cancel { .. } => return Some(("cancel reshard", true)),
        },
        Op::Lost(LostOp::Restore { .. }) => "restore lost writes",
        Op::Lost(LostOp::Acknowledge { .. }) => "acknowledge lost writes",
        Op::Redis(op) if op.may_flush() => return Some((DELETE_ALL_KEYS, true)),
        Op::Script(ScriptOp::Flush) => return Some(("flush scripts", true)),
        Op::Catalog(CatalogOp::Show | CatalogOp::List | CatalogOp::Fact(_))
        | Op::Lost(LostOp::List { .. })
        | Op::Query(_)
        | Op::Acquire(_)
        | Op::Superseded { .. }
        | Op::Each(_)
        | Op::Copies(_)
        | Op::Replica(_)
        | Op::Provisional(_)
        | Op::Redis(_)
        | Op::Script(ScriptOp::Store(_) | ScriptOp::Read(_))
        | Op::Backup(_)
        | Op::Fetch(_) => return None,
    };
    Some((action, false))
}

fn administrative_command(command: &Command) -> Option<(&'static str, bool)> {
    Some(match command {
        Command::Compact { .. } | Command::CompactBefore { .. } => ("compact", true),
        Command::Txn(txn) | Command::StreamTxn { txn, .. } if deletes_all_keys(txn) => {
            (DELETE_ALL_KEYS, true)
        }
        // A rewind to the keyspace's beginning deletes all keys.
        Command::Rewind(_) => ("rewind", false),
        Command::Restore { restore: Restore::Begin { .. }, .. } => ("begin restore", false),
        Command::Restore { restore: Restore::End, .. } => ("end restore", false),
        Command::Restore { restore: Restore::SkipTo(_), .. } => ("skip revisions", false),
        Command::Provisional(ProvisionalCommand::Decide { .. }) => ("decide provisional write", false),
        Command::Provisional(ProvisionalCommand::Undo { .. }) => ("undo provisional write", false),
        Command::Provisional(ProvisionalCommand::Acknowledge { .. }) => ("acknowledge differences", true),
        Command::Stream(command) => match &command.change {
            Change::Create { .. } => ("create stream", false),
            Change::Alter { .. } => ("alter stream", true),
            Change::Delete { .. } => ("delete stream", true),
            Change::SetDefaults { .. } => ("alter topic defaults", false),
            Change::Trim { .. } => ("trim stream", true),
            Change::Restore { step: stream::RestoreStep::Stream { replaces: true, .. }, .. } => {
                ("replace stream", false)
            }
            Change::Reset { .. } => ("reset offsets", false),
            Change::DeleteOffsets { .. } => ("delete offsets", true),
            Change::DeleteGroup { .. } => ("delete group", true),
            Change::Declare { .. } => ("declare group", true),
            // A full disk may need each of these to drain its queues.
            Change::Jobs { change, .. } => (job_action(change)?, true),
            _ => return None,
        },
        Command::Put { .. }
        | Command::Delete { .. }
        | Command::Operate { .. }
        | Command::Txn(_)
        | Command::Reclaim { .. }
        | Command::Step { .. }
        | Command::Program(_)
        | Command::ReclaimPages { .. }
        | Command::Lease(_)
        | Command::Restore { .. }
        | Command::Provisional(_)
        | Command::StreamTxn { .. } => return None,
    })
}

/// The audit log's name of an operator's change of jobs; `None` for the changes of workers.
fn job_action(change: &JobChange) -> Option<&'static str> {
    Some(match change {
        JobChange::SetFlow { changes, .. } => match changes[..] {
            [FlowChange::Paused(true)] => "pause jobs",
            [FlowChange::Paused(false)] => "resume jobs",
            _ => "limit jobs",
        },
        JobChange::Run { .. } => "run job",
        JobChange::Cancel { .. } => "cancel job",
        JobChange::Return { .. } => "return dead jobs",
        JobChange::Configure { .. } => "configure group",
        // The steps of a key's cancellation share one record.
        JobChange::CancelKey { .. }
        | JobChange::Work { .. }
        | JobChange::WorkTogether { .. }
        | JobChange::Label(_)
        | JobChange::Skip { .. }
        | JobChange::AppendLetter { .. }
        | JobChange::RetryWithoutLetter { .. }
        | JobChange::Begin { .. } => return None,
    })
}

/// The audit log's name of any operation.
pub(crate) fn action(op: &Op) -> &'static str {
    match administrative_action(op) {
        Some((action, _)) => action,
        None if is_write(op) => "write",
        None => "read",
    }
}

/// An administrative request, for the audit log.
pub(super) fn administration(request: &Request) -> Option<Administration<'static>> {
    let (action, frees_space) = administrative_action(&request.op)?;
    Some(Administration { action, resource: resource(request), frees_space })
}

/// The subject of a request, down to a stream or a group.
pub(super) fn resource(request: &Request) -> String {
    let keyspace = format!("keyspace {}", request.keyspace);
    match (&request.op, stream_change_of(&request.op)) {
        (Op::Lost(_) | Op::Script(_) | Op::Catalog(CatalogOp::List | CatalogOp::Upgrade(_)), _) => {
            "cluster".to_owned()
        }
        (Op::Catalog(CatalogOp::Placer(op)), _) => placement_change(op, &keyspace),
        (Op::Catalog(CatalogOp::Topology(op)), _) => match &**op {
            TopologyOp::Change { change, .. } => node_change(change),
            TopologyOp::Show => "cluster".to_owned(),
        },
        (
            _,
            Some(
                Change::Create { stream, .. } | Change::Alter { stream, .. } | Change::Delete { stream, .. },
            ),
        ) => {
            format!("stream {stream} in {keyspace}")
        }
        (_, Some(Change::Restore { step: stream::RestoreStep::Stream { stream, .. }, .. })) => {
            format!("stream {} in {keyspace}", stream.name)
        }
        (_, Some(Change::Trim { at, .. })) => format!("stream {} in {keyspace}", at.stream),
        (
            _,
            Some(
                Change::Reset { group, .. }
                | Change::DeleteOffsets { group, .. }
                | Change::DeleteGroup { group }
                | Change::Jobs { group, change: JobChange::Configure { .. } },
            ),
        ) => format!("group {group} in {keyspace}"),
        (_, Some(Change::Declare { group, streams })) => {
            format!("group {group} of stream {} in {keyspace}", streams.join(", "))
        }
        (_, Some(Change::Jobs { group, change })) => {
            let queue = |stream: &str, key| queue_resource(&request.keyspace, group, stream, key);
            match change {
                JobChange::SetFlow { stream, key, .. } => queue(stream, key.as_ref()),
                JobChange::Run { at, offset } | JobChange::Cancel { at, offset, .. } => {
                    format!("job {}/{offset} of {}", at.partition, queue(&at.stream, None))
                }
                JobChange::Return { stream, job: Some((partition, offset)) } => {
                    format!("job {partition}/{offset} of {}", queue(stream, None))
                }
                JobChange::Return { stream, job: None } => queue(stream, None),
                _ => keyspace,
            }
        }
        _ => keyspace,
    }
}

/// The jobs of a group in a stream, or those of one key. The key is quoted and escaped, since any producer chooses it.
pub(crate) fn queue_resource(keyspace: &str, group: &str, stream: &str, key: Option<&JobKey>) -> String {
    let queue = format!("group {group} of stream {stream} in keyspace {keyspace}");
    let Some(JobKey(Some(key))) = key else { return queue };
    let escaped =
        key.utf8_chunks().map(|it| format!("{}{}", it.valid().escape_debug(), it.invalid().escape_ascii()));
    format!("key \"{}\" of {queue}", String::from_iter(escaped))
}

fn placement_change(op: &PlacerOp, keyspace: &str) -> String {
    let part = |shard: Option<u32>| {
        shard.map_or(keyspace.to_owned(), |shard| format!("shard {shard} in {keyspace}"))
    };
    match *op {
        PlacerOp::Show | PlacerOp::Hold(_) => "cluster".to_owned(),
        PlacerOp::Place { replicas: None } => keyspace.to_owned(),
        PlacerOp::Place { replicas: Some(replicas) } => format!("{keyspace}, with {replicas} replicas"),
        PlacerOp::Move { shard, from, to } => format!("{}, from node {from} to node {to}", part(Some(shard))),
        PlacerOp::Unpin { shard } => part(shard),
        PlacerOp::PreferLeader { shard, node } => format!("{}, to node {node}", part(shard)),
        PlacerOp::LeadIn(ref zones) => format!("{keyspace}, to the zones {zones:?}"),
    }
}

/// A change of the nodes, without its invitation.
fn node_change(change: &TopologyChange) -> String {
    match change {
        TopologyChange::Add { node, .. } => format!("addition of node {node}"),
        TopologyChange::AddData { node, .. } => format!("addition of data node {node}"),
        TopologyChange::AddStandby { node, .. } => format!("addition of standby node {node}"),
        TopologyChange::Switch(node) => format!("switch to the side of node {node}"),
        TopologyChange::AddNext { .. } => "addition of a node".to_owned(),
        TopologyChange::Bind { node, .. } => format!("binding of node {node}"),
        TopologyChange::CancelRemoval(node) => format!("cancellation of the removal of node {node}"),
        TopologyChange::Promote(node) => format!("promotion of node {node}"),
        TopologyChange::Remove(node, _) => format!("removal of node {node}"),
        TopologyChange::Replace { node, with, .. } => format!("replacement of node {node} by node {with}"),
        TopologyChange::ReplaceDisk { node, .. } => format!("replacement of the disk of node {node}"),
        TopologyChange::Update(node, _) => format!("addresses of node {node}"),
    }
}

/// A request needs a young proof if it needs a majority anyway, so the proof costs no availability.
pub(super) fn strictness(request: &Request, contract: Option<Contract>) -> Strictness {
    let read = request.options.read;
    let rejects = contract.filter(|contract| contract.on_partition == OnPartition::Reject);
    let is_strict = administrative_action(&request.op).is_some()
        || match &request.op {
            Op::Catalog(_) | Op::Lost(_) | Op::Script(_) => read.is_none_or(|read| read == Read::Strong),
            Op::Superseded { .. }
            | Op::Copies(_)
            | Op::Backup(_)
            | Op::Replica(_)
            | Op::Provisional(_)
            | Op::Fetch(_) => false,
            op @ (Op::Command(_)
            | Op::Once(..)
            | Op::Query(_)
            | Op::Acquire(_)
            | Op::Each(_)
            | Op::Redis(_)) => {
                rejects.is_some_and(|contract| is_write(op) || read.unwrap_or(contract.read) == Read::Strong)
            }
        };
    match request.op {
        _ if is_strict => Strictness::Strict,
        // The clients of every keyspace need the lists of keyspaces and nodes.
        Op::Catalog(_) => Strictness::Lenient,
        _ => strictness_of_read(contract),
    }
}

/// The proof for a read that needs no majority, under this contract.
pub(crate) fn strictness_of_read(contract: Option<Contract>) -> Strictness {
    match contract {
        Some(contract) if contract.on_partition != OnPartition::Reject => Strictness::Lenient,
        _ => Strictness::Weak,
    }
}

/// The proof for a write under this contract.
pub(super) fn strictness_of_write(contract: Option<Contract>) -> Strictness {
    match contract {
        Some(contract) if contract.on_partition != OnPartition::Reject => Strictness::Lenient,
        _ => Strictness::Strict,
    }
}

/// Among the calls that are no requests to the node, administration needs a young proof, and monitoring needs none.
pub(super) fn strictness_of_needs(needs: &[Need<'_>]) -> Strictness {
    let is_administration = |need: &Need<'_>| match need {
        Need::Named { action, .. } | Need::AnyOf(action, ..) => {
            !matches!(action, Action::Read | Action::Write | Action::Describe | Action::DescribeConfigs)
        }
        Need::Cluster(action) => matches!(action, Action::Operate | Action::Backup),
        Need::Admin(_) | Need::AdminOrOperator(_) | Need::Root => true,
        Need::Channels(..) | Need::Visible(_) | Need::Leases(_) | Need::Copy(_) | Need::Known => false,
    };
    if needs.iter().any(is_administration) {
        Strictness::Strict
    } else if matches!(needs, [Need::Cluster(Action::Monitor)]) {
        Strictness::Monitor
    } else if needs.iter().any(|need| matches!(need, Need::Channels(..))) {
        Strictness::Weak
    } else {
        Strictness::Lenient
    }
}
