//! The operations whose outcome the planner predicts.

use std::fmt;

use serde::Serializer;
use types::{
    Contract,
    contract::{Ack, Read},
};

/// An operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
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

impl Operation {
    /// All operations. Bounded reads have the bound of the contract, if it has one.
    pub fn all(read: Read) -> Vec<Operation> {
        let bound_ms = match read {
            Read::Bounded(ms) => ms,
            _ => BOUND_MS_DEFAULT,
        };
        let writes = Ack::ALL.iter().map(|ack| Operation::Write(*ack));
        let others = [
            Operation::Transaction,
            Operation::Strong,
            Operation::Causal,
            Operation::CausalBeyond,
            Operation::Bounded(bound_ms),
            Operation::Eventual,
            Operation::Watch,
            Operation::Lock,
            Operation::KeepAlive,
            Operation::Keyspaces,
        ];
        writes.chain(others).collect()
    }

    /// Whether this operation is the contract's default, which a request without options gets.
    pub(super) fn is_by_contract(self, contract: &Contract) -> bool {
        match self {
            Operation::Write(ack) => contract.ack == ack,
            Operation::Strong => contract.read == Read::Strong,
            Operation::Causal | Operation::CausalBeyond => contract.read == Read::Causal,
            Operation::Bounded(ms) => contract.read == Read::Bounded(ms),
            Operation::Eventual => contract.read == Read::Eventual,
            _ => false,
        }
    }
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Operation::Write(ack) => write!(f, "write ack={ack}"),
            Operation::Transaction => f.write_str("transaction, conditional write"),
            Operation::Strong => f.write_str("read strong"),
            Operation::Causal => f.write_str("read causal, of what this node has"),
            Operation::CausalBeyond => f.write_str("read causal, after a write elsewhere"),
            Operation::Bounded(ms) => write!(f, "read {}", Read::Bounded(*ms)),
            Operation::Eventual => f.write_str("read eventual"),
            Operation::Watch => f.write_str("watch"),
            Operation::Lock => f.write_str("lock, election, lease grant"),
            Operation::KeepAlive => f.write_str("lease keep-alive"),
            Operation::Keyspaces => f.write_str("keyspace create, alter, list"),
        }
    }
}

pub(super) fn as_text<S: Serializer>(asked: &Operation, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(asked)
}
