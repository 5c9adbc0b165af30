//! Clients' requests that place shards: the creation of a balanced keyspace, and the orders to the placer.
//!
//! A request reads the meta group, and writes by one transaction that compares the rows it depends on. After a conflict
//! it begins again. A request that sets a number of replicas also rewrites the topology, so that a concurrent removal of
//! a node is checked again.

use std::collections::BTreeSet;

use keyspace::{Outcome, TxnOp, TxnOutcome};
use types::{
    Contract, ErrorCode, GroupId, NodeId, Problem, Replica,
    contract::{Placement, Replication},
    topology::{ChangeFacts, MoveReason, NodeState, PlacedReplica, ReplicaState, ShardMove, ShardPlacement},
};

use super::{meta_link::MetaLink, placements, records, refusals::being_resharded, topology, view::MetaView};
use crate::{
    api::{
        catalog::{CatalogAnswer, KeyspaceInfo},
        placer::{PlacerAnswer, PlacerOp},
    },
    directory::{META_NAME, PlacerSettings},
    placer::{self, PlacerFacts},
    problems::{keyspace_paused, meta_mismatch},
};

/// This node's knowledge at the arrival of a request that places shards.
#[derive(Debug)]
pub(super) struct PlacingFacts {
    pub nodes: ChangeFacts,
    pub placer: PlacerFacts,
}

/// A transaction that is being built, and the state after it.
pub(super) struct Draft {
    pub view: MetaView,
    pub unchanged: Vec<(Vec<u8>, u64)>,
    pub writes: Vec<TxnOp>,
}

impl Draft {
    /// Begins with the meta group's current state.
    pub async fn read(meta: &mut MetaLink) -> Result<Draft, Problem> {
        let mut view = meta.view().await?;
        let zones = meta.task.read(|local| local.config.zones.clone()).await;
        view.topology = view.topology.with_zones(&zones);
        Ok(Draft { view, unchanged: Vec::new(), writes: Vec::new() })
    }

    /// Applies the writes, if any. Returns the state after them, or `None` after a
    /// conflict. Nothing was written then, so the request may begin again until its deadline fails a step.
    pub async fn commit(self, meta: &mut MetaLink) -> Result<Option<MetaView>, Problem> {
        let Draft { mut view, mut unchanged, writes } = self;
        if writes.is_empty() {
            return Ok(Some(view));
        }
        // Each choice of nodes holds only for the topology that was read.
        unchanged.push((topology::KEY.to_vec(), view.topology.revision));
        let outcome = meta.apply(placements::transaction(unchanged, writes)).await?;
        let Outcome::Txn(TxnOutcome::Done { succeeded, revision, .. }) = outcome else {
            return Err(meta_mismatch());
        };
        view.revision = revision;
        Ok(succeeded.then_some(view))
    }

    pub fn put(&mut self, key: Vec<u8>, revision: u64, value: Vec<u8>) {
        self.unchanged.push((key.clone(), revision));
        self.writes.push(TxnOp::put(key, value));
    }

    /// Writes a keyspace's record, and the topology.
    pub fn put_record(&mut self, name: &str, revision: u64, value: Vec<u8>) {
        self.put(records::keyspace_key(name), revision, value);
        self.writes.push(TxnOp::put(topology::KEY, topology::encode(&self.view.topology)));
    }

    fn set_shard(&mut self, group: GroupId, next: ShardPlacement) {
        if self.view.placed.shards.get(&group) != Some(&next) {
            self.put(placements::key(group), next.revision, placements::encode(&next));
            // No report refers to the new row yet.
            self.view.placed.shards.insert(group, ShardPlacement { revision: u64::MAX, ..next });
        }
    }

    pub fn set_settings(&mut self, mut next: PlacerSettings) {
        if next == self.view.placed.settings {
            return;
        }
        let on_voters = self.view.keyspaces.iter().filter(|keyspace| !keyspace.contract.is_placed());
        let is_living = |group: &GroupId| self.view.keyspaces.iter().any(|own| own.group == *group);
        next.lead_in.retain(|group, _| *group == GroupId::META || is_living(group));
        next.leaders.retain(|group, _| {
            on_voters.clone().any(|own| own.group.create_revision() == group.create_revision())
        });
        let value = serde_json::to_vec(&next).expect("the settings are plain data");
        self.put(placements::SETTINGS.to_vec(), next.revision, value);
        self.view.placed.settings = next;
    }

