//! All engines of a node, and the calls that choose among them or concern them all.

mod checkpoints;
mod drains;
mod fallbacks;
mod status;

use std::collections::{BTreeMap, BTreeSet};

use keyspace::history;
use storage::{ReadRows, Store, StoreError, wal::RecoveredGroup};
use types::{GroupId, NodeId, Now, contract::Replication};
use wire::PeerBody;

use crate::{
    api::Fatal,
    degrade::Fallback,
    directory::Keyspace,
    engine::EngineContext,
    leaderless::{self, LeaderlessGroups},
    outbox::Outbox,
    paxos::{self, PaxosGroups},
    raft::{self, RaftGroups},
    request::Place,
};

/// One engine for each kind of replication. Each keeps its own state private.
#[derive(Debug)]
pub(crate) struct Engines {
    pub raft: RaftGroups,
    pub paxos: PaxosGroups,
    pub leaderless: LeaderlessGroups,
    /// The fallbacks of Raft shards that have one.
    fallbacks: BTreeMap<GroupId, Fallback>,
    /// Shards whose fallback needs a poll.
    due_fallbacks: BTreeSet<GroupId>,
}

impl Engines {
    /// Engines in which no group runs yet.
    pub fn new(now: Now, node: NodeId, boot: u64, store: &Store) -> Result<Engines, StoreError> {
        Ok(Engines {
            raft: RaftGroups::new(now, storage::differing::list(&*store.files())?),
            paxos: PaxosGroups::new(node, boot),
            leaderless: LeaderlessGroups::default(),
            fallbacks: BTreeMap::new(),
            due_fallbacks: BTreeSet::new(),
        })
    }

    /// Starts a shard of a keyspace from its recovered log.
    pub fn start(
        &mut self,
        context: &mut EngineContext<'_>,
        name: &str,
        keyspace: &Keyspace,
        group: GroupId,
        log: Option<RecoveredGroup>,
    ) -> Result<(), Fatal> {
        let from = keyspace.revisions_from;
        match keyspace.contract.replication {
            Replication::Raft => {
                let state = context.store.state(group);
                if from > 0 && state.applied_index == 0 && state.revision == 0 {
                    history::begin_above(context.store, group, from)?;
                }
                self.raft.start(context, name.to_owned(), group, log)
            }
            Replication::Paxos => self.paxos.start(context, group, log, from),
            Replication::Leaderless => self.leaderless.start(context, group, log, &keyspace.contract),
        }
    }

    /// Stops a replica whose data is to be removed. Returns whether the group ran here.
    pub fn stop(&mut self, store: &Store, group: GroupId, out: &mut Outbox) -> Result<bool, Fatal> {
        self.due_fallbacks.remove(&group);
        if let Some(dropped) = self.fallbacks.remove(&group).and_then(Fallback::stop) {
            out.event(dropped);
        }
        Ok(self.raft.stop(store, group)? || self.paxos.stop(group) || self.leaderless.stop(group))
    }

    /// Gives a Raft shard to the keyspace with this name. Returns whether the shard runs here.
    pub fn rename(&mut self, group: GroupId, name: &str) -> bool {
        if let Some(fallback) = self.fallbacks.get_mut(&group) {
            fallback.rename(name);
        }
        self.raft.rename(group, name)
    }

    /// Adapts the groups without a log to their holders in a new topology. Raft's leaders follow it on their ticks.
    pub fn follow_topology(&mut self, context: &mut EngineContext<'_>) -> Result<(), Fatal> {
        self.paxos.follow_topology(context)?;
        self.leaderless.follow_topology(context)
    }

    /// Whether this node has a replica of a group.
    pub fn runs(&self, group: GroupId) -> bool {
        self.raft.get(group).is_some()
            || self.paxos.log(group).is_some()
            || self.leaderless.replica(group).is_some()
    }

