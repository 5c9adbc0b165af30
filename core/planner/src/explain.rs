//! Explains in plain words what a contract means when something fails. The numbers are those of the planner
//! for one failure, two failures, and one slow node.

use serde::Serialize;
use types::{
    Contract, NodeId, Timing,
    contract::{Ack, DEGRADE_AFTER_MS_DEFAULT, OnPartition, Read, Reconcile, Replication},
    limits::READ_LEASE_DRIFT,
};

use crate::{Budget, Case, Faults, Operation, Outcome, losses};

/// Behaviour under failures. Of `n` replicas, `f = floor((n - 1) / 2)` may fail while a majority remains.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Explanation {
    /// Number of replicas of the keyspace.
    pub replicas: u32,
    /// Number of replicas in a majority.
    pub majority: u32,
    /// Number of replicas that may fail while a majority remains.
    pub failures_survived: u32,
    /// The same number while one replica is slow. It is one less, since the slow replica is then needed for the
    /// majority.
    pub failures_survived_with_one_slow: u32,
    /// Behaviour when one replica is down.
    pub one_failure: String,
    /// Behaviour when two replicas are down.
    pub two_failures: String,
    /// Behaviour during a partition.
    pub partition: String,
    /// Behaviour when one replica is slow.
    pub slow_node: String,
    /// Common misunderstandings.
    pub notes: Vec<String>,
}

/// Explains the behaviour under failures in a cluster of this many nodes.
pub fn explain(contract: &Contract, nodes: u32) -> Explanation {
    let replicas = contract.resolved(nodes).replicas.unwrap_or(nodes).max(1);
    let size = planned(contract, replicas, &Faults::default(), |case| Size {
        replicas,
        majority: case.reach().majority() as u32,
        budget: case.budget(),
    });
    Explanation {
        replicas,
        majority: size.majority,
        failures_survived: size.survived(),
        failures_survived_with_one_slow: size.budget.majority_with_one_slow.unwrap_or(0),
        one_failure: failures(contract, 1, size),
        two_failures: failures(contract, 2, size),
        partition: partition(contract, size),
        slow_node: slow(contract, size),
        notes: elsewhere(contract, replicas, nodes).into_iter().chain(notes(contract, size)).collect(),
    }
}

/// Consequence of having replicas on some nodes only.
fn elsewhere(contract: &Contract, replicas: u32, nodes: u32) -> Option<String> {
    if contract.is_placed() {
        return Some(format!(
            "Each shard has its own {replicas} nodes, and the failures above count for each shard: the other shards \
             continue when one stops. Nodes without a replica forward requests. The placer replaces the replicas of a \
             node that stays silent, if their shards have a majority and another node has room."
        ));
    }
    (replicas < nodes).then(|| {
        format!(
            "{replicas} of {nodes} nodes have a replica of each shard; the others forward requests to them. A \
             side of a partition without a replica rejects requests with UNAVAILABLE."
        )
    })
}

