//! Lost writes: writes that were acknowledged early (`ack = leader`) and are in no later leader's log.
//!
//! Guarantee G-LOST, for every write that its leader may have acknowledged early, that is, whose entry that leader
//! had on its disk in its own term: the write is in the committed history, or is listed as lost from the moment that
//! the old leader has rejoined its group. No write in the history is listed as decided, unless more than
//! [`keyspace::TERMS_MAX`] terms passed before it could be decided. Until the old leader is back, a bound is listed.
//!
//! An old leader's log loses such entries only to a newer leader, by an append that overwrites them or by a snapshot.
//! Before this node accepts either, it puts the entries on the meta group's list. Until the meta group has them, the
//! append or snapshot is dropped, and its sender repeats it. The entries are therefore in this node's log or on the
//! list at every moment, whatever crashes.
//!
//! An entry that left one log is not necessarily lost: another node may hold it and lead later. An item is therefore
//! undecided until the state has applied its index, or an entry of a higher term before it. The committed terms
//! ([`keyspace::term_of`]) then show whether the entry was committed. A leader decides (`decide`). It removes from
//! the list the writes that turned out to be in the history, and the writes of deleted keyspaces. Only the leader that
//! wrote an entry lists it: followers' copies are not listed. `replaced` carries this across a reshard.

mod bound;
mod decide;
mod records;
mod replaced;
pub(crate) mod report;

use std::collections::{BTreeMap, BTreeSet};

use keyspace::{Command, Outcome, Query, QueryAnswer, Txn, TxnOp, TxnOutcome, TxnResult};
use storage::{ReadRows, StoreError};
use types::{ErrorCode, GroupId, Problem, contract::Read, limits::TXN_OPS_MAX};

use self::bound::BoundOfGroup;
use crate::{
    api::{Op, Reply, ReplyBody, Request},
    directory::META_NAME,
    engine::{Effect, EngineContext},
    problems::meta_mismatch,
    request::Origin,
};

pub use self::records::LOST_WRITES_MAX;
pub use crate::api::lost_writes::{
    LostAnswer, LostBound, LostItem, LostOp, LostWrite, RecoveryRisks, UnlistedLosses,
};

/// Timeout of a report to the meta group, in milliseconds; then it is made again.
const REPORT_TIMEOUT_MS: u64 = 3_000;
/// Items in one page of the list.
pub const LOST_PAGE_MAX: u32 = 500;

/// Lost writes of one group, as far as this node has to list them.
#[derive(Debug, Default)]
pub(crate) struct LostOfGroup {
    /// Term and index of the entries that are on the list, until their index is applied.
    listed: BTreeSet<(u64, u64)>,
    /// Entries of the report that is under way.
    reporting: Option<Vec<(u64, u64)>>,
    bound: BoundOfGroup,
}

impl LostOfGroup {
    /// This node was elected; the first entry of its term is at `opened`.
    pub fn elected(&mut self, now: types::Now, term: u64, opened: u64) {
        self.bound.elected(now, term, opened);
    }

    /// Handles the meta group's answer to this group's report.
    pub fn on_report(&mut self, is_taken: bool) {
        let reported = self.reporting.take().unwrap_or_default();
        if is_taken {
            self.listed.extend(reported);
        }
    }

    /// Whether entries are on the list whose index is not known to be applied.
    pub fn has_listed(&self) -> bool {
        !self.listed.is_empty()
    }

    /// Forgets the listed writes up to this applied index.
    pub fn applied(&mut self, applied_index: u64) {
        self.listed.retain(|(_, index)| *index > applied_index);
    }
}

/// Summary of the list of lost writes.
#[derive(Debug, Default)]
pub(crate) struct LostSummary {
    /// The meta group changed since the list was last checked.
    dirty: bool,
    /// Writes on the list, as of the last check.
    writes: u64,
    /// Items of all kinds on the list, as of the last check.
    items: u64,
    /// Groups that have undecided writes on the list, or that are deleted and have any.
    open_groups: BTreeSet<GroupId>,
    /// A decision is on its way to the meta group.
    deciding: bool,
    /// This node's unlisted writes in shards that a reshard has replaced.
    replaced: BTreeMap<GroupId, Vec<LostWrite>>,
}

impl LostSummary {
    /// The summary of a node that has not read the list yet.
    pub fn unread() -> LostSummary {
        LostSummary { dirty: true, ..LostSummary::default() }
    }

    /// The summary for a lane, which only needs to know whether the list is full.
    pub fn lend(&self) -> LostSummary {
        LostSummary { writes: self.writes, ..LostSummary::default() }
    }

    pub fn writes(&self) -> u64 {
        self.writes
    }

    pub fn items(&self) -> u64 {
        self.items
    }

