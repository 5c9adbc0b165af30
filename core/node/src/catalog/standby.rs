//! The meta group's two rows about the standby side: the newest cuts, and the stated time.
//!
//! Both change once a second. Transactions write them, so that no node takes a write for a change of the keyspaces.

use std::collections::BTreeMap;

use keyspace::{Command, Txn, TxnOp};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use storage::ReadRows;
use types::{GroupId, Replica};

use crate::api::{Fatal, cuts::ShardPosition};

const CUTS: &[u8] = b"standby/cuts";
const STATEMENT: &[u8] = b"standby/statement";

/// A cut that a majority of each shard's standby replicas has stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyspaceCut {
    /// The cut has every write that was committed before this time, in milliseconds since the Unix epoch. It is
    /// `None` once the standby side has other disks.
    pub time_ms: Option<u64>,
    /// The position of each shard, in order.
    pub shards: Vec<ShardPosition>,
}

/// The newest cuts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StandbyCuts {
    /// Revision of the row; 0 while there is no row.
    #[serde(skip)]
    pub revision: u64,
    /// The cuts, by the first group of their keyspace.
    pub keyspaces: BTreeMap<GroupId, KeyspaceCut>,
    /// A time before which no write is missing, also of the keyspaces that have no cut yet.
    pub time_ms: Option<u64>,
    /// The standby side for which the times hold.
    pub disks: Vec<Replica>,
}

impl StandbyCuts {
    /// The position of a shard in its keyspace's cut.
    pub fn position(&self, shard: GroupId) -> Option<ShardPosition> {
        let cut = self.keyspaces.get(&GroupId::of_keyspace(shard.create_revision()))?;
        cut.shards.get(shard.shard_number()? as usize).copied()
    }

    /// Brings these cuts to the state of a replica of the meta group.
    ///
    /// # Errors
    /// If the row cannot be read.
    pub fn follow(&mut self, rows: &dyn ReadRows) -> Result<(), Fatal> {
        let revision = rows.meta(GroupId::META, CUTS)?.map_or(0, |row| row.mod_revision);
        if revision != self.revision {
            *self = StandbyCuts { revision, ..read(rows, CUTS)?.unwrap_or_default() };
        }
        Ok(())
    }

    pub(crate) fn write(&self) -> Command {
        write(CUTS, self)
    }
}

/// The time of cuts whose row a majority of the standby nodes has stored. A promotion finds these cuts, or newer cuts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Statement {
    pub time_ms: u64,
    /// The standby side at that time. The statement ends when that side changes.
    pub disks: Vec<Replica>,
}

impl Statement {
    pub fn read(rows: &dyn ReadRows) -> Result<Option<Statement>, Fatal> {
        read(rows, STATEMENT)
    }

    pub fn write(&self) -> Command {
        write(STATEMENT, self)
    }
}

fn read<T: DeserializeOwned>(rows: &dyn ReadRows, key: &[u8]) -> Result<Option<T>, Fatal> {
    let found = rows.get(GroupId::META, key)?.map(|row| serde_json::from_slice(&row.value));
    found.transpose().map_err(|error| Fatal::Recover {
        group: GroupId::META,
        reason: format!("a row about the standby side cannot be read: {error}"),
    })
}

fn write(key: &[u8], value: &impl Serialize) -> Command {
    let value = serde_json::to_vec(value).expect("the row is plain data");
    Command::Txn(Txn { then: vec![TxnOp::put(key, value)], ..Txn::default() })
}
