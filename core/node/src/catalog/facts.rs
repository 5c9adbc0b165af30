//! Facts that a door keeps in the meta group beside the list of keyspaces, such as its users. Facts are small, seldom
//! change, and are the same on every node. Each is replaced whole, by a compare-and-set on its revision.
//!
//! A request about a fact is a [`crate::CatalogOp::Fact`]. No client of the HTTP door can make such a request. Every node
//! also has the facts in its replica of the meta group ([`crate::Node::facts`]), perhaps not the newest.

use std::collections::BTreeMap;

use keyspace::{Command, Expect, KeyRange, Outcome, Query, QueryAnswer, TxnOp, prefix_range};
use storage::{ReadRows, StoreError};
use types::{ErrorCode, GroupId, Problem, unexpected};

use super::meta_link::MetaLink;
use crate::api::{Op, ReplyBody, redis::EVENTS_FACT};

pub use crate::api::catalog::{Fact, FactOp};

const FACTS: &[u8] = b"doors/";

/// Reads every fact from a replica of the meta group.
///
/// # Errors
/// If the store cannot be read.
pub fn all(store: &dyn ReadRows) -> Result<BTreeMap<String, Fact>, StoreError> {
    let KeyRange { start, end } = prefix_range(FACTS);
    let mut facts = BTreeMap::new();
    store.scan(GroupId::META, &start, end.as_deref(), &mut |key, row| {
        let name = String::from_utf8_lossy(&key[FACTS.len()..]).into_owned();
        facts.insert(name, Fact { revision: row.mod_revision, value: row.value });
        true
    })?;
    Ok(facts)
}

/// The value of `notify-keyspace-events` in a replica of the meta group.
pub(crate) fn redis_events(store: &dyn ReadRows) -> Result<redis::EventClasses, StoreError> {
    let row = store.get(GroupId::META, &key(EVENTS_FACT))?;
    Ok(row.and_then(|row| redis::EventClasses::parse(&row.value).ok()).unwrap_or_default())
}

/// The row of a fact.
pub(crate) fn key(name: &str) -> Vec<u8> {
    [FACTS, name.as_bytes()].concat()
}

/// The condition that a row has this revision; for 0, that the row is absent.
pub(crate) fn expect(revision: u64) -> Expect {
    if revision == 0 { Expect::Absent } else { Expect::Revision(revision) }
}

/// The request to the meta group.
pub(crate) fn asked(name: &str, op: &FactOp) -> Op {
    let key = key(name);
    match op {
        FactOp::Get => Op::Query(Query::Get { key }),
        FactOp::Revision => {
            let range = KeyRange { end: Some([&key[..], &[0]].concat()), start: key };
            Op::Query(Query::Range { range, limit: 1, keys_only: true, descending: false })
        }
        FactOp::Put { value, revision } => {
            Op::Command(Command::Put { key, value: value.clone(), expect: expect(*revision), lease: None })
        }
    }
}

/// Carries out an operation on a fact.
pub(super) async fn run(meta: &mut MetaLink, name: &str, op: &FactOp) -> Result<Fact, Problem> {
    let fact = match (op, &meta.call(asked(name, op)).await?) {
        (FactOp::Get, ReplyBody::Answer(QueryAnswer::Get { row, .. })) => row
            .as_ref()
            .map_or_else(Fact::default, |row| Fact { revision: row.mod_revision, value: row.value.clone() }),
        (FactOp::Revision, ReplyBody::Answer(QueryAnswer::Range { items, .. })) => {
            let revision = items.first().map_or(0, |item| item.row.mod_revision);
            Fact { revision, value: Vec::new() }
        }
        (FactOp::Put { .. }, ReplyBody::Outcome(Outcome::Put { revision, .. })) => {
            Fact { revision: *revision, value: Vec::new() }
        }
        (FactOp::Put { .. }, ReplyBody::Outcome(Outcome::Conflict { current, .. })) => {
            let problem = Problem::not_applied(
                ErrorCode::Conflict,
                "another client changed the record at the same time",
                "read the record again, then retry with its revision",
            );
            return Err(Problem { current_revision: Some(*current), ..problem });
        }
        _ => return Err(unexpected()),
    };
    Ok(fact)
}

/// Whether a change to the meta group records a fact.
pub(crate) fn records(command: &Command) -> bool {
    match command {
        Command::Put { key, expect: Expect::Absent | Expect::Revision(_), .. } => key.starts_with(FACTS),
        // A report on a reshard depends on the revision of another fact.
        Command::Txn(txn) => {
            txn.otherwise.is_empty()
                && matches!(&txn.then[..], [TxnOp::Put { key, .. }] if key.starts_with(FACTS))
        }
        _ => false,
    }
}
