//! Whether a failed call's change was applied.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Whether a change was applied. Check this first after a failed call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Applied {
    /// The change was not applied, and never will be.
    NotApplied,
    /// The change was applied.
    Applied,
    /// The change may have been applied, or may still be.
    Unknown,
}

impl fmt::Display for Applied {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Applied::NotApplied => "not applied",
            Applied::Applied => "applied",
            Applied::Unknown => "unknown whether applied",
        })
    }
}
