//! The needs of requests beside a shard's quorum: disk space, current replicas, and the meta group. The shard's
//! [health](Conditions::health) says whether they are met, and this module derives the responses.

use std::collections::BTreeSet;

use types::{
    Applied, Contract, ErrorCode, NodeId,
    contract::{Ack, OnPartition, Read, Replication},
    topology::{Conditions, Impairment, Service, ShardHealth, ShardReplicas},
};

use crate::{Case, FaultError, Operation, Outcome, Plan, words::named};

impl Case<'_> {
    /// Predicts a shard on the case's replicas. The faults are those of the whole cluster, and `conditions` include
    /// them.
    ///
    /// # Errors
    /// If too many nodes see different parts of the cluster.
    pub fn plan_shard(&self, shard: &ShardReplicas, conditions: &Conditions) -> Result<Plan, FaultError> {
        let faults = self.faults.clone().among(self.replicas);
        let own = Case {
            faults: &faults,
            leader: self.leader.filter(|leader| self.replicas.contains(leader)),
            ..self.clone()
        };
        let mut plan = own.predict()?;
        let health = conditions.health(&shard.with_ack(Ack::Quorum));
        let mut unproven = BTreeSet::new();
        for side in &plan.sides {
            let local = Conditions {
                reachable: side.iter().copied().collect(),
                users_in: None,
                ..conditions.clone()
            };
            for node in plan.nodes.iter_mut().filter(|node| side.contains(&node.node)) {
                let proof = conditions.users_in.as_ref().map(|meta| self.proof(node.node, meta));
                for answer in &mut node.answers {
                    if let Some(outcome) =
                        self.at_disks(node.node, answer.asked, &answer.outcome, shard, &local)
                    {
                        answer.outcome = outcome;
                    }
                    if let Some(proof) = proof.as_ref().filter(|_| self.needs_proof(answer.asked)) {
                        if answer.asked == Operation::Strong
                            && answer.outcome.is_served()
                            && !proof.is_served()
                        {
                            unproven.insert(node.node);
                        }
                        answer.outcome = after_proof(proof, answer.outcome.clone());
                    }
                }
                if conditions.full.contains(&node.node) {
                    // A provisional write needs room on the node that accepts it.
                    let writes = node.answers.iter_mut().filter(|it| matches!(it.asked, Operation::Write(_)));
                    writes.for_each(|answer| answer.degraded = None);
                }
            }
        }
        let budget = &mut plan.budget;
        budget.majority = budget.majority.min(health.spare_nodes.map(|count| count as u32));
        budget.majority_with_one_slow = budget.majority_with_one_slow.min(budget.majority);
        budget.all =
            budget.all.filter(|_| conditions.health(&shard.with_ack(Ack::All)).spare_nodes.is_some());
        plan.says = match obstacle(&health) {
            Some(sentence) => {
                vec![sentence, "Fault budget: none; these writes are refused already.".to_owned()]
            }
            None => [own.words(&plan), caveats(shard, conditions, Vec::from_iter(unproven))].concat(),
        };
        Ok(plan)
    }

    /// The outcome of the strong read with which a node confirms the users.
    fn proof(&self, node: NodeId, meta: &ShardReplicas) -> Outcome {
        let voters = meta.current.iter().copied().collect();
        Case { replicas: &voters, contract: Contract::default(), leader: None, ..self.clone() }
            .outcome(node, Operation::Strong)
    }

    fn needs_proof(&self, asked: Operation) -> bool {
        self.contract.on_partition == OnPartition::Reject
            && match asked {
                Operation::Write(_) | Operation::Transaction | Operation::Lock | Operation::Strong => true,
                Operation::KeepAlive => self.contract.read == Read::Strong,
                _ => false,
            }
    }

    /// The outcome of a write that full or lagging replicas affect. `local` has the node's side of a partition.
    fn at_disks(
        &self,
        node: NodeId,
        asked: Operation,
        usual: &Outcome,
        shard: &ShardReplicas,
        local: &Conditions,
    ) -> Option<Outcome> {
        let ack = match asked {
            _ if local.full.is_empty() && local.lagging.is_empty() => return None,
            _ if matches!(usual, Outcome::Refused { code: ErrorCode::NoQuorum, .. }) => return None,
            Operation::Write(ack) => ack,
            Operation::Transaction | Operation::Lock | Operation::Keyspaces => Ack::Quorum,
            _ => return None,
        };
        let refused = Outcome::Refused {
            code: ErrorCode::NoSpace,
            applied: Applied::NotApplied,
            within_ms: Some(self.timing.refused_within_ms()),
        };
        let perhaps =
            |codes: &[ErrorCode]| Some(usual.clone().or(Outcome::Depends { codes: codes.to_vec() }));
        let lacks_space = |ack| is_full(&local.health(&shard.with_ack(ack)));
        // Keyspaces can still be listed and altered.
        if asked == Operation::Keyspaces {
            return perhaps(&[ErrorCode::NoSpace]).filter(|_| lacks_space(ack));
        }
        if self.contract.replication == Replication::Leaderless {
            return match local.full.contains(&node) {
                true => Some(refused),
                false => perhaps(&[ErrorCode::NoSpace, ErrorCode::DeadlineExceeded]).filter(|_| {
                    ack != Ack::Leader
                        && shard.all().any(|it| local.full.contains(&it))
                        && (lacks_space(ack) || !usual.is_served())
                }),
            };
        }
        if lacks_space(Ack::Quorum) {
            let is_open = ack == Ack::None || matches!(usual, Outcome::Depends { .. });
            return if is_open { perhaps(&[ErrorCode::NoSpace]) } else { Some(refused) };
        }
        // A full follower takes entries until it is down to its reserve, and the time to catch up is unknown.
        let may_wait = lacks_space(ack) || local.health(&shard.with_ack(ack)).awaits_catch_up;
        perhaps(&[ErrorCode::DeadlineExceeded]).filter(|_| may_wait && ack != Ack::None)
    }
}

