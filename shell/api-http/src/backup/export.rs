//! The exporter: turns a shard in a checkpoint into sections. Running and stopped nodes both use it.
//!
//! The data of a Raft shard is from one log index. The data of a leaderless shard is one replica at one moment. The
//! keys of a Paxos shard are read one by one. Memory is bounded by a few sections and one block of a stream.

use std::collections::BTreeSet;

use backup::{
    IdempotencyRecord, Kind, Lease, LeaseTime, LocalCopy, Row, Section, SectionBuilder, Shard, ShardEnd,
    Users,
};
use keyspace::{clock, lease, program, restore};
use node::backup::ShardView;
use prost::Message;
use storage::{ReadRows, StoreError};
use types::{ErrorCode, LeaseId, Problem, contract::Replication};

use super::{
    majority::{AT_ONCE, Majority},
    redis,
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
pub(super) enum Authority {
    /// The cluster.
    Majority(Box<Majority>),
    /// The running node's own copy.
    Running,
    /// A stopped node's own copy.
    Stopped { unconfirmed_entries: u64 },
}

/// The export of one shard.
pub(super) struct ShardExport<'a> {
    pub keyspace: &'a str,
    pub shard: u32,
    pub view: &'a ShardView,
    /// The format whose kinds of sections the receiver reads.
    pub format: u32,
    /// The users of the etcd API.
    pub users: Option<Vec<u8>>,
    /// Digests of the closed segments that the receiver has.
    pub known: &'a BTreeSet<[u8; 16]>,
    pub authority: Authority,
}

/// Records of one kind on their way to the receiver.
pub(super) struct Records<'a> {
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

