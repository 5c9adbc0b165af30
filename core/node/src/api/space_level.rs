//! Levels of free disk space, as events and heartbeats report them.

use serde::Serialize;

/// Log entries that a disk has room for. Each level includes those before it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum SpaceLevel {
    /// None: the disk is about to be full.
    Nothing,
    /// Entries that free space.
    Freeing,
    /// All entries that a leader sends. Clients' puts are refused, except in the transactions of consumers.
    Following,
    /// All.
    #[default]
    Everything,
}

impl SpaceLevel {
    /// Number of the level in a heartbeat. 0 is left to releases that do not report it.
    pub(crate) fn to_wire(self) -> u32 {
        self as u32 + 1
    }

    /// Reads the level in a heartbeat. A missing or unknown level counts as room, so entries are sent as usual.
    pub(crate) fn from_wire(number: u32) -> SpaceLevel {
        match number {
            1 => SpaceLevel::Nothing,
            2 => SpaceLevel::Freeing,
            3 => SpaceLevel::Following,
            _ => SpaceLevel::Everything,
        }
    }
}
