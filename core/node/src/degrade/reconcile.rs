//! The leader's part of reconciliation: it proposes its pending writes in order, one batch at a time.
//!
//! The proposals are requests like those of clients, and queue behind them. Any of them may fail or be repeated: the
//! state machine ignores a write that is not next, and the following batch starts with the first one that is pending.

use keyspace::{Command, provisional::ProvisionalCommand};
use storage::{ReadRows, StoreError};
use types::{
    SessionToken,
    clock::VersionVector,
    contract::{Ack, OnPartition, Reconcile},
};

use super::Fallback;
use crate::{
    api::{Op, Options, Request},
    engine::{Effect, EngineContext},
    request::Origin,
};

/// Most writes of a batch.
const BATCH_WRITES_MAX: usize = 256;
/// Size of a batch's writes and of the values that they meet, in bytes, after which no write is added. It bounds the
/// time for which applying a batch delays clients.
const BATCH_BYTES: u64 = 1024 * 1024;
/// Timeout of a proposal, in milliseconds.
const TIMEOUT_MS: u64 = 3_000;
/// Time from a batch that decided nothing to the next one, in milliseconds.
const RETRY_MS: u64 = 200;

/// Progress of the batch in flight.
#[derive(Debug, Default)]
pub(super) struct Reconciler {
    unanswered: usize,
    /// The shard's number of decisions when the last batch began.
    decisions: u64,
    retry_ms: u64,
}

impl Reconciler {
    /// Whether no batch is in flight.
    pub fn is_idle(&self) -> bool {
        self.unanswered == 0
    }
}

impl Fallback {
    /// Proposes the next batch if one is due. Returns whether it did.
    pub(super) fn reconcile(&mut self, context: &mut EngineContext<'_>) -> Result<bool, StoreError> {
        let Reconciler { unanswered, decisions, retry_ms } = self.reconciler;
        if unanswered > 0 || decisions == self.totals.decisions && context.now.mono_ms < retry_ms {
            return Ok(false);
        }
        let commands = self.next_batch(context)?;
        if commands.is_empty() {
            return Ok(false);
        }
        let (decisions, now_ms) = (self.totals.decisions, context.now.mono_ms);
        self.reconciler = Reconciler { unanswered: commands.len(), decisions, retry_ms: now_ms + RETRY_MS };
        for (command, session) in commands {
            let options = Options { ack: Some(Ack::Quorum), session, ..Options::default() };
            let request = Request {
                keyspace: self.keyspace.clone(),
                op: Op::Command(Command::Provisional(command)),
                options,
            };
            let (origin, deadline_ms) = (Origin::Reconcile { group: self.group }, now_ms + TIMEOUT_MS);
            context.effects.push(Effect::Ask { origin, request, group: Some(self.group), deadline_ms });
        }
        Ok(true)
    }

    /// A proposal was applied, or failed.
    pub fn on_proposal_ended(&mut self) {
        self.reconciler.unanswered -= 1;
    }

    fn next_batch(
        &self,
        context: &EngineContext<'_>,
    ) -> Result<Vec<(ProvisionalCommand, SessionToken)>, StoreError> {
        let (contract, limits) = (self.contract(context), &context.config.limits);
        let mut commands = Vec::new();
        if contract.on_partition == OnPartition::Degrade && !self.records(context).is_open()? {
            commands.push((ProvisionalCommand::Open { shard: self.shard }, SessionToken::default()));
        }
        // A contract that no longer degrades has no rule, and gets the cautious one.
        let rule = contract.reconcile.unwrap_or(Reconcile::Refuse);
        let writes_max = (limits.pending_requests_max / 4).clamp(1, BATCH_WRITES_MAX);
        let mut batch_bytes = 0;
        let writes = self.log.beyond(&VersionVector::default(), writes_max);
        types::planted!(let writes = super::planted::order(context, writes));
        for (write, bytes) in writes {
            commands.push((
                ProvisionalCommand::Reconcile { write: Box::new(write.clone()), rule },
                write.seen.clone(),
            ));
            batch_bytes +=
                bytes + context.store.meta(self.group, write.key())?.map_or(0, |row| row.value_bytes);
            if batch_bytes >= BATCH_BYTES.min(limits.unapplied_bytes_max / 4) {
                break;
            }
        }
        Ok(commands)
    }
}
