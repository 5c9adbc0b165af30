//! Appends to the audit stream. The first append that misses the keyspace or the stream creates it.

use bytes::Bytes;
use host::{
    admission::{Priority, QueueKey},
    run::NodeLink,
};
use keyspace::{Command, IdempotencyKey, Outcome};
use node::{CatalogOp, Op, ReplyBody, Request};
use stream::{Change, NewRecord, Refusal};
use tokio::time::Instant;
use types::{AUDIT_STREAM, Contract, ErrorCode, Problem, SYSTEM_KEYSPACE};

/// Retention of a new audit stream, in seconds.
const RETENTION_S: u64 = 90 * 24 * 60 * 60;

/// Records that are appended at most once, however often they are sent.
#[derive(Debug)]
pub(super) struct Batch {
    pub key: IdempotencyKey,
    pub records: Vec<Bytes>,
}

impl Batch {
    /// Appends the records, and waits for their commit.
    pub async fn append(&self, link: &NodeLink, deadline: Instant) -> Result<(), Problem> {
        let records = self.records.iter().map(|json| NewRecord {
            partition: Some(0),
            value: Some(json.clone()),
            ..NewRecord::default()
        });
        let append = Change::Append { stream: AUDIT_STREAM.to_owned(), records: records.collect() };
        let append = Op::Once(self.key.clone(), Command::Stream(append.into()));
        match send(link, append.clone(), deadline).await {
            Err(problem) if problem.code == ErrorCode::KeyspaceNotFound => {
                create(link, Op::Catalog(CatalogOp::Create(Contract::default())), deadline).await?;
            }
            Err(problem) if problem.code == ErrorCode::StreamNotFound => {}
            result => return result,
        }
        let contract = stream::Contract { retention_s: Some(RETENTION_S), ..stream::Contract::default() };
        let creation = Change::Create { stream: AUDIT_STREAM.to_owned(), contract: Box::new(contract) };
        create(link, Op::Command(Command::Stream(creation.into())), deadline).await?;
        // A refused command does not use up its idempotency key.
        send(link, append, deadline).await
    }
}

/// Sends a creation. A conflict means that another request has created the keyspace or the stream.
async fn create(link: &NodeLink, op: Op, deadline: Instant) -> Result<(), Problem> {
    match send(link, op, deadline).await {
        Err(problem) if problem.code == ErrorCode::Conflict => Ok(()),
        result => result,
    }
}

async fn send(link: &NodeLink, op: Op, deadline: Instant) -> Result<(), Problem> {
    // The separate flow keeps an overload from stopping the calls that end it.
    let key = QueueKey::new("", SYSTEM_KEYSPACE, Priority::High).apart();
    match link.answer(Box::new(Request::new(SYSTEM_KEYSPACE, op)), key, 0, deadline).await?.body {
        ReplyBody::Outcome(Outcome::Stream { result, .. }) => result.map(drop).map_err(Refusal::into),
        ReplyBody::Catalog(_) => Ok(()),
        _ => Err(crate::unexpected()),
    }
}
