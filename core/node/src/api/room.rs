//! Levels of free disk space, as events and pulses report them.

use serde::Serialize;

/// Log entries that a disk has room for. Each level includes those before it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Room {
    /// None: the disk is about to be full.
    Nothing,
    /// Entries that free space.
    Freeing,
    /// Whatever a leader sends; clients' puts are refused.
    Following,
    /// All.
    #[default]
    Everything,
}

impl Room {
    /// Number of the level in a pulse. 0 is left to releases that do not report it.
    pub(crate) fn to_wire(self) -> u32 {
        self as u32 + 1
    }

    /// Reads a pulse. Levels that this release does not know, or none, count as room: entries are then sent as ever.
    pub(crate) fn from_wire(number: u32) -> Room {
        match number {
            1 => Room::Nothing,
            2 => Room::Freeing,
            3 => Room::Following,
            _ => Room::Everything,
        }
    }
}