    /// The groups of one shard of a Raft keyspace, or of all its shards. The keyspace must stay as it is.
    fn select(&mut self, name: &str, shard: Option<u32>) -> Result<Vec<GroupId>, Problem> {
        let (KeyspaceInfo { group, contract, .. }, record) = self.view.keyspace(name)?;
        self.unchanged.push((records::keyspace_key(name), record.mod_revision));
        match shard {
            // The new shards have inherited their pins already.
            _ if let Some((_, successor)) = self.view.successor_of(name) => {
                Err(match records::creation(&successor.value).lineage.is_some_and(|it| it.is_copying) {
                    true => Problem { code: ErrorCode::Unavailable, ..being_resharded(name) },
                    false => keyspace_paused(name),
                })
            }
            _ if contract.replication != Replication::Raft => Err(invalid(
                format!("keyspace {name:?} has replication = {}", contract.replication),
                "name a Raft keyspace",
            )),
            Some(shard) if shard >= contract.shards => Err(invalid(
                format!("keyspace {name:?} has no shard {shard}"),
                &format!("use a number from 0 to {}", contract.shards - 1),
            )),
            Some(shard) => Ok(vec![group.shard(shard)]),
            None => Ok((0..contract.shards).map(|shard| group.shard(shard)).collect()),
        }
    }

    fn unpin(&mut self, groups: &[GroupId]) {
        let mut settings = self.view.placed.settings.clone();
        for group in groups {
            settings.leaders.remove(group);
            if let Some(shard) = self.view.placed.shards.get(group).cloned() {
                self.set_shard(*group, ShardPlacement { is_pinned: false, is_leader_pinned: false, ..shard });
            }
        }
        self.set_settings(settings);
    }

    fn lead_in(&mut self, name: &str, zones: &BTreeSet<String>) -> Result<(), Problem> {
        let first = if name == META_NAME { GroupId::META } else { self.select(name, None)?[0] };
        let topology = &self.view.topology;
        let known = BTreeSet::from_iter(topology.node_ids().filter_map(|node| topology.zone_of(node)));
        if let Some(zone) = zones.iter().find(|zone| !known.contains(zone.as_str())) {
            let next_step =
                "use zones that `quorate placer show` lists, or set them with `quorate node update`";
            return Err(invalid(format!("no node is in zone {zone:?}"), next_step));
        }
        let mut settings = self.view.placed.settings.clone();
        settings.lead_in.insert(first, zones.clone());
        settings.lead_in.retain(|_, zones| !zones.is_empty());
        self.set_settings(settings);
        if !self.writes.is_empty() {
            // Only the configuration may have had the founders' zones.
            self.writes.push(TxnOp::put(topology::KEY, topology::encode(&self.view.topology)));
        }
        Ok(())
    }

    fn prefer_leader(&mut self, name: &str, mut groups: Vec<GroupId>, node: NodeId) -> Result<(), Problem> {
        groups.retain(|group| match self.view.placed.shards.get(group) {
            Some(shard) => shard.voters().any(|voter| voter == node),
            None => self.view.topology.in_state(NodeState::Active).any(|voter| voter.node == node),
        });
        if groups.is_empty() {
            let message = format!("node {node} votes in none of these shards of keyspace {name:?}");
            return Err(invalid(message, "use a node that `quorate status` lists for them"));
        }
        let (mut settings, shards) =
            (self.view.placed.settings.clone(), self.view.keyspace(name)?.0.contract.shards);
        for group in groups {
            if let Some(shard) = self.view.placed.shards.get(&group).cloned() {
                self.set_shard(
                    group,
                    ShardPlacement { preferred_leader: node, is_leader_pinned: true, ..shard },
                );
            } else if shards > 1 {
                settings.leaders.insert(group, node);
            } else {
                let message =
                    format!("keyspace {name:?} has one shard on all voters, which prefers no leader");
                return Err(invalid(message, "run `quorate keyspace place` first"));
            }
        }
        self.set_settings(settings);
        Ok(())
    }
}

fn invalid(message: String, next_step: &str) -> Problem {
    Problem::not_applied(ErrorCode::InvalidArgument, message, next_step)
}

impl PlacingFacts {
    /// Creates a balanced keyspace. Returns `None` if the name is taken.
    pub async fn create(
        &self,
        meta: &mut MetaLink,
        name: &str,
        contract: Contract,
        creation: records::Creation,
    ) -> Result<Option<KeyspaceInfo>, Problem> {
        loop {
            let mut draft = Draft::read(meta).await?;
            if draft.view.keyspace(name).is_ok() {
                return Ok(None);
            }
            self.admit(&contract, &draft.view)?;
            let shards = placer::first_members(&draft.view.placer_input(&self.placer), &contract);
            draft.put_record(name, 0, records::encode_record(&contract, false, creation, &shards));
            if let Some(view) = draft.commit(meta).await? {
                let (name, group) = (name.to_owned(), GroupId::of_keyspace(view.revision));
                let fixed_replicas = contract.replicas;
                return Ok(Some(KeyspaceInfo { name, group, version: 1, contract, fixed_replicas }));
            }
        }
    }