    /// Notes an applied entry of the meta group, which may have changed the list.
    pub fn meta_changed(&mut self) {
        self.dirty = true;
    }

    /// Handles the meta group's answer to a decision.
    pub fn on_decision(&mut self) {
        (self.deciding, self.dirty) = (false, true);
    }
}

/// Whether a change to the meta group is about the list of lost writes and nothing else.
pub(crate) fn is_about_lost(command: &Command) -> bool {
    let Command::Txn(txn) = command else { return false };
    let about = |op: &TxnOp| match op {
        TxnOp::Put { key, .. } | TxnOp::Delete { keys: keyspace::Keys::One(key), .. } => {
            records::is_about_lost(key)
        }
        TxnOp::Delete { keys: keyspace::Keys::Range(range), .. } => records::is_about_lost(&range.start),
        _ => false,
    };
    txn.otherwise.is_empty() && txn.then.iter().all(about)
}

/// The request to the meta group that carries out a client's operation on the list.
pub(crate) fn client_request(op: &LostOp, read: Option<Read>) -> Result<Request, Problem> {
    let mut request = Request::new(META_NAME, lost_request(op)?);
    request.options.read = read.filter(|read| *read == Read::Eventual);
    Ok(request)
}

/// Translates the meta group's answer to a [`client_request`].
pub(crate) fn client_reply(Reply { body, receipt }: Reply) -> Result<Reply, Problem> {
    let answer = match body {
        ReplyBody::Answer(QueryAnswer::Range { items, next, .. }) => LostAnswer::Listed {
            items: items.iter().filter_map(|item| LostItem::decode(&item.key, &item.row.value)).collect(),
            more: next.is_some(),
        },
        ReplyBody::Outcome(Outcome::Txn(TxnOutcome::Done { results, .. })) => {
            let removed = |result: &TxnResult| match result {
                TxnResult::Deleted { keys, .. } => *keys,
                _ => 0,
            };
            LostAnswer::Acknowledged(results.iter().map(removed).sum())
        }
        _ => return Err(meta_mismatch()),
    };
    Ok(Reply { body: ReplyBody::Lost(answer), receipt })
}

/// Reads the list from a replica of the meta group.
///
/// # Errors
/// If the store cannot be read.
pub fn list(rows: &dyn ReadRows) -> Result<Vec<LostItem>, StoreError> {
    let range = records::everything();
    let mut found = Vec::new();
    rows.scan(GroupId::META, &range.start, range.end.as_deref(), &mut |key, row| {
        found.extend(LostItem::decode(key, &row.value));
        true
    })?;
    Ok(found)
}

/// Asks the meta group for a change of the list.
fn change_list(context: &mut EngineContext<'_>, origin: Origin, txn: Txn) {
    let request = Request::new(META_NAME, Op::Command(Command::Txn(txn)));
    let deadline_ms = context.now.mono_ms + REPORT_TIMEOUT_MS;
    context.effects.push(Effect::Ask { origin, request, group: None, deadline_ms });
}

fn lost_request(op: &LostOp) -> Result<Op, Problem> {
    let refused = |message: String| {
        let next_step = "use IDs from GET /v1/lost-writes";
        Problem::not_applied(ErrorCode::InvalidArgument, message, next_step)
    };
    let row = |id: &String| {
        LostItem::row_of(id).ok_or_else(|| refused(format!("{id:?} is not the ID of an item in the list")))
    };
    match op {
        LostOp::List { after } => {
            let mut range = records::everything();
            if let Some(after) = after {
                // The first key after the row's own.
                range.start = [row(after)?, vec![0]].concat();
            }
            Ok(Op::Query(Query::Range { range, limit: LOST_PAGE_MAX, keys_only: false, descending: false }))
        }
        LostOp::Restore { items } => {
            let put = |item: &LostItem| {
                let item = item.clone().restored();
                Ok(TxnOp::put(row(&item.id())?, item.saved()))
            };
            let then = items.iter().map(put).collect::<Result<_, Problem>>()?;
            Ok(Op::Command(Command::Txn(Txn { then, ..Txn::default() })))
        }
        LostOp::Acknowledge { ids } if ids.is_empty() || ids.len() > TXN_OPS_MAX => {
            Err(refused(format!("a request with {} IDs is not within 1 to {TXN_OPS_MAX}", ids.len())))
        }
        LostOp::Acknowledge { ids } => {
            let rows: BTreeSet<Vec<u8>> = ids.iter().map(row).collect::<Result<_, _>>()?;
            let then = rows.into_iter().map(|row| TxnOp::delete(keyspace::Keys::One(row)));
            Ok(Op::Command(Command::Txn(Txn { then: then.collect(), ..Txn::default() })))
        }
    }
}
