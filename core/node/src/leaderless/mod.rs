//! Keyspaces with `replication = leaderless`: every replica takes reads and writes, and copies merge (crate
//! `leaderless`).
//!
//! Guarantee G-LEADERLESS: with `on_partition = accept` every node accepts reads and writes, whichever others it
//! reaches. Nodes that meet again become byte-for-byte equal, with every change that was acknowledged, and a session
//! sees no effect without its cause.
//!
//! A write becomes durable in [`log`]: the replica logs it, and its client and the other replicas hear of it once the
//! entry is on disk. A node that is no holder of a group, or still copies its data, sends requests to a replica
//! elsewhere (`remote`).

mod answers;
mod batches;
mod conditions;
mod copies;
pub mod log;
mod long_messages;
mod majority_lists;
mod remote;
mod requests;
mod rows;
mod superseded;
mod topology;

use std::{collections::BTreeMap, sync::Arc};

use leaderless::{Config, Input, Limits, Output, Replica};
use rand_chacha::ChaCha8Rng;
use rand_core::{Rng, SeedableRng};
use storage::wal::RecoveredGroup;
use types::{Contract, GroupId, NodeId};
use wire::{
    PeerBody,
    message::{LeaderlessPart, LeaderlessRequest, LeaderlessResponse},
};

pub use crate::api::superseded::{SupersededPage, SupersededWrite};
use crate::{
    api::{Fatal, NodeEvent, Op, Request},
    engine::EngineContext,
};
use answers::AnswerError;
pub(crate) use batches::validate;
use log::{ReplicaError, Replicas, Work};
use long_messages::LongMessages;
pub(crate) use requests::cannot;
pub(crate) use rows::ReadOnlyRows;
pub(crate) use superseded::{gather_superseded, is_for_one_shard};

/// Ticks before a request's deadline at which its replica reports how far the request got.
const TICKS_BEFORE_DEADLINE: u64 = 4;

/// All leaderless groups of a node: the local replicas, and requests to replicas on other nodes.
#[derive(Debug, Default)]
pub(crate) struct LeaderlessGroups {
    replicas: Replicas,
    /// Requests that are with a replica, by number; not those in batches.
    requests: BTreeMap<u64, Arc<Request>>,
    batches: batches::Batches,
    majority_lists: majority_lists::MajorityLists,
    remote: remote::RemoteReplicas,
    long_messages: LongMessages,
}

/// A message of another node's engine.
pub(crate) enum Message {
    /// Between replicas of a group.
    Replica(bytes::Bytes),
    /// A part of a long message between replicas.
    Part(LeaderlessPart),
    /// A request to a replica here.
    Ask(LeaderlessRequest),
    /// A replica's answer to such a request.
    Reply(LeaderlessResponse),
}

fn fatal(group: GroupId) -> impl Fn(ReplicaError) -> Fatal {
    move |error| match error {
        ReplicaError::Store(error) => Fatal::Store(error),
        error => Fatal::Recover { group, reason: error.to_string() },
    }
}

impl LeaderlessGroups {
    /// Starts a group from its recovered log.
    pub fn start(
        &mut self,
        context: &mut EngineContext<'_>,
        group: GroupId,
        log: Option<RecoveredGroup>,
        contract: &Contract,
    ) -> Result<(), Fatal> {
        let mut random = ChaCha8Rng::seed_from_u64(context.boot ^ group.0);
        let holders = context.directory.holders(group).all();
        let config = Config {
            peers: holders.filter(|node| *node != context.config.node).collect(),
            kind: contract.values,
            limits: Limits {
                outbox_bytes_max: context.config.limits.handoff_bytes_max,
                requests_max: context.config.limits.pending_requests_max,
                ..Limits::default()
            },
            // 48 bits, because a session token holds one such ID per replica.
            new_actor: random.next_u64() >> 16,
            #[cfg(feature = "planted")]
            planted: context.config.planted,
        };
        // The next tick says whether the clock is trusted.
        self.replicas.follow(conditions::conditions(context, false));
        let started = self.replicas.start(context.store, group, &config, log);
        self.carry_out(context, group, started.map_err(fatal(group))?);
        self.replicas.use_newest_formats();
        if context.directory.topology().revision > 0 {
            let placement = topology::placement(context, group);
            self.give(context, group, Input::Placement(placement))?;
        }
        Ok(())
    }

    /// Stops a group whose keyspace was deleted. Returns whether it ran here.
    pub fn stop(&mut self, group: GroupId) -> bool {
        self.replicas.stop(group)
    }

    /// All groups with a replica here.
    pub fn groups(&self) -> Vec<GroupId> {
        self.replicas.groups()
    }

    /// Whether no group runs here.
    pub fn is_empty(&self) -> bool {
        self.replicas.groups().is_empty()
    }

    /// A group's replica, if it is here.
    pub fn replica(&self, group: GroupId) -> Option<&Replica> {
        self.replicas.get(group)
    }

    /// Entry bytes of all groups since the last checkpoint began.
    pub fn bytes(&self) -> u64 {
        self.replicas.bytes()
    }