    /// Carries out an order to the placer.
    pub async fn order(
        &self,
        meta: &mut MetaLink,
        name: &str,
        op: &PlacerOp,
    ) -> Result<CatalogAnswer, Problem> {
        loop {
            let mut draft = Draft::read(meta).await?;
            self.decide(name, op, &mut draft)?;
            let is_changed = !draft.writes.is_empty();
            if let Some(view) = draft.commit(meta).await? {
                let status = placer::status(&view.placer_input(&self.placer));
                let answer = PlacerAnswer { revision: view.revision, is_changed, status };
                return Ok(CatalogAnswer::Placer(Box::new(answer)));
            }
        }
    }

    fn decide(&self, name: &str, op: &PlacerOp, draft: &mut Draft) -> Result<(), Problem> {
        match *op {
            PlacerOp::Show => {}
            PlacerOp::Hold(is_held) => {
                draft.set_settings(PlacerSettings { is_held, ..draft.view.placed.settings.clone() })
            }
            PlacerOp::Place { replicas } => self.place(name, replicas, draft)?,
            PlacerOp::Move { shard, from, to } => {
                let group = draft.select(name, Some(shard))?[0];
                let next = placer::moved(&draft.view.placer_input(&self.placer), group, from, to)?;
                draft.set_shard(group, next);
            }
            PlacerOp::Unpin { shard } => {
                let groups = draft.select(name, shard)?;
                draft.unpin(&groups);
            }
            PlacerOp::PreferLeader { shard, node } => {
                let groups = draft.select(name, shard)?;
                draft.prefer_leader(name, groups, node)?;
            }
            PlacerOp::LeadIn(ref zones) => {
                draft.lead_in(name, zones)?;
            }
        }
        Ok(())
    }

    pub fn admit(&self, contract: &Contract, view: &MetaView) -> Result<(), Problem> {
        if !view.topology.can_place() {
            let message = "a founder's number is too high for balanced keyspaces".to_owned();
            return Err(invalid(message, "restore a backup into a cluster whose nodes are numbered from 0"));
        }
        contract.admit(view.topology.size_for(contract))
    }

    /// Changes the contract. The placer then adds or removes the replicas.
    fn place(&self, name: &str, replicas: Option<u32>, draft: &mut Draft) -> Result<(), Problem> {
        let (found, record) = draft.view.keyspace(name)?;
        let replicas = replicas.or(found.fixed_replicas);
        let contract = Contract { placement: Placement::Balanced, replicas, ..found.contract };
        let contract = contract.resolved(draft.view.topology.size());
        if contract == found.contract {
            return Ok(());
        }
        self.admit(&contract, &draft.view).map_err(|problem| match problem.code {
            ErrorCode::InvalidArgument if draft.view.topology.can_place() => invalid(
                problem.message,
                "place a Raft keyspace with on_partition = reject, on 3 to 7 existing nodes",
            ),
            _ => problem,
        })?;
        let wanted = KeyspaceInfo { contract, ..found.clone() };
        draft.put_record(name, record.mod_revision, records::altered(&wanted, &record));
        if !found.contract.is_placed() {
            for shard in 0..contract.shards {
                let placement = self.converted(&draft.view, &found, shard);
                draft.set_shard(found.group.shard(shard), placement);
            }
        }
        draft
            .view
            .keyspaces
            .iter_mut()
            .filter(|own| own.name == name)
            .for_each(|own| own.contract = contract);
        Ok(())
    }

    /// The placement of a shard on all voters. It names every node that may have a replica, since only an entry in the
    /// placement gets a replica erased.
    fn converted(&self, view: &MetaView, keyspace: &KeyspaceInfo, shard: u32) -> ShardPlacement {
        let (topology, group) = (&view.topology, keyspace.group.shard(shard));
        let holders = topology.nodes.iter().filter(|(node, _)| topology.keeps_unplaced(**node));
        let replicas = holders.map(|(node, record)| PlacedReplica {
            member: Replica { node: *node, id: record.replica },
            state: match record.state {
                NodeState::Active => ReplicaState::Voter,
                _ if topology.is_standby(*node) => ReplicaState::Standby,
                _ => ReplicaState::Leaving,
            },
        });
        let before = topology.shard_replicas(
            &keyspace.name,
            group,
            keyspace.contract,
            None,
            self.nodes.members.get(&group),
        );
        let earlier_voters =
            [before.current, before.outgoing].into_iter().filter(|set| !set.is_empty()).collect();
        let voters = topology.goal_voters();
        let turn = (group.create_revision() + u64::from(shard)) % voters.len() as u64;
        ShardPlacement {
            replicas: replicas.collect(),
            moving: Some(ShardMove { reason: MoveReason::Resize, targets: Vec::new(), earlier_voters }),
            ..ShardPlacement::first(&voters, voters[turn as usize].node)
        }
    }
}