    /// Gives a peer's message to its engine.
    pub fn step(
        &mut self,
        context: &mut EngineContext<'_>,
        from: NodeId,
        group: GroupId,
        body: PeerBody,
    ) -> Result<(), Fatal> {
        types::planted!(if matches!(body, PeerBody::Raft(_))
            && self.fallbacks.get(&group).is_some_and(|fallback| fallback.planted_cannot_return(context))
        {
            return Ok(());
        });
        match body {
            PeerBody::Raft(message) => self.step_raft(context, from, group, raft::Message::Raft(message)),
            PeerBody::SnapshotChunk(chunk) => {
                self.step_raft(context, from, group, raft::Message::Chunk(chunk))
            }
            PeerBody::SnapshotAck(ack) => self.step_raft(context, from, group, raft::Message::Ack(ack)),
            PeerBody::Block(block) => self.step_raft(context, from, group, raft::Message::Block(block)),
            PeerBody::Compare(compare) => self.raft.on_compare(context, from, group, &compare),
            PeerBody::PaxosAsk(ask) => self.paxos.step(context, from, group, paxos::Message::Ask(ask)),
            PeerBody::PaxosReply(reply) => {
                self.paxos.step(context, from, group, paxos::Message::Reply(reply))
            }
            PeerBody::LeaderlessPart(part) => {
                self.leaderless.step(context, from, group, leaderless::Message::Part(part))
            }
            PeerBody::Leaderless(bytes) => {
                self.leaderless.step(context, from, group, leaderless::Message::Replica(bytes))
            }
            PeerBody::LeaderlessRequest(ask) => {
                self.leaderless.step(context, from, group, leaderless::Message::Ask(ask))
            }
            PeerBody::LeaderlessResponse(reply) => {
                self.leaderless.step(context, from, group, leaderless::Message::Reply(reply))
            }
            // The node or its driver takes these messages.
            PeerBody::Provisional(_)
            | PeerBody::Forward(_)
            | PeerBody::ForwardReply(_)
            | PeerBody::NodeHeartbeat(_)
            | PeerBody::Published(_)
            | PeerBody::Members(_)
            | PeerBody::Question(_) => Ok(()),
        }
    }

    fn step_raft(
        &mut self,
        context: &mut EngineContext<'_>,
        from: NodeId,
        group: GroupId,
        message: raft::Message,
    ) -> Result<(), Fatal> {
        // The group may not have started here yet. The peer repeats the messages that matter.
        if self.raft.get(group).is_none() {
            return Ok(());
        }
        self.raft.step(context, from, group, message)
    }

    /// Notifies a group's engine that its writes up to `ready` are durable.
    pub fn written(
        &mut self,
        context: &mut EngineContext<'_>,
        group: GroupId,
        ready: u64,
    ) -> Result<(), Fatal> {
        if self.raft.written(context, group, ready) {
            return Ok(());
        }
        if let Some(fallback) = group.provisional_log_of().and_then(|shard| self.fallbacks.get_mut(&shard)) {
            fallback.written(ready);
        } else if self.leaderless.replica(group).is_some() {
            self.leaderless.written(context, group, ready)?;
        } else {
            self.paxos.written(group, ready);
        }
        Ok(())
    }

    /// Removes an answered request from the engine that has it.
    pub fn forget(&mut self, place: Place, id: u64) {
        match place {
            Place::Raft(_) => self.raft.forget(id),
            Place::Proposing(group) => self.paxos.forget(group, id),
            Place::Leaderless(_) => self.leaderless.forget(id),
            Place::Provisional(group) => self.forget_provisional(group, id),
            Place::Unrouted | Place::Home(_) | Place::Changes | Place::Forwarded(..) => {}
        }
    }

    pub fn on_peer_down(&mut self, context: &mut EngineContext<'_>, peer: NodeId) {
        self.raft.on_peer_down(peer);
        self.leaderless.on_peer_down(context, peer);
    }

    /// Does the periodic upkeep of Raft groups: transfers of leadership, lost writes, and proofs of staleness.
    pub fn maintain(
        &mut self,
        context: &mut EngineContext<'_>,
        log_sync_us: Option<u64>,
    ) -> Result<(), Fatal> {
        self.raft.transfer_when_full(context);
        if context.peers.is_stop_announced() {
            self.raft.transfer_to_stop(context);
        }
        self.raft.transfer_when_slow(context, log_sync_us);
        self.raft.decide_lost(context)?;
        self.raft.bound_lost(context)?;
        self.raft.keep_ages_known(context);
        Ok(())
    }
}