impl ShardExport<'_> {
    /// Emits all sections of the shard. The call blocks.
    pub(super) fn run(mut self, emit: Emit<'_>) -> Result<(), ExportError> {
        let replication = self.view.contract.replication;
        let is_raft = replication == Replication::Raft;
        emit(Section::of(Kind::Shard, &self.head()?))?;
        if let Some(value) = self.users.take() {
            emit(Section::of(Kind::Users, &Users { value }))?;
        }
        if is_raft {
            self.leases(Records::new(Kind::Leases, &mut *emit))?;
        }
        let mut sum = self.rows(Records::new(Kind::Rows, &mut *emit))?;
        if is_raft && self.format > 1 {
            redis::export(self.view, &mut sum, &mut *emit)?;
        }
        if is_raft {
            self.idempotency_keys(Records::new(Kind::Once, &mut *emit))?;
        }
        if self.format > 1 {
            if is_raft {
                super::streams::export(self.view, self.known, &mut *emit)?;
            }
            super::state::export(self.view, &mut *emit)?;
        }
        if is_raft {
            self.lease_times(Records::new(Kind::Times, &mut *emit))?;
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
            nodes: view.nodes,
            shard: self.shard,
            revision: state.revision,
            node: view.node.0,
            format: if self.format > 1 { self.format } else { 0 },
            index: state.applied_index,
            local: match self.authority {
                Authority::Majority(_) => None,
                Authority::Running => Some(local(false, 0)?),
                Authority::Stopped { unconfirmed_entries } => Some(local(true, unconfirmed_entries)?),
            },
        })
    }

    fn leases(&self, mut records: Records<'_>) -> Result<(), ExportError> {
        lease::leases(&self.view.rows, self.view.group, None, &mut |id, record| {
            records.push(&Lease { id: id.0, ttl_ms: record.ttl_ms, until_ms: record.until_ms })
        })?;
        self.leased_deadlines(&mut |_, lease| records.push(&lease))?;
        records.finish()
    }

    /// Visits the keys with deadlines, if the format needs leases for them.
    fn leased_deadlines(&self, visit: &mut dyn FnMut(Row, Lease) -> bool) -> Result<(), ExportError> {
        if self.format == 1 { redis::visit_leased(self.view, self.shard, visit) } else { Ok(()) }
    }

    fn rows(&self, mut records: Records<'_>) -> Result<ShardEnd, ExportError> {
        let (view, mut sum) = (self.view, ShardEnd::default());
        let mut push = |row: Row| {
            sum.count(&row);
            records.push(&row)
        };
        match view.contract.replication {
            Replication::Raft => {
                let mut result = Ok(true);
                restore::rows(
                    &view.rows,
                    view.group,
                    &[],
                    &mut |restore::RestoredRow { key, row, queued }| {
                        let record = program::record(&view.rows, view.group, &key);
                        result = record.map(|record| {
                            record != program::KeyRecord::default()
                                || push(Row { queued, ..row_of(key, row) })
                        });
                        result == Ok(true)
                    },
                )?;
                result?;
                self.leased_deadlines(&mut |row, _| push(row))?;
            }
            Replication::Leaderless => {
                view.values(None, &mut |key, value| {
                    push(Row { key: key.to_vec(), value: value.to_vec(), ..Row::default() })
                })?;
            }
            Replication::Paxos => self.registers(&mut push)?,
        }
        records.finish().map(|()| sum)
    }

    /// Visits the keys of a Paxos shard that exist, until `visit` returns false.
    fn registers(&self, visit: &mut dyn FnMut(Row) -> bool) -> Result<(), ExportError> {
        let mut next = Some(Vec::new());
        while let Some(from) = next {
            let mut keys = Vec::new();
            next = self.view.held_keys(&from, &mut |key| {
                keys.push(key.to_vec());
                keys.len() < AT_ONCE
            })?;
            let rows = match &self.authority {
                Authority::Majority(majority) => majority.decided(&keys)?,
                _ => keys.iter().map(|key| self.view.accepted(key)).collect::<Result<Vec<_>, _>>()?,
            };
            if !keys.into_iter().zip(rows).all(|(key, row)| row.is_none_or(|row| visit(row_of(key, row)))) {
                break;
            }
        }
        Ok(())
    }

    fn idempotency_keys(&self, mut records: Records<'_>) -> Result<(), ExportError> {
        restore::once(&self.view.rows, self.view.group, None, &mut |once| {
            // Format 1 has no streams, so a retried append must run again after a restore.
            if self.format == 1 && once.is_of_streams() {
                return true;
            }
            let restore::RestoredOnce { key, fingerprint, outcome, age_ms } = once;
            let fingerprint = fingerprint.to_le_bytes().to_vec();
            records.push(&IdempotencyRecord { key, fingerprint, outcome, age_ms })
        })?;
        records.finish()
    }

    /// Only the leader knows the remaining times of leases. Without it, a lease gets the time until its recorded end,
    /// as from a new leader.
    fn lease_times(&self, mut records: Records<'_>) -> Result<(), ExportError> {
        let (rows, group) = (&self.view.rows, self.view.group);
        self.leased_deadlines(&mut |_, lease| {
            records.push(&LeaseTime { id: lease.id, remaining_ms: lease.ttl_ms })
        })?;
        let (stamp, mut after) = (clock::stamp(rows, group)?, None);
        loop {
            let (mut ids, mut times) = (Vec::<LeaseId>::new(), Vec::new());
            lease::leases(rows, group, after, &mut |id, record| {
                let left_ms =
                    record.ends_ms.zip(stamp).map(|(ends_ms, stamp)| ends_ms.saturating_sub(stamp.now_ms));
                ids.push(id);
                times.push(left_ms.map_or(record.ttl_ms, |left_ms| left_ms.min(record.ttl_ms)));
                ids.len() < AT_ONCE
            })?;
            if let Authority::Majority(majority) = &self.authority {
                times = majority.remaining_ms(&ids)?;
            }
            let is_wanted = ids
                .iter()
                .zip(times)
                .all(|(id, remaining_ms)| records.push(&LeaseTime { id: id.0, remaining_ms }));
            if !is_wanted || ids.len() < AT_ONCE {
                return records.finish();
            }
            after = ids.last().copied();
        }
    }
}

pub(super) fn row_of(key: Vec<u8>, row: storage::Row) -> Row {
    let storage::Row { create_revision, mod_revision, version, lease, value } = row;
    let lease = lease.map_or(0, |lease| lease.0);
    Row { key, value, create_revision, mod_revision, version, lease, queued: false }
}
