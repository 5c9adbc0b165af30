//! A cluster on this machine, each node in a process of its own: its directory, its ports, and restarts.

#![warn(clippy::print_stdout, clippy::print_stderr)]

mod apis;
mod directory;
mod events;
pub mod layout;
mod output;
mod patience;
mod ports;
pub mod process;
mod supervisor;

pub use apis::Apis;
pub use directory::{DevNodes, Directory};
pub use events::{Event, EventKind};
pub use layout::Layout;
pub use ports::Ports;
pub use supervisor::Supervisor;