    /// A checkpoint begins.
    pub fn checkpoint_begins(&mut self) {
        self.replicas.checkpoint_begins();
    }

    /// Gives a request to a replica of its group, here or elsewhere, or refuses it.
    pub fn take(
        &mut self,
        context: &mut EngineContext<'_>,
        group: GroupId,
        id: u64,
        request: Arc<Request>,
        deadline_ms: u64,
    ) -> Result<(), Fatal> {
        let deadline_ms = deadline_ms.saturating_sub(TICKS_BEFORE_DEADLINE * context.config.timing.tick_ms);
        if let Op::Each(_) = request.op {
            return self.take_batch(context, id, request, deadline_ms);
        }
        match self.to_replica(context, group, &request, &request.op) {
            Ok(ask) => {
                let values = context.directory.contract_of(&request).values;
                let ask = self.begin_list(context, group, (id, deadline_ms), &request, ask);
                self.requests.insert(id, request);
                self.ask_replica(context, (group, values), id, ask, deadline_ms)
            }
            Err(problem) => {
                context.refuse(id, problem);
                Ok(())
            }
        }
    }

    /// Takes a peer's message.
    pub fn step(
        &mut self,
        context: &mut EngineContext<'_>,
        from: NodeId,
        group: GroupId,
        message: Message,
    ) -> Result<(), Fatal> {
        match message {
            Message::Replica(bytes) => self.on_merge(context, from, group, &bytes),
            Message::Part(part) => match self.long_messages.join(from, &part) {
                Some(bytes) => self.on_merge(context, from, group, &bytes),
                None => Ok(()),
            },
            Message::Ask(ask) => self.on_ask(context, from, group, &ask),
            Message::Reply(response) => {
                self.on_reply(context, from, &response);
                Ok(())
            }
        }?;
        self.continue_lists(context)
    }

    fn on_merge(
        &mut self,
        context: &mut EngineContext<'_>,
        from: NodeId,
        group: GroupId,
        bytes: &[u8],
    ) -> Result<(), Fatal> {
        if bytes.len() > wire::message::MERGE_BYTES_MAX {
            context.event(NodeEvent::ValueTooLong { group, bytes: bytes.len() });
            return Ok(());
        }
        self.give(context, group, Input::Message { from, bytes })
    }

    /// The write-ahead log has a group's entries up to this one on disk: they take effect.
    pub fn written(
        &mut self,
        context: &mut EngineContext<'_>,
        group: GroupId,
        index: u64,
    ) -> Result<(), Fatal> {
        let work = self.replicas.written(context.store, context.now, group, index).map_err(fatal(group))?;
        self.carry_out(context, group, work);
        Ok(())
    }

    /// Lets time pass. There is nothing else to poll: every call does its work at once. No key expires unless
    /// the node `trusts_clock`.
    pub fn tick(&mut self, context: &mut EngineContext<'_>, trusts_clock: bool) -> Result<(), Fatal> {
        self.replicas.follow(conditions::conditions(context, trusts_clock));
        self.replicas.use_newest_formats();
        let is_away = |peer: &NodeId| !context.peers.is_in_touch(context.now, *peer);
        let away: Vec<NodeId> =
            context.directory.topology().peers_of(context.config.node).filter(is_away).collect();
        for group in self.replicas.groups() {
            self.give(context, group, Input::Tick { away: &away })?;
        }
        self.tick_remote(context)?;
        self.continue_lists(context)
    }

    /// Forgets a request that was answered: its replica's response no longer matters.
    pub fn forget(&mut self, id: u64) {
        self.requests.remove(&id);
        self.majority_lists.forget(id);
    }

    fn give(
        &mut self,
        context: &mut EngineContext<'_>,
        group: GroupId,
        input: Input<'_>,
    ) -> Result<(), Fatal> {
        let work = self.replicas.handle(context.store, context.now, group, input).map_err(fatal(group))?;
        self.carry_out(context, group, work);
        Ok(())
    }

    fn send(&mut self, context: &mut EngineContext<'_>, group: GroupId, to: NodeId, message: bytes::Bytes) {
        if message.len() > wire::message::MERGE_BYTES_MAX {
            context.event(NodeEvent::ValueTooLong { group, bytes: message.len() });
        } else if LongMessages::is_long(message.len()) {
            for part in self.long_messages.split(context.boot, message) {
                context.send(group, to, part);
            }
        } else {
            context.send(group, to, PeerBody::Leaderless(message));
        }
    }

    fn carry_out(&mut self, context: &mut EngineContext<'_>, group: GroupId, work: Work) {
        work.writes.into_iter().for_each(|write| context.log.push(write));
        for output in work.outputs {
            match output {
                Output::Send { to, bytes } => self.send(context, group, to, bytes.into()),
                Output::Reply { id, reply } => {
                    if !self.tell_peer(context, group, id, &reply) {
                        self.answer(context, group, id, None, reply.map_err(AnswerError::Refused));
                    }
                }
                Output::BadMessage { from, error } => context.disconnect(from, error.to_string()),
                Output::Log(_) => unreachable!("it became a write"),
            }
        }
    }
}