fn is_full(health: &ShardHealth) -> bool {
    (health.service, health.impairment) == (Service::Reads, Some(Impairment::NoSpace))
}

/// The outcome of a request that needs a proof first. Proofs run in the background, so they add no latency.
fn after_proof(proof: &Outcome, mut outcome: Outcome) -> Outcome {
    match (proof, &mut outcome) {
        (_, Outcome::Refused { code: ErrorCode::NoQuorum, .. }) => {}
        (Outcome::Served { wait_ms: election_ms, .. }, Outcome::Served { wait_ms, .. }) => {
            *wait_ms = (*wait_ms).max(*election_ms);
        }
        (Outcome::Served { .. }, _) => {}
        (Outcome::Refused { .. }, _) => return proof.clone(),
        _ => return outcome.or(proof.clone()),
    }
    outcome
}

/// The reason why a shard with a quorum refuses writes.
fn obstacle(health: &ShardHealth) -> Option<String> {
    if health.impairment == Some(Impairment::NoMeta) {
        return Some(
            "No node serves writes or strong reads after 2 s: the cluster has users, and no majority of the voters \
             confirms them. Reads that accept old data are served for `stale_s`."
                .to_owned(),
        );
    }
    is_full(health).then(|| {
        format!(
            "Puts that need a majority are refused, because of the full disks of {}. Reads are served, and deletes \
             while the disks' reserves last.",
            named(&health.culprits)
        )
    })
}

/// Sentences about the nodes that serve less than their links allow.
fn caveats(shard: &ShardReplicas, conditions: &Conditions, unproven: Vec<NodeId>) -> Vec<String> {
    let running = || shard.all().filter(|node| conditions.reachable.contains(node));
    let full = Vec::from_iter(running().filter(|node| conditions.full.contains(node)));
    let lagging = Vec::from_iter(running().filter(|node| conditions.lagging.contains(&(shard.group, *node))));
    let caveats = [
        (
            unproven,
            "writes and strong reads also need a link to the voters' leader, which confirms the users",
        ),
        (full, "the disk is full, so the replica may fall behind, and counts for no budget"),
        (lagging, "the replica lags for an unknown time, and counts for no budget"),
    ];
    let found = caveats.into_iter().filter(|(nodes, _)| !nodes.is_empty());
    found.map(|(nodes, caveat)| format!("At {}, {caveat}.", named(&nodes))).collect()
}
