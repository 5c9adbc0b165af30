//! The audit log.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// A page of the audit log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AuditPage {
    /// The records, oldest first.
    pub records: Vec<AuditRecord>,
    /// Offset to send as `from` to get the next page.
    pub next: u64,
    /// Offset that the next new record will get. The log has been read to its end if `next` is not lower.
    pub end: u64,
}

/// A record of the audit log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AuditRecord {
    /// Position in the log.
    pub offset: u64,
    /// The record as it is stored, with the time, node, API, address, user, credential, action, resource and outcome.
    #[schemars(extend("additionalProperties" = true))]
    pub event: Map<String, Value>,
}
