//! The options and results of changes of the users.

use access::Record;
use types::NodeId;

use super::UnknownClient;

/// The result of a change of the record.
#[derive(Clone, Debug)]
pub struct Changed {
    /// The part of the new record that the caller may see.
    pub record: Record,
    /// The record's revision.
    pub revision: u64,
    /// The nodes that have not confirmed a revocation. They reject strict requests until they have it.
    pub unconfirmed: Vec<NodeId>,
}

/// The options of `quorate access enable`.
#[derive(Clone, Copy, Debug, Default)]
pub struct EnableOptions {
    /// Whether imported users and roles are merged with those of the same name.
    pub merge: bool,
    /// Whether to continue although clients would be locked out.
    pub reject_unknown: bool,
    /// Whether to change nothing.
    pub is_dry_run: bool,
}

/// The result of `quorate access enable`.
#[derive(Clone, Debug, Default)]
pub struct Enabled {
    /// Whether the stored users are the only way in now.
    pub is_enforced: bool,
    /// The names of the imported users.
    pub imported: Vec<String>,
    /// The clients of the last 24 hours that had no user.
    pub locked_out: Vec<UnknownClient>,
    /// The nodes that have not reported their clients and APIs.
    pub silent: Vec<NodeId>,
    /// The record's revision.
    pub revision: u64,
    /// The nodes that have not confirmed the change.
    pub unconfirmed: Vec<NodeId>,
}
