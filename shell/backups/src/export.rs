//! The exporter: turns a shard in a checkpoint into sections. Running and stopped nodes both use it.
//!
//! The data of a Raft shard is from one log index. The data of a leaderless shard is one replica at one moment. The
//! keys of a Paxos shard are read one by one. Memory is bounded by a few sections and one block of a stream.

use std::collections::BTreeSet;

use backup::{FORMAT, Kind, LocalCopy, Origin, Section, SectionBuilder, Shard, Users};
use futures_util::future::LocalBoxFuture;
use node::backup::ShardView;
use prost::Message;
use storage::{ReadRows, StoreError};
use types::{ErrorCode, Problem, contract::Replication};

use crate::{
    majority::Majority,
    state::{idempotency, keys, leaderless, leases, paxos, provisional, redis, streams},
};

/// The receiver of an export's sections.
pub type Emit<'a> = &'a mut dyn FnMut(Section) -> Result<(), ExportError>;

/// Reason for an incomplete export.
#[derive(Debug)]
pub enum ExportError {
    /// The receiver takes no more sections.
    Disconnected,
    /// The node failed, or the client lost its permission.
    Failed(Problem),
}

impl ExportError {
    /// The error for a block of a stream that is damaged or missing. `place` names its file and position.
    pub fn damaged(place: String) -> ExportError {
        let message = format!("a block of a stream is damaged or missing on this node: {place}");
        let step = "use another node; a running node repairs the block from its peers";
        ExportError::Failed(Problem::not_applied(ErrorCode::Corrupt, message, step))
    }
}

impl From<Problem> for ExportError {
    fn from(problem: Problem) -> ExportError {
        ExportError::Failed(problem)
    }
}

impl From<StoreError> for ExportError {
    fn from(error: StoreError) -> ExportError {
        let step = "ask another node; verify this one with GET /v1/keyspaces/{keyspace}/hash?verify=true";
        ExportError::Failed(Problem::not_applied(ErrorCode::Corrupt, error.to_string(), step))
    }
}

/// The source of the facts that a checkpoint cannot confirm: times of leases, and decisions of Paxos.
pub enum Authority<'a> {
    /// The cluster.
    Majority(Majority<'a>),
    /// The running node's own copy.
    Running,
    /// A stopped node's own copy.
    Stopped {
        /// Number of its entries that it does not know to be committed.
        unconfirmed_entries: u64,
    },
}

/// The export of one shard.
pub struct ShardExport<'a> {
    /// The keyspace's name.
    pub keyspace: &'a str,
    /// The shard's number.
    pub shard: u32,
    /// The shard's data.
    pub view: &'a ShardView,
    /// The users of the etcd API.
    pub users: Option<Vec<u8>>,
    /// Digests of the closed segments that the receiver has.
    pub known: &'a BTreeSet<[u8; 16]>,
    /// The source of the remaining facts.
    pub authority: Authority<'a>,
    /// The keyspace's cluster and protections.
    pub origin: Origin,
    /// The ID of the view's cut, if it has one.
    pub cut: Option<u64>,
}

/// Records of one kind on their way to the receiver.
pub(crate) struct Records<'a> {
    filling: SectionBuilder,
    emit: Emit<'a>,
    sent: Result<(), ExportError>,
}

impl<'a> Records<'a> {
    pub fn new(kind: Kind, emit: Emit<'a>) -> Records<'a> {
        Records { filling: SectionBuilder::new(kind), emit, sent: Ok(()) }
    }

    /// Adds a record. Returns whether the receiver takes more.
    pub fn push(&mut self, record: &impl Message) -> bool {
        if self.sent.is_ok()
            && let Some(section) = self.filling.push(record)
        {
            self.sent = (self.emit)(section);
        }
        self.sent.is_ok()
    }

    pub fn finish(self) -> Result<(), ExportError> {
        let Records { mut filling, emit, sent } = self;
        sent?;
        filling.finish().map_or(Ok(()), emit)
    }
}

/// Emits records in as many sections as they fill.
pub(crate) fn emit_all(
    kind: Kind,
    mut all: impl Iterator<Item = impl Message>,
    emit: Emit<'_>,
) -> Result<(), ExportError> {
    let mut records = Records::new(kind, emit);
    while all.next().is_some_and(|record| records.push(&record)) {}
    records.finish()
}

impl<'a> ShardExport<'a> {
    /// Emits all sections of the shard. The future blocks on the disk, and waits only for a majority.
    pub fn run(self, emit: Emit<'a>) -> LocalBoxFuture<'a, Result<(), ExportError>> {
        Box::pin(self.emit_sections(emit))
    }

    async fn emit_sections(mut self, emit: Emit<'_>) -> Result<(), ExportError> {
        let replication = self.view.contract.replication;
        emit(Section::of(Kind::Shard, &self.head()?))?;
        if let Some(value) = self.users.take() {
            emit(Section::of(Kind::Users, &Users { value }))?;
        }
        if replication == Replication::Raft {
            leases::export(&self, emit)?;
        }
        let mut sum = keys::export(&self, emit).await?;
        match replication {
            Replication::Raft => {
                redis::export(self.view, &mut sum, emit)?;
                idempotency::export(&self, emit)?;
                streams::export(self.view, self.known, emit)?;
                provisional::export(self.view, emit)?;
                leases::export_times(&self, emit).await?;
            }
            Replication::Leaderless => leaderless::export_superseded(self.view, emit)?,
            Replication::Paxos => paxos::export_idempotency(self.view, emit)?,
        }
        emit(Section::of(Kind::ShardEnd, &sum))
    }

    fn head(&self) -> Result<Shard, StoreError> {
        let (view, replication) = (self.view, self.view.contract.replication);
        let state =
            if replication == Replication::Raft { view.rows.state(view.group) } else { Default::default() };
        let local = |is_stopped, unconfirmed_entries| {
            Ok::<_, StoreError>(LocalCopy {
                is_stopped,
                unconfirmed_entries,
                lacks_causes: replication == Replication::Leaderless && view.lacks_causes()?,
            })
        };
        Ok(Shard {
            keyspace: self.keyspace.to_owned(),
            contract: serde_json::to_string(&view.contract).expect("a contract is plain data"),
            whole_contract: None,
            nodes: view.nodes,
            shard: self.shard,
            revision: state.revision,
            node: view.node.0,
            format: FORMAT,
            index: state.applied_index,
            cut: self.cut.unwrap_or(0),
            lease_floor: if replication == Replication::Raft {
                keyspace::restore::lease_floor(&view.rows, view.group)?
            } else {
                0
            },
            is_crossed: replication == Replication::Raft
                && keyspace::commit::is_crossed(&view.rows, view.group)?,
            origin: Some(self.origin.clone()),
            local: match self.authority {
                Authority::Majority(_) => None,
                Authority::Running => Some(local(false, 0)?),
                Authority::Stopped { unconfirmed_entries } => Some(local(true, unconfirmed_entries)?),
            },
        })
    }
}
