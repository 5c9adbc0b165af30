//! The parts of streams that need a newer cluster version than the first with streams.

use types::versions::{FOURTH, SEVENTH};

use crate::{Change, Command, Query};

impl Command {
    /// The first cluster version whose releases can all carry out the command.
    pub fn cluster_version(&self) -> u32 {
        match &self.change {
            Change::CommitAhead { .. } | Change::StageAhead { .. } => SEVENTH,
            _ => FOURTH,
        }
    }
}

impl Query {
    /// The first cluster version whose releases can all answer the query.
    pub fn cluster_version(&self) -> u32 {
        match self {
            Query::Transactions { .. } | Query::Transaction { .. } | Query::Producers { .. } => SEVENTH,
            _ => FOURTH,
        }
    }
}
