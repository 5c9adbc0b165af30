//! The operations whose outcome the planner predicts.

use std::fmt;

use serde::Serializer;

use crate::{
    Contract,
    contract::{Ack, Read},
};

/// An operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Asked {
    /// A put or delete without a condition, with this acknowledgement.
    Write(Ack),
    /// A transaction, or a write with a condition.
    Transaction,
    /// A strong read.
    Strong,
    /// A causal read whose session knows nothing newer than this node's replica.
    Causal,
    /// A causal read whose session knows of a later write on another side of the partition.
    CausalBeyond,
    /// A bounded read, with its bound in milliseconds.
    Bounded(u64),
    /// An eventual read.
    Eventual,
    /// A watch that begins now.
    Watch,
    /// Acquiring a free lock, with a lease.
    Lock,
    /// Keeping a lease alive.
    KeepAlive,
    /// Creating, altering and listing keyspaces.
    Keyspaces,
}

/// Bound of a bounded read if the contract has none, in milliseconds.
const BOUND_MS_DEFAULT: u64 = 5_000;

impl Asked {
    /// All operations. Bounded reads have the bound of the contract, if it has one.
    pub fn all(read: Read) -> Vec<Asked> {
        let bound_ms = match read {
            Read::Bounded(ms) => ms,
            _ => BOUND_MS_DEFAULT,
        };
        let writes = Ack::ALL.iter().map(|ack| Asked::Write(*ack));
        let others = [
            Asked::Transaction,
            Asked::Strong,
            Asked::Causal,
            Asked::CausalBeyond,
            Asked::Bounded(bound_ms),
            Asked::Eventual,
            Asked::Watch,
            Asked::Lock,
            Asked::KeepAlive,
            Asked::Keyspaces,
        ];
        writes.chain(others).collect()
    }

    /// Whether this operation is the contract's default, which a request without options gets.
    pub(super) fn is_by_contract(self, contract: &Contract) -> bool {
        match self {
            Asked::Write(ack) => contract.ack == ack,
            Asked::Strong => contract.read == Read::Strong,
            Asked::Causal | Asked::CausalBeyond => contract.read == Read::Causal,
            Asked::Bounded(ms) => contract.read == Read::Bounded(ms),
            Asked::Eventual => contract.read == Read::Eventual,
            _ => false,
        }
    }
}

impl fmt::Display for Asked {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Asked::Write(ack) => write!(f, "write ack={ack}"),
            Asked::Transaction => f.write_str("transaction, conditional write"),
            Asked::Strong => f.write_str("read strong"),
            Asked::Causal => f.write_str("read causal, of what this node has"),
            Asked::CausalBeyond => f.write_str("read causal, after a write elsewhere"),
            Asked::Bounded(ms) => write!(f, "read {}", Read::Bounded(*ms)),
            Asked::Eventual => f.write_str("read eventual"),
            Asked::Watch => f.write_str("watch"),
            Asked::Lock => f.write_str("lock, election, lease grant"),
            Asked::KeepAlive => f.write_str("lease keep-alive"),
            Asked::Keyspaces => f.write_str("keyspace create, alter, list"),
        }
    }
}

pub(super) fn as_text<S: Serializer>(asked: &Asked, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(asked)
}
