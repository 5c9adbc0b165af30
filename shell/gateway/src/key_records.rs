//! The deadlines and pages of keys in a checkpoint. They have no history, so a node keeps a checkpoint while a peer
//! without a replica reads the keys of that revision.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use base64::{Engine, prelude::BASE64_STANDARD};
use host::run::NodeLink;
use keyspace::program;
use node::backup::{ShardView, ViewOutcome};
use serde::{Deserialize, Serialize};
use storage::{ReadRows, StoreError};
use tokio::time::{Instant, sleep_until};

use crate::tasks::{spawn, spawn_blocking};

/// Most checkpoints that a node keeps for its peers. Further peers wait.
const LOANS_MAX: usize = 8;
/// Time without a question after which a checkpoint is released. The state file grows while it is kept.
const LOAN_IDLE_MAX: Duration = Duration::from_secs(60);

/// Bytes of a long string in one answer. A larger one would delay the messages of Raft.
pub(crate) const STRING_PIECE_BYTES: usize = 512 * 1024;

/// The state of a key besides its row.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum KeyRecord {
    /// The row has everything.
    Plain,
    /// The key expires after this many milliseconds.
    Expiring(u64),
    /// Only pages have the key's members.
    Paged,
}

/// Reads the records of these keys. The call blocks.
pub(crate) fn read(view: &ShardView, keys: &[Vec<u8>]) -> Result<Vec<KeyRecord>, StoreError> {
    let (clock_ms, mut records) = (view.clock_ms()?, Vec::new());
    for key in keys {
        let record = program::record_beyond_value(&view.rows, view.group, key)?;
        records.push(match record.collection {
            Some(collection) if !program::has_journal(&view.rows, view.group, collection)? => {
                KeyRecord::Paged
            }
            _ => expiry_of(record, clock_ms),
        });
    }
    Ok(records)
}

fn expiry_of(record: program::KeyRecord, clock_ms: u64) -> KeyRecord {
    record.deadline.map_or(KeyRecord::Plain, |at| KeyRecord::Expiring(at.clock_ms.saturating_sub(clock_ms)))
}

/// Reads [`STRING_PIECE_BYTES`] of a string with pages, and the key's expiry. The call blocks.
pub(crate) fn read_piece(
    view: &ShardView,
    key: &[u8],
    from: usize,
) -> Result<(Vec<u8>, KeyRecord), StoreError> {
    let record = program::record(&view.rows, view.group, key)?;
    let collection =
        record.collection.ok_or_else(|| view.corrupt("a long string has no pages".to_owned()))?;
    let piece = program::read_string(&view.rows, view.group, collection, from..from + STRING_PIECE_BYTES)?;
    Ok((piece, expiry_of(record, view.clock_ms()?)))
}

/// A peer's question about a checkpoint of a keyspace's first shard. The peer chooses the number of the `loan`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum LoanQuestion {
    /// Keeps a checkpoint: see [`node::Node::view_shard`].
    Begin {
        loan: u64,
        keyspace: String,
        session: String,
        index: Option<u64>,
    },
    /// Reads the records of keys in base64.
    Read {
        loan: u64,
        keys: Vec<String>,
    },
    /// Reads a piece of a long string, whose key is in base64.
    Piece {
        loan: u64,
        key: String,
        from: u32,
    },
    End {
        loan: u64,
    },
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum LoanAnswer {
    /// The peer repeats `Begin` with this index.
    Later(Option<u64>),
    Begun {
        revision: u64,
    },
    Records(Vec<KeyRecord>),
    /// The bytes in base64, and the key's expiry.
    Piece(String, KeyRecord),
    /// The node keeps no checkpoint for the loan, or cannot read it.
    Ended,
}

struct Loan {
    view: Arc<ShardView>,
    until: Instant,
}

/// The checkpoints that this node keeps for its peers. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct Loans(Arc<Mutex<BTreeMap<u64, Loan>>>);

impl Loans {
    pub(crate) async fn answer(&self, link: &NodeLink, question: LoanQuestion) -> LoanAnswer {
        self.try_answer(link, question).await.unwrap_or(LoanAnswer::Ended)
    }

    async fn try_answer(&self, link: &NodeLink, question: LoanQuestion) -> Option<LoanAnswer> {
        match question {
            LoanQuestion::Begin { index, .. } if self.all().len() >= LOANS_MAX => {
                Some(LoanAnswer::Later(index))
            }
            LoanQuestion::Begin { loan, keyspace, session, index } => {
                let session = session.parse().ok()?;
                Some(match link.view_shard(keyspace, 0, session, index).await.ok()? {
                    ViewOutcome::Later(index) => LoanAnswer::Later(Some(index)),
                    ViewOutcome::Now(view) => self.begin(loan, view.into()),
                })
            }
            LoanQuestion::Read { loan, keys } => {
                let view = self.renew(loan)?;
                let keys =
                    keys.iter().map(|key| BASE64_STANDARD.decode(key).ok()).collect::<Option<Vec<_>>>()?;
                spawn_blocking(move || read(&view, &keys)).await.ok()?.ok().map(LoanAnswer::Records)
            }
            LoanQuestion::Piece { loan, key, from } => {
                let (view, key) = (self.renew(loan)?, BASE64_STANDARD.decode(key).ok()?);
                let (piece, expiry) =
                    spawn_blocking(move || read_piece(&view, &key, from as usize)).await.ok()?.ok()?;
                Some(LoanAnswer::Piece(BASE64_STANDARD.encode(piece), expiry))
            }
            LoanQuestion::End { loan } => self.all().remove(&loan).map(|_| LoanAnswer::Ended),
        }
    }

    fn begin(&self, number: u64, view: Arc<ShardView>) -> LoanAnswer {
        let (revision, loans) = (view.rows.state(view.group).revision, Arc::downgrade(&self.0));
        self.all().insert(number, Loan { view, until: Instant::now() + LOAN_IDLE_MAX });
        // The timer must not keep the state file open after the server has stopped.
        spawn(async move {
            while let Some(until) = loans.upgrade().and_then(|loans| Loans(loans).end_if_idle(number)) {
                sleep_until(until).await;
            }
        });
        LoanAnswer::Begun { revision }
    }

    fn renew(&self, number: u64) -> Option<Arc<ShardView>> {
        let mut all = self.all();
        let loan = all.get_mut(&number)?;
        loan.until = Instant::now() + LOAN_IDLE_MAX;
        Some(loan.view.clone())
    }

    /// Returns the end of a loan that continues.
    fn end_if_idle(&self, number: u64) -> Option<Instant> {
        let mut all = self.all();
        all.retain(|_, loan| Instant::now() < loan.until);
        all.get(&number).map(|loan| loan.until)
    }

    fn all(&self) -> MutexGuard<'_, BTreeMap<u64, Loan>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
