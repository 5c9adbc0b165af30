//! The operations that clients of leaderless keyspaces request.

use super::marks::Mark;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum ClientOp {
    /// Create one of the keyspaces.
    Create(usize),
    Add(Mark),
    Remove(Mark),
    Read(u64),
    /// Set a register, whatever its value is.
    Set(u64),
    ReadRegister(u64),
    /// Set a register with a time to live.
    SetForTime(u64),
    ReadForTime(u64),
    /// Write a sibling.
    Beside(u64),
    ReadSiblings(u64),
    /// List all keys.
    List,
}