/// Runs `look` for a replica set of this many nodes, numbered from 0, under faults.
fn planned<T>(contract: &Contract, replicas: u32, faults: &Faults, look: impl FnOnce(&Case<'_>) -> T) -> T {
    let replicas = (0..u64::from(replicas)).map(NodeId).collect();
    look(&Case { replicas: &replicas, contract: *contract, leader: None, timing: Timing::default(), faults })
}

fn failures(contract: &Contract, down: u32, size: Size) -> String {
    let Size { replicas, majority, .. } = size;
    if down > replicas {
        return format!("There is only {replicas} replica.");
    }
    let left = replicas - down;
    // All nodes are equivalent, so those with the lowest numbers fail.
    let faults = Faults { lost: (0..u64::from(down)).map(NodeId).collect(), ..Faults::default() };
    let survivor = NodeId(u64::from(replicas) - 1);
    let (continues, serves_all, may_lose) = planned(contract, replicas, &faults, |case| {
        let all = case.outcome(survivor, Operation::Write(Ack::All));
        (!case.reach().leaders().who.is_empty(), all.is_served(), losses::of(case, contract.ack).possible)
    });
    if contract.on_partition == OnPartition::Accept {
        return match left {
            0 => "Nothing is served until a replica is back.".into(),
            _ => format!(
                "The remaining {left} continue to serve reads and writes; replicas that return catch up."
            ),
        };
    }
    if !continues && left > 0 && contract.on_partition == OnPartition::Degrade {
        return format!(
            "{left} of {replicas} replicas are not a majority ({majority} are). After {} ms, the remaining \
             {left} serve reads labelled with their age, and accept provisional writes.",
            contract.degrade_after_ms.unwrap_or(DEGRADE_AFTER_MS_DEFAULT)
        );
    }
    if !continues {
        let back = majority - left;
        return format!(
            "The keyspace stops: {left} of {replicas} replicas are not a majority ({majority} are). Requests are \
             rejected with NO_QUORUM until {back} more {} back. Data on the disks is kept.",
            if back == 1 { "is" } else { "are" }
        );
    }
    let who = match contract.replication {
        Replication::Raft => " If the leader failed, requests wait about a second for an election.",
        Replication::Paxos | Replication::Leaderless => {
            " There is no leader whose failure could cause a pause."
        }
    };
    let loss = match may_lose {
        false => " No acknowledged write is lost.",
        true => " Writes acknowledged before a majority had them may be lost.",
    };
    let all = match contract.ack {
        Ack::All if !serves_all => " Writes wait, or fail at their deadline: ack = all needs every replica.",
        _ => "",
    };
    format!(
        "The keyspace continues: {left} of {replicas} replicas remain, and {majority} are a majority.{who}{loss}{all}"
    )
}

fn partition(contract: &Contract, size: Size) -> String {
    let Size { replicas, majority, .. } = size;
    if replicas == 1 {
        return "The only replica serves the clients that can reach it.".into();
    }
    let split = if replicas % 2 == 0 {
        format!(" If the network splits into two halves of {}, neither side has a majority.", replicas / 2)
    } else {
        String::new()
    };
    match contract.on_partition {
        OnPartition::Reject if contract.replication == Replication::Leaderless => format!(
            "The side with {majority} or more of the {replicas} replicas continues. Every other side rejects \
             requests with NO_QUORUM; a write that it applied before it noticed the partition ends with \
             DEADLINE_EXCEEDED, and is kept.{split} When the partition heals, replicas merge."
        ),
        OnPartition::Reject => format!(
            "The side with {majority} or more of the {replicas} replicas continues; every other side promptly \
             rejects requests with NO_QUORUM.{split} When the partition heals, the others catch up; there are no \
             conflicts."
        ),
        OnPartition::Accept => {
            "Every side serves reads and writes. When the partition heals, the writes of all sides are merged.".into()
        }
        OnPartition::Degrade => format!(
            "The side with {majority} or more of the {replicas} replicas continues. Every other side rejects \
             requests with NO_QUORUM for {} ms, then serves reads labelled with their age and accepts \
             provisional writes.{split} When the partition heals, the rule `{}` decides about each provisional \
             write.",
            contract.degrade_after_ms.unwrap_or(DEGRADE_AFTER_MS_DEFAULT),
            contract.reconcile.unwrap_or(Reconcile::Refuse)
        ),
    }
}

fn slow(contract: &Contract, size: Size) -> String {
    let Size { replicas, majority, .. } = size;
    if replicas == 1 {
        return "Every request is as slow as the one replica.".into();
    }
    // All nodes are equivalent: either another node leads, or the slow one does.
    let faults = Faults { slow: [(NodeId(0), 1)].into(), ..Faults::default() };
    let write = Operation::Write(contract.ack);
    let added_ms = planned(contract, replicas, &faults, |case| {
        let led_by = |leader| Case { leader: Some(leader), ..case.clone() }.outcome(leader, write);
        match led_by(NodeId(1)) {
            Outcome::Served { added_ms_min, .. } => added_ms_min,
            _ => 0,
        }
    });
    if added_ms > 0 && contract.ack == Ack::All {
        return "Every write is as slow as the slow replica: ack = all waits for it.".into();
    }
    if size.survived() == 0 {
        return format!(
            "Every write is as slow as the slow replica: all {replicas} are needed for a majority."
        );
    }
    let leader = match contract.replication {
        Replication::Raft => " A slow leader slows every request for as long as it leads.",
        Replication::Paxos | Replication::Leaderless => "",
    };
    let left = size.budget.majority_with_one_slow.unwrap_or(0);
    format!(
        "A slow replica delays nothing while the {majority} fastest respond.{leader} While one replica is slow, \
         {left} more can fail before requests become as slow as that replica."
    )
}

fn notes(contract: &Contract, size: Size) -> Vec<String> {
    let (replicas, survived) = (size.replicas, size.survived());
    let mut notes = Vec::new();
    if replicas > 1 && replicas % 2 == 0 {
        notes.push(format!(
            "{replicas} replicas tolerate {survived} failures, as many as {} replicas do: an odd number is more \
             economical.",
            replicas - 1
        ));
    }
    if contract.on_partition == OnPartition::Reject && replicas > 1 {
        notes.push(
            "This is not availability in the sense of CAP: running nodes on the minority side reject requests."
                .into(),
        );
    }
    if replicas > 1
        && contract.replication == Replication::Raft
        && (contract.lease_reads || contract.read == Read::Strong)
    {
        notes.push(
            match contract.lease_reads {
                false => {
                    "Two nodes can consider themselves the leader, in different terms; a strong read is served \
                     only after a majority has confirmed the leader."
                        .into()
                }
                true => format!(
                    "Two nodes can consider themselves the leader, in different terms; only one of them can hold \
                     the lease that lets it serve strong reads without contacting other nodes (lease_reads = \
                     true). The lease relies on two assumptions: the clocks of two nodes differ in speed by at \
                     most {}%, and no clock stops while its machine is suspended. Otherwise a strong read can be \
                     stale, and a keep-alive can be acknowledged although its lease has ended.",
                    100 / READ_LEASE_DRIFT
                ),
            },
        );
    }
    notes.push(
        "After a timeout, the outcome of a write is unknown: read the key before you write again.".into(),
    );
    notes
}

#[derive(Clone, Copy)]
struct Size {
    replicas: u32,
    majority: u32,
    budget: Budget,
}

impl Size {
    /// Number of replicas that may fail while a majority remains.
    fn survived(&self) -> u32 {
        self.budget.majority.unwrap_or(0)
    }
}
