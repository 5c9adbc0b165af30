//! Removal of the rows that deleted keys leave behind. [`paxos::Floor`] explains why it takes all acceptors, and two
//! steps.
//!
//! The node whose ballot a deletion has is responsible for it. That node scans its own registers, a batch each second,
//! so that a restart loses nothing. Nothing is removed while any node is away. A lost step is repeated when the scan
//! next reaches its register.
//!
//! Nodes that are no acceptors settle too, because the register shows whether their open changes were carried out.
//! Nothing is removed while the acceptors move. An acceptor takes over the deletion of a node that is no acceptor by
//! deciding the key anew, which gives the deletion that acceptor's ballot.

use std::collections::{BTreeMap, BTreeSet};

use paxos::{AcceptorRequest, Ballot, Register, Reply};
use storage::ReadRows;
use types::{GroupId, NodeId, limits::RESERVED_KEY_PREFIX};

use super::{AcceptorError, PaxosGroups, acceptors, messages};
use crate::{api::Fatal, engine::EngineContext};

/// Interval of looking for deleted keys, in milliseconds.
const EVERY_MS: u64 = 1_000;
/// Most registers examined per scan.
const KEYS_MAX: usize = 256;
/// Most bytes of rows per scan; the last row may exceed the limit.
const BYTES_MAX: usize = 1024 * 1024;
/// Time after which a round is abandoned if some acceptors have not settled, in milliseconds. A later scan asks them
/// again.
const PATIENCE_MS: u64 = 2_000;

/// Deleted keys of one group that acceptors are about to forget.
#[derive(Debug, Default)]
pub(super) struct Deletions {
    /// Key at which the scan continues.
    next: Vec<u8>,
    looked_ms: u64,
    /// Deletions that acceptors were asked to settle, by the number of the round.
    settling: BTreeMap<u64, PendingDeletion>,
}

#[derive(Debug)]
struct PendingDeletion {
    key: Vec<u8>,
    ballot: Ballot,
    silent: BTreeSet<NodeId>,
}

impl PaxosGroups {
    /// On a tick: asks all acceptors to settle this node's deletions, if a scan is due.
    pub(super) fn settle_deleted(
        &mut self,
        context: &mut EngineContext<'_>,
        group: GroupId,
    ) -> Result<(), Fatal> {
        let deletions = &mut self.keys(group).deletions;
        let patience_ms = if deletions.settling.is_empty() { EVERY_MS } else { PATIENCE_MS };
        if context.now.mono_ms < deletions.looked_ms + patience_ms {
            return Ok(());
        }
        deletions.looked_ms = context.now.mono_ms;
        deletions.settling.clear();
        let holders = context.directory.holders(group);
        if context.peers.is_any_down() || holders.is_joint() || !holders.contains(context.config.node) {
            return Ok(());
        }
        let deleted = self.deleted_here(context, group).map_err(|error| error.fatal(group))?;
        for (key, ballot, register) in deleted {
            if ballot.node != context.config.node {
                if !self.keys(group).busy.contains(&key) {
                    let id = self.anew.next_id();
                    self.ask_anew(group, key, id);
                }
                continue;
            }
            self.rounds += 1;
            let (round, silent) = (self.rounds, context.directory.topology().node_ids().collect());
            self.keys(group)
                .deletions
                .settling
                .insert(round, PendingDeletion { key: key.clone(), ballot, silent });
            self.ask_all(context, group, round, &key, &AcceptorRequest::Settle { ballot, register })?;
        }
        Ok(())
    }

    /// The next registers without a value whose ballot is this node's, or that of a node that is no acceptor.
    fn deleted_here(
        &mut self,
        context: &mut EngineContext<'_>,
        group: GroupId,
    ) -> Result<Vec<(Vec<u8>, Ballot, bytes::Bytes)>, AcceptorError> {
        let start = std::mem::take(&mut self.keys(group).deletions.next);
        let of_group = context.directory.of_group(group);
        let ttl_ms = of_group.map_or(u64::MAX, |own| own.contract.idempotency_ttl_s.saturating_mul(1_000));
        let (mut rows, mut bytes, mut next) = (Vec::new(), 0, Vec::new());
        context.store.scan(group, &start, Some(&RESERVED_KEY_PREFIX), &mut |key, row| {
            if rows.len() == KEYS_MAX || bytes >= BYTES_MAX {
                next = key.to_vec();
                return false;
            }
            bytes += row.value.len();
            rows.push((key.to_vec(), bytes::Bytes::from(row.value)));
            true
        })?;
        self.keys(group).deletions.next = next;
        let mut deleted = Vec::new();
        for (key, register) in rows {
            if Register::decode(register.clone())?.is_spent(context.now.wall_ms, ttl_ms) {
                let ballot = acceptors::acceptor(context.store, group, &key)?.0.accepted;
                let is_due = ballot.node == context.config.node
                    || !context.directory.holders(group).contains(ballot.node);
                deleted.extend(is_due.then_some((key, ballot, register)));
            }
        }
        Ok(deleted)
    }

    /// Handles an acceptor's reply in this round. Once all acceptors have settled, all may forget the key. Returns
    /// whether the round settles a deletion.
    pub(super) fn settled(
        &mut self,
        context: &mut EngineContext<'_>,
        group: GroupId,
        from: NodeId,
        round: u64,
        reply: &Reply,
    ) -> Result<bool, Fatal> {
        let settling = &mut self.keys(group).deletions.settling;
        let Some(own) = settling.get_mut(&round) else { return Ok(false) };
        if *reply == Reply::Accepted {
            own.silent.remove(&from);
        }
        if own.silent.is_empty() {
            let PendingDeletion { key, ballot, .. } = settling.remove(&round).expect("it was just there");
            self.ask_all(context, group, round, &key, &AcceptorRequest::Forget { ballot })?;
        }
        Ok(true)
    }

    /// Sends a request about a key to every node.
    pub(super) fn ask_all(
        &mut self,
        context: &mut EngineContext<'_>,
        group: GroupId,
        round: u64,
        key: &[u8],
        question: &AcceptorRequest,
    ) -> Result<(), Fatal> {
        let ask = messages::write_ask(context, round, key, question);
        for to in context.directory.topology().node_ids().collect::<Vec<_>>() {
            self.ask_acceptor(context, to, group, ask.clone())?;
        }
        Ok(())
    }
}
